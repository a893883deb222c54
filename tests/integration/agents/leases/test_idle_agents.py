"""The files of an idle agent are free, its uncommitted changes stay protected, and no agents wait for ever."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.agents.leases.test_leases import join
from tests.support.colleagues import VENDORS, Colleague, read_answer
from tests.support.git import create_repository, git

from claudebench.agents.domains.leases.authors import keep_uncommitted
from claudebench.agents.domains.leases.store import AuthoredFile
from claudebench.agents.repository.checkouts import FileLocation

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

RUNNING = [{"id": "b1", "type": "shell", "status": "running", "command": "make"}]


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A repository with two committed files."""
    repository = create_repository(tmp_path / "shop")
    (repository / "src").mkdir()
    for name in ("src/auth.py", "cart.py"):
        (repository / name).write_text("old\n")
    commit(repository)
    return repository


def commit(repository: Path) -> None:
    git(repository, "add", "-A")
    git(repository, "commit", "-m", "work")


async def change(agent: Colleague, path: str) -> None:
    assert (await agent.edit(path)).decision == "allow"
    (agent.checkout / path).write_text(f"{uuid4()}\n")


async def leased(client: RawClient) -> list[str]:
    return [each["path"] for each in (await client.call("lease.list"))["leases"]]


async def take_tasks(*agents: Colleague) -> None:
    await agents[0].use("add_tasks", tasks=[{"text": f"Part {at}"} for at, _ in enumerate(agents)])
    for each in agents:
        await each.use("next_task")


async def test_the_end_of_a_turn_frees_the_files(asking: RawClient, shop: Path) -> None:
    """Every agent without a task loses its files when it stops, is interrupted or fails."""
    (other,) = await join(asking, shop)
    for agent, event in (*((each, "Stop") for each in VENDORS), ("codex", "Interrupt"), ("claude-code", "StopFailure")):
        (first,) = await join(asking, shop, agent=agent)
        await change(first, "cart.py")
        assert (await other.edit("cart.py")).decision == "deny"
        await first.hook(event)
        assert "You can change cart.py now" in (await other.shell("ls")).text, (agent, event)


async def test_a_task_or_an_offer_keeps_the_files(asking: RawClient, shop: Path) -> None:
    """A session keeps its files while it has a task or the server makes it continue; a cancelled task is none."""
    (agent,) = await join(asking, shop)
    await agent.use("add_tasks", tasks=[{"text": "One"}, {"text": "Two"}])
    await agent.use("next_task", keepGoing=True)
    await change(agent, "cart.py")
    await agent.hook("Stop")
    assert await leased(asking) == ["cart.py"]

    await asking.call("task.cancel", id="t-1")
    assert "Your task t-1 was cancelled" in (await agent.shell("ls")).text
    assert "t-2 is free" in str(await agent.hook("Stop"))
    assert await leased(asking) == ["cart.py"]
    await agent.hook("Stop")
    assert await leased(asking) == []


async def test_work_in_the_background_keeps_the_files(asking: RawClient, shop: Path) -> None:
    """Files are free only after the background commands and subagents of their session have ended."""
    (claude,), (codex,) = await join(asking, shop), await join(asking, shop, agent="codex")
    await change(claude, "cart.py")
    await claude.hook("PostToolUse", tool_name="Bash", tool_response={"backgroundTaskId": "b1"})
    await claude.hook("Interrupt")
    await claude.hook("Stop", background_tasks=RUNNING)
    assert await leased(asking) == ["cart.py"]
    await claude.hook("Stop", background_tasks=[])
    assert await leased(asking) == []

    await codex.hook("UserPromptSubmit", prompt="go", turn_id="main")
    for helper in ("one", "two", "three"):
        assert (await codex.edit("cart.py", helper)).decision == "allow"
    await codex.hook("UserPromptSubmit", prompt="help", turn_id="of a subagent")
    await codex.hook("SubagentStop", "one")
    await codex.hook("Stop", turn_id="main")
    await codex.hook("SubagentStop", "two")
    assert await leased(asking) == ["cart.py"]
    await codex.hook("SubagentStop", "three")
    assert await leased(asking) == []


async def test_a_late_end_frees_nothing(asking: RawClient, shop: Path) -> None:
    """The end of an earlier turn does not free the files of the present one."""
    (agent,) = await join(asking, shop)
    for turn in "abc":
        await agent.hook("UserPromptSubmit", prompt="go", prompt_id=turn)
    await change(agent, "cart.py")
    await agent.hook("Stop", prompt_id="a", background_tasks=[])
    await agent.hook("Interrupt", prompt_id="b")
    assert await leased(asking) == ["cart.py"]
    await agent.hook("Stop", prompt_id="c", background_tasks=[])
    assert await leased(asking) == []


async def test_files_in_another_workspace_are_freed(shared: Server, asking: RawClient, shop: Path) -> None:
    """An agent that was started in the directory above frees its files, too, and remains their author."""
    async with shared.client(workspace=uuid4().hex) as above:
        (inside,), (outside,) = await join(asking, shop), await join(above, shop.parent)
        await change(inside, "src/auth.py")
        await change(outside, "shop/cart.py")
        await outside.hook("Stop")
        assert await leased(asking) == ["src/auth.py"]
        assert (
            f"{outside.name} in {above.path.split('/')[2]} made to cart.py"
            in (await inside.shell("git restore cart.py")).text
        )


async def test_discarding_the_changes_of_another_agent_asks(asking: RawClient, shop: Path) -> None:
    """After its task and its session have ended, an author is named by exactly the commands that lose its work."""
    first, second = await join(asking, shop, shop)
    await take_tasks(first)
    await change(first, "src/auth.py")
    await change(first, "new.py")
    await first.use("finish_task", outcome="completed", summary="done")
    assert (await first.shell("git restore src/auth.py")).decision == "allow"
    await first.end()

    tracked = ("git restore src/auth.py", "git checkout -- .", "git checkout HEAD src", "git reset --hard", "git stash")
    losses = {
        **dict.fromkeys((*tracked, "rm -r src", "cd src && rm *.py", "git switch -f main"), "src/auth.py"),
        **dict.fromkeys(("git clean -fd", "rm new.py", "find . -name 'n*.py' -delete"), "new.py"),
        **dict.fromkeys(("git stash -u", "git checkout . && git clean -fd"), "new.py and src/auth.py"),
    }
    for command, files in losses.items():
        answer = await second.shell(command)
        assert answer.decision == "ask", command
        assert f"changes that {first.name} made to {files}" in answer.text, command
    for command in (
        "git restore cart.py",
        "git restore --staged src",
        "git rm --cached new.py",
        "git clean -n",
    ):
        assert await second.shell(command) == ("allow", ""), command
    await change(second, "src/auth.py")
    assert (await second.shell("git restore src/auth.py")).decision == "ask"
    git(shop, "add", "new.py")
    assert "new.py and src/auth.py" in (await second.shell("git reset --hard")).text

    commit(shop)
    git(shop, "gc", "--quiet")
    for command in losses:
        assert first.name not in (await second.shell(command)).text, command
    assert (await second.shell("git restore src/auth.py")).decision == "allow"


def test_only_the_changes_of_a_lease_have_its_author(shop: Path) -> None:
    """A lease has no uncommitted work if the file is older, or was committed and then changed by somebody else."""

    def is_authored(began_ago_s: int, ended_ago_s: int) -> bool:
        lease = AuthoredFile(FileLocation("", "cart.py", f"host:{shop}"), "a", began_ago_s * 1000, ended_ago_s * 1000)
        return bool(keep_uncommitted([(lease, {"tracked"})]))

    (shop / "cart.py").write_bytes(b"old\r\n")
    assert not is_authored(60, -1)
    (shop / "cart.py").write_text("new\n")
    assert is_authored(60, -1)  # changed again after a commit, within the lease
    assert not is_authored(60, 30)
    assert not is_authored(-30, -60)
    (shop / "cart.py").unlink()
    assert is_authored(-30, -60)


def test_a_server_whose_files_were_removed_still_asks(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Between an update and the restart, commits cannot be read, so a changed file counts as uncommitted."""
    monkeypatch.setitem(sys.modules, "claudebench.base.machine.commits", None)
    lease = AuthoredFile(FileLocation("", "cart.py", f"host:{shop}"), "a", 60_000, 0)

    assert keep_uncommitted([(lease, {"tracked"})]) == [lease]


@pytest.mark.parametrize("count", [2, 3])
async def test_agents_that_wait_for_each_other_get_out(asking: RawClient, shop: Path, count: int) -> None:
    """The agent that closes a cycle has to hand over its file, the others to wait, and the dashboard shows it."""

    async def needs_you() -> bool:
        return b"wait for each other" in (await asking.get("/")).body

    agents = await join(asking, *[shop] * count)
    await take_tasks(*agents)
    for at, each in enumerate(agents):
        await change(each, f"{at}.py")
        await each.shell("git add -A")
    *waiting, last = agents
    await change(last, "kept.py")
    for at, each in enumerate(waiting, 1):
        text = (await each.edit(f"{at}.py")).text
        assert "next_task" not in text
        assert "each other" not in text
    assert not await needs_you()

    path = shop / f"{count - 1}.py"
    advice = f'call comment_task now with to: "{waiting[-1].name}", handOver: "{path}"'
    assert advice in (await last.edit("0.py")).text
    assert f"{last.name} is asked to hand {path.name} over" in (await agents[0].edit("1.py")).text
    assert await agents[0].hook("Stop") == {}
    assert advice in read_answer(await last.hook("Stop")).text
    assert await last.hook("Stop") == {}
    assert await needs_you()

    assert "nothing was handed over" in str(await last.use("comment_task", text="mine", handOver="0.py"))
    await last.use("comment_task", text="half done", to=waiting[-1].name, handOver=str(path))
    assert await leased(asking) == [*(f"{at}.py" for at in range(count - 1)), "kept.py"]
    assert not await needs_you()
    answer = await waiting[-1].edit(path)
    assert answer.decision == "allow"
    assert "half done" in answer.text
