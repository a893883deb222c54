"""The holder of a task reports progress and output, and everybody can read them."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.errors import Conflict, InvalidParams, LimitReached, NotFound, Stale
from claudebench.testing import serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

KIB = 1_024


async def start_task(client: RawClient, worker: str = "w") -> dict[str, Any]:
    """Create a task and claim it. Return the parameters that prove to be its holder."""
    await client.call("system.register", instanceId=worker, roles=[], bootId="b")
    await client.call("task.create", text="resize the images")
    task = (await client.call("task.claim", instanceId=worker))["task"]
    return {"id": task["id"], "instanceId": worker, "epoch": task["epoch"]}


async def test_a_task_shows_its_last_progress(asking: RawClient) -> None:
    """`task.get` returns the last report of the holder; when the task is released, it is gone."""
    holder = await start_task(asking)

    await asking.call("task.report", **holder, progress=0.25)
    await asking.call("task.report", **holder, progress=0.5, message="12 of 24 files")
    running = await asking.call("task.get", id="t-1")
    await asking.call("task.release", **holder)

    assert (running["progress"]["share"], running["progress"]["message"]) == (0.5, "12 of 24 files")
    assert "progress" not in await asking.call("task.get", id="t-1")


async def test_only_the_holder_can_report(asking: RawClient) -> None:
    """A report with an old epoch, or for a task that has ended, is refused."""
    former = await start_task(asking)
    await asking.call("task.release", **former)
    holder = former | {"epoch": (await asking.call("task.claim", instanceId="w"))["task"]["epoch"]}

    with pytest.raises(Stale):
        await asking.call("task.report", **former, output="late")
    await asking.call("task.complete", **holder)
    with pytest.raises(Conflict, match="already completed"):
        await asking.call("task.report", **holder, output="late")

    assert (await asking.call("task.output", id="t-1"))["text"] == ""


async def test_output_is_read_in_pages(asking: RawClient) -> None:
    """All output of a task is returned in order, also after it has ended; a call continues where another one ended."""
    holder = await start_task(asking)
    await asking.call("task.report", **holder, output="first\n")
    begin = await asking.call("task.output", id="t-1")
    await asking.call("task.report", **holder, output="second ü\n")
    await asking.call("task.report", **holder, output="third\n")
    await asking.call("task.complete", **holder)

    rest = await asking.call("task.output", id="t-1", after=begin["nextAfter"])
    whole = await asking.call("task.output", id="t-1")

    assert (begin["text"], begin["ended"]) == ("first\n", False)
    assert (rest["text"], rest["ended"], rest["hasMore"]) == ("second ü\nthird\n", True, False)
    assert whole["text"] == begin["text"] + rest["text"]


async def test_output_of_a_deleted_task_remains(asking: RawClient) -> None:
    """The SQL record has the output of tasks that the store has deleted."""
    holder = await start_task(asking)
    await asking.call("task.report", **holder, output="done\n")
    await asking.call("task.complete", **holder)
    await asking.call("task.delete", id="t-1")

    assert (await asking.call("task.output", id="t-1"))["text"] == "done\n"
    with pytest.raises(NotFound):
        await asking.call("task.output", id="t-2")


async def test_the_output_of_a_task_is_limited(asking: RawClient) -> None:
    """After 1 MiB, output is refused and progress is not. A retry begins with an empty output."""
    holder = await start_task(asking)
    with pytest.raises(InvalidParams, match="65536"):
        await asking.call("task.report", **holder, output="x" * (64 * KIB + 1))
    for _ in range(16):
        await asking.call("task.report", **holder, output="x" * 64 * KIB)

    with pytest.raises(LimitReached, match="1 MiB") as refusal:
        await asking.call("task.report", **holder, output="x")
    await asking.call("task.report", **holder, progress=1)

    assert refusal.value.data["limit"] == KIB * KIB
    pages = [await asking.call("task.output", id="t-1")]
    while pages[-1]["hasMore"]:
        pages.append(await asking.call("task.output", id="t-1", after=pages[-1]["nextAfter"]))
    assert sum(len(page["text"]) for page in pages) == KIB * KIB
    await asking.call("task.complete", **holder)
    await asking.call("task.retry", id="t-1")
    again = await asking.call("task.claim", instanceId="w")
    await asking.call("task.report", **holder | {"epoch": again["task"]["epoch"]}, output="x")


async def test_the_command_line_follows_output(shared: Server, asking: RawClient) -> None:
    """`task output --follow` prints what is there and what follows, and ends with the task."""
    holder, other = [await start_task(asking, worker) for worker in ("w", "other")]
    await asking.call("task.report", **holder, output="first\n")
    following = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", "task", "output", "t-1", "--follow"),
        *("--url", shared.url, "--workspace", asking.path.split("/")[2]),
        stdout=asyncio.subprocess.PIPE,
    )
    assert following.stdout
    assert await following.stdout.readline() == b"first\n"

    await asking.call("task.report", **other, output="of another task\n")
    await asking.call("task.report", **holder, progress=0.5, output="sec")
    await asking.call("task.report", **holder, output="ond \x1b[31mred\n")
    await asking.call("task.complete", **other)
    await asking.call("task.complete", **holder)

    assert (await following.communicate())[0] == b"second \\x1b[31mred\n"
    assert following.returncode == 0


async def test_output_without_a_record(tmp_path: Path) -> None:
    """A server without an SQL record returns the output from its event log."""
    options = ("--database-url", "none", "--limits", "off")
    async with serve(tmp_path / "data", *options) as server, server.client() as client:
        holder = await start_task(client)
        await client.call("task.report", **holder, output="first\n")
        for at in range(1_200):  # more events than one page reads
            await client.call("task.create", text=f"other {at}")
        await client.call("task.report", **holder, output="second\n")

        text = ""
        after = ""
        has_more = True
        while has_more:
            page = await client.call("task.output", id="t-1", after=after)
            text = text + page["text"]
            after = page["nextAfter"]
            has_more = page["hasMore"]

    assert text == "first\nsecond\n"
