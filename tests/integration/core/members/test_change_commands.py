"""The commands change.* on a shared server: who may write a change, and what readers see."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from claudebench.client.records.change import change_id_of
from claudebench.errors import Conflict, LimitReached, NotFound, Unauthorized
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from tests.support.team import Team

    from claudebench.testing.client import RawClient

SHARED = "shared/main"


async def _start(worker: RawClient, **fields: Any) -> dict[str, Any]:
    """Create and claim a task, and return the fields of an outcome that name its change."""
    await worker.call("system.register", instanceId="w", roles=[])
    task = await worker.call("task.create", text="a task", **fields)
    await worker.call("task.claim", instanceId="w")
    return {"id": change_id_of(task["id"], task["createdAt"]), "taskId": task["id"], "revision": 1}


async def _record(worker: RawClient, series: str, *outcomes: dict[str, Any]) -> Any:
    term = (await worker.call("change.begin_rebuild", series=series))["term"]
    return (await worker.call("change.record", series=series, term=term, outcomes=outcomes))["ignored"]


async def _land(worker: RawClient, series: str, **fields: Any) -> dict[str, Any]:
    change = await _start(worker, **fields)
    await _record(worker, series, change | {"state": "landed"})
    await worker.call("task.complete", id=change["taskId"], epoch=1)
    return change


async def test_only_the_holder_updates_and_only_the_user_decides(team: Team) -> None:
    """A colleague can neither update, reject nor drop a change, and no agent can reject or drop it."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    await _start(ada.agents)
    with pytest.raises(Unauthorized):
        await bob.agents.call("change.update", taskId="t-1", epoch=1, series=SHARED, state="queued")
    await ada.agents.call("change.update", taskId="t-1", epoch=1, series=SHARED, state="queued")

    for command in ("change.reject", "change.drop"):
        for caller in (ada.agents, team.agents, bob.person):
            with pytest.raises(Unauthorized):
                await caller.call(command, id="t-1", reason="No")
        await ada.person.call(command, id="t-1", reason="No")


async def test_only_the_user_allows_exactly_the_findings_shown(team: Team) -> None:
    """Agents and colleagues cannot allow a finding, and the user cannot allow one that they have not seen."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    await _start(ada.agents)
    finding = {"fingerprint": "a" * 32, "place": "tls.pem", "line": 1, "kind": "a private key"}
    await ada.agents.call("change.update", taskId="t-1", epoch=1, series=SHARED, state="working", findings=[finding])
    await ada.agents.call("task.ask", id="t-1", epoch=1, question="Is it a false alarm?")

    for caller in (ada.agents, team.agents, bob.person):
        with pytest.raises(Unauthorized):
            await caller.call("change.allow", id="t-1", fingerprints=["a" * 32])
    with pytest.raises(Conflict, match="other findings"):
        await ada.person.call("change.allow", id="t-1", fingerprints=["b" * 32])
    change = await ada.person.call("change.allow", id="t-1", fingerprints=["a" * 32])

    assert change["allowed"] == [finding]
    assert "question" not in await ada.person.call("task.get", id="t-1")


async def test_a_colleague_evicts_only_from_a_shared_series(team: Team) -> None:
    """A colleague's rebuild affects the changes in a shared series, and no other change or task."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    shared = await _land(ada.agents, SHARED)
    private = await _land(ada.agents, "laptop")
    unrecorded = await _start(ada.agents)
    evictions = [change | {"state": "evicted"} for change in (shared, private, unrecorded)]

    with pytest.raises(Unauthorized):
        await bob.agents.call("change.begin_rebuild", series="laptop")
    assert len(await _record(bob.agents, "shared/invented", *evictions)) == 3
    assert await _record(bob.agents, SHARED, *evictions) == [private["id"], unrecorded["id"]]
    tasks = (await ada.person.call("task.list", order="asc"))["tasks"]
    assert [task["status"] for task in tasks] == ["pending", "completed", "in_progress"]


async def test_a_change_id_cannot_be_taken_in_advance(team: Team) -> None:
    """A removal that a colleague records under a task's change id does not apply to that task."""
    bob = await team.add("bob")
    change = await _start(team.agents)
    await _record(bob.agents, "own", {"id": change["id"], "state": "set_aside", "revision": 9})

    record = await team.agents.call("change.update", taskId="t-1", epoch=1, series=SHARED, state="queued")
    assert "removedRevision" not in record
    assert (await bob.agents.call("change.list", series="own"))["changes"] == []


async def test_secrets_are_masked_but_code_is_not(team: Team) -> None:
    """Readers see no token in a change or its events, and they see code that only mentions a password."""
    token = "ghp_" + "a1B2c3" * 6
    code = '+password = "hunter2hunter2"\n'
    details = {"diff": f"{code}+{token}\n", "summary": f"I used {token}"}
    change = await _start(team.agents)
    await _record(team.agents, SHARED, change | {"state": "landed", "details": details, "reason": token})

    record = await team.agents.call("change.get", id="t-1", diff=True)
    assert record["details"]["diff"] == f"{code}+***\n"
    assert token not in str([record, await team.agents.call("event.list")])


async def test_the_sql_record_follows_decisions(team: Team) -> None:
    """After each decision, SQL has the same tasks as the store."""
    await _land(team.agents, SHARED)
    await _land(team.agents, SHARED, dependsOn=["t-1"])
    await _start(team.agents, dependsOn=["t-1", "t-2"])
    await team.agents.call("change.update", taskId="t-3", epoch=1, series=SHARED, state="working")

    for command, task_id in (("reject", "t-2"), ("drop", "t-1"), ("reject", "t-3"), ("drop", "t-2")):
        await team.operator.call(f"change.{command}", id=task_id, reason="No")
        assert (await team.operator.call("record.verify"))["differences"] == []


async def test_metrics_show_the_queue(team: Team) -> None:
    """`/metrics` reports the changes that are being checked, and the time of finished checks."""
    await _start(team.agents)
    details = {"check": {"state": "failed", "seconds": 41.5}}
    for state in ("check_failed", "checking"):
        await team.agents.call("change.update", taskId="t-1", epoch=1, series=SHARED, state=state, details=details)

    async def is_reported() -> bool:
        text = (await team.operator.get("/metrics")).body.decode()
        return 'queue_changes{state="checking"} 1' in text and "queue_check_seconds_total 41.5" in text

    await eventually(is_reported)


async def _land_diff(worker: RawClient, change: dict[str, Any], revision: int) -> dict[str, Any]:
    """Record a revision with a diff, and return the fields with which a user decides about it."""
    details = {"diff": f"diff --git a/a b/a\n@@ -0,0 +1 @@\n+version {revision}"}
    await _record(worker, SHARED, change | {"state": "landed", "revision": revision, "details": details})
    return {"id": "t-1", "digest": (await worker.call("change.get", id="t-1"))["digest"]}


async def test_only_the_user_approves_and_only_their_executor_merges(team: Team) -> None:
    """Agents and colleagues can neither approve nor request a merge, and a colleague's executor does not count."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    change = await _land(ada.agents, SHARED)
    read = await _land_diff(ada.agents, change, 1)
    with pytest.raises(Conflict, match="not approved"):
        await ada.person.call("change.request_merge", changes=[read])
    for command, params in (("change.approve", read), ("change.request_merge", {"changes": [read]})):
        for caller in (ada.agents, team.agents, bob.person):
            with pytest.raises(Unauthorized):
                await caller.call(command, **params)
        await ada.person.call(command, **params)

    claim = {"id": change["id"], "revision": 1, "digest": read["digest"]}
    for worker, may_merge in ((bob.agents, False), (ada.agents, True)):
        await worker.call("change.heartbeat", series=SHARED, executor="e", clone="c", target="main", leaseMs=60_000)
        assert ("hasExecutor" in (await ada.person.call("change.list", series=SHARED))["series"]) == may_merge
        term = (await worker.call("change.begin_rebuild", series=SHARED))["term"]
        reply = await worker.call("change.confirm", series=SHARED, term=term, revisions=[claim])
        assert (reply["refused"] == []) == may_merge


async def test_an_old_revision_can_be_read_but_not_decided(team: Team) -> None:
    """A new revision ends the approval, and refuses every decision about an old one. Three old diffs are kept."""
    ada = await team.add("ada")
    change = await _land(ada.agents, SHARED)
    await _land_diff(ada.agents, change, 1)
    old = await _land_diff(ada.agents, change, 2)
    await ada.person.call("change.approve", **old)
    for revision in (3, 4, 5):
        await _land_diff(ada.agents, change, revision)

    decisions = {"approve": old, "drop": old, "reject": old | {"reason": "No"}, "request_merge": {"changes": [old]}}
    for verb, params in decisions.items():
        with pytest.raises(Conflict, match="has changed since you read it"):
            await ada.person.call(f"change.{verb}", **params)
    kept = await ada.person.call("change.get", id="t-1", revision=2, diff=True)
    assert "approvedBy" not in kept
    assert kept["digest"] == old["digest"]
    assert kept["details"]["diff"].endswith("+version 2")
    with pytest.raises(NotFound):
        await ada.person.call("change.get", id="t-1", revision=1)


async def test_line_comments_add_up_until_the_next_revision(team: Team) -> None:
    """The agent gets the masked comments of two rejections, and a second click does not interrupt it."""
    ada = await team.add("ada")
    change = await _land(ada.agents, SHARED)
    read = await _land_diff(ada.agents, change, 1)
    secret = "ghp_" + "a1B2" * 9
    comments = [{"path": "a", "line": line, "code": secret, "text": f"Remove {secret}"} for line in range(101)]
    await ada.person.call("change.reject", comments=comments[:1], **read)
    await ada.person.call("change.reject", comments=comments[1:2], **read)
    await ada.agents.call("task.claim", instanceId="w")
    epoch = (await ada.agents.call("task.get", id="t-1"))["epoch"]
    held = await ada.agents.call("change.update", taskId="t-1", epoch=epoch, series=SHARED, state="working", details={})

    assert [comment["line"] for comment in held["reviewComments"]] == [0, 1]
    assert secret not in str(held)
    assert (await ada.person.call("change.reject", comments=comments[1:2], **read))["state"] == "working"
    with pytest.raises(LimitReached):
        await ada.person.call("change.reject", comments=comments[2:], **read)
    read = await _land_diff(ada.agents, change, 2)
    assert len((await ada.person.call("change.reject", comments=comments[2:3], **read))["reviewComments"]) == 1
