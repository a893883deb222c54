"""Writes a data directory with some of everything, and the replies that a server gave about it.

The server runs at a fixed date in the past, so every later test finds the data equally old. It has a host name and a
checkout that belong to no machine.
"""

from __future__ import annotations

import json
import platform
import shutil
import subprocess
import sys
import tarfile
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from time import time
from typing import TYPE_CHECKING, Any

from tests.support.git import create_repository
from tests.support.undo import Developer

from claudebench.testing import eventually, faults, serve

if TYPE_CHECKING:
    from claudebench.testing import RawClient

Json = dict[str, Any]
WRITTEN_S = datetime(2025, 6, 2, 12, tzinfo=UTC).timestamp()
FOLDER = Path("/tmp/claudebench-sample")
WORKSPACE = "shop"
HOUR_MS = 3_600_000
ENVIRONMENT = {"TZ": "UTC", "CLAUDEBENCH_PRICES": "m=3/15", "CLAUDEBENCH_WEBHOOK_ALLOWED_HOSTS": "127.0.0.1"}
START = """
import platform, select, time
platform.node = lambda: "sample"
time.sleep = lambda seconds: select.select([], [], [], seconds)  # the real one fails under libfaketime
from claudebench.core.delivery import pause
pause.MACHINE_ID /= "none"
from claudebench.cli.entry_point import run
run()
"""
PROGRAM = (sys.executable, "-P", "-c", START)
LEFT_OUT = {"lock", "reserve", "store.lock", "store.conf", "store.log"}
"""Files with the paths and processes of this machine, or only zeros. A server writes them at each start."""


async def write_sample(archive: Path) -> Json:
    """Write the archive, and return what a test must know about it."""
    FOLDER.mkdir()  # noqa: ASYNC240 - nothing else runs
    try:
        with TemporaryDirectory() as temporary:
            data, clock = Path(temporary, "data"), faults.Clock(Path(temporary, "clock"))
            async with (
                clock.step(WRITTEN_S - time()),
                serve(data, env=ENVIRONMENT | clock.environment, program=PROGRAM) as server,
                server.client(workspace=WORKSPACE, token=server.operator_token) as operator,
                server.client(workspace=WORKSPACE) as agent,
            ):
                await _add_agent_work(agent, operator)
                await _add_tasks(agent, operator)
                facts = await _add_the_rest(agent, operator)
                facts |= await _record_replies(operator)
            _pack(data, archive)
    finally:
        shutil.rmtree(FOLDER)
    return facts


async def _add_agent_work(agent: RawClient, operator: RawClient) -> None:
    """Let a session delete a file, try a denied command and use tokens for t-1."""
    checkout = create_repository(FOLDER / "shop")
    shutil.rmtree(checkout / ".git" / "hooks")  # the examples of git would be in the snapshots
    await operator.call("budget.set", task="3usd", day="40usd")
    await agent.call("task.create", text="completed by an agent")
    developer = Developer(agent, checkout)
    await developer.join()
    await developer.use("next_task")

    async def is_saved() -> bool:  # on a busy machine, the first snapshot is too late
        (checkout / "notes.txt").write_text("kept by undo\n")
        await developer.execute("rm notes.txt")
        return any(each["deleted"] for each in (await operator.call("undo.list"))["calls"])

    await eventually(is_saved, 240)
    assert (await developer.shell("rm -rf /")).decision == "deny"
    request = {"id": "r1", "model": "m", "atMs": int(WRITTEN_S * 1000), "input": 1_000, "output": 200}
    await developer.hook("UserPromptSubmit", prompt="go on", claudebench_usage={"requests": [request]})
    await eventually(lambda: _has_usage(operator))
    await agent.call("task.complete", id="t-1", result={"summary": "done"})
    await developer.end()


async def _has_usage(operator: RawClient) -> bool:
    return bool((await operator.call("usage.list", tasks=["t-1"]))["total"]["total"])


async def _add_tasks(agent: RawClient, operator: RawClient) -> None:
    """Create t-2 to t-9. Each has its state as its text."""
    await agent.call("system.register", instanceId="w1", roles=["build"], capacity=5, deadAfterMs=HOUR_MS)
    for text in ("failed", "asking", "in progress"):
        await agent.call("task.create", text=text, requires=["build"], maxAttempts=1 if text == "failed" else 3)
        await agent.call("task.claim", instanceId="w1")
    await agent.call("task.fail", id="t-2", instanceId="w1", error="no space left")
    await agent.call("task.ask", id="t-3", instanceId="w1", question="Which colour?")
    await agent.call("task.report", id="t-4", instanceId="w1", progress=0.5, output="compiling\n")
    await agent.call("task.create", text="cancelled")
    await operator.call("task.cancel", id="t-5", reason="not needed")
    details = {"description": "Größe ✓", "labels": ["docs"], "arguments": {"n": 1}, "metadata": {"issue": 7}}
    await agent.call("task.create", text="pending", priority=80, **details)
    await agent.call("task.comment", id="t-6", text="begin with the index")
    await agent.call("task.create", text="blocked", dependsOn=["t-6"])
    await agent.call("task.create", text="delayed", delayMs=24 * HOUR_MS)
    await agent.call("task.create", text="part", parentId="t-8")


async def _add_the_rest(agent: RawClient, operator: RawClient) -> Json:
    await agent.call("schedule.create", name="yearly", cron="0 9 1 1 *", missed="skip", task={"text": "scheduled"})
    await agent.call("schedule.create", name="paused", cron="0 9 * * *", tz="Europe/Berlin", task={"text": "daily"})
    await agent.call("schedule.pause", name="paused")
    await agent.call("state.sync", key="release", data={"frozen": True}, expectedVersion=0)
    await agent.call("event.emit", type="x.deployed", payload={"version": 7})
    await operator.call("limit.set", command="task.import", rate="7/m")
    await operator.call("webhook.add", url="http://127.0.0.1:9/hook", events=["x.never"], description="chat")
    await agent.call("system.quorum.vote", instanceId="w1", decision="ship", value="yes", electorate=["w1"])
    lock = await agent.call("lock.acquire", name="deploy", instanceId="w1", leaseMs=HOUR_MS)
    member = await operator.call("member.add", name="ada", role="member")
    return {"lockTerm": lock["term"], "memberToken": member["token"]}


async def _record_replies(operator: RawClient) -> Json:
    """Return queries with their replies: those that stay true, and those that are true only for an hour."""
    after = operator.position
    lasting: list[tuple[str, Json]] = [
        *(("task.get", {"id": f"t-{number}"}) for number in (1, 2, 3, 5, 6, 7)),
        ("task.get", {"id": "t-1", "archived": True, "after": after}),
        ("task.history", {"id": "t-2", "after": after}),
        ("event.list", {"types": ["x.deployed", "hook.decided"]}),
        ("audit.tail", {"limit": 3, "afterSeq": 0, "after": after}),
        *((name, {}) for name in ("schedule.list", "member.list", "webhook.list", "budget.get")),
        ("state.get", {"key": "release"}),
        ("limit.list", {"command": "task.import"}),
    ]
    fresh: list[tuple[str, Json]] = [
        *(("task.get", {"id": f"t-{number}"}) for number in (4, 8, 9)),
        ("task.output", {"id": "t-4"}),
        ("usage.list", {"by": ["task", "model"]}),
        ("vote.get", {"decision": "ship"}),
        ("lock.list", {}),
        ("undo.list", {"target": "t-1"}),  # without a target, it leaves out checkouts that are gone
    ]
    return {
        name: [[method, params, await operator.call(method, **params)] for method, params in queries]
        for name, queries in (("lasting", lasting), ("fresh", fresh))
    }


def _pack(data: Path, archive: Path) -> None:
    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = 0, 0, "", "", int(WRITTEN_S)
        return None if Path(entry.name).name in LEFT_OUT else entry

    private = (str(data.parent), str(Path(__file__).parents[2]), sys.prefix, f"{Path.home()}/", platform.node())
    for path in (each for each in data.rglob("*") if each.is_file() and each.name not in LEFT_OUT):
        content = path.read_bytes()
        assert not [each for each in private if len(each) > 5 and each.encode() in content], (
            f"{path} names this machine"
        )
    with tarfile.open(archive, "w:gz") as file:
        file.add(data, "data", filter=anonymous)


def unpack(archive: Path, folder: Path) -> Path:
    """Return a copy of the data directory in an archive, which belongs to this user."""
    subprocess.run(("tar", "--no-same-owner", "-xzf", archive, "-C", folder), check=True)
    return folder / "data"


def format_facts(facts: Json) -> str:
    """Return JSON with one query in each line."""

    def show(value: object) -> str:
        if isinstance(value, list):
            return "[\n{}\n]".format(",\n".join(map(json.dumps, value)))
        return json.dumps(value)

    return "{{\n{}\n}}\n".format(",\n".join(f'"{name}": {show(value)}' for name, value in facts.items()))
