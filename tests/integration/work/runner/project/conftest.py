"""The user of the tests in this folder."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.work.runner.project.scripted_user import ScriptedUser

from claudebench.base.machine.project import projects_file

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


@pytest.fixture
def user(backlog: Backlog, monkeypatch: pytest.MonkeyPatch) -> ScriptedUser:
    for name, value in backlog.variables.items():
        monkeypatch.setenv(name, value)
    projects_file().unlink()  # this user has given no answer about the sandbox
    return ScriptedUser(backlog)
