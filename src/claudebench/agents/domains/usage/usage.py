"""`usage.report` counts agents' model requests, and `usage.list` adds them up."""

from __future__ import annotations

from collections import defaultdict
from datetime import date, timedelta

from claudebench.agents.domains.usage import model
from claudebench.agents.domains.usage.prices import Prices
from claudebench.agents.domains.usage.store import DAY_MS, SEEN_DAYS, UsageCounts, UsageKey, UsageStore, local_date
from claudebench.agents.domains.usage.uncounted import NOTHING_COUNTED, UncountedAgents, describe_reason
from claudebench.client.records import old_sentences
from claudebench.core.domains.tasks.model import task_number
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context


@handler("usage.report", right="work", transports=HOOK_TRANSPORTS, policy=UNLIMITED, idempotent=True)
async def report(
    request: model.ReportUsage, context: Context, store: UsageStore, prices: Prices, uncounted: UncountedAgents
) -> model.UsageCounted:
    """Count the calling session's model requests, each only once. Requests older than 7 days are ignored."""
    now_ms = store.now_ms()
    member = context.identity.member
    workspace = context.workspace
    recent = [reported for reported in request.requests if -DAY_MS < now_ms - reported.at_ms < SEEN_DAYS * DAY_MS]
    worker_task = task_number(request.worker_task) if request.worker_task else 0

    # Each subagent can work on its own task. '' stands for the session itself.
    subagents = {reported.subagent for reported in recent}
    if request.unknown:
        subagents.add("")
    key_by_subagent = {}
    for subagent in subagents:
        owner = await store.find_owner(workspace, context.metadata.instance_id, subagent, worker_task)
        key_by_subagent[subagent] = UsageKey(
            day=store.today(),
            workspace=workspace,
            member=member,
            agent=request.agent,
            session=owner.session,
            subagent=owner.subagent,
            task=f"t-{owner.task}" if owner.task else "",
        )

    rows = []
    for reported, microdollars in zip(recent, await prices.estimate(recent), strict=True):
        day = local_date(min(reported.at_ms, now_ms))  # the agent's clock may be ahead
        key = key_by_subagent[reported.subagent]._replace(day=day, model=reported.model)
        rows.append((key, reported, microdollars))
        if reported.input or reported.cache_read or reported.cache_write or reported.output:
            uncounted.note_request(key, has_price=microdollars is not None)
    if request.unknown:  # an empty row records the reason
        key = key_by_subagent[""]._replace(unknown=_upgrade_reason(request.unknown))
        rows.append((key, model.ReportedRequest(id="", at_ms=now_ms, model=""), 0))
        uncounted.note_unknown(key)
    limits = [
        model.AgentLimit(limit.minutes, limit.percent, limit.resets_at_ms, request.agent, member)
        for limit in request.limits
        if 0 < limit.resets_at_ms - now_ms < model.KEPT_DAYS * DAY_MS  # a far-future date could not be formatted
    ]
    return model.UsageCounted(await store.count(member, rows, limits))


@handler("usage.list", right="read", changes=False, consistency=Consistency.LINEARIZABLE)
async def list_usage(request: model.ListUsage, context: Context, store: UsageStore) -> model.UsageList:
    """Return the tokens and the estimated dollars of the last days, or of some tasks. They are kept for 90 days."""
    today = date.fromisoformat(store.today())
    if request.tasks:
        scopes = [f"{context.workspace} {task}" for task in set(request.tasks)]
    else:
        scopes = [str(today - timedelta(days=days_ago)) for days_ago in range(request.days)]
    rows, limits = await store.read(scopes)
    counted_sessions = {(key.workspace, key.session) for key, counts in rows if counts.tokens}
    total = model.UsageRow.empty()
    groups: dict[tuple[str, ...], model.UsageRow] = defaultdict(model.UsageRow.empty)
    for key, counts in rows:
        is_visible = key.workspace == context.workspace or (
            request.all_workspaces and context.identity.may_use(key.workspace)
        )
        reason = _upgrade_reason(key.unknown)
        # A row that states "nothing was counted" is obsolete once its session has counts.
        is_obsolete = reason in NOTHING_COUNTED and (key.workspace, key.session) in counted_sessions
        if is_visible and not is_obsolete:
            group: dict[str, str] = {name: getattr(key, name) for name in request.by}
            row = groups[tuple(group.values())]
            row.group = group
            _add_to_row(row, counts, describe_reason(reason))
            _add_to_row(total, counts, describe_reason(reason))
    return model.UsageList(str(today), total, [groups[group] for group in sorted(groups)], limits)


def _upgrade_reason(reason: str) -> str:
    """Return the code for a sentence that an older version has stored or sent, or any other reason unchanged."""
    return old_sentences.USAGE_REASONS.get(reason, reason)


def _add_to_row(row: model.UsageRow, counts: UsageCounts, unknown_reason: str) -> None:
    """Add stored counts to a result row, and collect up to ten distinct reasons for unknown usage."""
    row.requests += counts.requests
    row.input += counts.input
    row.cache_read += counts.cache_read
    row.cache_write += counts.cache_write
    row.output += counts.output
    row.total += counts.tokens
    row.microdollars += counts.microdollars
    row.unpriced += counts.unpriced
    if unknown_reason and unknown_reason not in row.unknown:
        row.unknown = sorted([*row.unknown, unknown_reason])[:10]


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
