"""`claudebench worker` runs a program for each task."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.command_line import CommandResult

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
# Exits with the number in the text, after printing what it received.
PROGRAM = ("sh", "-c", 'cat; echo "$CLAUDEBENCH_TASK: $1"; [ "$1" = change ] && touch new; exit "${1#fail }"', "sh")


async def work(folder: Path, server: Server, client: RawClient, *arguments: str) -> CommandResult:
    """Do all tasks of the workspace of a client."""
    workspace = client.path.split("/")[2]
    options = ("--until-empty", "--url", server.url, "--workspace", workspace)
    return await run_command(folder, "worker", *options, *arguments)


async def create(client: RawClient, text: str) -> str:
    """Create a task with one attempt and return its id."""
    return str((await client.call("task.create", text=text, maxAttempts=1))["id"])


async def test_a_program_knows_the_trace_of_its_task(tmp_path: Path, shared: Server, asking: RawClient) -> None:
    """Programs and agents with OpenTelemetry continue the span in TRACEPARENT."""
    await create(asking, "a")
    await work(tmp_path, shared, asking, "--", "sh", "-c", "echo $TRACEPARENT")

    task = await asking.call("task.get", id="t-1")
    assert task["result"]["output"] == task["traceparent"]


async def test_the_exit_code_decides_about_the_task(tmp_path: Path, shared: Server, asking: RawClient) -> None:
    """The result has the output, the error its last line. Texts arrive as they are, on stdin with the whole task."""
    good, bad, option = [await create(asking, text) for text in ("0", "fail 3", "--version")]

    done = await work(tmp_path, shared, asking, "--json", *PROGRAM, "{text}")

    tasks = [await asking.call("task.get", id=each) for each in (good, bad, option)]
    task, _, last_line = tasks[0]["result"]["output"].partition("\n")
    assert (json.loads(task)["id"], last_line) == (good, f"{good}: 0")
    assert [each["status"] for each in tasks] == ["completed", "failed", "failed"]
    assert tasks[1]["error"] == f"sh exited with 3: {bad}: fail 3"
    assert "would begin with '-'" in tasks[2]["error"]
    events = [json.loads(line) for line in done.out.splitlines()]
    assert [(each["id"], each["event"]) for each in events] == [
        *((good, "started"), (good, "completed")),
        *((bad, "started"), (bad, "failed")),
        *((option, "started"), (option, "failed")),
    ]
    assert done.code == 1


async def test_a_failure_names_its_attempt(tmp_path: Path, shared: Server, asking: RawClient) -> None:
    """The user can see whether the task is tried again."""
    await asking.call("task.create", text="a", maxAttempts=2)

    done = await work(tmp_path, shared, asking, "false")

    assert "attempt 1 of 2: false exited with 1" in done.out


async def test_a_missing_program_is_reported_before_a_task_is_claimed(
    tmp_path: Path, shared: Server, asking: RawClient
) -> None:
    """The task is still there for a worker that can do it."""
    task = await create(asking, "Fix the login")

    done = await work(tmp_path, shared, asking, "claud", "-p", "{text}")

    assert (done.code, done.out) == (2, "")
    assert "the program 'claud' was not found" in done.err
    assert (await asking.call("task.get", id=task))["attempts"] == 0


async def test_a_program_that_cannot_start_uses_no_attempt(tmp_path: Path, shared: Server, asking: RawClient) -> None:
    """A machine with a missing program or a full disk does not use up the attempts of a whole backlog."""
    program = tmp_path / "agent"
    program.write_text("#!/bin/sh\nrm agent")
    program.chmod(0o755)
    first = await create(asking, "0")
    second = await create(asking, "0")

    done = await work(tmp_path, shared, asking, "./agent")

    tasks = [await asking.call("task.get", id=each) for each in (first, second)]
    assert [(each["status"], each["attempts"]) for each in tasks] == [("completed", 1), ("pending", 0)]
    assert f"{second}   not started" in done.out
    assert "agent' was not found" in done.out
    assert done.code == 1
