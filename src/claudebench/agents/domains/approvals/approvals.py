"""`approval.*`: the queue of questions, and the answers that cover later calls."""

from __future__ import annotations

import asyncio
import posixpath
import secrets
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, cast

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.agents.domains.approvals import model
from claudebench.agents.domains.approvals.coverage import describe_call, find_coverage, show_directory
from claudebench.agents.domains.approvals.model import AskedCall, QuestionState, RememberedAnswer, Scope
from claudebench.agents.guard.facts.tools import folder_of, paths_of
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.repository.checkouts import CheckoutFinder, FileLocation
from claudebench.base.secrets.redaction import masked
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Caller, Change, Context
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.store.lookup import change_with_number
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.threads import ThreadedFunction, ThreadsBusy
from claudebench.errors import Conflict, LimitReached, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.domains.approvals.coverage import Coverage
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

REQUEST = LuaScript(__package__, "request")
TAKE = LuaScript(__package__, "take")
ANSWER = LuaScript(__package__, "answer")
CLOSE = LuaScript(__package__, "close")
LIST = LuaScript(__package__, "list")
REVOKE = LuaScript(__package__, "revoke")
REMEMBERED = LuaScript(__package__, "remembered")
ANSWERED = LuaScript(__package__, "answered")
SCRIPTS = (REQUEST, TAKE, ANSWER, CLOSE, LIST, REVOKE, REMEMBERED, ANSWERED)
FILES_MAX = 1000  # of one call
ANSWERS = compile_filter(frozenset({"approval.answered", "approval.closed"}))
_encode = msgspec.json.Encoder().encode
_describe_in_thread = ThreadedFunction(describe_call, "questions").call  # masking many lines takes seconds
_decode_call = msgspec.json.Decoder(model.AskedCall).decode


class ApprovalRequested(EventPayload):
    """The session, and the call that waits."""

    instance_id: str
    question: AskedCall


class ApprovalAnswered(EventPayload):
    """A user's answer. With `remembered`, it also covers later calls."""

    instance_id: str
    state: QuestionState
    scope: Scope
    reason: str
    remembered: RememberedAnswer | UnsetType = UNSET


class ApprovalClosed(EventPayload):
    """Why nobody needs to answer any more. `inDialog` is set if the user has answered in the agent's own dialog."""

    instance_id: str
    reason: str
    in_dialog: bool = False


class ApprovalRevoked(EventPayload):
    """The calls that need an approval again."""

    covers: str


EVENTS = (
    EventType("approval.requested", "a tool call waits for a user's approval", ApprovalRequested),
    EventType("approval.answered", "a user allowed or denied a tool call", ApprovalAnswered),
    EventType("approval.closed", "an approval request needs no answer any more", ApprovalClosed),
    EventType("approval.revoked", "a remembered answer was revoked", ApprovalRevoked),
)


class _StoredAnswer(msgspec.Struct, rename="camel"):
    """A remembered answer as the store keeps it. `session` is '' if it covers all sessions."""

    state: model.QuestionState
    reason: str
    covers: str
    session: str
    at_ms: int


_decode_answer = msgspec.json.Decoder(_StoredAnswer).decode


@dataclass(frozen=True, slots=True)
class QuestionStore:
    """The questions and remembered answers of all workspaces.

    A question is a tool call that waits for a user's approval. A remembered answer also covers later calls. A
    `given_ms` parameter replaces the store's time in tests, and is '' in production.
    """

    connection: Connection

    async def request(self, origin: Origin, call: model.AskedCall, coverage: Coverage) -> Change[model.Answer]:
        """Return the answer that covers a call. Without one, add a question to the queue.

        Raises:
            LimitReached: 1,000 calls of the workspace wait, or 100 of a member.
        """
        hashes = coverage.call, coverage.session, coverage.always
        # `change_with_number` supplies the number for a new question's id, such as q-7.
        position, *answer = await change_with_number(
            self.connection, "question", REQUEST, origin, _encode(call), *hashes, secrets.token_hex(16)
        )
        return Change(position.decode(), _parse_answer(*answer))

    async def take(self, origin: Origin, id_: str) -> model.Answer:
        """Return the answer to a question. If the caller's session asked it, the answer is used up.

        Raises:
            NotFound: there is no such question.
            Unauthorized: the question belongs to another user.
        """
        return _parse_answer(*await self.connection.run(TAKE, origin.workspace, *origin.script_arguments, id_))

    async def answer(self, origin: Origin, request: model.AnswerQuestion) -> Change[model.AnsweredQuestion]:
        """Answer an open question.

        Raises:
            NotFound: there is none with this id.
            Unauthorized: the question is for another user.
            Conflict: it needs no answer any more.
            LimitReached: 10,000 answers of the workspace are remembered, or 1,000 for this session.
        """
        state: model.QuestionState = "allowed" if request.decision == "allow" else "denied"
        position, answer_id, covers = await change_with_number(
            self.connection, "answer", ANSWER, origin, request.id, state, request.scope, request.reason
        )
        remembered = model.RememberedAnswer(answer_id.decode(), covers.decode()) if answer_id else UNSET
        return Change(position.decode(), model.AnsweredQuestion(request.id, state, request.reason, remembered))

    async def close(self, origin: Origin, id_: str, reason: str, *, in_dialog: bool = False) -> Change[model.Answer]:
        """Remove a question from the queue, unless it was answered meanwhile.

        Raises:
            NotFound: the session of the actor has no such question.
        """
        position, *answer = await self.connection.change(CLOSE, origin, id_, reason, int(in_dialog))
        return Change(position.decode(), _parse_answer(*answer))

    async def revoke(self, origin: Origin, id_: str) -> Change[model.RevokedAnswer]:
        """Delete a remembered answer.

        Raises:
            NotFound: there is none with this id.
            Unauthorized: the answer covers another user's agents.
        """
        position, answer = await self.connection.change(REVOKE, origin, id_)
        return Change(position.decode(), model.RevokedAnswer(id_, _decode_answer(answer).covers))

    async def remembered(self, workspace: str, given_ms: str) -> list[model.AnswerInForce]:
        """Return the remembered answers."""
        *fields, now_ms = await self.connection.run(REMEMBERED, workspace, given_ms)
        ids = fields[::2]
        answers = map(_decode_answer, fields[1::2])
        return [
            model.AnswerInForce(
                id=id_.decode(),
                covers=answer.covers,
                workspace=workspace,
                state=answer.state,
                reason=answer.reason,
                instance_id=answer.session,
                age_ms=max(now_ms - answer.at_ms, 0),
            )
            for id_, answer in zip(ids, answers, strict=True)
        ]

    async def list(self, workspace: str, given_ms: str) -> list[model.Question]:
        """Return the open questions, oldest first."""
        rows = await self.connection.run(LIST, workspace, given_ms)
        return [
            model.Question(
                id=id_.decode(),
                workspace=workspace,
                instance_id=actor.decode(),
                age_ms=age_ms,
                **msgspec.structs.asdict(_decode_call(call)),
            )
            for id_, actor, call, age_ms in rows
        ]

    async def answered(self, workspace: str, given_ms: str) -> Sequence[model.AnsweredCall]:
        """Return the calls that a user allowed or denied in the last hour, at most 20."""
        return [
            model.AnsweredCall(
                id=id_.decode(),
                workspace=workspace,
                instance_id=actor.decode(),
                call=_decode_call(call).call,
                state=cast("model.QuestionState", state.decode()),
                age_ms=age_ms,
                remembered=remembered.decode(),
            )
            for id_, actor, call, state, age_ms, remembered in await self.connection.run(ANSWERED, workspace, given_ms)
        ]


def _parse_answer(id_: bytes, state: bytes, reason: bytes, age_ms: int, in_dialog: int = 0) -> model.Answer:
    return model.Answer(
        id_.decode(), cast("model.QuestionState", state.decode()), reason.decode(), age_ms, bool(in_dialog)
    )


async def _locate(paths: list[str], caller: Caller, checkouts: CheckoutFinder) -> list[FileLocation]:
    """Locate a call's paths. A sandbox's worktree counts as its repository, so that `always` covers later tasks."""
    locations = await checkouts.locate(paths, caller.host)
    for index, path in enumerate(paths):
        if translated := caller.identity.path_in_checkout(path):
            (locations[index],) = await checkouts.locate([translated], caller.address)
    return locations


@handler("approval.request", right="work", policy=UNLIMITED)
async def request_(
    request: model.RequestApproval, context: Context, questions: QuestionStore, checkouts: CheckoutFinder
) -> model.Answer:
    """Ask a user whether a tool call may run. The hooks of agents do this, and then call `approval.wait`.

    Repeating a call in the same session returns its open request, or its unused answer. An answer to a request made
    through the API covers only such requests, never a call that the guard asks about.
    """
    call = ToolCall(request.tool, request.params, cwd=request.cwd or "/")
    folder = folder_of(call) or "/"
    files = [posixpath.join(folder, path) for path in paths_of(call) if isinstance(path, str)][:FILES_MAX]
    try:
        description = await _describe_in_thread(call)
        # Unlike `locate_files`, this also resolves a symbolic link in place of the file.
        directory, *file_locations = await _locate([folder, *files], context.caller, checkouts)
    except ThreadsBusy:
        raise Unavailable("the server is busy, or the disk of the call does not respond; repeat it later") from None
    # API requests get separate rule ids. Otherwise an agent could have a call approved in advance, with a false reason.
    is_api_request = bool(context.caller.transport)
    rule_id = f"request {request.rule_id}" if is_api_request else request.rule_id
    coverage = find_coverage(call, rule_id, directory, file_locations, context.identity.member)
    question = model.AskedCall(
        agent=request.agent,
        repository=show_directory(directory) if directory.name else posixpath.basename(directory.path) or "/",
        cwd=folder,
        tool=request.tool,
        call=description,
        reason=masked(request.reason),
        covers=coverage.covers,
        rule_id=request.rule_id if request.rule_id and not is_api_request else UNSET,
        because=masked(request.because) or UNSET,
        allow_also=masked(request.allow_also) or UNSET,
        member=context.identity.member or UNSET,
    )
    return context.record_change(await questions.request(context.origin(), question, coverage))


@handler("approval.wait", right="work", policy=UNLIMITED)
async def wait(
    request: model.WaitForAnswer, context: Context, questions: QuestionStore, waits: EventWaits
) -> model.Answer:
    """Wait for the answer to this session's approval request. The state is still `open` if there is none in time.

    The answer covers one call that waits for it. If none does, it covers the next equal call.
    """
    awaited = AwaitedState(
        request.id,
        ANSWERS,
        read=partial(questions.take, context.origin(), request.id),
        is_final=lambda answer: answer.state != "open",
        name="a person",
    )
    return await waits.wait(context, awaited, request.timeout_ms / 1000)


@handler("approval.close", right="work", policy=UNLIMITED)
async def close(request: model.CloseQuestion, context: Context, questions: QuestionStore) -> model.Answer:
    """Remove this session's approval request, because the call has ended or was answered elsewhere."""
    return context.record_change(
        await questions.close(context.origin(), request.id, request.reason, in_dialog=request.in_dialog)
    )


@handler("approval.answer", right="answer", policy=UNLIMITED)
async def answer_(request: model.AnswerQuestion, context: Context, questions: QuestionStore) -> model.AnsweredQuestion:
    """Allow or deny a tool call that waits for an approval. Only an operator answers for another user."""
    return context.record_change(await questions.answer(context.origin(), request))


@handler("approval.list", right="read", changes=False)
async def list_(
    request: model.ListRequest, context: Context, questions: QuestionStore, workspaces: Workspaces
) -> model.QuestionList:
    """List the tool calls that wait for a user's approval, oldest first."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    per_workspace = await asyncio.gather(*(questions.list(name, context.given_ms) for name in names))
    return model.QuestionList(sorted(chain(*per_workspace), key=lambda question: -question.age_ms))


@handler("approval.revoke", right="person", policy=UNLIMITED)
async def revoke(request: model.RevokeAnswer, context: Context, questions: QuestionStore) -> model.RevokedAnswer:
    """Delete a remembered answer, so that the calls it covers need an approval again."""
    return context.record_change(await questions.revoke(context.origin(), request.id))


@handler("approval.list_remembered", right="read", changes=False)
async def list_remembered(
    request: model.ListRequest, context: Context, questions: QuestionStore, workspaces: Workspaces
) -> model.AnswerList:
    """List the answers that cover later calls, newest first."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    per_workspace = await asyncio.gather(*(questions.remembered(name, context.given_ms) for name in names))
    return model.AnswerList(sorted(chain(*per_workspace), key=lambda answer: answer.age_ms))


@handler("approval.list_answered", right="read", changes=False)
async def list_answered(
    request: model.ListRequest, context: Context, questions: QuestionStore, workspaces: Workspaces
) -> model.AnsweredCallList:
    """List the calls that a user allowed or denied in the last hour, at most 20 of a workspace, newest first."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    per_workspace = await asyncio.gather(*(questions.answered(name, context.given_ms) for name in names))
    return model.AnsweredCallList(sorted(chain(*per_workspace), key=lambda call: call.age_ms))


COMMANDS = (request_, wait, close, answer_, list_, revoke, list_answered, list_remembered)

_CALL = {
    "tool": "Bash",
    "params": {"command": "git push"},
    "reason": "this publishes commits",
    "cwd": "/srv/shop",
    "agent": "claude-code",
}
_GIVEN = (("approval.request", _CALL),)
_LINE = "exactly `git push` in /srv/shop"
_ALWAYS = (*_GIVEN, ("approval.answer", {"id": "q-1", "decision": "allow", "scope": "always"}))

EXAMPLES = {
    "approval.request": CommandDocs(
        (Example("without waiting", _CALL, {"id": "q-1", "state": "open", "reason": "", "ageMs": 0}),),
        errors=(LimitReached,),
    ),
    "approval.wait": CommandDocs(
        (
            Example(
                "nobody has answered",
                {"id": "q-1", "timeoutMs": 0},
                {"id": "q-1", "state": "open", "reason": "", "ageMs": 0},
                given=_GIVEN,
            ),
        ),
        errors=(NotFound,),
    ),
    "approval.close": CommandDocs(
        (
            Example(
                "the call was cancelled",
                {"id": "q-1", "reason": "the call was cancelled"},
                {"id": "q-1", "state": "closed", "reason": "the call was cancelled", "ageMs": 0},
                given=_GIVEN,
            ),
        ),
        errors=(NotFound,),
    ),
    "approval.answer": CommandDocs(
        (
            Example(
                "allow a call once",
                {"id": "q-1", "decision": "allow"},
                {"id": "q-1", "state": "allowed", "reason": ""},
                given=_GIVEN,
            ),
            Example(
                "deny such calls of all agents from now on",
                {"id": "q-1", "decision": "deny", "scope": "always", "reason": "only the release job publishes"},
                {
                    "id": "q-1",
                    "state": "denied",
                    "reason": "only the release job publishes",
                    "remembered": {"id": "a-1", "covers": f"{_LINE}, by every agent"},
                },
                given=_GIVEN,
            ),
        ),
        errors=(NotFound, Conflict, LimitReached),
    ),
    "approval.list": CommandDocs(
        (
            Example(
                "one request",
                {},
                {
                    "questions": [
                        {
                            "agent": "claude-code",
                            "repository": "shop",
                            "cwd": "/srv/shop",
                            "tool": "Bash",
                            "call": "git push",
                            "reason": "this publishes commits",
                            "covers": {"session": _LINE, "always": f"{_LINE}, by every agent"},
                            "id": "q-1",
                            "workspace": "default",
                            "instanceId": "",
                            "ageMs": 1200,
                        }
                    ]
                },
                given=_GIVEN,
            ),
        )
    ),
    "approval.revoke": CommandDocs(
        (
            Example(
                "ask again about a command",
                {"id": "a-1"},
                {"id": "a-1", "covers": f"{_LINE}, by every agent"},
                given=_ALWAYS,
            ),
        ),
        errors=(NotFound,),
    ),
    "approval.list_answered": CommandDocs(
        (
            Example(
                "one command may always run",
                {},
                {
                    "calls": [
                        {
                            "id": "q-1",
                            "workspace": "default",
                            "instanceId": "",
                            "call": "git push",
                            "state": "allowed",
                            "ageMs": 1200,
                            "remembered": "a-1",
                        }
                    ]
                },
                given=_ALWAYS,
            ),
        )
    ),
    "approval.list_remembered": CommandDocs(
        (
            Example(
                "one command may always run",
                {},
                {
                    "answers": [
                        {
                            "id": "a-1",
                            "covers": f"{_LINE}, by every agent",
                            "workspace": "default",
                            "state": "allowed",
                            "reason": "",
                            "instanceId": "",
                            "ageMs": 1200,
                        }
                    ]
                },
                given=_ALWAYS,
            ),
        )
    ),
}
