"""The `undo.*` commands, which act on the checkouts on this server's machine.

Replies contain file names, and the reply of `undo.diff` contains file contents. Events contain neither.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Annotated, cast

import msgspec
from msgspec import Meta, field

from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.agents.undo import model
from claudebench.agents.undo.gaps import SHOWN_S, describe_gaps
from claudebench.agents.undo.snapshots import Snapshots
from claudebench.core.domains.events.model import EmitResult
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import AllWorkspaces
from claudebench.errors import ClaudeBenchError, Conflict, NotFound, quote_name, quote_text

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.store.connection import Connection

CALL_ENDED = LuaScript(__package__, "call_ended", is_confirmed=False, is_routine=True)
UNDONE = LuaScript(__package__, "undone")
TASK_OF_CALL = LuaScript(__package__, "task_of_call")
SCRIPTS = (CALL_ENDED, UNDONE, TASK_OF_CALL)
SCAN_WITHIN_S = 0.005
NAMED_MAX = 20  # files named in the message to an agent
SETTLED_MAX = 5_000  # calls whose loss reports one undo clears
Target = Annotated[str, Meta(min_length=1, max_length=200, description="A call (c-41), an agent or a task")]
Path = Annotated[str, Meta(min_length=1, max_length=4096, pattern=r"^[^\x00]*\Z")]
_LOSS_ADVICE: dict[model.Restorable, str] = {
    "all": "Tell the user now that `claudebench undo {call}` restores it.",
    "part": "Tell the user now, and that `claudebench undo {call}` restores only what was saved.",
    "nothing": "Tell the user now. Undo cannot restore it.",
}
_encode = msgspec.json.Encoder().encode


class ListSavedCalls(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A request to list the calls that can be undone (`undo.list`)."""

    target: Annotated[str, Meta(max_length=200, description="Only this call, or the calls of this agent or task")] = ""
    limit: Annotated[int, Meta(ge=1, le=200, description="Maximum number of calls")] = 20
    all_workspaces: AllWorkspaces = False
    only: Annotated[
        list[Path], Meta(max_length=100, description="List all changes of these absolute paths, also outside of calls")
    ] = field(default_factory=list)


class SelectChanges(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """A selection of saved changes, as the request of `undo.diff`."""

    target: Target
    only: Annotated[
        list[Path],
        Meta(max_length=100, description="Only these files or directories: absolute, or from the top of the checkout"),
    ] = field(default_factory=list)


class PlanUndo(SelectChanges, kw_only=True):
    """A request to plan an undo (`undo.plan`)."""

    with_unsure: Annotated[bool, Meta(description="Also revert the changes that somebody else may have made")] = False


class ApplyUndo(PlanUndo):
    """A request to apply a planned undo (`undo.apply`)."""

    fingerprint: Annotated[str, Meta(min_length=1, max_length=64, description="The plan's fingerprint")]


class ForgetFile(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A request to erase a path from the snapshots, or to resume saving it (`undo.forget`)."""

    path: Annotated[
        str, Meta(max_length=4096, pattern=r"^(/[^/\x00]+)+\Z", description="Absolute path of a file or a directory")
    ]
    save_again: Annotated[bool, Meta(description="Erase nothing, and save a forgotten path again from now on")] = False


class DismissLoss(msgspec.Struct, forbid_unknown_fields=True):
    """A request to dismiss the report that a call has destroyed work (`undo.dismiss`)."""

    call: Annotated[str, Meta(pattern=r"^c-[0-9]{1,15}\Z", description="The call, such as c-41")]


class CallSaved(EventPayload):
    """A call that can be undone: its id for `undo.plan`, and the number of files that it changed."""

    call: str
    files: int


class UndoApplied(EventPayload):
    """An applied undo: its target, the number of changed files, and the agents that were notified."""

    target: str
    files: int
    agents: list[str]


EVENTS = (
    EventType("undo.saved", "a tool call has changed a checkout, and can be undone", CallSaved),
    EventType("undo.applied", "a user reverted the changes of a call, an agent or a task", UndoApplied),
    EventType("undo.dismissed", "a user accepted that a tool call has destroyed uncommitted work", EventPayload),
)


@dataclass(frozen=True, slots=True)
class UndoEvents:
    """Records saved calls and undos as events in the store, and notifies the affected agents.

    `list_cache` is the dashboard's cache of `undo.list`: (workspace, target) -> (calls, time read). Every change
    clears it.
    """

    connection: Connection
    given_ms: Callable[[], str]  # replaces the store's clock in tests; returns '' in production
    list_cache: dict[tuple[str, str], asyncio.Task[tuple[list[model.SavedCall] | None, int]]]

    async def record_call(
        self, start: model.CallStart, ending: Awaitable[model.EndedCall | None], snapshots: Snapshots
    ) -> None:
        """Wait for a call's final scan. If it changed something, store its task, emit an event and report any loss."""
        try:
            # Look up the task right away: by the end of the scan, the agent may have finished it or claimed another.
            lookup = self.connection.run(TASK_OF_CALL, start.workspace, self.given_ms(), start.agent)
            # The hook waits for the same round trip. Its reply goes first, because the scan competes for a processor.
            await asyncio.wait((lookup,), timeout=SCAN_WITHIN_S)
        except ClaudeBenchError:
            await ending  # the call must also end while the store is down
            raise
        task_number, ended = await asyncio.gather(lookup, ending)
        if not ended:
            return
        if task_number:
            await snapshots.request("set_task", ended.id, f"t-{task_number}")
        await self.record_changes(start, ended)

    async def record_changes(self, start: model.CallStart, ended: model.EndedCall) -> None:
        """Emit the event of a call's changes, and report any loss to the user and to the agent."""
        self.list_cache.clear()
        origin = Origin(start.workspace, start.agent, given_ms=self.given_ms())
        text = ""
        loss = b""
        if lost := ended.loss:
            subject = "You have" if lost.is_certain else f"Your command {quote_text(start.summary)} may have"
            text = f"{subject} destroyed {lost.what}. {_LOSS_ADVICE[lost.restorable].format(call=ended.id)}"
            loss = _encode((ended.id, start.agent, start.summary, lost.what, lost.restorable, lost.is_certain))
        payload = _encode(CallSaved(ended.id, ended.files))
        await self.connection.change(CALL_ENDED, origin, ended.id, payload, loss, _encode(text))

    async def record_undo(self, origin: Origin, request: ApplyUndo, plan: model.UndoPlan) -> None:
        """Emit an undo's event, clear its calls' loss reports, and notify the affected agents."""
        self.list_cache.clear()
        # Undoing only some files of an agent or a task may leave the losses of its other calls in place.
        is_single_call = plan.calls == [request.target]
        settled = ""
        if is_single_call or not request.only:
            settled = " ".join(plan.calls[:SETTLED_MAX])
        paths = [quote_name(step.path) for step in plan.steps if step.action in ("restore", "remove", "merge")]
        names = ", ".join(paths[:NAMED_MAX])[:2000] or "git's history"
        if len(paths) > NAMED_MAX:
            names += ", and more"
        text = (
            f"The user has undone the changes of {request.target} in {quote_name(plan.checkout)}: {names}. "
            "Read these files again before you change them. Do not repeat what was undone unless the user asks for it."
        )
        payload = _encode(UndoApplied(request.target, plan.files, plan.agents[:100]))
        await self.connection.change(UNDONE, origin, plan.undo_id, payload, _encode(text), settled)

    async def dismiss(self, origin: Origin, call: str) -> str:
        """Clear a call's loss report without undoing the call, and return the event's position."""
        # Without an undo id, payload and message, the script only dismisses the loss.
        position, *_ = await self.connection.change(UNDONE, origin, "", "", "", call)
        return str(position.decode())


@handler("undo.list", changes=False, right="operator", policy=UNLIMITED)
async def list_(request: ListSavedCalls, context: Context, snapshots: Snapshots) -> model.SavedCalls:
    """List the latest tool calls that have changed a checkout. Needs the operator token."""
    if not snapshots.folder.exists():
        return model.SavedCalls(calls=[])
    await snapshots.finish_ends()  # wait until the calls that have just ended are recorded
    workspace = "" if request.all_workspaces else context.workspace
    calls = await snapshots.request("list_calls", workspace, request.target, request.limit, request.only)
    return cast("model.SavedCalls", calls)


@handler("undo.plan", changes=False, right="operator", policy=UNLIMITED)
async def plan_undo(
    request: PlanUndo, context: Context, snapshots: Snapshots, checkouts: CheckoutFinder
) -> model.UndoPlan:
    """Return what `undo.apply` would do with each file. Needs the operator token."""
    selection = await _build_selection(request, context, snapshots, checkouts)
    # The "undo" request only plans here. It changes files only if it is also given the plan's fingerprint, a hash
    # that this command returns and `undo.apply` sends back to prove that the plan is still the same.
    return cast("model.UndoPlan", await snapshots.request("undo", selection))


@handler("undo.apply", right="operator", policy=UNLIMITED)
async def apply(
    request: ApplyUndo, context: Context, events: UndoEvents, snapshots: Snapshots, checkouts: CheckoutFinder
) -> model.UndoPlan:
    """Revert the changes of a call, an agent or a task, as in the plan. Needs the operator token."""
    selection = await _build_selection(request, context, snapshots, checkouts)
    plan: model.UndoPlan = await snapshots.request("undo", selection, request.fingerprint)
    if plan.undo_id:  # an undo that changed nothing has no id
        origin = msgspec.structs.replace(context.origin(), workspace=plan.workspace, idempotency=None)
        with suppress(ClaudeBenchError):  # the files are restored, so report success even if the store is down
            await events.record_undo(origin, request, plan)
    return plan


@handler("undo.dismiss", right="operator", policy=UNLIMITED)
async def dismiss(request: DismissLoss, context: Context, events: UndoEvents) -> EmitResult:
    """Remove a call from `problem.list`. It can still be undone. Needs the operator token."""
    return EmitResult(await events.dismiss(context.origin(), request.call))


@handler("undo.diff", changes=False, right="operator", policy=UNLIMITED)
async def diff(
    request: SelectChanges, context: Context, snapshots: Snapshots, checkouts: CheckoutFinder
) -> model.UndoDiff:
    """Return what a call, an agent or a task has changed, oldest first. Needs the operator token."""
    selection = await _build_selection(request, context, snapshots, checkouts)
    return cast("model.UndoDiff", await snapshots.request("diff", selection))


@handler("undo.forget", right="operator", policy=UNLIMITED, idempotent=True)
async def forget(request: ForgetFile, snapshots: Snapshots) -> model.ForgottenFiles:
    """Erase all saved versions of a file or directory, and stop saving it. Needs the operator token."""
    if request.save_again:
        await snapshots.request("save_again", request.path)
        return model.ForgottenFiles(files=0, versions=0)
    return cast("model.ForgottenFiles", await snapshots.request("forget", request.path))


@handler("undo.status", changes=False, right="operator", policy=UNLIMITED)
async def status(request: EmptyRequest, context: Context, snapshots: Snapshots) -> model.UndoStatus:  # noqa: ARG001 - none
    """Return the size of the snapshots, and what keeps them from being complete. Needs the operator token."""
    folder = snapshots.folder
    limits = snapshots.limits
    diagnoses = await _diagnose(snapshots) if snapshots.is_on and folder.exists() else []
    size = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):
            file_status = path.stat()
            if file_status.st_nlink == 1:  # a hard link to a file that still exists takes no extra space
                size += file_status.st_size
    return model.UndoStatus(
        is_on=snapshots.is_on,
        is_local=context.caller.is_local,
        folder=str(folder),
        bytes=size,
        bytes_max=limits.bytes,
        days=limits.days,
        problems=[diagnosis.describe() for diagnosis in diagnoses],
        diagnoses=diagnoses,
    )


async def _diagnose(snapshots: Snapshots) -> list[model.UndoDiagnosis]:
    """Test the snapshot process with a request, and return the problems."""
    try:
        checkouts = await asyncio.wait_for(snapshots.request("list_protection"), 2 * model.WAIT_S)
    except TimeoutError:
        cause = f"the snapshot process {snapshots.pid} does not reply"
        return [model.UndoDiagnosis(cause, "kill it, and the next call starts another")]
    except ClaudeBenchError as error:
        return [model.UndoDiagnosis(error.message, f"remove the cause, or delete {snapshots.folder} to start again")]

    gaps = [gap for checkout in checkouts for gap in describe_gaps(checkout) if not gap.is_expected]
    diagnoses = [model.UndoDiagnosis(f"{gap.headline}: {gap.reason}", gap.remedy) for gap in gaps]
    damage_marker = snapshots.folder / model.DAMAGED
    if damage_marker.exists():
        cause = "the snapshots were damaged, so earlier calls cannot be undone"
        diagnoses.append(model.UndoDiagnosis(cause, f"delete {damage_marker}"))
    if snapshots.failure and monotonic() - snapshots.failed_s < SHOWN_S:
        cause = f"the snapshot process was restarted: {snapshots.failure}"
        diagnoses.append(model.UndoDiagnosis(cause, "act only if it repeats"))
    return diagnoses


async def _build_selection(
    request: SelectChanges, context: Context, snapshots: Snapshots, checkouts: CheckoutFinder
) -> model.UndoSelection:
    """Wait for recently ended calls to be recorded, then combine the request with this machine's file leases."""
    await snapshots.finish_ends()
    leased = {}
    # If the store is down, continue without leases. The undo still checks each file just before writing it.
    with suppress(ClaudeBenchError):
        reply = await context.commands.lease.list(all_workspaces=True)
        for lease in reply.leases:
            if lease.checkout.startswith(f"{checkouts.host}:"):
                _host, _, root = lease.checkout.partition(":")
                leased[f"{root}/{lease.path}"] = lease.instance_id
    with_unsure = isinstance(request, PlanUndo) and request.with_unsure
    return model.UndoSelection(context.workspace, request.target, tuple(request.only), leased, with_unsure)


COMMANDS = (list_, plan_undo, apply, dismiss, diff, forget, status)
EXAMPLES = {
    "undo.list": CommandDocs((Example("no agent has changed a checkout", {}, {"calls": []}),)),
    "undo.plan": CommandDocs(errors=(NotFound,)),
    "undo.apply": CommandDocs(errors=(NotFound, Conflict)),
    "undo.dismiss": CommandDocs((Example("the work was not needed", {"call": "c-41"}, {"id": "1764000000000-0"}),)),
    "undo.diff": CommandDocs(errors=(NotFound,)),
    "undo.forget": CommandDocs(
        (Example("a file that was never saved", {"path": "/srv/shop/.env"}, {"files": 0, "versions": 0}),)
    ),
    "undo.status": CommandDocs(),
}
