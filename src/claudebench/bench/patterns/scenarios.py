"""Scenarios of `claudebench.bench.load`: the calls that the 2025 assessment gives as examples of each pattern."""

from __future__ import annotations

from functools import partial
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any

from claudebench.bench.scenarios import ANY_REPLY, Scenario, ScenarioSession, WrongAnswer, add_unique

if TYPE_CHECKING:
    from collections.abc import Callable

BALLOTS = ("yes", "no", "yes", "no", "yes")  # the last one decides, so that each is counted
CALLS_PER_WORKSPACE = 15_000  # below its limits for votes and batches


def _call(
    session: ScenarioSession, workspace: str, method: str, expected: dict[str, Any], /, **params: Any
) -> Scenario[Any]:
    """Measure a call whose result must have the `expected` fields. A batch counts as one call for each item."""
    calls, started = len(params.get("items", ())) or 1, perf_counter_ns()
    result = yield from session.call(ANY_REPLY, workspace, method, **params)
    session.stats.requests += calls - 1
    for _ in range(calls):
        session.stats.add_sample(started)
    if not expected.items() <= result.items():
        raise WrongAnswer(f"{method} returned {result} instead of {expected}")
    return result


def task_handlers(session: ScenarioSession) -> Scenario[None]:
    stats, worker = session.stats, f"w-{session.index}"
    call = partial(_call, session, stats.workspace)
    yield from session.register(worker)
    while stats.is_running():
        id_ = (yield from call("task.create", {"status": "pending"}, text=f"Fix issue {stats.requests}"))["id"]
        add_unique(stats.created, stats.workspace, id_, "created")
        yield from call("task.update", {"id": id_, "priority": 80}, id=id_, updates={"priority": 80})
        yield from call("task.assign", {"taskId": id_, "instanceId": worker}, taskId=id_, instanceId=worker)
        yield from call("task.complete", {"id": id_, "status": "completed"}, id=id_, instanceId=worker, result="done")
        add_unique(stats.completed, stats.workspace, id_, "completed")


def reports_and_votes(session: ScenarioSession) -> Scenario[None]:
    stats, voters = session.stats, [f"w-{session.index + number}" for number in range(len(BALLOTS))]
    views = [{"subject": each, "status": "reachable"} for each in voters[1:]]
    while stats.is_running():
        call = partial(_call, session, f"{stats.workspace}-{stats.requests // CALLS_PER_WORKSPACE}")
        vote = {"decision": f"release-{stats.requests}", "electorate": voters}
        for count, (voter, value) in enumerate(zip(voters, BALLOTS, strict=True), 1):
            yield from call("fleet.report", {"accepted": True}, observer=voters[0], views=views)
            state = {"state": "open"} if count < len(voters) else {"state": "decided", "finalDecision": value}
            expected = {"voted": True, "voteCount": count, **state}
            yield from call("system.quorum.vote", expected, value=value, instanceId=voter, **vote)


def items_and_events(session: ScenarioSession, items: int, events: int) -> Scenario[None]:
    stats, completed = session.stats, {"state": "completed", "itemsProcessed": items, "itemsFailed": 0}
    while stats.is_running():
        workspace, name = f"{stats.workspace}-{stats.requests // CALLS_PER_WORKSPACE}", f"import-{stats.requests}"
        call = partial(_call, session, workspace)
        if tasks := [{"text": f"Fix issue {number} of {name}"} for number in range(items)]:
            yield from call("system.batch.process", completed, batchId=name, method="task.create", items=tasks)
            stats.created.update((workspace, each["text"]) for each in tasks)  # the server must count as many
        for number in range(events):
            event = yield from call("event.emit", {}, type="x.build.done", subject=name, payload={"step": number})
            add_unique(stats.emitted, workspace, event["id"], "returned")


CALL_SCENARIOS: dict[str, Callable[[ScenarioSession], Scenario[None]]] = {
    "task_handlers": task_handlers,
    "reports_and_votes": reports_and_votes,
    "items_and_events": partial(items_and_events, items=10, events=10),
    "item_and_event": partial(items_and_events, items=1, events=1),
    "events": partial(items_and_events, items=0, events=1),
}
