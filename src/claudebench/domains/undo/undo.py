"""The commands `undo.*`. They concern the checkouts on the machine of the server that runs them.

Their replies have names of files, and that of `undo.diff` has contents. Events have neither.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Annotated, cast

import msgspec
from msgspec import Meta, field

from claudebench.core.checkouts import CheckoutFinder
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import AllWorkspaces
from claudebench.domains.events.model import EmitResult
from claudebench.errors import ClaudeBenchError, Conflict, NotFound, quote_name
from claudebench.undo import model
from claudebench.undo.snapshots import Snapshots

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.store.connection import Connection

CALL_ENDED = LuaScript(__package__, "call_ended", is_confirmed=False)
UNDONE = LuaScript(__package__, "undone")
TASK_OF_CALL = LuaScript(__package__, "task_of_call")
SCRIPTS = (CALL_ENDED, UNDONE, TASK_OF_CALL)
FAILURE_SHOWN_S = 600.0
NAMED_MAX, SETTLED_MAX = 20, 5_000  # files in the message for an agent; calls whose losses one undo settles
Target = Annotated[str, Meta(min_length=1, max_length=200, description="A call (c-41), an agent or a task")]
Path = Annotated[str, Meta(min_length=1, max_length=4096, pattern=r"^[^\x00]*\Z")]
_encode = msgspec.json.Encoder().encode


class ListSavedCalls(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """undo.list."""

    target: Annotated[str, Meta(max_length=200, description="Only this call, or those of this agent or task")] = ""
    limit: Annotated[int, Meta(ge=1, le=200, description="Maximum number of calls")] = 20
    all_workspaces: AllWorkspaces = False


class SelectChanges(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """undo.preview and undo.diff."""

    target: Target
    only: Annotated[
        list[Path],
        Meta(max_length=100, description="Only these files or directories: absolute, or from the top of the checkout"),
    ] = field(default_factory=list)


class ApplyUndo(SelectChanges):
    """undo.apply."""

    fingerprint: Annotated[str, Meta(min_length=1, max_length=64, description="That of the preview")]


class ForgetFile(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """undo.forget."""

    path: Annotated[
        str, Meta(max_length=4096, pattern=r"^(/[^/\x00]+)+\Z", description="Absolute path of a file or a directory")
    ]
    save_again: Annotated[bool, Meta(description="Erase nothing, and save a forgotten path again from now on")] = False


class DismissLoss(msgspec.Struct, forbid_unknown_fields=True):
    """undo.dismiss."""

    call: Annotated[str, Meta(pattern=r"^c-[0-9]{1,15}\Z", description="The call, such as c-41")]


class CallSaved(EventPayload):
    """The id of the call for `undo.preview`, and the number of files that it has changed."""

    call: str
    files: int


class UndoApplied(EventPayload):
    """What was taken back, the number of changed files, and the agents that got a message."""

    target: str
    files: int
    agents: list[str]


EVENTS = (
    EventType("undo.saved", "a tool call has changed a checkout, and can be undone", CallSaved),
    EventType("undo.applied", "a person took back the changes of a call, an agent or a task", UndoApplied),
    EventType("undo.dismissed", "a person accepted that a tool call has destroyed uncommitted work", EventPayload),
)


@dataclass(frozen=True, slots=True)
class UndoEvents:
    """`lists` keeps the replies of `undo.list` for pages, by workspace and target, until the next change."""

    connection: Connection
    snapshots: Snapshots
    given_ms: Callable[[], str]
    lists: dict[tuple[str, str], asyncio.Task[tuple[list[model.SavedCall] | None, int]]]

    async def record_call(self, start: model.CallStart, ending: Awaitable[model.EndedCall | None]) -> None:
        """Give a call the task of its agent. If it has changed something, append its event and report its loss."""
        # By the end of the scan, the agent may have finished the task, or taken another.
        n, ended = await asyncio.gather(
            self.connection.run(TASK_OF_CALL, start.workspace, self.given_ms(), start.agent), ending
        )
        if not ended:
            return
        if n:
            await self.snapshots.request("set_task", ended.id, f"t-{n}")
        self.lists.clear()
        origin = Origin(start.workspace, start.agent, given_ms=self.given_ms())
        text = f"You have destroyed {ended.loss}. Tell the user now that `claudebench undo {ended.id}` takes it back."
        loss = _encode((ended.id, start.agent, start.summary, ended.loss)) if ended.loss else ""
        payload = _encode(CallSaved(ended.id, ended.files))
        await self.connection.change(CALL_ENDED, origin, ended.id, payload, loss, _encode(text))

    async def record_undo(self, origin: Origin, request: ApplyUndo, plan: model.UndoPlan) -> None:
        self.lists.clear()
        # One file of an agent or a task says nothing about the losses of its other calls.
        settled = "" if request.only and plan.calls != [request.target] else " ".join(plan.calls[:SETTLED_MAX])
        changed = [quote_name(step.path) for step in plan.steps if step.action in ("restore", "remove", "merge")]
        names = ", ".join(changed[:NAMED_MAX])[:2000] + ", and more" * (len(changed) > NAMED_MAX) or "git's history"
        text = (
            f"The user has undone the changes of {request.target} in {quote_name(plan.checkout)}: {names}. "
            "Read these files again before you change them. Do not repeat what was undone unless the user asks for it."
        )
        payload = _encode(UndoApplied(request.target, plan.files, plan.agents[:100]))
        await self.connection.change(UNDONE, origin, plan.undo_id, payload, _encode(text), settled)

    async def dismiss(self, origin: Origin, call: str) -> str:
        return str((await self.connection.change(UNDONE, origin, "", "", "", call))[0].decode())


@handler("undo.list", changes=False, right="operator", policy=UNLIMITED)
async def list_(request: ListSavedCalls, context: Context, snapshots: Snapshots) -> model.SavedCalls:
    """List the latest tool calls that have changed a checkout. Needs the operator token."""
    if not snapshots.folder.exists():
        return model.SavedCalls([])
    await snapshots.finish_ends()
    workspace = "" if request.all_workspaces else context.workspace
    return cast("model.SavedCalls", await snapshots.request("list_calls", workspace, request.target, request.limit))


@handler("undo.preview", changes=False, right="operator", policy=UNLIMITED)
async def preview(
    request: SelectChanges, context: Context, snapshots: Snapshots, checkouts: CheckoutFinder
) -> model.UndoPlan:
    """Return what `undo.apply` would do with each file. Needs the operator token."""
    plan: model.UndoPlan = await snapshots.request("undo", await _select(request, context, snapshots, checkouts))
    return plan


@handler("undo.apply", right="operator", policy=UNLIMITED)
async def apply(request: ApplyUndo, context: Context, events: UndoEvents, checkouts: CheckoutFinder) -> model.UndoPlan:
    """Take back the changes of a call, an agent or a task, as in the preview. Needs the operator token."""
    selection = await _select(request, context, events.snapshots, checkouts)
    plan: model.UndoPlan = await events.snapshots.request("undo", selection, request.fingerprint)
    if plan.undo_id:
        origin = msgspec.structs.replace(context.origin(), workspace=plan.workspace, idempotency=None)
        with suppress(ClaudeBenchError):  # the files are back, also while the store is away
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
    found: model.UndoDiff = await snapshots.request("diff", await _select(request, context, snapshots, checkouts))
    return found


@handler("undo.forget", right="operator", policy=UNLIMITED, idempotent=True)
async def forget(request: ForgetFile, snapshots: Snapshots) -> model.ForgottenFiles:
    """Erase all saved versions of a file or directory, and save it no more. Needs the operator token."""
    if request.save_again:
        await snapshots.request("save_again", request.path)
        return model.ForgottenFiles(0, 0)
    return cast("model.ForgottenFiles", await snapshots.request("forget", request.path))


@handler("undo.status", changes=False, right="operator", policy=UNLIMITED)
async def status(request: EmptyRequest, context: Context, snapshots: Snapshots) -> model.UndoStatus:  # noqa: ARG001 - none
    """Return the size of the snapshots, and what keeps them from being complete. Needs the operator token."""
    folder = snapshots.folder
    limits = snapshots.limits
    problems = []
    try:
        if snapshots.is_on and folder.exists():
            problems = await asyncio.wait_for(snapshots.request("find_problems"), 2 * model.WAIT_S)
            if snapshots.failure and monotonic() - snapshots.failed_s < FAILURE_SHOWN_S:
                problems += [f"the process of the snapshots was restarted: {snapshots.failure}; act only if it repeats"]
    except TimeoutError:
        problems = [
            f"the process {snapshots.pid} of the snapshots does not reply; kill it, and the next call starts another"
        ]
    except ClaudeBenchError as error:
        problems = [f"{error.message}; remove the cause, or delete {folder} to begin anew"]
    size = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):  # a link to a file that still exists takes no room
            size += found.st_size if (found := path.stat()).st_nlink == 1 else 0
    return model.UndoStatus(
        is_on=snapshots.is_on,
        is_local=context.caller.is_local,
        folder=str(folder),
        bytes=size,
        bytes_max=limits.bytes,
        days=limits.days,
        problems=problems,
    )


async def _select(
    request: SelectChanges, context: Context, snapshots: Snapshots, checkouts: CheckoutFinder
) -> model.UndoSelection:
    await snapshots.finish_ends()
    leased = {}
    with suppress(ClaudeBenchError):  # without the store, the check of each file before its write remains
        for lease in (await context.call("lease.list", allWorkspaces=True)).leases:
            if lease.checkout.startswith(f"{checkouts.host}:"):
                leased[f"{lease.checkout.partition(':')[2]}/{lease.path}"] = lease.instance_id
    return model.UndoSelection(context.workspace, request.target, tuple(request.only), leased)


COMMANDS = (list_, preview, apply, dismiss, diff, forget, status)
EXAMPLES = {
    "undo.list": CommandDocs((Example("no agent has changed a checkout", {}, {"calls": []}),)),
    "undo.preview": CommandDocs(errors=(NotFound,)),
    "undo.apply": CommandDocs(errors=(NotFound, Conflict)),
    "undo.dismiss": CommandDocs((Example("the work was not needed", {"call": "c-41"}, {"id": "1764000000000-0"}),)),
    "undo.diff": CommandDocs(errors=(NotFound,)),
    "undo.forget": CommandDocs(
        (Example("a file that was never saved", {"path": "/srv/shop/.env"}, {"files": 0, "versions": 0}),)
    ),
    "undo.status": CommandDocs(),
}
