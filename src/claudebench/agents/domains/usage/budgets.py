"""Budgets per task and per day.

A budget's amount is a setting. Each task or day under that budget also has a state hash in the store, which holds its
raised limit and the notices already sent. Every check compares the limit with the recorded usage, so nothing has to be
reset when a new day begins.

`Halts`, the service that stops agents, caches the configured amounts. A *member* is a user of a shared server.
"""

from __future__ import annotations

import re
from typing import Annotated

import msgspec
from msgspec import Meta

from claudebench.agents.domains.usage.counter import UsageCounter
from claudebench.agents.domains.usage.model import BudgetUse
from claudebench.agents.domains.usage.store import UsageStore
from claudebench.agents.domains.usage.uncounted import UncountedAgents
from claudebench.base.amounts import Amount
from claudebench.base.identity import member_of
from claudebench.core.cluster.halts import TOPIC, Halts
from claudebench.core.domains.tasks.model import TaskId, task_number
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.protection import ProtectionGap
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import CHECK_WORKSPACE, Workspaces
from claudebench.errors import Conflict

BUDGET = LuaScript(__package__, "budget")
SCRIPTS = (BUDGET,)
WARN_AT = 0.8  # the used share of a budget at which an agent is warned
# The tools that an agent may call even over budget, to wrap up its task. Agents spell their names differently.
WRAP_UP_TOOLS = re.compile(r"(mcp_+)?claudebench[_.]+(comment|finish)_task")
SETTINGS_KEY = ""  # makes budget.lua use the hash of configured amounts instead of a state hash
RAISE_COMMAND = "claudebench budget raise"
ADVICE = "Write your notes with comment_task now, then finish the task if you can. At the limit, your turn is ended."


class SetBudgets(EmptyRequest):
    """A request to set or remove budgets (`budget.set`). An empty field leaves that budget unchanged."""

    task: Annotated[str, Meta(description="For each task: dollars as 3usd, tokens as 2M, or none")] = ""
    day: Annotated[str, Meta(description="For each day, in all workspaces together")] = ""


class RaiseBudget(EmptyRequest):
    """A request to raise the limit of one task or of today (`budget.raise`)."""

    id: Annotated[str, Meta(max_length=24, description="A task, or `day`")]


class CheckBudgets(EmptyRequest, rename="camel"):
    """A request to check whether the caller's agents may continue (`budget.check`)."""

    task_id: Annotated[TaskId | None, Meta(description="Also check the budget of this task")] = None
    tool: Annotated[str, Meta(description="For hooks: the tool that the session calls")] = ""
    run_budget: Annotated[str, Meta(max_length=40, description="For workers: the budget of their run")] = ""
    has_exited: Annotated[bool, Meta(description="For workers: first count the last requests of the task")] = False


class BudgetLimit(EventPayload):
    """A budget's limit. `id` is `day`, `task` (every task) or a task's id. `member` is '' if it covers all agents."""

    id: str
    limit: str
    member: str


class BudgetCheck(msgspec.Struct, omit_defaults=True):
    """The budget that stops an agent, and the warnings that the agent has not read yet.

    For a worker, `uncounted` has a notice for each agent of its task that a budget cannot stop.
    """

    reached: BudgetUse | msgspec.UnsetType = msgspec.UNSET
    warnings: list[str] = []
    uncounted: list[str] = []


class BudgetList(msgspec.Struct, omit_defaults=True):
    """The budgets that cover the caller's agents, and how much today and the sessions' tasks have used."""

    budgets: list[BudgetLimit]
    uses: list[BudgetUse]
    uncounted: Annotated[list[ProtectionGap], Meta(description="The agents that a budget cannot stop")] = []


EVENTS = (
    EventType("budget.changed", "a user set, removed or raised a budget", BudgetLimit),
    EventType("budget.reached", "a budget was found to be used up", BudgetLimit),
)


@handler("budget.set", right="person", policy=UNLIMITED)
async def set_budgets(request: SetBudgets, context: Context, halts: Halts) -> BudgetList:
    """Limit the tokens or dollars of each task and of each day. A member limits only their own agents."""
    amounts = {kind: text for kind, text in msgspec.structs.asdict(request).items() if text}
    for text in amounts.values():
        if text != "none":
            Amount.parse(text)  # validate all amounts before storing any
    member = "" if context.is_operator else context.identity.member
    for kind, text in amounts.items():
        await _get_and_set(halts, SETTINGS_KEY, f"{member}/{kind}", text)
        context.has_changed = True
        await _emit_event(halts, context, "budget.changed", BudgetLimit(kind, text, member))
    await halts.servers.confirm(TOPIC)  # wait until the servers have reloaded the budgets
    return msgspec.convert(msgspec.to_builtins(await context.commands.budget.get()), BudgetList)


@handler("budget.raise", right="person", policy=UNLIMITED)
async def raise_budget(request: RaiseBudget, context: Context, halts: Halts, usage: UsageStore) -> BudgetLimit:
    """Give a task, or today, its full budget again, counted from now. A task that was waiting for this resumes."""
    task = None if request.id == "day" else await context.commands.task.get(request.id)
    member = "" if context.is_operator else context.identity.member
    uses = await _measure(halts, usage, context.workspace, member, task_number(task.id) if task else 0)
    raised = BudgetLimit(request.id, "none", member)
    # The operator's budget comes first, so a member's request fails before it changes anything.
    for state_key, use in uses.items():
        if use.id != request.id:
            continue
        if use.member == member:
            amount = Amount.parse(use.amount)
            limit = use.used + amount.value
            await _get_and_set(halts, state_key, "limit", limit)
            context.has_changed = True
            raised = BudgetLimit(use.id, str(Amount(limit, amount.is_dollars)), member)
            await _emit_event(halts, context, "budget.changed", raised)
        elif use.used >= use.limit:
            raise Conflict(f"{use.notice}, and only an operator can raise it")
    if task and task.question and task.question.kind == "budget":  # resume it even if the budget was removed since
        await context.commands.task.answer(task.id, epoch=task.epoch, text="The budget was raised. Continue.")
    elif raised.limit == "none":
        raise Conflict(f"you have set no budget that covers {request.id}; see: claudebench budget")
    return raised


@handler("budget.get", right="read", changes=False, policy=UNLIMITED)
async def get_budgets(  # noqa: PLR0917 - the services
    request: EmptyRequest,  # noqa: ARG001
    context: Context,
    halts: Halts,
    usage: UsageStore,
    uncounted: UncountedAgents,
    workspaces: Workspaces,
) -> BudgetList:
    """Return the budgets for the caller's agents, how much of each is used, and the agents that they cannot stop."""
    member = context.identity.member
    limits = _list_limits(halts, member)
    uses = await _measure(halts, usage, context.workspace, member)
    if limits:
        reply = await context.commands.session.list(all_workspaces=True)
        for session in reply.sessions:
            if session.task and member_of(session.instance_id) == member:
                uses |= await _measure(halts, usage, session.workspace, member, task_number(session.task.id))
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=True)
    gaps = [gap for gap in await uncounted.find(names) if not member or context.is_operator or gap.member == member]
    return BudgetList(limits, list(uses.values()), gaps)


@handler("budget.check", right="work", changes=False, policy=UNLIMITED)
async def check(
    request: CheckBudgets, context: Context, halts: Halts, usage: UsageStore, counter: UsageCounter
) -> BudgetCheck:
    """Return the used-up budget that stops the caller's agents, or any new warnings. Unknown usage is not counted."""
    if context.workspace == CHECK_WORKSPACE:  # `init` and `doctor` try the agents with a scripted model
        return BudgetCheck()
    task = task_number(request.task_id) if request.task_id else 0
    instance = context.metadata.instance_id
    warnings = []
    await counter.wait(context.metadata.session_id)  # so that the session's latest requests are included
    uncounted = [] if request.tool else await _find_uncounted(request, context, counter)
    if request.tool and instance and not task:
        owner = await usage.find_owner(context.workspace, instance)
        task = owner.task
    uses = await _measure(halts, usage, context.workspace, context.identity.member, task)
    # Flags in the state hash ensure one event per limit, and one warning per limit and agent.
    for state_key, use in uses.items():
        if use.used >= use.limit:
            was_reported = await _get_and_set(halts, state_key, f"reached {use.limit}", value=1)
            if not was_reported:
                await _emit_event(halts, context, "budget.reached", BudgetLimit(use.id, use.amount, use.member))
            if WRAP_UP_TOOLS.fullmatch(request.tool):
                return BudgetCheck()
            return BudgetCheck(reached=use, uncounted=uncounted)
        if request.tool and use.used >= WARN_AT * use.limit:
            was_warned = await _get_and_set(
                halts, state_key, f"warned {use.limit} {context.workspace} {instance}", value=1
            )
            if not was_warned:
                warnings.append(f"Note that {use.notice}. {ADVICE}")
    return BudgetCheck(warnings=warnings, uncounted=uncounted)


async def _find_uncounted(request: CheckBudgets, context: Context, counter: UsageCounter) -> list[str]:
    """Return a notice for each agent of a worker's task that a budget cannot stop."""
    if not request.task_id:
        return []
    if request.run_budget:
        Amount.parse(request.run_budget)  # refuse an invalid amount before it is kept
    member = context.identity.member
    if request.has_exited:
        await counter.finish(context.workspace, member, request.task_id)
    gaps = counter.uncounted.find_for_task(context.workspace, member, request.task_id, request.run_budget)
    return [gap.describe() for gap in gaps]


def _list_limits(halts: Halts, member: str) -> list[BudgetLimit]:
    """Return the configured budgets that apply to a member. For each kind, the operator's ('') comes first."""
    owners = ("", member) if member else ("",)
    limits = []
    for kind in ("day", "task"):
        for owner in owners:
            amount = halts.budgets.get(f"{owner}/{kind}")
            if amount:
                limits.append(BudgetLimit(kind, amount, owner))
    return limits


async def _measure(halts: Halts, usage: UsageStore, workspace: str, member: str, task: int = 0) -> dict[str, BudgetUse]:
    """Return how much of today's budgets and of a task's budgets is used, by the key of each budget's state hash."""
    budgets = [budget for budget in _list_limits(halts, member) if task or budget.id == "day"]
    if not budgets:
        return {}
    uses = {}
    totals = await usage.read_totals(workspace, member, task)
    for budget in budgets:
        if budget.id == "task":
            task_workspace = workspace
            budget_id = f"t-{task}"
            spent = totals.task
        else:
            task_workspace = ""
            budget_id = "day"
            spent = totals.member_day if budget.member else totals.day
        # The key includes the configured amount, so changing a budget cancels earlier raises.
        state_key = f"{budget.member}/{task_workspace or usage.today()}/{budget_id}/{budget.limit}"
        amount = Amount.parse(budget.limit)
        raised_limit = await _get_and_set(halts, state_key, "limit")
        limit = int(raised_limit) if raised_limit else amount.value
        used = spent.microdollars if amount.is_dollars else spent.tokens

        subject = budget_id if task_workspace else "today"
        state = "used up" if used >= limit else f"{100 * used // limit} % used"
        figures = f"{amount.describe(used)} of {Amount(limit, amount.is_dollars)}"
        if amount.is_dollars and spent.unpriced:
            figures += "; requests without a price are missing, see claudebench doctor"
        uses[state_key] = BudgetUse(
            workspace=task_workspace,
            id=budget_id,
            member=budget.member,
            amount=budget.limit,
            used=used,
            limit=limit,
            notice=f"the budget of {subject} is {state} ({figures})",
            next_step=f"{RAISE_COMMAND} {budget_id}",
        )
    return uses


async def _get_and_set(halts: Halts, key: str, field: str, value: str | int = "") -> bytes:
    """Return a field of a budget hash, or b''. If `value` is given, also replace the field; `none` deletes it."""
    return bytes(await halts.connection.run(BUDGET, NO_WORKSPACE, key, field, value))


async def _emit_event(halts: Halts, context: Context, type_: str, budget: BudgetLimit) -> None:
    await halts.log.append(context.origin(), type_, budget.id, msgspec.json.encode(budget))


COMMANDS = (set_budgets, raise_budget, get_budgets, check)
_SET = ("budget.set", {"task": "3usd"})
_LIMIT = {"id": "task", "limit": "3usd", "member": ""}
_GIVEN = (_SET, ("task.create", {"text": "Fix it"}))
_RAISED = {"id": "t-1", "limit": "$3.00", "member": ""}
EXAMPLES = {
    "budget.set": CommandDocs((Example("for each task", _SET[1], {"budgets": [_LIMIT], "uses": []}),)),
    "budget.raise": CommandDocs((Example("one task", {"id": "t-1"}, _RAISED, given=_GIVEN),), errors=(Conflict,)),
    "budget.get": CommandDocs((Example("no budget is set", {}, {"budgets": [], "uses": []}),)),
    "budget.check": CommandDocs((Example("no budget is reached", {}, {}),)),
}
