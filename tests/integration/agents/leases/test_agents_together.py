"""Agents of several vendors in one repository do not destroy each other's work."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.colleagues import VENDORS, Colleague
from tests.support.git import create_repository, git

from claudebench.testing import Store, faults, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient

IDLE_S = 11 * 60
AGENTS = list(VENDORS)
WHOLE_TREE = ("git stash pop", "git switch main", "git reset --hard", "git clean -fd")


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A checkout."""
    return create_repository(tmp_path / "shop")


@pytest.mark.parametrize(("first", "second"), [*zip(AGENTS, AGENTS[1:] + AGENTS[:1], strict=True)])
async def test_a_file_has_one_agent_at_a_time(asking: RawClient, shop: Path, first: str, second: str) -> None:
    """The second agent reads who has the file. It can change others, and this one as soon as the first has ended."""
    ada = await Colleague(asking, shop, first).join()
    bob = await Colleague(asking, shop, second).join()

    assert (await ada.edit("cart.py")).decision == "allow"
    refused = await bob.edit("cart.py")
    assert (await bob.edit("menu.py")).decision == "allow"
    await ada.end()

    assert refused.decision == "deny"
    assert ada.name in refused.text
    assert "cart.py" in refused.text
    assert (await bob.edit("cart.py")).decision == "allow"


@pytest.mark.parametrize("command", ["echo x > cart.py", "sed -i s/a/b/ cart.py", "mv cart.py old.py", "rm -r ."])
async def test_a_shell_command_changes_no_file_of_others(asking: RawClient, shop: Path, command: str) -> None:
    """A command whose target can be read needs the file, as an edit does."""
    ada = await Colleague(asking, shop).join()
    bob = await Colleague(asking, shop, "codex").join()
    await ada.edit("cart.py")

    assert ada.name in (await bob.shell(command)).text
    assert (await bob.shell("cat cart.py")).decision == "allow"


async def test_subagents_work_for_their_session(asking: RawClient, shop: Path) -> None:
    """A session and its subagents can change the same file, and others cannot."""
    ada = await Colleague(asking, shop).join()
    bob = await Colleague(asking, shop).join()
    answers = [await ada.edit("cart.py", subagent="s-1"), await ada.edit("cart.py"), await ada.edit("cart.py", "s-2")]

    assert {answer.decision for answer in answers} == {"allow"}
    assert (await bob.edit("cart.py")).decision == "deny"


async def test_worktrees_are_warned_of_the_merge(asking: RawClient, shop: Path) -> None:
    """In another worktree of the repository, the agent may change the file and reads who changes it too."""
    git(shop, "worktree", "add", "--quiet", "../other")
    ada = await Colleague(asking, shop).join()
    bob = await Colleague(asking, shop.parent / "other", "codex").join()
    await ada.edit("cart.py")

    answer = await bob.edit("cart.py")

    assert answer.decision == "allow"
    assert ada.name in answer.text


@pytest.mark.needs("libfaketime")
@pytest.mark.valkey
async def test_whole_tree_commands_ask_while_others_are_active(tmp_path: Path, shop: Path) -> None:
    """They ask and name the other agent, unless it has done nothing for 11 minutes or has ended.

    After that time, an agent that was denied a file of the other one reads that it can change the file.
    """
    clock = faults.Clock(tmp_path / "clock")
    async with (
        Store(tmp_path / "store", clock.environment) as store,
        serve(tmp_path / "data", "--redis-url", store.url()) as server,
        server.client(workspace="shop") as client,
    ):
        ada = Colleague(client, shop)
        bob = Colleague(client, shop)

        async def name_ada() -> set[bool]:
            return {ada.name in (await bob.shell(command)).text for command in WHOLE_TREE}

        await ada.join()
        await bob.join()
        await ada.use("add_tasks", tasks=[{"text": "Fix the cart"}])
        await ada.use("next_task")  # which keeps its files after its turn
        await ada.edit("cart.py")
        assert await name_ada() == {True}
        assert (await bob.edit("cart.py")).decision == "deny"
        await ada.stop()
        assert "You can" not in (await bob.shell("ls")).text
        async with clock.step(IDLE_S):
            assert "You can change cart.py now" in (await bob.shell("ls")).text
            assert await name_ada() == {False}
            await ada.edit("cart.py")
            assert await name_ada() == {True}
            await ada.end()
            assert await name_ada() == {False}
