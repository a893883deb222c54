"""The commands that the hooks of agents call: before and after a tool call, on a prompt, and for changed settings."""

from __future__ import annotations

import hashlib
from typing import Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.agents.domains.hooks import model as requests
from claudebench.agents.domains.hooks.chain import HookChain
from claudebench.agents.domains.hooks.config_change import HookSettingsChecker
from claudebench.agents.domains.hooks.pre_tool_steps import (
    PreToolSteps,
    build_tool_call,
    deny_halted,
    origin_of,
    subject_of,
)
from claudebench.agents.domains.hooks.questions import AgentDialog, CallQuestions
from claudebench.agents.domains.hooks.recent_scripts import RecentScripts
from claudebench.agents.domains.hooks.recording import HookReports
from claudebench.agents.domains.hooks.saving import SERIAL_AGENTS, name_author, name_call
from claudebench.agents.domains.hooks.worktrees import SessionWorktrees
from claudebench.agents.guard.delegation import ShownAnswers
from claudebench.agents.guard.rules.rule_loader import RuleLoader
from claudebench.agents.undo.snapshots import Snapshots
from claudebench.core.cluster.halts import Halts
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.spool import Spool
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.telemetry.tracing import current_span

REPORTED = "The agent has reported to its worker."
ORDERED = Consistency.ORDERED
DECISIONS_IN_BATCH_MAX = 50  # each can take milliseconds
_encode = msgspec.json.Encoder().encode


class HookDecided(EventPayload, kw_only=True):
    """The decision on a tool call, and the call as its `command`, `paths` or JSON `input`, with secrets masked.

    `tookUs` is the duration of the decision in microseconds. In the mode `watch`, the call is allowed; `wouldBe`, the
    rule and the reason describe the decision that was not enforced. `notSaved` is why the call cannot be undone.
    """

    tool: str
    decision: Literal["allow", "deny", "ask", "rewrite"]
    rule_id: str | None
    severity: str | None
    reason: str | None
    rules_version: str
    agent: str | None
    cwd: str | None
    session_id: str | None
    tool_use_id: str | None
    took_us: int
    command: str | UnsetType = UNSET
    paths: list[str] | UnsetType = UNSET
    input: str | UnsetType = UNSET
    would_be: Literal["deny", "ask", "rewrite"] | UnsetType = UNSET
    not_saved: str | UnsetType = UNSET


class ConfigBlocked(EventPayload):
    """Changed settings that a running session did not apply."""

    agent: str | None
    reason: str


class DecisionsDropped(EventPayload):
    """Decisions that are missing from the log. Of these, `unknown` may have been written."""

    count: int
    unknown: int
    first_at: str
    last_at: str
    decisions: dict[str, int]


class ToolUsed(EventPayload):
    """A tool call that has ended. `bytes` is the size of its result."""

    tool: str
    tool_use_id: str | None
    bytes: int


class EventReceived(EventPayload):
    """An event that the server only records. `bytes` is its size."""

    event: str
    bytes: int
    agent: str | None


class PromptSubmitted(EventPayload):
    """The hash and length of a prompt. The text is not stored."""

    sha256: str
    characters: int


EVENTS = (
    EventType("hook.decided", "the guard and the hooks decided on a tool call", HookDecided),
    EventType(
        "hook.decisions_dropped",
        "decisions were dropped: the store was unavailable until the spool was full",
        DecisionsDropped,
    ),
    EventType("hook.config_blocked", "changed settings would have removed the hooks of a session", ConfigBlocked),
    EventType("hook.tool_used", "a tool call ended", ToolUsed),
    EventType("hook.dialog_allowed", "a call ran after an answer in the agent's dialog", ToolUsed),
    EventType("hook.received", "an agent sent an event that has no command of its own", EventReceived),
    EventType("hook.prompted", "an agent received a prompt", PromptSubmitted),
)


@handler(
    "hook.pre_tool",
    right="work",
    consistency=ORDERED,
    changes=False,
    transports=HOOK_TRANSPORTS,
    batch_max=DECISIONS_IN_BATCH_MAX,
    policy=UNLIMITED,
)
async def pre_tool(  # noqa: PLR0917 - the services
    request: requests.PreTool,
    context: Context,
    chain: HookChain,
    rules: RuleLoader,
    halts: Halts,
    spool: Spool,
    questions: CallQuestions,
    snapshots: Snapshots,
    worktrees: SessionWorktrees,
    scripts: RecentScripts,
    reports: HookReports,
    answers: ShownAnswers,
) -> requests.HookDecision:
    """Decide whether an agent may run a tool call: allow, deny, ask or rewrite."""
    if span := current_span():
        span.add(tool=request.tool, toolUse=request.tool_use_id, session=context.metadata.session_id)
    steps = PreToolSteps(request, context, chain, halts, spool, questions, scripts)
    await steps.read_call(rules, worktrees)
    await steps.apply_halts_and_rules()
    await steps.protect_other_agents()
    await steps.save_files(snapshots)
    steps.drop_repeated_warnings()
    steps.enforce_verdict()
    await steps.ask_user()
    steps.deny_unsupported()
    await steps.deny_if_halted_meanwhile()
    steps.remember_decision(answers)
    await steps.record_decision()
    if request.worker_task and steps.concerns_reviewer:
        await reports.note_refusal(context, steps.call, is_refused=not steps.decision.allow)
    return await steps.reply()


@handler("hook.permission_request", right="work", consistency=ORDERED, transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def permission_request(  # noqa: PLR0917 - the services
    request: requests.PermissionRequest,
    context: Context,
    questions: CallQuestions,
    halts: Halts,
    snapshots: Snapshots,
    reports: HookReports,
    worktrees: SessionWorktrees,
) -> requests.PermissionAnswer:
    """Request the user's approval in the approval queue, while or before the agent shows its own dialog."""
    dialog = AgentDialog(request.dialog, request.wait_ms, request.worker_task is not None)
    # Note the dialog, so that file changes made while it is open are not attributed to the call.
    for waiting in snapshots.list_open(context.workspace, name_author(request, context)):
        waiting.has_dialog = True
    in_script = request.is_headless and not request.worker_task
    worktree = await worktrees.find(request.worker_task, request, context) if request.worker_task else None
    call = build_tool_call(request, root=None, context=context, worktree=worktree)
    asking = questions.answer_dialog(call, dialog, context, in_script=in_script)
    answer = await halts.interrupt(context.workspace, context.identity.member, asking)
    if answer and request.worker_task:  # nobody can answer the agent's own dialog, so only `allow` lets the call run
        await reports.note_refusal(context, call, is_refused=answer.decision != "allow")
    if halted := await deny_halted(request, context, halts):
        answer = requests.PermissionAnswer("deny", halted.reason or "")
    if not answer:
        return requests.PermissionAnswer("none")
    if answer.decision != "none" and request.agent in SERIAL_AGENTS and not context.is_closed:
        # Take the snapshot again: the call has not run yet, so it did not make the changes during the wait.
        author = name_author(request, context)
        for waiting in snapshots.list_open(context.workspace, author):
            snapshots.cancel(waiting.start)
            if answer.decision == "allow":
                await snapshots.begin(waiting.key, waiting.start)
    return answer


@handler(
    "hook.config_change", right="work", consistency=ORDERED, changes=False, transports=HOOK_TRANSPORTS, policy=UNLIMITED
)
async def config_change(
    request: requests.ConfigChange, context: Context, checker: HookSettingsChecker, log: EventLog, rules: RuleLoader
) -> requests.ConfigDecision:
    """Block changed settings that would remove the hooks of a running session."""
    if not context.caller.is_local:  # the files of another machine or user cannot be checked
        return requests.ConfigDecision(allow=True)
    problem = await checker.find_problem(request.files, request.server, request.cwd)
    if problem is None or (await rules.load(request.cwd)).rules.mode == "watch":
        return requests.ConfigDecision(allow=True)
    reason = f"{problem}. This session keeps its hooks. A new session uses the changed settings."
    await _append(log, context, request, "hook.config_blocked", {"agent": request.agent, "reason": reason})
    return requests.ConfigDecision(allow=False, reason=reason)


@handler("hook.post_tool", right="work", consistency=ORDERED, transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def post_tool(  # noqa: PLR0917 - the services
    request: requests.PostTool,
    context: Context,
    reports: HookReports,
    questions: CallQuestions,
    log: EventLog,
    snapshots: Snapshots,
) -> requests.RecordedToolUse:
    """Record that a tool call has ended, and return messages that others sent to the session."""
    snapshots.end(
        context.workspace, name_author(request, context), name_call(request), request.ran_ms, goes_on=request.goes_on
    )
    payload = {"tool": request.tool, "toolUseId": request.tool_use_id, "bytes": len(bytes(request.result))}
    if question := await questions.end_call(request.tool_use_id, context):
        await log.append(origin_of(context, request), "hook.dialog_allowed", question, _encode(payload))
    if request.goes_on:  # its command continues in the background, so the session must keep its leases
        await context.commands.lease.report_turn("background")
    news = await reports.append(context, request, "hook.tool_used", _encode(payload))
    if news.ends_run:  # no `hook.stop` follows, so end the turn here
        snapshots.end(context.workspace, name_author(request, context))
        await context.commands.lease.report_turn("stop")
        return requests.RecordedToolUse(processed=True, stop=REPORTED)
    return requests.RecordedToolUse(processed=True, context=news.text)


@handler("hook.event", right="work", consistency=ORDERED, transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def receive_event(
    request: requests.ReceivedEvent, context: Context, log: EventLog, snapshots: Snapshots
) -> requests.HookProcessed:
    """Record the name and the size of an event that has no command of its own."""
    payload = {"event": request.event, "bytes": request.bytes, "agent": request.agent}
    await _append(log, context, request, "hook.received", payload)
    if request.event in requests.ABORTS:  # the turn has ended without the usual events, so end its calls here
        author = name_author(request, context)
        calls = snapshots.list_open(context.workspace, author)
        # Such calls may have been refused long ago, so the user may have made the changes since.
        is_late = len(calls) > 1 or any(call.has_dialog for call in calls)
        snapshots.end(context.workspace, author, is_late=is_late)
        await context.commands.lease.report_turn("abort", turn_id=request.turn_id)
    return requests.HookProcessed(processed=True)


@handler("hook.user_prompt", right="work", consistency=ORDERED, transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def user_prompt(
    request: requests.UserPrompt, context: Context, reports: HookReports, snapshots: Snapshots
) -> requests.UserPromptResult:
    """Record that an agent received a prompt, and return messages that others sent to the session.

    Only the hash and the length of the prompt are stored.
    """
    snapshots.end(context.workspace, name_author(request, context))  # a new prompt means that earlier calls are over
    if context.metadata.instance_id:
        await context.commands.lease.report_turn("begin", turn_id=request.turn_id)
    digest = hashlib.sha256(request.prompt.encode()).hexdigest()
    payload = _encode({"sha256": digest, "characters": len(request.prompt)})
    news = await reports.append(context, request, "hook.prompted", payload)
    return requests.UserPromptResult(context=news.text)


COMMANDS = (pre_tool, permission_request, config_change, post_tool, receive_event, user_prompt)


async def _append(
    log: EventLog, context: Context, request: requests.HookRequest, type_: str, payload: dict[str, Any]
) -> None:
    """Append an event about the request's session, and report its log position in the reply."""
    (position,) = await log.append(origin_of(context, request), type_, subject_of(request), _encode(payload))
    context.position = position.decode()


EXAMPLES = {
    "hook.pre_tool": CommandDocs(
        (
            Example(
                "a harmless command",
                {"tool": "Bash", "params": {"command": "ls -l"}, "cwd": "/srv/project"},
                {
                    "allow": True,
                    "decision": "allow",
                    "recorded": True,
                    "rulesVersion": "bb71616c50b4",
                    "warnings": [],
                },
            ),
            Example(
                "a command that deletes everything",
                {"tool": "Bash", "params": {"command": "rm -rf /"}, "cwd": "/srv/project"},
                {
                    "allow": False,
                    "decision": "deny",
                    "recorded": True,
                    "rulesVersion": "bb71616c50b4",
                    "warnings": [],
                    "reason": "dangerous command: this deletes a root, home or system directory. "
                    "Delete only the exact directory inside your workspace. [rm -rf /]",
                    "ruleId": "delete-whole",
                },
            ),
        )
    ),
    "hook.permission_request": CommandDocs(
        (
            Example(
                "the agent opens its dialog, because nobody has answered",
                {"tool": "Bash", "params": {"command": "npm publish"}, "cwd": "/srv/project", "dialog": "after"},
                {"decision": "none"},
            ),
        )
    ),
    "hook.config_change": CommandDocs(
        (
            Example(
                "the settings still have the hooks",
                {"files": ["/srv/project/.claude/settings.json"], "server": "127.0.0.1:7420", "cwd": "/srv/project"},
                {"allow": True},
            ),
        )
    ),
    "hook.post_tool": CommandDocs(
        (Example("a tool call has ended", {"tool": "Bash", "result": {"stdout": "README.md"}}, {"processed": True}),)
    ),
    "hook.event": CommandDocs(
        (Example("a subagent has begun", {"event": "SubagentStart", "bytes": 412}, {"processed": True}),)
    ),
    "hook.user_prompt": CommandDocs((Example("a prompt", {"prompt": "Write the release notes", "context": {}}, {}),)),
}
