"""Scenarios of `claudebench.bench.load`: the calls that the 2025 assessment gives as examples of each pattern."""

from __future__ import annotations

from functools import partial
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any

from msgspec import json

from claudebench.bench.scenarios import ANY_REPLY, Scenario, ScenarioSession, WrongAnswer, add_unique

if TYPE_CHECKING:
    from collections.abc import Callable

Fields = dict[str, Any]
Call = tuple[str, Fields, Fields]  # method, expected fields of the result, parameters
BALLOTS = ("yes", "no", "yes", "no", "yes")  # the last one decides, so that each is counted
CALLS_PER_WORKSPACE = 15_000  # below its limits for votes and batches


def _call(session: ScenarioSession, workspace: str, method: str, expected: Fields, /, **params: Any) -> Scenario[Any]:
    """Measure a call whose result must have the `expected` fields. A batch counts as one call for each item.

    `params` are the parameters of the command `method`.
    """
    calls = len(params.get("items", ())) or 1
    started = perf_counter_ns()
    result = yield from session.call(ANY_REPLY, workspace, method, **params)
    session.stats.requests += calls - 1
    for _ in range(calls):
        session.stats.add_sample(started)
    _check(result, expected)
    return result


def _call_together(session: ScenarioSession, workspace: str, calls: list[Call]) -> Scenario[None]:
    """Measure several calls that are sent as one JSON-RPC batch, and check each result."""
    batch = [
        {"jsonrpc": "2.0", "id": id_, "method": method, "params": params}
        for id_, (method, _, params) in enumerate(calls)
    ]
    session.stats.requests += len(calls)
    started = perf_counter_ns()
    body = yield session.encoder.post(workspace, json.encode(batch))
    replies = json.decode(body)
    if type(replies) is not list or len(replies) != len(calls):
        raise WrongAnswer(f"a batch returned {replies}")
    for reply, (_, expected, _) in zip(replies, calls, strict=True):
        session.stats.add_sample(started)
        _check(reply.get("result", reply), expected)


def _check(result: Fields, expected: Fields) -> None:
    if not expected.items() <= result.items():
        raise WrongAnswer(f"a call returned {result} instead of {expected}")


def task_handlers(session: ScenarioSession) -> Scenario[None]:
    """Run the calls of pattern A: create, update, assign and complete one task after another."""
    stats = session.stats
    worker = f"w-{session.index}"
    call = partial(_call, session, stats.workspace)
    yield from session.register(worker)
    while stats.is_running():
        task = yield from call("task.create", {"status": "pending"}, text=f"Fix issue {stats.requests}")
        id_ = task["id"]
        add_unique(stats.created, stats.workspace, id_, "created")
        yield from call("task.update", {"id": id_, "priority": 80}, id=id_, updates={"priority": 80})
        yield from call("task.assign", {"taskId": id_, "instanceId": worker}, taskId=id_, instanceId=worker)
        yield from call("task.complete", {"id": id_, "status": "completed"}, id=id_, instanceId=worker, result="done")
        add_unique(stats.completed, stats.workspace, id_, "completed")


def reports_and_votes(session: ScenarioSession, *, is_shared: bool) -> Scenario[None]:
    """Run the calls of pattern B: gossip reports and votes. With `is_shared`, ten calls share one request."""
    stats = session.stats
    voters = [f"w-{session.index + number}" for number in range(len(BALLOTS))]
    report = {"observer": voters[0], "views": [{"subject": peer, "status": "reachable"} for peer in voters[1:]]}
    while stats.is_running():
        workspace = f"{stats.workspace}-{stats.requests // CALLS_PER_WORKSPACE}"
        calls = list[Call]()
        for count, (voter, value) in enumerate(zip(voters, BALLOTS, strict=True), 1):
            vote = {"decision": f"release-{stats.requests}", "electorate": voters, "instanceId": voter, "value": value}
            tally = {"voted": True, "voteCount": count, "state": "open" if count < len(voters) else "decided"}
            calls += [("fleet.report", {"accepted": True}, report), ("system.quorum.vote", tally, vote)]
        if is_shared:
            yield from _call_together(session, workspace, calls)
        else:
            for method, expected, params in calls:
                yield from _call(session, workspace, method, expected, **params)


def items_and_events(session: ScenarioSession, items: int, events: int) -> Scenario[None]:
    """Run the calls of pattern C in a loop: a batch that creates `items` tasks, followed by `events` events."""
    stats = session.stats
    completed = {"state": "completed", "itemsProcessed": items, "itemsFailed": 0}
    while stats.is_running():
        workspace = f"{stats.workspace}-{stats.requests // CALLS_PER_WORKSPACE}"
        name = f"import-{stats.requests}"
        call = partial(_call, session, workspace)
        if items:
            tasks = [{"text": f"Fix issue {number} of {name}"} for number in range(items)]
            yield from call("system.batch.process", completed, batchId=name, method="task.create", items=tasks)
            stats.created.update((workspace, task["text"]) for task in tasks)  # the server must count as many
        for number in range(events):
            event = yield from call("event.emit", {}, type="x.build.done", subject=name, payload={"step": number})
            add_unique(stats.emitted, workspace, event["id"], "returned")


CALL_SCENARIOS: dict[str, Callable[[ScenarioSession], Scenario[None]]] = {
    "task_handlers": task_handlers,
    "reports_and_votes": partial(reports_and_votes, is_shared=False),
    "shared_reports_and_votes": partial(reports_and_votes, is_shared=True),
    "items_and_events": partial(items_and_events, items=10, events=10),
    "item_and_event": partial(items_and_events, items=1, events=1),
    "events": partial(items_and_events, items=0, events=1),
}
