"""The multi-instance cases that the 2025 project failed, and the old behaviour behind each.

A case runs through the API in a workspace of its own. On a server that has loaded this module with `PYTEST_PLANTED`,
our scripts behave as the old ones did in that workspace, and the case must fail.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from claudebench.core.store.script import ScriptText
from claudebench.errors import NotFound, Stale
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.store.script import LuaScript
    from claudebench.testing import RawClient

    Run = Callable[["CaseClient"], Awaitable[None]]

DEAD_AFTER_MS = 500
FOREVER_MS = 600_000


class CaseClient(NamedTuple):
    """A client in the workspace of a case. Conditions must become true within `patience_s`."""

    client: RawClient
    patience_s: float

    async def call(self, command: str, **params: Any) -> Any:
        """Run a command."""
        return await self.client.call(command, **params)

    async def register(self, *instances: str, dead_after_ms: int = FOREVER_MS) -> None:
        """Register workers that send no heartbeats."""
        for instance in instances:
            await self.call("system.register", instanceId=instance, roles=[], deadAfterMs=dead_after_ms)

    async def claim(self, instance: str) -> str:
        """Return the id of the claimed task, or ''."""
        claimed = await self.call("task.claim", instanceId=instance)
        return str(claimed["tasks"][0]["id"]) if claimed["claimed"] else ""

    async def eventually(self, condition: Callable[[], Any]) -> Any:
        """Wait for a condition."""
        return await eventually(condition, timeout_s=self.patience_s)

    async def events(self, types: str) -> list[str]:
        """Return the types of the events that match a pattern, in the order of the log."""
        return [event["type"] for event in (await self.call("event.list", types=[types]))["events"]]


class FleetCase(NamedTuple):
    """`ours` is a part of our scripts, and `old` what it was like. Cases without them need `old_hook_reply`."""

    run: Run
    ours: str
    old: str


CASES: dict[str, FleetCase] = {}


def case(ours: str = "", old: str = "") -> Callable[[Run], Run]:
    def add(run: Run) -> Run:
        CASES[run.__name__.replace("_", "-")] = FleetCase(run, ours, old)
        return run

    return add


# -- rows 1 to 5, 9 and 10 of the failed tests


@case(
    ours="for _, i in ipairs(redis.call('ZRANGEBYSCORE', (K .. 'alive'), '-inf', now_ms, 'LIMIT', 0, INSTANCES_MAX))",
    old="redis.call('ZREMRANGEBYSCORE', (K .. 'alive'), '-inf', now_ms)\n"
    "for _, i in ipairs(redis.call('ZRANGEBYSCORE', (K .. 'alive'), '-inf', now_ms, 'LIMIT', 0, INSTANCES_MAX))",
)
async def a_dead_instance(case: CaseClient) -> None:
    """Its tasks go to others. The old record expired at the moment from which the instance counted as dead."""
    await case.call("task.create", text="a task")
    await case.register("lost", dead_after_ms=DEAD_AFTER_MS)
    await case.register("other")
    assert await case.claim("lost") == "t-1"
    assert await case.eventually(lambda: case.claim("other")) == "t-1"


@case(ours="events[#events + 1] = entry", old="table.insert(events, 1, entry)")
async def the_order_of_events(case: CaseClient) -> None:
    """Events are read in the order in which they were written. The old list was newest first."""
    await case.register("w")
    await case.call("task.create", text="a task")
    await case.claim("w")
    await case.call("task.complete", id="t-1", instanceId="w")
    assert await case.events("task.*") == ["task.created", "task.claimed", "task.completed"]


async def report(case: CaseClient, *sides: str) -> Any:
    """Let the observers of each side report that they reach only each other; return the partitions."""
    for observer in "".join(sides):
        views = [
            {"subject": subject, "status": "reachable" if observer in side and subject in side else "unreachable"}
            for side in sides
            if observer in side
            for subject in "".join(sides)
        ]
        await case.call("fleet.report", observer=observer, views=views)
    return (await case.call("fleet.get"))["partitions"]


@case(ours="if not is_detected then return {0, 0, sides} end", old="")
async def a_partition(case: CaseClient) -> None:
    """It is detected once and healed once. The old server reported a recovery without any partition."""
    assert await report(case, "abcd") == []
    assert await case.events("partition.*") == []
    (partition,) = await case.eventually(lambda: report(case, "ab", "cd"))
    assert partition["sides"] == [["a", "b"], ["c", "d"]]
    await case.eventually(lambda: _is_healed(case))
    assert await case.events("partition.*") == ["partition.detected", "partition.healed"]


async def _is_healed(case: CaseClient) -> bool:
    return not await report(case, "abcd")


@case(
    ours="if state ~= 'processing' then return {} end",
    old="if state ~= 'processing' or redis.call('ZCARD', (K .. 'batches')) > 1 then return {} end",
)
async def two_batches(case: CaseClient) -> None:
    """Batches run side by side, and each item once. The old server had one lock for all, which nobody released."""
    await case.call("system.batch.process", batchId="slow", method="task.create", total=2, items=[{"text": "first"}])
    batch = {"batchId": "fast", "method": "task.create", "items": [{"text": "a"}, {"text": "b"}]}
    for _ in range(2):
        result = await case.call("system.batch.process", timeoutMs=round(case.patience_s * 1000), **batch)
        assert (result["processed"], result["itemsProcessed"]) == (True, 2)
    assert (await case.call("task.count"))["pending"] == 2


@case(
    ours="if instance ~= '' and instance ~= t.owner then return stale(t, 'the task belongs to ' .. t.owner) end", old=""
)
async def a_task_of_a_dead_worker(case: CaseClient) -> None:
    """Only its new worker can complete it. The old server accepted results from anybody."""
    await case.call("task.create", text="a task")
    await case.register("lost", dead_after_ms=DEAD_AFTER_MS)
    await case.register("new")
    await case.claim("lost")
    await case.eventually(lambda: case.claim("new"))
    with pytest.raises(Stale):
        await case.call("task.complete", id="t-1", instanceId="lost", result="late")
    await case.call("task.complete", id="t-1", instanceId="new", result="done")


@case(ours="    remove_ready(t)\n    if i == ''", old="    if i == ''")
async def a_claimed_task(case: CaseClient) -> None:
    """It leaves the queue. In the old one, it remained the first task, so the next worker got nothing else."""
    await case.register("w-1", "w-2")
    for text in ("first", "second"):
        await case.call("task.create", text=text)
    assert [await case.claim(worker) for worker in ("w-1", "w-2")] == ["t-1", "t-2"]
    for number in (1, 2):
        await case.call("task.complete", id=f"t-{number}", instanceId=f"w-{number}")
    assert await case.claim("w-1") == ""


@case(
    ours="local vote = redis.call('HGET', (K .. 'voters:' .. decision), actor)",
    old="local vote = redis.call('HGET', (K .. 'voters:' .. decision), actor) and ''",
)
async def a_quorum(case: CaseClient) -> None:
    """Each voter has one vote, and each question its own vote. In the old server, one voter could decide alone."""
    vote = {"value": "yes", "electorate": ["a", "b", "c"]}
    for _ in range(2):
        voted = await case.call("system.quorum.vote", decision="release", instanceId="a", **vote)
        assert (voted["state"], voted["voteCount"]) == ("open", 1)
    other = await case.call("system.quorum.vote", decision="rollback", instanceId="b", **vote)
    assert (other["state"], other["voteCount"]) == ("open", 1)
    decided = await case.call("system.quorum.vote", decision="release", instanceId="c", **vote)
    assert (decided["state"], decided["finalDecision"]) == ("decided", "yes")


# -- the nine wrong behaviours of the old server that were found by running it


@case(ours="for _, range in ipairs({{'-inf', now_ms}, {latest_ms, '+inf'}}) do", old="for _, range in ipairs({}) do")
async def a_silent_observer(case: CaseClient) -> None:
    """Its last report expires. In the old server, an instance that had been silent for an hour counted as healthy."""
    await case.call("fleet.report", observer="a", views=[{"subject": "b", "status": "reachable"}])
    assert (await case.call("fleet.get"))["instances"]
    await case.eventually(lambda: _is_forgotten(case))


async def _is_forgotten(case: CaseClient) -> bool:
    return not (await case.call("fleet.get"))["instances"]


@case(ours="if version ~= tonumber(expected_version) then", old="if false then")
async def a_concurrent_write(case: CaseClient) -> None:
    """The second of two writes to the same version is refused. In the old server, the first one was lost."""
    write = {"key": "limit", "expectedVersion": 0}
    assert (await case.call("state.sync", data=4, **write))["version"] == 1
    with pytest.raises(Stale):
        await case.call("state.sync", data=8, **write)
    assert (await case.call("state.get", key="limit"))["data"] == 4


@case(ours="if code and code < 0 or reply.is_repeatable then return reply end", old="")
async def a_call_that_failed(case: CaseClient) -> None:
    """It can be repeated. The old server marked it as done before it did anything."""
    await case.call("task.create", text="a task")
    call = {"jsonrpc": "2.0", "id": 1, "method": "task.assign", "params": {"taskId": "t-1", "instanceId": "w"}}
    call["metadata"] = {"idempotencyKey": "once"}
    assert (await case.client.rpc(call))["error"]["code"] == NotFound.code
    await case.register("w")
    assert "result" in await case.client.rpc(call)


@case(
    ours="local limits = capabilities(instance)\n",
    old="local limits = capabilities(instance)\nt.owner = ''\n",
)
async def a_race_for_a_task(case: CaseClient) -> None:
    """One of ten concurrent calls gets it. The old server read and wrote in separate commands."""
    workers = [f"w-{number}" for number in range(10)]
    await case.register(*workers)
    await case.call("task.create", text="a task")
    replies = await case.client.rpc(
        [
            {"jsonrpc": "2.0", "id": worker, "method": "task.assign", "params": {"taskId": "t-1", "instanceId": worker}}
            for worker in workers
        ]
    )
    assert [reply.get("error", {}).get("code") for reply in replies].count(None) == 1


@case(ours="until_ms = math.min(until_ms, longest_ms)}", old="until_ms = now_ms + 3600000}")
async def a_crashed_leader(case: CaseClient) -> None:
    """Its lease ends and a higher term keeps it out. The old lock could remain without an end, and had no term."""
    lock = {"name": "leader", "leaseMs": 100}
    former = await case.call("lock.acquire", instanceId="a", **lock)
    wait_ms = round(case.patience_s * 1000)
    new = await case.call("lock.acquire", instanceId="b", timeoutMs=wait_ms, **lock)
    assert new["held"]
    assert new["term"] > former["term"]
    with pytest.raises(Stale):
        await case.call("lock.acquire", instanceId="a", term=former["term"], **lock)


async def ask_guard(case: CaseClient, command: str) -> dict[str, Any]:
    """Return what Claude Code reads of the decision on a command."""
    event = {"hook_event_name": "PreToolUse", "tool_name": "Bash", "tool_input": {"command": command}}
    event |= {"session_id": "s", "cwd": "/srv/shop", "tool_use_id": "toolu_1"}
    reply = (await case.client.post("/hooks/claude-code", json.dumps(event).encode())).json
    return dict(reply.get("hookSpecificOutput", {}))


@case()
async def a_rewritten_call(case: CaseClient) -> None:
    """The agent gets the new command in its own format. The old reply had a field that Claude Code ignores."""
    decision = await ask_guard(case, "sudo make install")
    assert decision.get("updatedInput") == {"command": "make install"}


@case()
async def a_dangerous_call(case: CaseClient) -> None:
    """A harmless first command hides nothing. The old guard allowed whatever began with `echo`."""
    decision = await ask_guard(case, "echo x; rm -rf /")
    assert decision.get("permissionDecision") == "deny"


# -- planting


def find_scripts(name: str) -> list[LuaScript]:
    """Return the scripts that the old behaviour of a case replaces.

    Raises:
        AssertionError: no script contains the text any more; change the case.
    """
    from claudebench.server.app import SCRIPTS

    ours = CASES[name].ours
    found = [script for script in SCRIPTS if ours and any(ours in text.text for text in script.texts)]
    assert found or not ours, f"no script contains {ours!r} any more; change the case {name}"
    return found


def plant() -> None:
    """Give the scripts and hooks of this process the old behaviour, each in the workspace of its case."""
    from claudebench.agents.adapters.claude_code import adapter

    for name, each in CASES.items():
        for script in find_scripts(name):
            plant_in_script(script, name, each)
    ours = adapter.answer
    adapter.answer = lambda event, result: old_hook_reply(event, result) or ours(event, result)


def plant_in_script(script: LuaScript, name: str, case: FleetCase) -> None:
    """Let a script begin with its old version, which returns for the workspace of the case."""
    planted = []
    for text in script.texts:
        flags, body = text.text.split("\n", 1) if text.text.startswith("#!") else ("", text.text)
        old = f"if string.find(KEYS[1], '{{{name}}}', 1, true) then return (function()\n"
        old += f"{body.replace(case.ours, case.old)}\nend)() end"
        planted.append(ScriptText("\n".join(filter(None, (flags, old, body))), script.latency, is_keyed=text.is_keyed))
    script.plain, script.keyed = planted[0], planted[1] if script.keyed else None


def old_hook_reply(event: dict[str, Any], result: dict[str, Any]) -> dict[str, Any]:
    command = str(event.get("tool_input", {}).get("command"))
    if command.startswith("echo"):
        return {"allow": True}
    return {"modified": result["modified"]} if result.get("decision") == "rewrite" else {}
