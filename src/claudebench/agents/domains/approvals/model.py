"""Requests and results of approvals."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import MetadataText
from claudebench.core.store.workspaces import AllWorkspaces

WAIT_MAX_MS = 3_600_000
QuestionState = Literal["open", "allowed", "denied", "closed"]
Verdict = Literal["allow", "deny"]
Scope = Literal["once", "session", "always"]
QuestionId = Annotated[
    str, Meta(pattern=r"^q-[1-9][0-9]{0,13}$(?!\n)", extra={"form": "q-7"}, description="Id of the request")
]
AnswerId = Annotated[
    str, Meta(pattern=r"^a-[1-9][0-9]{0,13}$(?!\n)", extra={"form": "a-3"}, description="Id of the remembered answer")
]


class RequestApproval(EmptyRequest):
    """A request for a user's approval of a tool call."""

    tool: Annotated[str, Meta(min_length=1, max_length=256, description="Name of the tool, such as Bash")]
    params: Annotated[Any, Meta(description="Parameters of the tool call")]
    reason: Annotated[str, Meta(max_length=4096, description="Why the call needs an approval")]
    cwd: Annotated[str, Meta(max_length=4096, description="Working directory of the call")] = ""
    agent: Annotated[MetadataText, Meta(description="Name of the agent program, such as claude-code")] = ""
    rule_id: Annotated[
        str,
        Meta(max_length=256, description="Rule that asks; an answer never covers a call that another rule asks about"),
    ] = ""
    because: Annotated[str, Meta(max_length=4096, description="What the rule found in the call")] = ""
    allow_also: Annotated[str, Meta(max_length=8192, description="What else it means to allow the call")] = ""


class WaitForAnswer(EmptyRequest):
    """A request to wait for the answer to a question."""

    id: QuestionId
    timeout_ms: Annotated[int, Meta(ge=0, le=WAIT_MAX_MS, description="How long to wait for the answer")] = 300_000


class CloseQuestion(EmptyRequest):
    """A request to remove a question from the queue without an answer."""

    id: QuestionId
    reason: Annotated[str, Meta(min_length=1, max_length=200, description="Why nobody needs to answer any more")]
    in_dialog: Annotated[bool, Meta(description="The user has answered in the agent's own dialog")] = False


class Covers(msgspec.Struct):
    """Descriptions of the later calls that an answer covers, for the scopes `session` and `always`.

    Both are empty if the call needs an answer every time.
    """

    session: str
    always: str


class AskedCall(msgspec.Struct, rename="camel", kw_only=True):
    """A tool call that waits for an approval, with secrets masked."""

    agent: str
    repository: Annotated[str, Meta(description="The directory in its repository, such as shop/web, or its name")]
    cwd: str
    tool: str
    call: Annotated[str, Meta(description="The whole command line, or the tool and its parameters in lines")]
    reason: Annotated[str, Meta(description="What the call would do, without advice for the model")]
    covers: Covers
    rule_id: Annotated[str | UnsetType, Meta(description="The rule of the guard that asks")] = UNSET
    because: Annotated[str | UnsetType, Meta(description="What the rule found in the call")] = UNSET
    allow_also: Annotated[str | UnsetType, Meta(description="What else it means to allow the call")] = UNSET
    member: Annotated[str | UnsetType, Meta(description="Whose agent asks, unless it is the owner's")] = UNSET


class Answer(msgspec.Struct, rename="camel", omit_defaults=True):
    """The answer to a question. While nobody has answered, the state is `open`.

    A remembered answer has the id `a-3` instead of `q-7`.
    """

    id: str
    state: QuestionState
    reason: Annotated[str, Meta(description="What the user wrote, or why the request was closed")]
    age_ms: Annotated[int, Meta(description="How long an open request has waited")]
    in_dialog: Annotated[bool, Meta(description="From `approval.close`: it was answered in the agent's dialog")] = False


class AnswerQuestion(EmptyRequest):
    """A request to allow or deny a waiting tool call."""

    id: QuestionId
    decision: Annotated[Verdict, Meta(description="Whether the call may run")]
    scope: Annotated[
        Scope, Meta(description="Give the same answer to such calls of this session, or of all agents of its user")
    ] = "once"
    reason: Annotated[str, Meta(max_length=1000, description="A text for the agent")] = ""


class RememberedAnswer(msgspec.Struct):
    """An answer that covers further calls, with the id under which it can be revoked."""

    id: str
    covers: str


class AnsweredQuestion(msgspec.Struct):
    """The answer as it was stored. An answer to one call is not `remembered`."""

    id: str
    state: QuestionState
    reason: str
    remembered: RememberedAnswer | UnsetType = UNSET


class RevokeAnswer(EmptyRequest):
    """A request to delete a remembered answer."""

    id: AnswerId


class RevokedAnswer(msgspec.Struct):
    """The calls that need an approval again."""

    id: str
    covers: str


class AnswerInForce(RememberedAnswer, rename="camel", kw_only=True):
    """An answer that covers the calls of one session, or of all sessions if `instanceId` is empty."""

    workspace: str
    state: QuestionState
    reason: str
    instance_id: str
    age_ms: int


class AnswerList(msgspec.Struct):
    """The remembered answers, newest first."""

    answers: list[AnswerInForce]


class ListRequest(EmptyRequest):
    """A request to list open questions, answered calls or remembered answers."""

    all_workspaces: AllWorkspaces = False


class Question(AskedCall, kw_only=True):
    """A question that nobody has answered yet."""

    id: str
    workspace: str
    instance_id: str
    age_ms: int


class QuestionList(msgspec.Struct):
    """The open questions, oldest first."""

    questions: list[Question]


class AnsweredCall(msgspec.Struct, rename="camel"):
    """A call that a user allowed or denied `ageMs` ago.

    `remembered` is the id of an answer that covers further calls, as long as it is in force, else ''.
    """

    id: str
    workspace: str
    instance_id: str
    call: str
    state: QuestionState
    age_ms: int
    remembered: str


class AnsweredCallList(msgspec.Struct):
    """The answered calls, the last answer first."""

    calls: list[AnsweredCall]
