"""Requests and results of the hook commands."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, Raw, UnsetType

from claudebench.agents.protocol.adapter import Dialog
from claudebench.core.domains.tasks.model import TaskId
from claudebench.core.rpc.empty_request import IGNORED
from claudebench.core.rpc.envelope import MetadataText, OptionalInstanceId

Tool = Annotated[str, Meta(min_length=1, max_length=256, description="Name of the tool, such as Bash")]

MESSAGES = Meta(description="Messages of others for the model, each of which is returned once")

# The reply can quote the names of settings, so no other file may be read.
SettingsFile = Annotated[str, Meta(max_length=4096, pattern=r"/settings(\.local)?\.json\Z")]


class HookRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    session_id: Annotated[MetadataText | None, Meta(description="Id of the agent's session")] = None
    instance_id: Annotated[OptionalInstanceId | None, Meta(description="Id of the instance that sends it")] = None
    timestamp: Annotated[int | float | str | None, IGNORED] = None
    metadata: Annotated[dict[str, Any], IGNORED] = {}
    cwd: Annotated[
        Annotated[str, Meta(max_length=4096)] | None, Meta(description="Working directory, whose guard rules apply")
    ] = None
    agent: Annotated[MetadataText | None, Meta(description="Name of the agent program, such as claude-code")] = None
    tool_use_id: Annotated[MetadataText | None, Meta(description="Id of the tool call")] = None


class CallRequest(HookRequest):
    """A tool call that a user may have to approve."""

    tool: Tool
    params: Any
    wait_ms: Annotated[
        int, Meta(ge=0, description="How long the agent waits for the reply, so that a user can approve the call")
    ] = 0
    worker_task: Annotated[
        TaskId | None, Meta(description="Id of the task for which `claudebench worker` runs the agent")
    ] = None


class PreTool(CallRequest):
    can_ask: Annotated[
        bool, Meta(description="Whether the agent can ask its user about the call; if not, `ask` becomes `deny`")
    ] = True
    can_rewrite: Annotated[
        bool, Meta(description="Whether the agent accepts changed parameters; if not, `rewrite` becomes `deny`")
    ] = True
    dialog: Annotated[
        Literal["open", "after"],
        Meta(
            description="Whether an agent that can ask sends `hook.permission_request` for its dialog (`open`), or "
            "nothing (`after`)"
        ),
    ] = "open"


class PermissionRequest(CallRequest):
    dialog: Annotated[
        Dialog,
        Meta(
            description="Whether the agent asks its user while it waits for the reply (`open`), only if the reply is "
            "`none` (`after`), or never (`none`)"
        ),
    ] = "open"
    is_headless: Annotated[
        bool,
        Meta(description="Whether a script runs the agent; without `workerTask`, only the guard's requests wait"),
    ] = False


class ConfigChange(HookRequest):
    files: Annotated[list[SettingsFile], Meta(max_length=100, description="Settings files of the session")]
    server: Annotated[
        str, Meta(max_length=300, description="Host and port that the session's hooks use, and the query of their URL")
    ]


ABORTS = ("Interrupt", "StopFailure")
"""The events of a turn that the user or an error has ended. The agent sends no `hook.stop` then."""
TurnId = Annotated[MetadataText | None, Meta(description="Id that the agent gives the turn")]
BackgroundTasks = Annotated[
    Annotated[int, Meta(ge=0)] | None, Meta(description="Number of its commands and subagents that continue, if known")
]


class PostTool(HookRequest):
    tool: Tool
    result: Raw
    may_be_subagent: Annotated[bool, Meta(description="Whether an unnamed subagent may have made the call")] = False
    goes_on: Annotated[bool, Meta(description="Whether the command continues in the background")] = False
    params: Annotated[Any, Meta(description="Parameters of a call that has no id")] = None
    ran_ms: Annotated[float, Meta(description="How long it ran after a dialog was answered; 0 if unknown")] = 0


class UserPrompt(HookRequest):
    prompt: Annotated[str, Meta(min_length=1, description="Text of the prompt")]
    context: Annotated[dict[str, Any], IGNORED]
    turn_id: TurnId = None


class ReceivedEvent(HookRequest):
    event: Annotated[MetadataText, Meta(description="Name that the agent gives the event")]
    bytes: Annotated[int, Meta(ge=0, description="Size of the event")] = 0
    turn_id: TurnId = None


class HookDecision(msgspec.Struct, rename="camel", kw_only=True):
    """The decision on a tool call. `recorded` is true if its event was stored before the reply was sent.

    The `reason` of `ask` is for a user. With `stop`, the agent must end its turn, and shows its user the text.
    """

    allow: bool
    decision: Literal["allow", "deny", "ask", "rewrite"]
    recorded: bool
    rules_version: str
    warnings: list[str]
    reason: str | UnsetType = UNSET
    rule_id: str | UnsetType = UNSET
    modified: Any = UNSET
    stop: str | UnsetType = UNSET


class PermissionAnswer(msgspec.Struct, omit_defaults=True):
    """The user's answer to the question of an agent, or `none` if nobody has answered here."""

    decision: Literal["allow", "deny", "none"]
    reason: str = ""


class ConfigDecision(msgspec.Struct):
    """Whether the session may apply the changed settings."""

    allow: bool
    reason: str | UnsetType = UNSET


class HookProcessed(msgspec.Struct):
    """The event was recorded."""

    processed: bool


class RecordedToolUse(msgspec.Struct, omit_defaults=True):
    """The tool call was recorded. With `stop`, the agent must end its turn, and shows its user the text."""

    processed: bool
    context: Annotated[str, MESSAGES] = ""
    stop: str = ""


class UserPromptResult(msgspec.Struct, omit_defaults=True):
    """The prompt was recorded and stays unchanged."""

    context: Annotated[str, MESSAGES] = ""
