"""The pages of rules, schedules and webhooks, for readers with different rights."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.support.git import create_repository
from tests.support.pages import read_page
from tests.support.team import Team, open_team

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
RULE = """
[[rule]]
id = "no-deploy"
severity = "high"
action = "deny"
reason = "only <b>CI</b> deploys."
command = [{ program = ["deploy"] }]
"""


@pytest_asyncio.fixture(loop_scope="session")
async def team(shared: Server) -> AsyncIterator[Team]:
    """A team in a new workspace."""
    async with open_team(shared) as opened:
        yield opened


async def test_a_schedule_has_buttons_for_its_person_and_the_operator(team: Team) -> None:
    """Everybody reads its last task, and a paused schedule can be resumed."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    viewer = await team.add("vi", "viewer")
    await ada.agents.call("schedule.create", name="nightly", every="24h", task={"text": "Update"})
    await ada.agents.call("schedule.trigger", name="nightly")
    await ada.agents.call("schedule.pause", name="nightly")
    own = ["trigger", "resume", "delete"]

    for reader, offered in ((ada.person, own), (team.operator, own), (bob.person, []), (viewer.person, [])):
        page = await read_page(reader, f"/w/{team.workspace}/schedules")
        assert re.findall(r'data-call="schedule\.(\w+)"', page) == offered
        assert "t-1 pending" in page


async def test_the_rules_of_a_repository_are_for_its_owner(team: Team, tmp_path: Path) -> None:
    """The owner sees the rule, the call that it denied, and its decision. A viewer cannot try a command."""
    ada = await team.add("ada")
    viewer = await team.add("vi", "viewer")
    create_repository(folder := tmp_path / "shop")
    (folder / ".claudebench").mkdir()
    (folder / ".claudebench" / "rules.toml").write_text(RULE)
    await (await AgentSession(team.agents).join()).run("deploy now", cwd=str(folder))
    path = f"/w/{team.workspace}/rules?command=deploy"

    owner, member, reader = [await read_page(each, path) for each in (team.operator, ada.person, viewer.person)]

    assert "<b>Denied</b> by the rule <code>no-deploy</code>" in owner
    assert "<b>Allowed</b>." in member
    assert str(folder) not in member
    assert 'id="decision"' not in reader
    assert all('id="stopped-no-deploy"' in page for page in (owner, member, reader))
