"""What happens around each task: functions of the user, log records and the connections of Django."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio

from claudebench import Job, Worker
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

PROGRAM = Path(__file__).with_name("around_program.py")
EACH_KIND = pytest.mark.parametrize("type_", ["in_thread", "in_loop", "in_process", "in_loop_of_process"])


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def printed(shared: Server, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Path]:
    """The standard error of a worker that runs until the end of the file."""
    path = tmp_path_factory.mktemp("around") / "stderr"
    environment = os.environ | {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": "around"}
    with path.open("wb") as file:
        worker = await asyncio.create_subprocess_exec(
            sys.executable, PROGRAM, cwd=path.parent, env=environment, stderr=file
        )
    yield path
    worker.terminate()
    await worker.wait()


async def run_task(client: RawClient, type_: str, action: str) -> Any:
    created = await client.call("task.create", text=action, type=type_, arguments={"action": action}, maxAttempts=1)

    async def ended() -> Any:
        task = await client.call("task.get", id=created["id"])
        return task["status"] in {"completed", "failed"} and task

    return await eventually(ended)


@EACH_KIND
@pytest.mark.asyncio(loop_scope="session")
async def test_functions_and_log_records_surround_a_task(shared: Server, printed: Path, type_: str) -> None:
    """A function around a task shares its context and cannot hide its error; output has records and traceback."""
    async with shared.client(workspace="around") as client:
        task = await run_task(client, type_, "fail")
        output = await client.call("task.output", id=task["id"])

    assert task["error"] == "ValueError: no stock"
    logged, traceback = output["text"].split("Traceback (most recent call last):\n")
    assert logged == f"before {type_}\nWARNING shop: {task['id']} uses password=***\nsaw no stock\n"
    assert traceback.endswith('raise ValueError("no stock")\nValueError: no stock\n')
    lines = (await asyncio.to_thread(printed.read_text)).splitlines()
    assert lines.count(f"{task['id']} uses password=hunter2") == 1


@EACH_KIND
@pytest.mark.asyncio(loop_scope="session")
@pytest.mark.usefixtures("printed")
async def test_the_connections_of_django_are_closed(shared: Server, type_: str) -> None:
    """No task finds the connection of an earlier one open."""
    async with shared.client(workspace="around") as client:
        assert [(await run_task(client, type_, "query"))["result"] for _ in range(2)] == [0, 0]


def test_a_function_that_cannot_surround_a_task_is_refused() -> None:
    """The declaration fails for an async function, and for one that does not take the job."""

    async def asynchronous(_job: Job) -> AsyncIterator[None]:
        yield

    with pytest.raises(TypeError, match="use `def` instead"):
        Worker().around_task(asynchronous)
    with pytest.raises(TypeError, match="passes the job"):
        Worker().around_task(lambda: None)


@pytest.mark.skipif(sys.version_info < (3, 14), reason="annotations are evaluated at the definition")
def test_an_annotation_can_name_what_is_not_imported() -> None:
    """A function whose annotation is imported only for type checkers can surround a task."""
    source = "@worker.around_task\ndef timed(job: Absent): yield"
    exec(compile(source, "program.py", "exec", dont_inherit=True), {"worker": Worker(), "__name__": "program"})
