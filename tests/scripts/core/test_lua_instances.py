"""Tests of `register`, `heartbeat` and `unregister`, and of the heartbeat that every command implies."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec import UNSET, Raw
from tests.scripts.script_ledger import BEGINNING_MS, HOUR, MINUTE, SECOND, task_number

from claudebench.agents.domains.activity.log_summary import LogSummaries
from claudebench.core.store.keys import prefix
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import LimitReached, NotFound, Stale

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def test_registering_again_updates_the_roles(ledger: Ledger) -> None:
    """Registering again with the same boot id updates the roles and keeps the incarnation and the tasks."""
    first = await ledger.register("w", boot="b")
    n = await ledger.create()
    special = await ledger.create(requires=["gpu"])
    await ledger.claim("w", 10)

    again = await ledger.register("w", roles=["gpu"], boot="b")

    assert (first.incarnation, again.incarnation, again.released) == (1, 1, [])
    assert [held.id for held in (await ledger.heartbeat("w")).held] == [f"t-{n}"]
    assert task_number(await ledger.claimed("w")) == special


async def test_a_new_boot_id_starts_a_new_incarnation(ledger: Ledger) -> None:
    """A restarted worker starts without tasks, and the commands of its old process are stale."""
    await ledger.register("w", boot="old")
    claimed_task = await ledger.create(priority=60)
    reserved = await ledger.create()
    old = await ledger.claimed("w")
    await ledger.assign(reserved, "w")

    new = await ledger.register("w", boot="new")

    assert new.incarnation == 2
    assert sorted(new.released) == [f"t-{claimed_task}", f"t-{reserved}"]
    assert (await ledger.heartbeat("w")).held == []
    with pytest.raises(Stale):
        await ledger.complete(claimed_task, "w", old.epoch)
    assert [((await ledger.get(n)).attempts, (await ledger.get(n)).lost) for n in (claimed_task, reserved)] == [
        (0, 1),
        (0, UNSET),
    ]


@pytest.mark.one_store
async def test_a_restart_releases_a_thousand_tasks(ledger: Ledger) -> None:
    """A restart releases all tasks of the old incarnation at once, even at the largest capacity."""
    await ledger.register("w", capacity=1000, boot="old")
    for _ in range(1000):
        await ledger.create()
    for _ in range(100):
        await ledger.claim("w", 10)

    assert len((await ledger.heartbeat("w")).held) == 1000
    assert len((await ledger.register("w", capacity=1000, boot="new")).released) == 1000
    assert (await ledger.heartbeat("w")).held == []


async def test_registering_without_a_boot_id_returns_the_held_tasks(ledger: Ledger) -> None:
    """A worker that registers again without a boot id gets the tasks that it holds, and can complete them."""
    first = await ledger.register("w", boot="")
    n = await ledger.create()
    await ledger.claim("w")

    again = await ledger.register("w", boot="")

    assert (first.held, again.released) == ([], [])
    assert [(held.id, held.epoch) for held in again.held] == [(f"t-{n}", 1)]
    await ledger.complete(n, "w", 1)


@pytest.mark.one_store
async def test_the_generated_boot_id_identifies_the_process(ledger: Ledger) -> None:
    """A client that gave no boot id gets one, and keeps its tasks without a time limit if it sends it again."""
    boot_id = (await ledger.register("w", boot="")).boot_id
    n = await ledger.create()
    await ledger.claim("w")

    again = await ledger.register("w", boot=boot_id)

    assert boot_id
    assert (again.boot_id, again.incarnation, [held.id for held in again.held]) == (boot_id, 1, [f"t-{n}"])
    await ledger.advance(HOUR, ["w"])
    await ledger.complete(n, "w", 1)


async def test_a_restarted_worker_cannot_block_a_task_for_ever(ledger: Ledger) -> None:
    """A restarted worker without a boot id that ignores the held tasks loses them after ten minutes."""
    await ledger.register("w", boot="")
    await ledger.register("other", boot="")
    n = await ledger.create()
    await ledger.claim("w")

    (held,) = (await ledger.register("w", boot="")).held

    assert held.lease_until == iso(ledger.now_ms + 10 * MINUTE)
    await ledger.advance(10 * MINUTE - SECOND, ["w", "other"])
    await ledger.register("w", boot="")
    assert await ledger.claim("other") == []
    await ledger.advance(SECOND, ["w", "other"])
    assert task_number(await ledger.claimed("other")) == n


async def test_the_number_of_instances_is_limited(ledger: Ledger) -> None:
    """A new instance replaces one that is offline if there are 10,000, and is refused if all of them are alive."""
    await ledger.register("gone", dead_after_ms=1000)
    await ledger.advance(SECOND)
    alive = f"{prefix(ledger.workspace)}alive"
    fillers = [f"filler{n}" for n in range(9_999)]
    await ledger.connection.command("ZADD", alive, *(word for name in fillers for word in (ledger.now_ms + HOUR, name)))

    await ledger.register("new")
    with pytest.raises(LimitReached):
        await ledger.register("newer")
    await ledger.register("new")

    await ledger.connection.command("ZREM", alive, *fillers)
    assert (await ledger.read()).instances.keys() == {"new"}


async def test_a_working_instance_has_ten_minutes(ledger: Ledger) -> None:
    """An instance without `deadAfterMs` and heartbeats keeps its task for ten minutes after its last command."""
    await ledger.register("w", dead_after_ms=None)
    n = await ledger.create()
    claimed = (await ledger.tasks.claim(ledger.origin("w"), 1, None)).result

    assert claimed.deadline == iso(ledger.now_ms + 10 * MINUTE)
    await ledger.advance(10 * MINUTE - SECOND)
    await ledger.complete(n, "w", 1)

    await ledger.create()
    await ledger.claim("w")
    await ledger.advance(10 * MINUTE)
    assert await ledger.state("w") == "OFFLINE"


async def test_heartbeats_shorten_the_timeout(ledger: Ledger) -> None:
    """An instance that gave no `deadAfterMs` is dead 5 s after its last command once it has sent a heartbeat."""
    await ledger.register("w", dead_after_ms=None)
    await ledger.create()
    await ledger.heartbeat("w")
    claimed = (await ledger.tasks.claim(ledger.origin("w"), 1, None)).result

    assert claimed.deadline == iso(ledger.now_ms + 5 * SECOND)
    await ledger.advance(4 * SECOND)
    assert await ledger.state("w") == "SUSPECT"
    await ledger.advance(SECOND)
    assert await ledger.state("w") == "OFFLINE"


async def test_heartbeats_do_not_change_a_given_timeout(ledger: Ledger) -> None:
    """A `deadAfterMs` that the instance gave applies with and without heartbeats."""
    for worker in ("beating", "silent"):
        await ledger.register(worker, dead_after_ms=20_000)
    await ledger.heartbeat("beating")

    await ledger.advance(19 * SECOND)
    assert {await ledger.state("beating"), await ledger.state("silent")} == {"SUSPECT"}
    await ledger.advance(SECOND)
    assert {await ledger.state("beating"), await ledger.state("silent")} == {"OFFLINE"}


async def test_a_lease_can_end_before_the_instance_does(ledger: Ledger) -> None:
    """The deadline of a claim is the end of its lease if that comes first."""
    await ledger.register("w", dead_after_ms=MINUTE)
    await ledger.create()

    claimed = (await ledger.tasks.claim(ledger.origin("w"), 1, 2 * SECOND)).result

    assert claimed.deadline == claimed.tasks[0].lease_until == iso(ledger.now_ms + 2 * SECOND)


async def test_a_lost_worker_uses_no_attempt(ledger: Ledger) -> None:
    """A task whose worker dies keeps all its attempts; the tenth lost worker makes it a dead letter with a reason."""
    n = await ledger.create(max_attempts=1)
    for lost in range(1, 11):
        assert (await ledger.get(n)).status == "pending"
        await ledger.register("w", dead_after_ms=1000, boot=str(lost))
        await ledger.claimed("w")
        await ledger.advance(2 * SECOND)

    task = await ledger.get(n)
    assert (task.status, task.dead_letter, task.lost) == ("failed", True, 10)
    assert task.error == Raw(b'"the task lost its worker 10 times"')
    (event,) = (await ledger.read()).of_type("task.failed")
    assert (event.payload["from"], event.payload["reason"]) == ("w", "owner died")
    assert (await ledger.retry(n)).lost is UNSET


async def test_a_task_that_every_worker_gives_back_is_a_dead_letter(ledger: Ledger) -> None:
    """The twentieth polite release makes a task a dead letter, and its history counts the releases."""
    await ledger.register("w")
    n = await ledger.create()
    for _ in range(19):
        released = await ledger.release(n, "w", (await ledger.claimed("w")).epoch)
        assert (released.status, released.attempts) == ("pending", 0)

    task = await ledger.release(n, "w", (await ledger.claimed("w")).epoch)

    assert (task.status, task.dead_letter, task.releases) == ("failed", True, 20)
    assert task.error == Raw(b'"workers released the task 20 times"')
    found = await ledger.read()
    assert [event.payload["releases"] for event in found.of_type("task.released")] == list(range(1, 20))
    assert found.of_type("task.failed")[0].payload["reason"] == "released"


async def test_a_heartbeat_returns_the_held_tasks(ledger: Ledger) -> None:
    """A heartbeat returns the tasks of the instance with their epochs, and writes no event."""
    await ledger.register("w")
    claimed_task = await ledger.create()
    reserved = await ledger.create()
    await ledger.claim("w")
    await ledger.assign(reserved, "w")
    events = (await ledger.read()).events

    beat = await ledger.heartbeat("w")

    assert (beat.alive, beat.incarnation) == (True, 1)
    assert {held.id: held.epoch for held in beat.held} == {f"t-{claimed_task}": 1, f"t-{reserved}": 1}
    assert (await ledger.read()).events == events


async def test_a_heartbeat_registers_no_instance(ledger: Ledger) -> None:
    """The heartbeat of an unknown instance returns `alive: false` and does not register it."""
    beat = await ledger.heartbeat("nobody")

    assert (beat.alive, beat.held) == (False, [])
    assert not (await ledger.read()).instances


async def test_unregistering_releases_the_tasks(ledger: Ledger) -> None:
    """Unregistering releases the tasks of an instance without counting the attempts."""
    await ledger.register("w")
    claimed_task = await ledger.create(priority=60)
    reserved = await ledger.create()
    await ledger.claim("w", 1, MINUTE)
    await ledger.assign(reserved, "w")

    assert sorted(await ledger.unregister("w")) == [f"t-{claimed_task}", f"t-{reserved}"]

    found = await ledger.check()
    assert {(row.owner, row.epoch, row.attempts) for row in found.tasks.values()} == {("", 2, 0)}
    assert found.instances == {}
    with pytest.raises(Stale):
        await ledger.complete(claimed_task, "w", 1)
    with pytest.raises(NotFound):
        await ledger.unregister("w")


async def test_silence_is_suspect_then_offline(ledger: Ledger) -> None:
    """An instance is SUSPECT after two missed heartbeats, and OFFLINE without its tasks after `deadAfterMs`."""
    await ledger.register("w", dead_after_ms=5000)
    n = await ledger.create()
    await ledger.claim("w")

    await ledger.advance(2000)
    assert await ledger.state("w") == "ACTIVE"
    await ledger.advance(1)
    assert await ledger.state("w") == "SUSPECT"
    await ledger.advance(2998)
    assert await ledger.state("w") == "SUSPECT"
    await ledger.advance(100)
    assert await ledger.state("w") == "OFFLINE"

    found = await ledger.check()
    assert (found.tasks[n].owner, found.tasks[n].epoch) == ("", 2)
    (event,) = found.of_type("instance.offline")
    assert event.payload == {"instanceId": "w", "released": [f"t-{n}"]}


async def test_rare_sweeps_find_dead_instances(ledger: Ledger) -> None:
    """On a server that is too busy to sweep every two seconds, dead instances lose their tasks too."""
    await ledger.register("w", dead_after_ms=5000)
    await ledger.create()
    await ledger.claim("w")

    for _ in range(10):
        ledger.now_ms += 2100
        await ledger.sweep()
    assert await ledger.state("w") == "OFFLINE"


async def test_every_command_counts_as_a_heartbeat(ledger: Ledger) -> None:
    """A command that names its caller counts as a heartbeat, even if it is refused."""
    await ledger.register("w", dead_after_ms=5000)
    n = await ledger.create()
    await ledger.claim("w")
    for _ in range(4):
        await ledger.advance(3 * SECOND)
        await ledger.renew(n, "w", 1)
        await ledger.advance(3 * SECOND)
        assert await ledger.claim("w") == []
        await ledger.advance(3 * SECOND)
        with pytest.raises(Stale):
            await ledger.complete(n, "w", 7)
    await ledger.complete(n, "w", 1)

    assert await ledger.state("w") == "ACTIVE"
    assert (await ledger.read()).of_type("instance.offline") == []


@pytest.mark.parametrize("how", ["heartbeat", "claim", "renew", "register"])
async def test_a_late_heartbeat_counts_before_the_sweep(ledger: Ledger, how: str) -> None:
    """An instance that calls after its deadline, but before a sweep, is alive."""
    await ledger.register("w", boot="b")
    n = await ledger.create()
    await ledger.claim("w")
    await ledger.advance(4900)

    ledger.now_ms += 200
    match how:
        case "heartbeat":
            await ledger.heartbeat("w")
        case "claim":
            await ledger.claim("w")
        case "renew":
            await ledger.renew(n, "w", 1)
        case "register":
            assert (await ledger.register("w", boot="b")).incarnation == 1
    await ledger.sweep()

    found = await ledger.check()
    assert found.of_type("instance.offline") == []
    assert found.tasks[n].owner == "w"


@pytest.mark.parametrize("how", ["heartbeat", "claim", "register"])
async def test_an_offline_instance_comes_back(ledger: Ledger, how: str) -> None:
    """A call of an OFFLINE instance brings it back as a new incarnation without its old tasks, with one event."""
    await ledger.register("w", boot="b")
    n = await ledger.create()
    await ledger.claim("w")
    await ledger.advance(6 * SECOND)
    assert await ledger.state("w") == "OFFLINE"

    if how == "heartbeat":
        beat = await ledger.heartbeat("w")
        assert (beat.alive, beat.incarnation, beat.held) == (True, 2, [])
        beat = await ledger.heartbeat("w")
        assert beat.incarnation == 2
    elif how == "claim":
        assert task_number(await ledger.claimed("w")) == n
    else:
        assert (await ledger.register("w", boot="b")).incarnation == 2

    assert await ledger.state("w") == "ACTIVE"
    found = await ledger.check()
    online = found.subjects("instance.online") if how != "register" else found.subjects("instance.registered")[1:]
    assert online == ["w"]
    with pytest.raises(Stale):
        await ledger.complete(n, "w", 1)


async def test_a_slash_in_an_instance_id_reaches_the_summary(ledger: Ledger) -> None:
    """The summary of the log has the same id for each event of an instance, although cjson escapes slashes."""
    await ledger.register("team/ada")
    await ledger.unregister("team/ada")

    summary = await LogSummaries(ledger.connection, str).read(ledger.workspace, "0-0", 0)
    assert [event.values for event in summary.events] == [["team/ada"], ["team/ada"]]


async def test_the_summary_shows_whether_a_cancelled_task_had_a_holder(ledger: Ledger) -> None:
    """A task that is cancelled while pending has an empty holder, by which the activity counts one pending less."""
    await ledger.register("w")
    await ledger.create()
    await ledger.claim("w")
    await ledger.create()
    await ledger.cancel(1)
    await ledger.cancel(2)

    summary = await LogSummaries(ledger.connection, str).read(ledger.workspace, "0-0", 0)
    assert [event.values for event in summary.events if event.type == "task.cancelled"] == [["w"], [""]]


@pytest.mark.one_store
async def test_a_task_without_a_lease_has_no_time_limit(ledger: Ledger) -> None:
    """A task without a lease stays with its owner as long as that is alive."""
    await ledger.register("w")
    await ledger.register("other")
    n = await ledger.create()
    await ledger.claim("w")

    await ledger.advance(HOUR, ["w", "other"])

    assert await ledger.claim("other") == []
    await ledger.complete(n, "w", 1)
    found = await ledger.check()
    assert (found.tasks[n].status, found.tasks[n].epoch) == ("completed", 1)
    assert found.of_type("instance.offline") == []


async def test_each_instance_has_its_own_deadline(ledger: Ledger) -> None:
    """`deadAfterMs` applies to each instance separately."""
    await ledger.register("agent", dead_after_ms=600_000)
    await ledger.register("worker")

    await ledger.advance(599 * SECOND)
    assert (await ledger.state("agent"), await ledger.state("worker")) == ("SUSPECT", "OFFLINE")
    await ledger.advance(2 * SECOND)
    assert await ledger.state("agent") == "OFFLINE"


async def test_only_test_workspaces_accept_a_time(ledger: Ledger) -> None:
    """A workspace that is not marked for tests uses the store's clock and ignores the caller's time."""
    real = type(ledger)(ledger.connection, f"{ledger.workspace}-real")
    real.now_ms = 1
    await real.register("w")
    n = await real.create()
    await real.claim("w")

    found = await real.check()
    assert found.tasks[n].created_ms > BEGINNING_MS - 10 * 365 * 24 * HOUR
    assert found.tasks[n].created_ms != 1


async def test_released_excludes_dead_letters(ledger: Ledger) -> None:
    """A restart returns the released tasks, without those that lost their tenth worker."""
    await ledger.register("w")
    last = await ledger.create()
    for restart in range(9):
        await ledger.claim("w")
        await ledger.register("w", boot=f"r{restart}")
    again = await ledger.create()
    await ledger.claim("w", 2)

    assert (await ledger.register("w", boot="2")).released == [f"t-{again}"]
    assert (await ledger.get(last)).dead_letter


async def test_unregistering_excludes_dead_letters(ledger: Ledger) -> None:
    """Unregistering returns the released tasks, without those that were released for the twentieth time."""
    await ledger.register("w")
    last = await ledger.create()
    for _ in range(19):
        await ledger.claim("w")
        await ledger.release(last, "w")
    again = await ledger.create()
    await ledger.claim("w", 2)

    assert await ledger.unregister("w") == [f"t-{again}"]
    assert (await ledger.get(last)).dead_letter


async def test_an_offline_event_excludes_dead_letters(ledger: Ledger) -> None:
    """The event of a dead instance names the released tasks, without those that became dead letters."""
    await ledger.register("w")
    last = await ledger.create()
    for restart in range(9):
        await ledger.claim("w")
        await ledger.register("w", boot=f"r{restart}")
    again = await ledger.create()
    await ledger.claim("w", 2)
    await ledger.advance(6 * SECOND)

    (offline,) = (await ledger.read()).of_type("instance.offline")
    assert offline.payload["released"] == [f"t-{again}"]
    assert (await ledger.get(last)).dead_letter


async def test_a_list_shows_living_instances_first(ledger: Ledger) -> None:
    """Living instances come first in a list, and OFFLINE ones fill it up to the limit."""
    for worker in ("gone-1", "gone-2", "gone-3", "here-1", "here-2", "here-3"):
        await ledger.register(worker)
    await ledger.advance(MINUTE, ("here-1", "here-2", "here-3"))

    async def listed(limit: int) -> list[str]:
        found = await ledger.instances.list(ledger.workspace, str(ledger.now_ms), limit)
        return [each.state for each in found]

    assert await listed(2) == ["ACTIVE"] * 2
    assert await listed(4) == ["ACTIVE"] * 3 + ["OFFLINE"]
    assert await listed(100) == ["ACTIVE"] * 3 + ["OFFLINE"] * 3
