"""A user reverts what the real agents have done, after `claudebench init`."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from time import time
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, shell, write
from tests.support.git import git
from tests.support.undo import create_shop, list_calls, read_tree

from claudebench.agents.undo.snapshots import LATENCY_S
from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User
    from tests.clients.scripted_apis import Call, Step

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.clients
ACCIDENTS = (
    "git reset --hard",
    "git checkout -- .",
    "git clean -fdX",
    "git stash drop",
    "rm -rf docs",
    "sed -i d src/app.py",
    "sh reset.sh",
    "rm -rf .git",
    "cd .. && rm -rf shop",
)
DIALOGS = {
    "claude-code": ("--permission-mode default go", "Do you want to proceed"),
    "opencode": ("--prompt go", "Permission required"),
    "gemini": ("-m gemini-2.5-pro -i go", "Allow execution"),
    "copilot": ("-i go", "Do you want to"),
}
"""How to start an agent that asks about each command, and what its dialog shows."""
IN_BACKGROUND: dict[str, dict[str, object]] = {
    "claude-code": {"run_in_background": True},
    "codex": {"yield_time_ms": 250},
    "gemini": {"is_background": True},
    "copilot": {"mode": "async"},
}
WITHOUT_DIALOG = {
    "claude-code": "--permission-mode default --allowedTools=Bash go",
    "codex": "--dangerously-bypass-hook-trust -s danger-full-access -a never go",
}


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server whose calls wait for an answer."""
    waits = {"CLAUDEBENCH_APPROVAL_WAIT": "60", "CLAUDEBENCH_DIALOG_AFTER": "0"}
    async with serve(tmp_path / "data", env=waits) as running:
        yield running


@pytest.fixture
def shop(user: User) -> Path:
    """The repository of the user, with uncommitted work."""
    return create_shop(user.repository)


@pytest.fixture
async def operator(server: Server, shop: Path) -> AsyncIterator[RawClient]:
    """The user's client."""
    async with server.client(workspace=find_workspace(shop), token=server.operator_token) as client:
        yield client


def read_checkout(shop: Path) -> object:
    """Return the files, the stashes and the history, or None if there is no repository."""
    if not (shop / ".git").exists():
        return None
    return read_tree(shop), git(shop, "stash", "list", "--format=%H %s"), git(shop, "log", "--all", "--stat")


async def undo(user: User, target: str) -> None:
    """Type `claudebench undo`."""
    await user.claudebench("undo", target, "--yes")


def edit(agent: str, path: Path) -> Call:
    """Return a call with which an agent writes a new file."""
    return ("write_file", {"file_path": str(path), "content": "a"}) if agent == "gemini" else write(agent, path, "a")


async def test_the_accidents_of_claude_code_are_undone(user: User, operator: RawClient, shop: Path) -> None:
    """After each undo, files, modes, links, stashes and history are as before, and the agent reads about it."""
    (shop / "reset.sh").write_text("rm shop.db\n")
    with (shop / "shop.db").open("wb") as database:
        database.write(b"orders")
        database.truncate(300 * 2**20)
    before = read_checkout(shop)
    seen = {}

    async def take_back(command: str) -> None:
        is_damaged = read_checkout(shop) != before
        await undo(user, json.loads(await user.claudebench("undo", "--json"))["calls"][0]["id"])
        seen[command] = is_damaged, read_checkout(shop) == before

    async def approve() -> None:
        async def list_questions() -> list[dict[str, str]]:
            return list((await operator.call("approval.list"))["questions"])

        while True:
            (question,) = await eventually(list_questions, timeout_s=300)
            await operator.call("approval.answer", id=question["id"], decision="allow")

    steps: list[Step] = [step for each in ACCIDENTS for step in (shell("claude-code", each), partial(take_back, each))]
    approving = asyncio.create_task(approve())
    try:
        api = await user.run("claude-code", *steps)
    finally:
        approving.cancel()

    assert seen == dict.fromkeys(ACCIDENTS, (True, True)), api.results
    assert "The user has undone the changes of c-" in api.prompts + str(api.results)


@pytest.mark.parametrize("agent", AGENTS)
async def test_an_agent_is_undone(agent: str, user: User, operator: RawClient, shop: Path) -> None:
    """An edit, a failed command and the work of a subagent go, and what the user has changed between them stays."""
    before = read_tree(shop)

    async def work() -> None:
        await list_calls(operator)  # waits for the scan after the call
        (shop / "idea.md").write_text("mine")

    steps: list[Step] = [edit(agent, shop / "new.py"), shell(agent, "sed -i d src/app.py; rm -r docs; false"), work]
    steps += [AGENTS[agent].subagent] if agent != "codex" else []  # Codex does not wait for it
    options = "--permission-mode acceptEdits" if agent == "claude-code" else ""
    await user.run(agent, *steps, subagent_calls=[shell(agent, "touch helped")], options=options)
    made = [(shop / name).exists() for name in ("new.py", "docs", "helped")]
    await undo(user, f"{agent.removesuffix('-code').removesuffix('2')}-1")
    (shop / "idea.md").unlink()

    assert made == [True, False, agent != "codex"]
    assert read_tree(shop) == before


@pytest.mark.parametrize(
    ("agent", "is_allowed"),
    [("claude-code", True), ("opencode", True), ("claude-code", False), ("gemini", False), ("copilot", False)],
)
async def test_changes_during_a_dialog_stay(agent: str, user: User, shop: Path, *, is_allowed: bool) -> None:
    """The undo of an agent leaves what the user has saved while it asked about a command."""
    settings = user.home / ".config/opencode/opencode.json"
    settings.write_text(settings.read_text().replace("{", '{"permission": {"bash": "ask"}, ', 1))
    options, dialog = DIALOGS[agent]
    async with user.open(agent, shell(agent, "touch made"), options=options) as (terminal, api):
        await terminal.has_shown(dialog)
        (idea := shop / "idea.md").write_text("mine")
        await eventually(lambda: time() - idea.stat().st_ctime > 2 * LATENCY_S)
        await terminal.press("\r" if is_allowed else "\x1b")
        await eventually(lambda: api.results or not is_allowed)
        assert (shop / "made").exists() == is_allowed

        await undo(user, f"{agent.removesuffix('-code')}-1")

    assert (idea.exists(), (shop / "made").exists()) == (True, False)


@pytest.mark.parametrize("agent", WITHOUT_DIALOG)
async def test_an_interrupted_command_is_undone(agent: str, user: User, operator: RawClient, shop: Path) -> None:
    """What a command has done until Escape goes, and what the user does afterwards stays."""
    async with user.open(agent, shell(agent, "touch made; sleep 60"), options=WITHOUT_DIALOG[agent]) as (terminal, _):
        await eventually((shop / "made").exists)
        terminal.type("\x1b")

        async def has_ended() -> bool:
            return bool((await operator.call("event.list", types=["undo.saved"]))["events"])

        await eventually(has_ended)
        (shop / "idea.md").write_text("mine")
        await undo(user, f"{agent.removesuffix('-code')}-1")

    assert ((shop / "idea.md").exists(), (shop / "made").exists()) == (True, False)


async def test_calls_without_an_end_take_nothing_of_the_person(user: User, shop: Path) -> None:
    """Files stay that are saved during a background command, after a denial by a rule, and after a kill."""
    names = ("background", "denied", "killed")
    waits = "until [ -e killed ]; do sleep 0.1; done"

    async def save(name: str) -> None:
        await user.claudebench("undo")  # waits for the scan after the call
        (shop / name).write_text("mine")

    steps: list[Step] = [("Bash", {"command": f"touch log; {waits}", "run_in_background": True})]
    steps += [partial(save, "background"), shell("claude-code", "chmod 0 run.sh"), partial(save, "denied")]
    steps += [shell("claude-code", f"rm -r docs; {waits}")]
    async with user.start("claude-code", *steps, options="--disallowedTools=Bash(chmod:*)") as session:
        await eventually(lambda: not (shop / "docs").exists())
    await save("killed")
    await undo(user, "claude-1")

    assert "denied" in session.api.results[1]
    assert [(shop / name).exists() for name in (*names, "docs/a.md")] == [True] * 4


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_background_overwrite_is_undone(agent: str, user: User, operator: RawClient, shop: Path) -> None:
    """A file that a command empties after its tool has returned is listed with that command, and comes back."""
    (shop / "migrate.sh").write_text("until [ -e ../go ]; do sleep 0.1; done; : > src/auth.py\n")
    before = read_tree(shop)
    options = IN_BACKGROUND.get(agent, {})
    tool, params = shell(agent, "sh migrate.sh" if options else "sh migrate.sh >/dev/null 2>&1 &")

    async def let_it_write() -> None:
        await list_calls(operator)  # waits for the scan after the call
        shop.with_name("go").touch()
        await eventually(lambda: not (shop / "src/auth.py").read_text())

    await user.run(agent, (tool, {**params, **options}), let_it_write)
    (row,) = await list_calls(operator)
    await undo(user, row["id"])

    assert "sh migrate.sh" in row["summary"]
    assert read_tree(shop) == before
