"""Real agents in one repository do not destroy each other's work."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell, tool, write
from tests.support.git import create_repository, git

from claudebench.testing import Store, eventually, faults

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User
    from tests.clients.scripted_apis import Step

    from claudebench.testing import Server

pytestmark = [pytest.mark.clients, pytest.mark.valkey]
IDLE_S = 11 * 60
WHOLE_TREE = ("git stash pop", "git switch -c other", "git reset --hard", "git clean -fd")
EDITS = {"claude-code": "--permission-mode acceptEdits", "codex": "", "copilot": ""}
"""The options with which an agent changes files without asking its user."""


@pytest.fixture
async def clock(tmp_path: Path, server: Server, user: User) -> AsyncIterator[faults.Clock]:
    """The clock of the store, which decides who is active. The server gets another store for it."""
    clock = faults.Clock(tmp_path / "clock")
    async with Store(tmp_path / "store", clock.environment) as store:
        await server.stop()
        server.options = ("--redis-url", store.url())
        await server.start()
        yield clock


@pytest.fixture(autouse=True)
def repository(user: User) -> Path:
    """The repository of the user."""
    return create_repository(user.repository)


async def test_one_agent_at_a_time_changes_a_file(user: User) -> None:
    """The others read who has the file and change another one. When the first agent ends, the file is free at once."""
    cart = user.repository / "cart.py"
    has_written = asyncio.Event()
    ended = asyncio.Event()
    have_tried = asyncio.Barrier(3)

    async def work(agent: str, name: str, *more: Step) -> list[str]:
        change = write(agent, cart, name)
        change_other = write(agent, user.repository / f"{name}.py", name)
        api = await user.run(
            agent, has_written.wait, change, change_other, have_tried.wait, *more, options=EDITS[agent]
        )
        return api.results

    async def hold() -> None:
        has_written.set()
        await have_tried.wait()

    async with asyncio.TaskGroup() as group:
        bob = group.create_task(work("claude-code", "bob", ended.wait, write("claude-code", cart, "bob")))
        eve = group.create_task(work("codex", "eve"))
        await user.run("claude-code", write("claude-code", cart, "ada"), hold, options=EDITS["claude-code"])
        assert cart.read_text() == "ada"
        ended.set()

    assert "is changing cart.py" in bob.result()[0]
    assert "is changing cart.py" in eve.result()[0]
    assert {path.name: path.read_text().strip() for path in user.repository.glob("*.py")} == {
        "cart.py": "bob",
        "bob.py": "bob",
        "eve.py": "eve",
    }


@pytest.mark.parametrize(("holder", "other"), [("claude-code", "codex"), ("codex", "claude-code")])
async def test_an_agent_can_ask_for_a_file(user: User, holder: str, other: str) -> None:
    """The agent that has the file reads the request. When it has ended, the other one reads that the file is free."""
    cart = user.repository / "cart.py"
    ended = asyncio.Event()
    has_asked = asyncio.Event()

    async def report() -> None:
        has_asked.set()

    async def ask() -> str:
        request = tool(other, "comment_task", text="please leave the cart to me", to="cart.py")
        steps = (write(other, cart, "eve"), request, report, ended.wait, shell(other, "true"))
        api = await user.run(other, *steps, options=EDITS[other])
        return api.prompts + "".join(api.results)

    async def start_other() -> None:
        tasks.append(asyncio.create_task(ask()))
        await has_asked.wait()

    tasks: list[asyncio.Task[str]] = []
    steps = (write(holder, cart, "ada"), start_other, shell(holder, "true"))
    api = await user.run(holder, *steps, options=EDITS[holder])
    ended.set()

    assert "please leave the cart to me" in api.prompts + "".join(api.results)
    assert "You can change cart.py now" in await tasks[0]


@pytest.mark.parametrize("agent", EDITS)
async def test_worktrees_are_warned_of_the_merge(agent: str, user: User) -> None:
    """An agent in another worktree changes the same file, and reads who changes it too."""
    git(user.repository, "worktree", "add", "--quiet", "../other")
    other = user.repository.parent / "other"

    async def work_beside() -> None:
        call = write(agent, other / "cart.py", "bob")
        context = shell(agent, "true")
        api = await user.run(agent, call, context, folder=other, options=EDITS[agent])
        assert "claude-1" in api.prompts + "".join(api.results)

    change = write("claude-code", user.repository / "cart.py", "ada")
    await user.run("claude-code", change, work_beside, options=EDITS["claude-code"])

    assert [(each / "cart.py").read_text().strip() for each in (user.repository, other)] == ["ada", "bob"]


async def test_git_commands_spare_the_work_of_active_agents(user: User, clock: faults.Clock) -> None:
    """While another agent is active, git commands for the whole checkout are refused, and name it; later, one."""

    async def results() -> list[str]:
        return (await user.run("claude-code", *(shell("claude-code", command) for command in WHOLE_TREE))).results

    cart = user.repository / "cart.py"
    async with user.open("claude-code", write("claude-code", cart, "ada"), options=f"{EDITS['claude-code']} go") as ada:
        await ada[0].has_shown("· done")
        while_active = await results()
        assert cart.exists()
        async with clock.step(IDLE_S):
            while_idle = await results()
    after_end = await results()

    assert ["claude-1" in result for result in while_active] == [True] * 4
    for later in (while_idle, after_end):  # only `git clean` would delete its new file
        assert ["claude-1" in result for result in later] == [False, False, False, True]
        assert "changes that claude-1 made to cart.py" in later[-1]


@pytest.mark.parametrize("has_background", [False, True])
async def test_codex_changes_what_an_idle_claude_code_wrote(
    user: User, server: Server, *, has_background: bool
) -> None:
    """The file is free when the turn and its background command have ended, but Codex cannot delete the changes."""
    cart = user.repository / "cart.py"
    flag = user.home / "flag"
    waiting = "Bash", {"command": f"until test -e {flag}; do sleep 0.1; done", "run_in_background": True}
    steps = (write("claude-code", cart, "ada"), *([waiting] if has_background else []))
    options = f"--allowedTools=Bash {EDITS['claude-code']} go"

    async def is_free() -> bool:
        return not (await client.call("lease.list"))["leases"]

    async with (
        user.open("claude-code", *steps, options=options) as ada,
        server.client(workspace=user.workspace) as client,
    ):
        await ada[0].has_shown("done")
        if has_background:
            assert "is changing cart.py" in (await user.run("codex", shell("codex", "echo eve >> cart.py"))).results[0]
            flag.touch()
        await eventually(cart.exists)
        await eventually(is_free, timeout_s=60)
        api = await user.run("codex", shell("codex", "rm cart.py"), shell("codex", "echo eve >> cart.py"))

    assert "uncommitted changes that claude-1 made to cart.py" in api.results[0]
    assert cart.read_text() == "adaeve\n"


async def test_two_sessions_that_need_each_others_file_get_out(user: User) -> None:
    """The one that is denied last is asked to hand its file over, also when it tries to stop, and both finish."""
    have_written, is_denied, handed_over, finished = asyncio.Barrier(2), *(asyncio.Event() for _ in range(3))
    for text in ("Cart", "Login"):
        await user.claudebench("task", "create", text)

    def append(name: str, file: str) -> Step:
        return shell("claude-code", f"echo {name} >> {file}")

    def report(event: asyncio.Event) -> Step:
        async def set_event() -> None:
            event.set()

        return set_event

    take = tool("claude-code", "next_task")
    finish = tool("claude-code", "finish_task", outcome="completed", summary="ok")
    hand_over = tool("claude-code", "comment_task", text="my part is in", to="cart.py", handOver="login.py")
    first = (take, append("ada", "cart.py"), have_written.wait, append("ada", "login.py"), report(is_denied))
    first_end = (handed_over.wait, append("ada", "login.py"), finish, report(finished))
    second = (take, append("bob", "login.py"), have_written.wait, is_denied.wait, append("bob", "cart.py"), "I wait")
    second_end = (hand_over, report(handed_over), finished.wait, append("bob", "cart.py"), finish)
    ada, bob = await asyncio.gather(
        user.run("claude-code", *first, *first_end), user.run("claude-code", *second, *second_end)
    )

    assert "you give way" in bob.results[2]
    assert "my part is in" in ada.prompts + "".join(ada.results)
    assert [(user.repository / name).read_text().split() for name in ("cart.py", "login.py")] == [
        ["ada", "bob"],
        ["bob", "ada"],
    ]
