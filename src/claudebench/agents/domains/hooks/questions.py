"""Asks a user about tool calls, in the queue of all questions and beside the permission dialogs of agents.

An agent sends up to three events for a call: before the call, when the agent's dialog asks the user, and after the
call. The second event does not contain the id of the call, so the server keeps the latest calls in memory. After a
restart, or if these events reach different servers, the question is still asked, but it lacks the guard's reason and
stays in the queue until its session ends. A client chooses the ids of its sessions and calls, so each key in memory
contains the member.

A dialog's kind is `open` if the agent shows it while the hook waits, `after` if it opens only after the hook's reply,
and `none` if the agent cannot ask its user.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.domains.hooks.model import PermissionAnswer
from claudebench.agents.guard.call_summary import NOTE_FIELDS
from claudebench.agents.guard.confinement.disposable import uses_only_disposable_files
from claudebench.agents.guard.model import Decision
from claudebench.base.retry import format_wait
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall
    from claudebench.agents.protocol.adapter import Dialog
    from claudebench.client.generated.types import Answer
    from claudebench.core.rpc.context import Context

CALLS_KEPT = 10_000
APPROVED_S = 60.0  # a dialog follows at once; another server may have decided on a later call
DIALOG_MAX_MS = 3_600_000
# Stands in for the guard's decision if only the agent's own permission settings cause the dialog.
ASKED_BY_AGENT = Decision("ask", "the permission settings of the agent require an approval.")
DENIED = "do not try it in another way; continue with other work, or ask the user what to do instead."
LATER = "Continue with other work. You get a message when the user has answered; then repeat exactly this call."
UNATTENDED_WAIT_MS = 60_000  # the task can wait for a user without a worker
UNATTENDED = (
    "Nobody is here to approve it, so do not repeat it or try it in another way. If the task needs it, call "
    "finish_task with question, and name the call. Otherwise continue without it."
)
ANSWERED_THERE = "it was answered in the dialog of the agent"
STOPPED = "the call was stopped"
DISCONNECTED = "the connection to the agent has ended, so only its own dialog can answer"
_encode = msgspec.json.Encoder().encode


class AgentDialog(NamedTuple):
    """An agent's permission dialog: when it opens, and how long the agent waits for the reply to its hook.

    `is_unattended` is true if a worker started the agent.
    """

    kind: Dialog
    wait_ms: int
    is_unattended: bool = False


class DecidedCall(NamedTuple):
    """A recent tool call: its id, the guard's question, and until when an approval also answers its dialog."""

    tool_use_id: str = ""
    decision: Decision = ASKED_BY_AGENT
    approved_until_s: float = 0.0


class CallQuestions:
    """The questions about the tool calls that reach this server.

    Args:
        wait_s: how long a call waits at most if its agent has no dialog.
        dialog_after_s: how long it waits at most if the dialog opens after the reply.
    """

    def __init__(self, wait_s: int, dialog_after_s: int) -> None:
        self._waits_ms: dict[Dialog, int] = {
            "none": wait_s * 1000,
            "after": dialog_after_s * 1000,
            "open": DIALOG_MAX_MS,
        }
        self._decided: OrderedDict[int, DecidedCall] = OrderedDict()  # by `_call_key`, oldest first
        # The calls with an open dialog: (member, tool use id) -> (question id, file approval key).
        self._in_dialog: OrderedDict[object, tuple[str, object]] = OrderedDict()
        self._allowed_files: deque[object] = deque(maxlen=CALLS_KEPT)  # the approved `_file_approval_key`s

    def recall(self, decision: Decision, call: ToolCall, context: Context) -> Decision:
        """Turn an `ask` into `allow` if a user has allowed this use of the file, for this session and rule."""
        if decision.file_use and call.session_id and _file_approval_key(decision, call, context) in self._allowed_files:
            return msgspec.structs.replace(decision, decision="allow", reason="this file was approved in this session")
        return decision

    async def ask(self, decision: Decision, call: ToolCall, dialog: AgentDialog, context: Context) -> Decision:
        """Put an `ask` into the approval queue, and return the user's answer as a decision.

        Without an answer, the `ask` is returned for the agent's own dialog, or denied if it has none. An approval also
        covers the session's later use of the same file (see `recall`).
        """
        try:
            answer = await self._wait_for_answer(
                DecidedCall(tool_use_id="", decision=decision), _rewritten(call, decision), dialog, context
            )
        except ClaudeBenchError:
            return decision
        if answer.state == "allowed":
            if answer.id.startswith("q-"):  # a new answer; a remembered one (`a-3`) covers only what it states
                self._allowed_files.append(_file_approval_key(decision, call, context))
            notes = (f"The user approved this call: {answer.reason}",) if answer.reason else ()
            return msgspec.structs.replace(
                decision,
                decision="allow" if decision.modified is None else "rewrite",
                reason=f"a user approved it ({answer.id})",
                warnings=(*decision.warnings, *notes),
            )
        if answer.state != "denied" and dialog.kind != "none":
            return decision
        reason = self._describe_refusal(answer, decision, dialog)
        return Decision("deny", reason, decision.rule_id, severity=decision.severity)

    def remember(
        self, call: ToolCall, tool_use_id: str | None, decision: Decision, context: Context, *, is_approved: bool
    ) -> None:
        """Keep what was decided on a call, for the permission dialog that the agent may open next.

        `is_approved` means that the user has just approved the call in the queue, which then answers that dialog too.
        """
        key = _call_key(_rewritten(call, decision), context)
        self._decided.pop(key, None)
        if not tool_use_id or decision.decision == "deny":
            return
        asked = decision if decision.decision == "ask" else ASKED_BY_AGENT
        self._decided[key] = DecidedCall(tool_use_id, asked, monotonic() + APPROVED_S if is_approved else 0.0)
        if len(self._decided) > CALLS_KEPT:
            self._decided.popitem(last=False)

    async def answer_dialog(
        self, call: ToolCall, dialog: AgentDialog, context: Context, *, in_script: bool = False
    ) -> PermissionAnswer:
        """Return the user's answer to the permission dialog of an agent, or `none` if its own dialog decides.

        An agent `in_script` waits only for a question of the guard, and no longer than one without a dialog.
        """
        decided = self._decided.pop(_call_key(call, context), DecidedCall())
        if monotonic() < decided.approved_until_s:
            return PermissionAnswer("allow")
        # An agent asks about every file outside its working directory, and cannot know which of them are disposable.
        if decided.decision is ASKED_BY_AGENT and call.worktree and uses_only_disposable_files(call, call.worktree):
            return PermissionAnswer("allow")
        if in_script:
            if decided.decision is ASKED_BY_AGENT:
                return PermissionAnswer("none")
            dialog = dialog._replace(wait_ms=min(dialog.wait_ms, self._waits_ms["none"]))
        answer = await self._wait_for_answer(decided, call, dialog, context)
        if answer.state == "allowed":
            return PermissionAnswer("allow")
        if answer.state == "denied" or dialog.kind == "none":
            return PermissionAnswer("deny", self._describe_refusal(answer, decided.decision, dialog))
        return PermissionAnswer("none")

    async def end_call(self, tool_use_id: str | None, context: Context) -> str:
        """Close the question about a call that has run. Return its id if the dialog of the agent has approved it.

        Unless the user denied the question, the approval also covers the session's later use of the same file.
        """
        if tool_use_id and (context.identity.member, tool_use_id) in self._in_dialog:
            question, file = self._in_dialog.pop((context.identity.member, tool_use_id))
            with suppress(ClaudeBenchError):
                ended = await context.commands.approval.close(question, reason=ANSWERED_THERE, in_dialog=True)
                if ended.state != "denied":
                    self._allowed_files.append(file)
                return question if ended.in_dialog else ""
        return ""

    async def _wait_for_answer(
        self, asked: DecidedCall, call: ToolCall, dialog: AgentDialog, context: Context
    ) -> Answer:
        """Open a question and wait for the answer. Close the question if the agent can no longer use an answer."""
        answer = await context.commands.approval.request(
            tool=call.tool,
            params=_params_with_scripts(call, asked.decision),
            cwd=call.cwd or "",
            agent=call.agent or "",
            reason=asked.decision.consequence,
            rule_id=asked.decision.rule_id or "",
            because=asked.decision.because,
            allow_also=_describe_file_approval(asked.decision),
        )
        if answer.state != "open":
            return answer
        wait_ms = min(dialog.wait_ms, self._wait_max_ms(dialog))
        if dialog.kind == "open":
            file = _file_approval_key(asked.decision, call, context)
            self._in_dialog[context.identity.member, asked.tool_use_id] = answer.id, file
            if len(self._in_dialog) > CALLS_KEPT:  # a denied call never ends
                self._in_dialog.popitem(last=False)
        try:
            answer = await context.commands.approval.wait(answer.id, timeout_ms=wait_ms)
        except asyncio.CancelledError:
            with suppress(ClaudeBenchError):
                await context.commands.approval.close(answer.id, reason=STOPPED)
            raise
        connection = context.caller.connection
        # Behind a proxy, a closed connection may be a network failure. On a direct one, the agent has stopped waiting.
        if context.is_closed and connection and not connection.is_direct:
            if dialog.kind == "open":  # other agents repeat the call, and find the same question
                answer = await context.commands.approval.close(answer.id, reason=DISCONNECTED)
        elif answer.state == "open" and (dialog.kind != "none" or context.is_closed):
            in_dialog = context.is_closed and dialog.kind == "open"
            if in_dialog:
                reason = ANSWERED_THERE
            elif context.is_closed:
                reason = STOPPED
            else:
                reason = "the agent asks in its own dialog"
            answer = await context.commands.approval.close(answer.id, reason=reason, in_dialog=in_dialog)
        return answer

    def _wait_max_ms(self, dialog: AgentDialog) -> int:
        """Return the server's limit on waiting for an answer, which is shorter if a worker runs the agent."""
        wait_ms = self._waits_ms[dialog.kind]
        return min(wait_ms, UNATTENDED_WAIT_MS) if dialog.is_unattended else wait_ms

    def _describe_refusal(self, answer: Answer, asked: Decision, dialog: AgentDialog) -> str:
        """Explain to the agent that its question was denied, closed or not yet answered, and what to do next."""
        if answer.state == "denied":
            return f"The user denied this call: {answer.reason or DENIED}"
        because = f"{(asked.reason or '').rstrip('.')}."
        if answer.state == "closed":
            return f"{because} The approval request was closed: {answer.reason}. Repeat the call to ask again."
        seconds = answer.age_ms // 1000
        waited = f" in {format_wait(seconds)}" if seconds else ""
        can_wait = dialog.wait_ms and answer.age_ms < self._wait_max_ms(dialog._replace(kind="none"))
        if dialog.is_unattended and not can_wait:
            return f"{because} The user has not approved this call{waited}. {UNATTENDED}"
        advice = "To keep waiting, repeat exactly this call now." if can_wait else LATER
        return (
            f"{because} The user has not approved this call{waited} (request {answer.id}). {advice} The user can "
            f"type: claudebench approval allow {answer.id}"
        )


def describe_for_dialog(asked: Decision) -> str:
    """Return the text that a user reads in the permission dialog of an agent, beside the call."""
    rule = asked.rule_id and f"(ClaudeBench rule: {asked.rule_id})"
    commands = [f"[{command}]" for command in asked.effects.script_questions] if asked.effects else []
    return " ".join(filter(None, (asked.consequence, *commands, rule, _describe_file_approval(asked))))


def _params_with_scripts(call: ToolCall, asked: Decision) -> object:
    """Add the scripts that a call runs to its parameters, which the user reads and to which an answer is bound."""
    effects = asked.effects
    if not effects or not effects.script_versions:
        return call.params
    params = call.params if isinstance(call.params, dict) else {"command": call.params}
    return {**params, "scripts that an agent wrote": "\n".join(effects.script_questions + effects.script_versions)}


def _describe_file_approval(asked: Decision) -> str:
    """Return a note that an approval also covers `file_use`, such as `changing ~/.zshrc`, or '' if there is none."""
    if not asked.file_use:
        return ""
    return f"If you allow it, this rule no longer asks this session about {asked.file_use}."


def _file_approval_key(asked: Decision, call: ToolCall, context: Context) -> object:
    """Return the key under which an approved use of a file is remembered, for one session and one rule."""
    return context.identity.member, call.session_id, asked.rule_id, asked.file_use


def _rewritten(call: ToolCall, decision: Decision) -> ToolCall:
    return call if decision.modified is None else call.with_params(decision.modified)


def _call_key(call: ToolCall, context: Context) -> int:
    """Return a key that all events of one call share. It ignores descriptions, which a dialog can add."""
    params = call.params
    if isinstance(params, dict):
        params = {name: value for name, value in params.items() if name not in NOTE_FIELDS}
    return hash((context.identity.member, call.session_id or call.instance_id, call.tool, _encode(params)))
