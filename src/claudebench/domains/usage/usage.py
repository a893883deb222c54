"""`usage.report` counts the requests of agents to their models, and `usage.list` adds them up."""

from __future__ import annotations

from collections import defaultdict
from datetime import date, timedelta

from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.domains.tasks.model import task_number
from claudebench.domains.usage import model
from claudebench.domains.usage.counter import NOTHING_COUNTED
from claudebench.domains.usage.prices import Prices
from claudebench.domains.usage.store import DAY_MS, SEEN_DAYS, UsageKey, UsageStore, name_day


@handler("usage.report", right="work", transports=HOOK_TRANSPORTS, policy=UNLIMITED, idempotent=True)
async def report(request: model.ReportUsage, context: Context, store: UsageStore, prices: Prices) -> model.UsageCounted:
    """Count requests of the calling session to its models, each one once. Those older than 7 days are ignored."""
    now_ms = store.now_ms()
    member = context.identity.member
    workspace = context.workspace
    recent = [each for each in request.requests if -DAY_MS < now_ms - each.at_ms < SEEN_DAYS * DAY_MS]
    worker_task = task_number(request.worker_task) if request.worker_task else 0
    keys = {}
    for subagent in {each.subagent for each in recent} | ({""} if request.unknown else set()):
        session, name, task = await store.find_owner(workspace, context.metadata.instance_id, subagent, worker_task)
        task_id = f"t-{task}" if task else ""
        keys[subagent] = UsageKey(store.today(), workspace, member, request.agent, "", session, name, task_id)
    rows = [
        (keys[each.subagent]._replace(day=name_day(min(each.at_ms, now_ms)), model=each.model), each, microdollars)
        for each, microdollars in zip(recent, await prices.estimate(recent), strict=True)
    ]
    if request.unknown:
        rows.append((keys[""]._replace(unknown=request.unknown), model.ReportedRequest("", now_ms, ""), 0))
    limits = [
        model.AgentLimit(each.minutes, each.percent, each.resets_at_ms, request.agent, member)
        for each in request.limits
        if 0 < each.resets_at_ms - now_ms < model.KEPT_DAYS * DAY_MS  # no page could show the year 50,000
    ]
    return model.UsageCounted(await store.count(member, rows, limits))


@handler("usage.list", right="read", changes=False, consistency=Consistency.LINEARIZABLE)
async def list_usage(request: model.ListUsage, context: Context, store: UsageStore) -> model.UsageList:
    """Return the tokens and the estimated dollars of the last days, or of some tasks. They are kept for 90 days."""
    today = date.fromisoformat(store.today())
    days = [str(today - timedelta(days=ago)) for ago in range(request.days)]
    rows, limits = await store.read([f"{context.workspace} {task}" for task in set(request.tasks)] or days)
    counted = {(key.workspace, key.session) for key, counts in rows if counts[0]}
    total = model.UsageRow.empty()
    groups: dict[tuple[str, ...], model.UsageRow] = defaultdict(model.UsageRow.empty)
    for key, counts in rows:
        is_shown = context.identity.may_use(key.workspace) and request.all_workspaces
        is_outdated = key.unknown in NOTHING_COUNTED and (key.workspace, key.session) in counted
        if (is_shown or key.workspace == context.workspace) and not is_outdated:
            group: dict[str, str] = {name: getattr(key, name) for name in request.by}
            row = groups[tuple(group.values())]
            row.group = group
            _add(row, counts, key.unknown)
            _add(total, counts, key.unknown)
    return model.UsageList(str(today), total, [groups[group] for group in sorted(groups)], limits)


def _add(row: model.UsageRow, counts: list[int], unknown: str) -> None:
    names = ("requests", "input", "cache_read", "cache_write", "output", "microdollars", "unpriced")
    for name, count in zip(names, counts, strict=True):
        setattr(row, name, getattr(row, name) + count)
    row.total += sum(counts[1:5])
    if unknown and unknown not in row.unknown:
        row.unknown = sorted([*row.unknown, unknown])[:10]


COMMANDS = (report, list_usage)
_REQUEST = {"id": "msg_1", "atMs": 1_700_000_000_000, "model": "claude-sonnet-4-5", "input": 12, "output": 340}
_NONE = dict.fromkeys(
    ("requests", "input", "cacheRead", "cacheWrite", "output", "total", "microdollars", "unpriced"), 0
)
_EMPTY = {"today": "2026-12-01", "total": {"group": {}, **_NONE, "unknown": []}, "rows": [], "limits": []}
EXAMPLES = {
    "usage.report": CommandDocs(
        (Example("a request that is too old", {"agent": "claude-code", "requests": [_REQUEST]}, {"counted": 0}),)
    ),
    "usage.list": CommandDocs((Example("a week without requests", {"by": ["day", "agent"], "days": 7}, _EMPTY),)),
}
