"""Budgets for a task and for a day. Each check compares them with the usage, so a new day needs no further step."""

from __future__ import annotations

import re
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta

from claudebench.amounts import Amount
from claudebench.core.cluster.halts import TOPIC, BudgetCheck, BudgetUse, Halts
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.domains.tasks.model import TaskId, task_number
from claudebench.domains.usage.counter import UsageCounter
from claudebench.domains.usage.store import UsageStore
from claudebench.errors import Conflict
from claudebench.identity import member_of

BUDGET = LuaScript(__package__, "budget")
SCRIPTS = (BUDGET,)
WARN_AT = 0.8
ALWAYS_RUNS = re.compile(r"(mcp_+)?claudebench[_.]+(comment|finish)_task")  # as the agents name these tools
RAISE = "claudebench budget raise"
FINISH = "Write your notes with comment_task now, then finish the task if you can. At the limit, your turn is ended."


class SetBudgets(EmptyRequest):
    task: Annotated[str, Meta(description="For each task: dollars as 3usd, tokens as 2M, or none")] = ""
    day: Annotated[str, Meta(description="For each day, in all workspaces together")] = ""


class RaiseBudget(EmptyRequest):
    id: Annotated[str, Meta(max_length=24, description="A task, or `day`")]


class CheckBudgets(EmptyRequest, rename="camel"):
    task_id: Annotated[TaskId | None, Meta(description="Also check the budget of this task")] = None
    tool: Annotated[str, Meta(description="For hooks: the tool that the session calls")] = ""


class BudgetLimit(EventPayload):
    """`id` is `day`, `task` for each task, or one task. `member` is '' if the budget covers all agents."""

    id: str
    limit: str
    member: str


class BudgetList(msgspec.Struct):
    """The budgets that cover the agents of the caller, and their use today and by the tasks of sessions."""

    budgets: list[BudgetLimit]
    uses: list[BudgetUse]


EVENTS = (
    EventType("budget.changed", "a person set, removed or raised a budget", BudgetLimit),
    EventType("budget.reached", "a budget was found to be used up", BudgetLimit),
)


@handler("budget.set", right="person", policy=UNLIMITED)
async def set_budgets(request: SetBudgets, context: Context, halts: Halts) -> BudgetList:
    """Limit the tokens or dollars of each task and of each day. A member limits only their own agents."""
    changes = {kind: text for kind, text in msgspec.structs.asdict(request).items() if text}
    for text in set(changes.values()) - {"none"}:
        Amount.parse(text)
    member = "" if context.is_operator else context.identity.member
    for kind, text in changes.items():
        await _swap(halts, "", f"{member}/{kind}", text)
        context.has_changed = True
        await _append(halts, context, "budget.changed", BudgetLimit(kind, text, member))
    await halts.servers.confirm(TOPIC)
    return msgspec.convert(await context.call("budget.get"), BudgetList)


@handler("budget.raise", right="person", policy=UNLIMITED)
async def raise_budget(request: RaiseBudget, context: Context, halts: Halts, usage: UsageStore) -> BudgetLimit:
    """Let one task, or today, use its budget once more from now on. A task that waits for this goes on."""
    task = None if request.id == "day" else await context.call("task.get", id=request.id)
    member = "" if context.is_operator else context.identity.member
    uses = await _measure(halts, usage, context.workspace, member, task_number(task.id) if task else 0)
    raised = BudgetLimit(request.id, "none", member)
    for name, use in uses.items():  # that of the operators comes first
        if use.id == request.id and use.member != member and use.used >= use.limit:
            raise Conflict(f"{use.notice}, and only an operator can raise it")
        if use.id == request.id and use.member == member:
            amount = Amount.parse(use.amount)
            limit = use.used + amount.value
            await _swap(halts, name, "limit", limit)
            context.has_changed = True
            raised = BudgetLimit(use.id, str(amount._replace(value=limit)), member)
            await _append(halts, context, "budget.changed", raised)
    if task and task.question and task.question.kind == "budget":  # also if the budget was removed
        await context.call("task.answer", id=task.id, epoch=task.epoch, text="The budget was raised. Go on.")
    elif raised.limit == "none":
        raise Conflict(f"you have set no budget that covers {request.id}; see: claudebench budget")
    return raised


@handler("budget.get", right="read", changes=False, policy=UNLIMITED)
async def get_budgets(request: EmptyRequest, context: Context, halts: Halts, usage: UsageStore) -> BudgetList:  # noqa: ARG001
    """Return the budgets for the agents of the caller, and how much of them is used."""
    member = context.identity.member
    limits = _list_limits(halts, member)
    uses = await _measure(halts, usage, context.workspace, member)
    for each in (await context.call("session.list", allWorkspaces=True)).sessions if limits else ():
        if each.task and member_of(each.instance_id) == member:
            uses |= await _measure(halts, usage, each.workspace, member, task_number(each.task.id))
    return BudgetList(limits, list(uses.values()))


@handler("budget.check", right="work", changes=False, policy=UNLIMITED)
async def check(
    request: CheckBudgets, context: Context, halts: Halts, usage: UsageStore, counter: UsageCounter
) -> BudgetCheck:
    """Return the budget that stops the agents of the caller. Usage that is unknown stops nothing."""
    if context.workspace == CHECK_WORKSPACE:  # `init` and `doctor` try the agents with a scripted model
        return BudgetCheck()
    task = task_number(request.task_id) if request.task_id else 0
    instance = context.metadata.instance_id
    warnings = []
    await counter.wait(context.metadata.session_id)
    if request.tool and instance and not task:
        task = (await usage.find_owner(context.workspace, instance)).task
    for name, use in (await _measure(halts, usage, context.workspace, context.identity.member, task)).items():
        if use.used >= use.limit:
            if not await _swap(halts, name, f"reached {use.limit}", 1):
                await _append(halts, context, "budget.reached", BudgetLimit(use.id, use.amount, use.member))
            return BudgetCheck(UNSET if ALWAYS_RUNS.fullmatch(request.tool) else use)
        is_near = request.tool and use.used >= WARN_AT * use.limit
        if is_near and not await _swap(halts, name, f"warned {use.limit} {context.workspace} {instance}", 1):
            warnings.append(f"Note that {use.notice}. {FINISH}")
    return BudgetCheck(warnings=warnings)


def _list_limits(halts: Halts, member: str) -> list[BudgetLimit]:
    names = [(who, kind) for kind in ("day", "task") for who in sorted({"", member})]
    return [BudgetLimit(kind, text, who) for who, kind in names if (text := halts.budgets.get(f"{who}/{kind}"))]


async def _measure(halts: Halts, usage: UsageStore, workspace: str, member: str, task: int = 0) -> dict[str, BudgetUse]:
    """Return the budgets of today and of a task, by name. A name has the amount, so a new one ends all raises."""
    limits = [each for each in _list_limits(halts, member) if task or each.id == "day"]
    if not limits:
        return {}
    found = {}
    totals = await usage.read_totals(workspace, member, task)
    for each in limits:
        amount = Amount.parse(each.limit)
        place = ""
        id_ = "day"
        spent = totals.member_day if each.member else totals.day
        if each.id == "task":
            place = workspace
            id_ = f"t-{task}"
            spent = totals.task
        name = f"{each.member}/{place or usage.today()}/{id_}/{each.limit}"
        used = spent.microdollars if amount.is_dollars else spent.tokens
        limit = int(await _swap(halts, name, "limit") or amount.value)
        state = "used up" if used >= limit else f"{100 * used // limit} % used"
        figures = f"{amount.describe(used)} of {amount._replace(value=limit)}"
        if amount.is_dollars and spent.unpriced:
            figures += "; requests without a price are missing, see claudebench doctor"
        notice = f"the budget of {id_ if place else 'today'} is {state} ({figures})"
        found[name] = BudgetUse(place, id_, each.member, each.limit, used, limit, notice, f"{RAISE} {id_}")
    return found


async def _swap(halts: Halts, name: str, field: str, value: str | int = "") -> bytes:
    return bytes(await halts.connection.run(BUDGET, NO_WORKSPACE, name, field, value))


async def _append(halts: Halts, context: Context, type_: str, budget: BudgetLimit) -> None:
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
