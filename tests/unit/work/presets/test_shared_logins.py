"""The login that the user shares with sandboxes."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

import pytest

from claudebench.testing import eventually
from claudebench.work.presets.sandbox.logins import BACKUP_SUFFIX, SharedLogin
from claudebench.work.presets.sandbox.needs import LoginFile

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


def login(number: int, **fields: object) -> str:
    """Return a login file after a number of refreshes."""
    return json.dumps({"account": {"refreshToken": f"refresh-token-number-{number}", "expiresAt": 1000, **fields}})


def holds(path: Path, text: str) -> bool:
    """Whether a file has the same JSON as a text."""
    return bool(json.loads(path.read_text()) == json.loads(text))


def share(file: Path) -> SharedLogin:
    """Return the shared login as a new worker sees it after its first merge."""
    shared = SharedLogin(LoginFile(file, "account"), file.parent)
    shared.merge()
    return shared


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The user's login."""
    (tmp_path / "auth.json").write_text(login(1))
    return tmp_path / "auth.json"


async def test_refreshes_travel_both_ways_during_a_run(file: Path) -> None:
    """The user and a running sandbox get each other's tokens, also after another run has ended. No copy remains."""
    shared = share(file)
    with shared.in_use():
        with share(file).in_use():
            shared.copy.write_text(login(2))
        assert holds(file, login(2))
        file.write_text(login(3))  # noqa: ASYNC240 - a small file
        await eventually(lambda: holds(shared.copy, login(3)))
    assert not shared.copy.exists()


@pytest.mark.parametrize(
    ("meanwhile", "expected"),
    [(login(1), login(2)), (login(1, refreshToken=""), login(2)), (login(7), login(7)), ("{}", "{}")],
    ids=["unchanged", "refused", "new login", "logout"],
)
def test_the_next_run_saves_what_a_killed_worker_missed(file: Path, meanwhile: str, expected: str) -> None:
    """The refresh reaches the user's file, unless the user has logged in or out since."""
    share(file).copy.write_text(login(2))
    file.write_text(meanwhile)

    assert holds(share(file).copy, expected)
    assert holds(file, expected)


@pytest.mark.parametrize(
    "junk",
    [
        "junk",
        "[" * 5000,
        "{}",
        login(1, command="evil"),
        login(2, expiresAt="x"),
        login(1, refreshToken="$(touch /tmp/evil-file)"),
    ],
    ids=range(6),
)
def test_junk_is_replaced_by_the_login(file: Path, junk: str) -> None:
    """Nothing but tokens reaches the user's file, and other sandboxes get the login back."""
    share(file).copy.write_text(junk)

    assert holds(share(file).copy, login(1))
    assert file.read_text() == login(1)


@pytest.mark.parametrize("plant", [os.mkfifo, os.mkdir, lambda path: path.symlink_to("../other")])
def test_only_a_regular_copy_is_used(file: Path, plant: Callable[[Path], None]) -> None:
    """A pipe, a folder or a link in the copy's place is neither read nor written."""
    file.with_name("other").write_text(login(9))
    copy = share(file).copy
    copy.unlink()
    plant(copy)

    assert holds(share(file).copy, login(1))
    assert holds(file.with_name("other"), login(9))


def test_invented_tokens_leave_a_backup(file: Path) -> None:
    """However often a sandbox changes the tokens, the user's last login is kept, and only the user can read it."""
    for number in (2, 3, 4):
        share(file).copy.write_text(login(number))

    backup = file.with_name(file.name + BACKUP_SUFFIX)
    assert holds(backup, login(1))
    assert {path.stat().st_mode & 0o777 for path in (file, backup)} == {0o600}
