"""A task of an agent that a user runs has passed the check after its last change, or is unchecked."""

from __future__ import annotations

from time import time
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command
from tests.support.colleagues import Colleague
from tests.support.git import create_repository, git
from tests.support.tables import for_each_row

from claudebench.agents.protocol.hook_events import read_event
from claudebench.errors import Conflict
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


@pytest.fixture
def config(shared: Server) -> Path:
    """The folder in which the server reads the user's settings."""
    return shared.data_dir.parent / "config"


def save_check(config: Path, checkout: Path, *lines: str) -> None:
    (config / "claudebench").mkdir(parents=True, exist_ok=True)
    (config / "claudebench/projects.toml").write_text("\n".join([f'["{checkout}"]', 'target = "main"', *lines]))


@pytest.fixture
def shop(tmp_path: Path, config: Path) -> Path:
    """A repository whose check is `make test`."""
    repository = create_repository(tmp_path / "shop")
    (repository / "Makefile").write_text("test:\n\ttrue\n")
    (repository / "old.py").write_text("old")
    git(repository, "add", ".")
    git(repository, "commit", "--message=files", "--date=2020-01-01T00:00:00")
    save_check(config, repository, 'check = "make test"')
    return repository


async def begin(client: RawClient, checkout: Path) -> Colleague:
    agent = await Colleague(client, checkout).join()
    await agent.use("add_tasks", tasks=[{"text": "Fix the login"}])
    await agent.use("next_task")
    return agent


async def write(agent: Colleague, name: str, subagent: str = "") -> None:
    assert (await agent.edit(name, subagent)).decision == "allow"
    (agent.checkout / name).write_text(uuid4().hex)


async def run(agent: Colleague, line: str = "make test", *, passes: bool = True) -> None:
    call: dict[str, Any] = {"tool_name": "Bash", "tool_input": {"command": line}, "tool_use_id": uuid4().hex}
    await agent.hook("PreToolUse", **call)
    await agent.hook(
        "PostToolUse" if passes else "PostToolUseFailure",
        **call,
        tool_response={"interrupted": False} if passes else None,
    )
    ended_s = time()
    probe = agent.checkout.parent / "probe"

    async def has_disk_time_passed() -> bool:  # the clock of the disk moves in steps
        probe.touch()
        return probe.stat().st_ctime > ended_s

    await eventually(has_disk_time_passed)


async def finish(agent: Colleague) -> Any:
    task = await agent.use("finish_task", outcome="completed", summary="fixed")
    return (await agent.client.call("task.get", id=task["id"]))["result"]


async def test_the_check_is_asked_for_once(asking: RawClient, shop: Path) -> None:
    """The first call names the command and leaves the task in progress; the second completes it as unchecked."""
    agent = await begin(asking, shop)
    await write(agent, "new.py")
    await run(agent)
    await run(agent, passes=False)

    with pytest.raises(Conflict, match=f"cd {shop} && make test && echo check passed"):
        await finish(agent)

    assert (await asking.call("task.get", id="t-1"))["status"] == "in_progress"
    assert await finish(agent) == await finish(agent) == {"summary": "fixed", "files": ["new.py"], "check": "unchecked"}


async def test_a_checked_task_records_its_files_and_commit(asking: RawClient, shop: Path) -> None:
    """A file that was handed over counts, one that was never written does not, and a commit is no further change."""
    agent = await begin(asking, shop)
    await write(agent, "new.py")
    await agent.use("comment_task", text="yours", handOver="new.py")
    await write(agent, "old.py")
    await agent.edit("refused.py")
    await run(agent)
    await agent.shell("git add new.py old.py")
    git(shop, "add", ".")
    git(shop, "commit", "--message=fix")

    commit = git(shop, "rev-parse", "HEAD")
    assert await finish(agent) == {
        "summary": "fixed",
        "files": ["new.py", "old.py"],
        "commit": commit,
        "check": "passed",
    }


@pytest.mark.parametrize("change", ["subagent", "script", "deletion"])
async def test_a_change_after_the_check_needs_another_one(asking: RawClient, shop: Path, change: str) -> None:
    """That holds for a subagent, for a script whose effect the hooks do not see, and for a deleted file."""
    agent = await begin(asking, shop)
    await write(agent, "old.py")
    await run(agent)
    if change == "subagent":
        await write(agent, "new.py", "helper")
    elif change == "script":
        (shop / "old.py").write_text("formatted")
    else:
        (shop / "old.py").unlink()

    with pytest.raises(Conflict, match="after your last change"):
        await finish(agent)
    await run(agent)

    assert (await finish(agent))["check"] == "passed"


async def test_nothing_is_asked_without_a_change_or_a_check(asking: RawClient, shop: Path, config: Path) -> None:
    """A file outside of the repository is no change, and only a saved, confirmed check counts."""
    agent = await begin(asking, shop)
    await write(agent, "../scratch.txt")
    assert await finish(agent) == {"summary": "fixed"}

    save_check(config, shop, 'check = "make test"', "unconfirmed = true")
    other = await begin(asking, shop)
    await write(other, "new.py")
    await run(other)
    assert (await finish(other))["check"] == "unchecked"


async def test_only_the_literal_check_in_the_changed_checkout_counts(asking: RawClient, shop: Path) -> None:
    """Neither another spelling nor a run in the main checkout proves a worktree's change. The named line does."""
    tree = shop.with_name("tree")
    git(shop, "worktree", "add", str(tree))
    agent = await begin(asking, tree)
    await write(agent, "new.py")
    for line in ("timeout 60 make test", "make test | tail", f"cd {shop} && make test"):
        await run(agent, line)

    named = f"cd {tree} && make test && echo check passed"
    with pytest.raises(Conflict, match=named):
        await finish(agent)
    await run(agent, named)

    assert (await finish(agent))["check"] == "passed"


async def test_the_command_line_shows_unchecked_work(shared: Server, tmp_path: Path) -> None:
    """The list marks the task, and `task get` prints the result as fields."""
    options = ("--url", shared.url, "--workspace", "unchecked-work")
    async with shared.client(workspace="unchecked-work") as client:
        await client.call("task.create", text="Fix the login")
        result = {"summary": "One\nTwo", "commit": "abc", "files": ["a.py", "b.py"], "check": "unchecked"}
        await client.call("system.register", instanceId="w", roles=[])
        await client.call("task.claim", instanceId="w")
        await client.call("task.complete", id="t-1", instanceId="w", result=result)

    listed, shown = [
        (await run_command(tmp_path, "task", *words, *options)).out for words in (["list"], ["get", "t-1"])
    ]

    assert "completed, unchecked" in listed
    assert "commit\tabc\nfiles\ta.py, b.py\ncheck\tunchecked\n\nSummary:\nOne\nTwo" in shown


@for_each_row(
    ("agent", "fields", "has_passed"),
    [
        ("claude-code", {"tool_response": {"interrupted": False}}, True),
        ("claude-code", {"tool_response": {"interrupted": True}}, False),
        ("claude-code", {"tool_response": {"interrupted": False, "backgroundTaskId": "b1"}}, False),
        ("claude-code", {"tool_response": {"interrupted": False, "returnCodeInterpretation": "no match"}}, False),
        ("codex", {"tool_response": "ok\ncheck passed\n"}, True),
        ("codex", {"tool_response": "the first check passed\n"}, False),
        ("gemini", {"tool_response": {"llmContent": "Output: ok"}}, True),
        ("gemini", {"tool_response": {"llmContent": "Output: no\nExit Code: 1"}}, False),
        ("gemini", {"tool_response": {"llmContent": "It was cancelled"}}, False),
        ("copilot", {"tool_response": {"text_result_for_llm": "<0 completed with exit code 0>"}}, True),
        ("copilot", {"tool_response": {"text_result_for_llm": "<0 completed with exit code 10>"}}, False),
        ("opencode", {"tool_response": "", "exit_code": 0}, True),
        ("opencode", {"tool_response": ""}, False),
    ],
)
def test_only_a_certain_success_counts(agent: str, fields: dict[str, Any], *, has_passed: bool) -> None:
    """Each agent shows the exit code in its own way."""
    line = "make test && echo check passed"
    event = {"tool_name": "Bash", "tool_input": {"command": line}, **fields}

    assert read_event("PostToolUse", event, agent).exited == (line, has_passed)
