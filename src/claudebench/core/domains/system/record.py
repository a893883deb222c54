"""`record.*`: the state of the SQL record, and its comparison with the store. The record is in `core/record`."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from claudebench.core.domains.system.model import FOR_OPERATOR, WorkspaceNames
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.batch import read_all_positions
from claudebench.core.record.queries import RecordQueries, RecordStatus
from claudebench.core.record.verify import RecordStep
from claudebench.core.resilience.policy import LONG
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import InvalidParams


class RecordStepRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    cursor: Annotated[
        str,
        Meta(
            pattern=r"^([a-z_]{1,40}:[0-9-]{0,40})?$(?!\n)",
            description="The nextCursor of the previous step; empty for the first step",
            extra={"form": "the nextCursor of the previous step"},
        ),
    ] = ""


@handler("record.status", right="read", consistency=Consistency.DERIVED, changes=False)
async def status(request: EmptyRequest, context: Context, record: RecordQueries) -> RecordStatus:  # noqa: ARG001 - no parameters
    """Return how far the SQL record is behind the event log, which server writes it, and its last error."""
    reply = await record.status(context.workspace)
    if context.identity.is_guest:  # both fields can name paths on the server's machine
        reply = replace(reply, database="")
        if reply.error:
            reply = replace(reply, error=FOR_OPERATOR)
    return reply


@handler("record.verify", consistency=Consistency.DERIVED, changes=False, right="operator", policy=LONG)
async def verify(request: RecordStepRequest, context: Context, record: RecordQueries) -> RecordStep:
    """Compare one part of the store with the SQL record. Repeat with `nextCursor` until the reply has none."""
    return await record.verifier.verify(context.workspace, _check_step(request.cursor, record))


@handler("record.rebuild", consistency=Consistency.DERIVED, changes=False, right="operator", policy=LONG)
async def rebuild(request: RecordStepRequest, context: Context, record: RecordQueries) -> RecordStep:
    """Rebuild one part of the SQL record from the store. Repeat with `nextCursor` until the reply has none."""
    return await record.verifier.rebuild(context.workspace, _check_step(request.cursor, record))


@handler("record.list_workspaces", consistency=Consistency.DERIVED, changes=False, right="operator", policy=LONG)
async def list_workspaces(
    request: EmptyRequest,  # noqa: ARG001 - no parameters
    context: Context,
    record: RecordQueries,
    workspaces: Workspaces,
) -> WorkspaceNames:
    """Return every workspace that the store or the SQL record has, those that changed last at the end."""
    recorded = await record.read(context.workspace, read_all_positions)
    await workspaces.refresh()
    recent = await workspaces.recently_changed(context.identity)
    older = {*recorded, *workspaces.known()} - set(recent)
    return WorkspaceNames([*sorted(older), *reversed(recent)])


def _check_step(cursor: str, record: RecordQueries) -> str:
    """Return the cursor if it names a step of a verification or rebuild, or raise InvalidParams."""
    if not record.verifier.is_step(cursor):
        message = f"{cursor!r} is not a cursor of this command; pass the nextCursor of the previous step"
        raise InvalidParams(message, errors=[{"path": "cursor", "message": message}])
    return cursor


COMMANDS = (status, verify, rebuild, list_workspaces)
_STEP = {"section": "instances", "progress": 1.0, "checked": 0, "differences": []}
EXAMPLES = {
    "record.status": CommandDocs(
        (
            Example(
                "an up-to-date record",
                {},
                {
                    "database": "record.db",
                    "position": "1772355600000-0",
                    "logEnd": "1772355600000-0",
                    "behindMs": 0,
                    "holder": "embedded",
                    "term": 1,
                    "rejected": 0,
                },
            ),
        )
    ),
    "record.list_workspaces": CommandDocs(
        (Example("one workspace", {}, {"workspaces": ["default"]}, (("task.create", {"text": "Fix the login"}),)),)
    ),
    "record.verify": CommandDocs((Example("the last step", {"cursor": "instances:"}, _STEP),)),
    "record.rebuild": CommandDocs((Example("the last step", {"cursor": "instances:"}, _STEP),)),
}
