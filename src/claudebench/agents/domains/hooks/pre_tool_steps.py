"""The steps that decide on a tool call. The handler of `hook.pre_tool` runs them in order.

The guard judges a call by rules. A halt is the user's emergency stop for agents. A lease reserves a file for one
session. Snapshots of a checkout before and after a call make it undoable. The spool buffers decisions until the store
has recorded them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.agents.domains.hooks import model as requests
from claudebench.agents.domains.hooks.questions import AgentDialog, CallQuestions, describe_for_dialog
from claudebench.agents.domains.hooks.saving import CallSaving
from claudebench.agents.domains.leases.model import NOT_CHECKED
from claudebench.agents.guard.call_summary import describe_call, is_slow_to_summarise, summarise_call
from claudebench.agents.guard.facts.tools import kind_of
from claudebench.agents.guard.model import (
    ALLOW,
    CONFINED,
    DELEGATIONS,
    PASS_ANSWER,
    STRICTNESS,
    UNCERTAIN,
    Decision,
    ToolCall,
)
from claudebench.base.secrets.redaction import masked
from claudebench.core.domains.tasks.model import task_number
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.errors import ClaudeBenchError, join_names

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.domains.hooks.chain import HookChain
    from claudebench.agents.domains.hooks.recent_scripts import RecentScripts
    from claudebench.agents.domains.hooks.worktrees import SessionWorktrees
    from claudebench.agents.guard.delegation import ShownAnswers
    from claudebench.agents.guard.model import FailMode, SharedEffects, TaskWorktree
    from claudebench.agents.guard.rules.rule_loader import RuleLoader
    from claudebench.agents.guard.rules.rule_set import RuleSet
    from claudebench.agents.undo.snapshots import Snapshots
    from claudebench.base.identity import Identity
    from claudebench.client.generated.types import BudgetCheck, BudgetUse, LeaseAnswer
    from claudebench.core.cluster.halts import Halts
    from claudebench.core.log.spool import Spool
    from claudebench.core.rpc.context import Context
    from claudebench.core.store.origin import Origin

RECORD_WITHIN_S = 1.0  # for all but an allow: an agent runs the call when its hook times out, which can be after 5 s
SPOOL_FULL_REASON = (
    "the call cannot be recorded: the store has been unavailable for too long. "
    "Repeat the call when GET /health reports the server as healthy."
)
HALTED = "halted"
"""The rule id of calls that a halt or a budget denies."""
ENFORCED = (HALTED, CONFINED, *DELEGATIONS)  # also in watch mode
NOT_FOR_UNATTENDED = "an unattended agent cannot start or stop a run, or answer a question. Continue with your task."
NO_APPROVAL = "Nobody approves calls while you derive the commands. Continue without this one."
UNCOMMITTED = "uncommitted-changes"
KEEP_CHANGES = "To keep them, commit them first; to undo only your own changes, edit the file."
HALTED_FIRST = (
    "This call did not run, and no other call will. End your turn now, and tell the user how far you are. "
    "Continue when the user asks you to; the user ends the halt with `claudebench resume`."
)
HALTED_AGAIN = (
    "This is denied call number {}. Nothing has changed, and only the user can end the halt. "
    "Write your last message now, without a tool call."
)
OVER_BUDGET = "This call did not run. Only comment_task and finish_task still do. End your turn now."
# A hook can end the turn of these agents. The others make one more model request after a denial.
ENDS_TURN = ("claude-code", "gemini")
WORKER_STOPS_WITHIN_S = 2.0
NAMES_MAX = 3
_encode = msgspec.json.Encoder().encode


@dataclass(slots=True)
class PreToolSteps:
    """The state of one `hook.pre_tool` call, and its steps in their order."""

    request: requests.PreTool
    context: Context
    chain: HookChain
    halts: Halts
    spool: Spool
    questions: CallQuestions
    scripts: RecentScripts
    started_ns: int = field(default_factory=perf_counter_ns)
    call: ToolCall = field(init=False)
    rule_set: RuleSet = field(init=False)
    budget: BudgetCheck = field(init=False)
    # The three decisions have no default, so a step that is left out causes an error and cannot allow the call.
    ruling: Decision = field(init=False)  # of a halt, a budget, the guard or an app's hook
    verdict: Decision = field(init=False)  # the ruling after leases and the snapshot; watch mode only records it
    decision: Decision = field(init=False)  # what the agent receives
    is_watching: bool = False
    took_us: int = 0  # until the leases were taken
    summary: dict[str, Any] = field(init=False)  # the call's masked command, paths or input
    saving: CallSaving | None = None
    was_asked: bool = False
    is_recorded: bool = False

    @property
    def concerns_reviewer(self) -> bool:
        """Whether the call was denied for what it does, or approved by a user, who may have denied it before."""
        if self.decision.decision == "deny":
            return self.decision.rule_id != HALTED
        return self.was_asked and self.decision.allow

    async def read_call(self, rules: RuleLoader, worktrees: SessionWorktrees) -> None:
        """Load the rules for the call's directory, and find its checkout and the scripts that it can run."""
        request = self.request
        context = self.context
        self.rule_set, local_root, _ = await rules.load(_choose_rules_folder(request.cwd, context.identity))
        worktree = await worktrees.find(request.worker_task, request, context) if request.worker_task else None
        root = context.identity.worktree or local_root or worktrees.infer_remote_root(request, context)
        self.call = self.scripts.attach(build_tool_call(request, root, context, worktree), context.caller)

    async def apply_halts_and_rules(self) -> None:
        """Deny the call after a halt or at a used-up budget. Otherwise the guard and the apps' hooks decide."""
        request = self.request
        context = self.context
        self.budget = await self.halts.check_budgets(context.commands, task_id=request.worker_task, tool=request.tool)
        denial = await deny_halted(request, context, self.halts, self.budget.reached)
        self.ruling = denial or self.questions.recall(
            await self.chain.decide(self.call, self.rule_set), self.call, context
        )
        if request.worker_task and self.ruling.rule_id in DELEGATIONS:
            self.ruling = Decision("deny", NOT_FOR_UNATTENDED, self.ruling.rule_id, severity="high")
        is_always_enforced = self.ruling.rule_id in ENFORCED or context.workspace == CHECK_WORKSPACE
        self.is_watching = self.rule_set.mode == "watch" and not is_always_enforced
        effects = self.ruling.effects
        # A parallel call can run these scripts before this one is decided. The disk will show a refusal.
        if effects and effects.written_scripts and self.call.shares_files:
            self.scripts.remember(effects.written_scripts, context.caller)

    async def protect_other_agents(self) -> None:
        """Take leases for the files that the call changes.

        The call is denied if another session has leased one of them. It needs approval if it discards another session's
        uncommitted changes.
        """
        effects = self.ruling.effects
        if self.ruling.decision == "deny" or not effects or not effects.concerns_others:
            self.verdict = self.ruling
        elif not self.context.metadata.instance_id:  # the caller has no session, or the store did not return it in time
            unchecked = (NOT_CHECKED,) if self.call.session_id else ()
            self.verdict = msgspec.structs.replace(self.ruling, warnings=self.ruling.warnings + unchecked)
        else:
            answer = await self.context.commands.lease.take(
                files=effects.files,
                globs=effects.globs,
                cwd=self.call.cwd or "",
                directories=effects.directories,
                repository_wide=effects.repository_wide,
                is_watching=self.is_watching,
                is_unattended=bool(self.request.worker_task),
                discarded=dict(effects.discarded),
            )
            self.verdict = _apply_lease_answer(self.ruling, effects, answer)
        self.took_us = (perf_counter_ns() - self.started_ns) // 1000

    async def save_files(self, snapshots: Snapshots) -> None:
        """Save the files that the call can change. Whether that succeeds can change the verdict."""
        call = self.call
        if is_slow_to_summarise(call):
            self.summary = await asyncio.to_thread(summarise_call, call)
        else:
            self.summary = summarise_call(call)
        if effects := self.ruling.effects:
            self.saving = CallSaving.describe(self.request, call, effects, self.summary, self.context, snapshots)
        may_run = self.is_watching or self.verdict.decision != "deny"
        if self.saving and may_run:
            await self.saving.save()
            self.verdict = await self.saving.reconsider(self.verdict)

    def drop_repeated_warnings(self) -> None:
        """Remove the ruling's warnings that this agent received recently. Other warnings are always kept."""
        metadata = self.context.metadata
        if not self.ruling.warnings or not metadata.instance_id:
            return
        agent = f"{metadata.session_id}/{metadata.instance_id}"  # subagents share a session
        warnings = tuple(
            text
            for text in self.verdict.warnings
            if text not in self.ruling.warnings or self.chain.is_new_warning(agent, text)
        )
        self.verdict = msgspec.structs.replace(self.verdict, warnings=warnings)

    def enforce_verdict(self) -> None:
        """Make the verdict the decision, except in watch mode. A call that cannot be recorded may be refused."""
        if self.is_watching:
            self.decision = ALLOW
        elif self.verdict.allow and self.spool.is_full:
            self.decision = _apply_fail_mode(self.verdict, self.call)
        else:
            self.decision = self.verdict

    async def ask_user(self) -> None:
        """Put an `ask` into the approval queue, and wait for the user's answer or a halt."""
        if self.decision.decision != "ask":
            return
        if self.decision.rule_id == UNCERTAIN and self.request.worker_task:
            # The reason asks for a plainer line, which the agent can write sooner than an absent user answers.
            self.decision = msgspec.structs.replace(self.decision, decision="deny")
            return
        if self.call.worktree and self.call.worktree.is_scratch:
            reason = f"{self.decision.reason} {NO_APPROVAL}"
            self.decision = msgspec.structs.replace(self.decision, decision="deny", reason=reason, modified=None)
            return
        request = self.request
        context = self.context
        if effects := self.ruling.effects:  # whatever causes the question, it is also about the call's scripts
            kept = msgspec.structs.replace(effects, written_scripts=())  # questions stay in memory, and texts are large
            self.decision = msgspec.structs.replace(self.decision, effects=kept)
        kind = request.dialog if request.can_ask else "none"
        if kind == "open":  # such a dialog sends `hook.permission_request`
            return
        self.was_asked = True
        dialog = AgentDialog(kind, request.wait_ms, is_unattended=request.worker_task is not None)
        question = self.questions.ask(self.decision, self.call, dialog, context)
        asking = self.halts.interrupt(context.workspace, context.identity.member, question)
        if answer := await (self.saving.pause(asking) if self.saving else asking):
            self.decision = answer

    def deny_unsupported(self) -> None:
        """Turn a question or a rewrite that the agent does not support into a denial with the command to type."""
        decision = self.decision
        if decision.decision == "ask" and not self.request.can_ask:
            advice = "Nobody can approve it in this session. Ask the user to do it themselves"
            call = self.call
        elif decision.decision == "rewrite" and not self.request.can_rewrite:
            advice = "Replace the command with this one"
            call = self.call.with_params(decision.modified)
        else:
            return
        reason = f"{decision.reason} {advice}: {describe_call(call)}"
        self.decision = msgspec.structs.replace(decision, decision="deny", reason=reason, modified=None)

    async def deny_if_halted_meanwhile(self) -> None:
        """Deny the call if a halt began while an earlier step waited."""
        if self.decision.rule_id == HALTED:
            return
        if denial := await deny_halted(self.request, self.context, self.halts):
            self.decision = denial

    def remember_decision(self, answers: ShownAnswers) -> None:
        """Pass the final decision to the snapshot, and keep what the session's later events need."""
        decision = self.decision
        if self.saving:
            self.summary = self.summary | self.saving.finish(decision)
        effects = self.ruling.effects
        if effects and effects.written_scripts and decision.decision != "deny":
            self.scripts.remember(effects.written_scripts, self.context.caller)
        is_approved = self.was_asked and decision.allow
        self.questions.remember(self.call, self.request.tool_use_id, decision, self.context, is_approved=is_approved)
        is_shown = decision.rule_id == PASS_ANSWER and decision.decision != "deny"
        instance = self.context.metadata.instance_id or self.context.identity.own_name(self.request.instance_id or "")
        answers.note_call(self.context.workspace, instance, self.call, is_shown=is_shown)
        self.chain.decisions[decision.decision] += 1

    async def record_decision(self) -> None:
        """Append `hook.decided`, and wait for the store if the caller needs that."""
        context = self.context
        outcome = self.decision.decision
        is_waived = self.is_watching and self.decision.allow and self.verdict.decision != "allow"
        if is_waived:
            fields = self._event_fields(self.verdict) | {"decision": "allow", "wouldBe": self.verdict.decision}
        else:
            fields = self._event_fields(self.decision)
        origin = origin_of(context, self.request)
        stored = self.spool.send(origin, "hook.decided", subject_of(self.request), _encode(fields), outcome)
        # An agent's own format has no `recorded`, so it is enough that the event will outlive this server.
        if context.caller.transport == "hooks" and self.spool.flush_if_alone(context.workspace):
            return
        self.is_recorded = await (stored if outcome == "allow" else _wait_briefly(stored))

    async def reply(self) -> requests.HookDecision:
        """Return the hook's reply. For `ask`, the reason is worded for the user's approval dialog."""
        decision = self.decision
        reason = describe_for_dialog(decision) if decision.decision == "ask" else decision.reason
        reply = requests.HookDecision(
            allow=decision.allow,
            decision=decision.decision,
            recorded=self.is_recorded,
            rules_version=self.rule_set.version,
            warnings=[*decision.warnings, *self.budget.warnings],
            reason=UNSET if reason is None else reason,
            rule_id=UNSET if decision.rule_id is None else decision.rule_id,
            modified=UNSET if decision.modified is None else decision.modified,
        )
        if decision.rule_id == HALTED:
            halt_notice = explain_stop(self.halts, self.context)
            reply.stop = halt_notice or await _stop_at_budget(self.request, self.context, self.budget.reached)
        return reply

    def _event_fields(self, decision: Decision) -> dict[str, Any]:
        """Return the fields of a `HookDecided` event."""
        request = self.request
        return {
            "tool": request.tool,
            "decision": decision.decision,
            "ruleId": decision.rule_id,
            "severity": decision.severity,
            "reason": decision.reason and masked(decision.reason),  # a hook may quote a secret
            "rulesVersion": self.rule_set.version,
            "agent": request.agent,
            "cwd": request.cwd,
            "sessionId": request.session_id,
            "toolUseId": request.tool_use_id,
            "tookUs": self.took_us,
            **self.summary,
        }


def _choose_rules_folder(cwd: str | None, who: Identity) -> str | None:
    """Return the folder on this machine whose rules files apply to a call, or None for the owner's rules only."""
    if who.member:  # the directory is on another machine; here, the same path has the owner's rules files
        return None
    if who.task:  # a rules file in its worktree could be a link to a secret, which a load error would quote
        return who.path_in_checkout(cwd or "") or who.checkout or None
    return cwd


def build_tool_call(
    request: requests.PreTool | requests.PermissionRequest,
    root: str | None,
    context: Context,
    worktree: TaskWorktree | None = None,
) -> ToolCall:
    """Convert a hook request to the call that the guard judges. `root` is the top of its checkout, if known."""
    is_sandboxed = bool(context.identity.worktree)  # only a sandbox gets a token for one worktree
    return ToolCall(
        tool=request.tool,
        params=request.params,
        cwd=request.cwd,
        agent=request.agent,
        session_id=request.session_id,
        instance_id=request.instance_id,
        root=root,
        own_workspace=context.workspace,
        own_instance=context.metadata.instance_id,
        worktree=worktree and msgspec.structs.replace(worktree, is_sandboxed=is_sandboxed),
        shares_files=context.caller.is_local and not context.caller.identity.task,
    )


async def _wait_briefly(stored: asyncio.Future[bool]) -> bool:
    """Return whether a decision's event is stored within `RECORD_WITHIN_S`. A timeout does not cancel the write."""
    await asyncio.wait((stored,), timeout=RECORD_WITHIN_S)
    return stored.done() and stored.result()


def _apply_fail_mode(decision: Decision, call: ToolCall) -> Decision:
    """Return the decision on a call that is allowed, but cannot be recorded.

    That happens when a store outage has filled the spool. By default, shell commands and file writes are then denied.
    """
    default: FailMode = "allow" if kind_of(call.tool, call.params) == "other" else "deny"
    mode = decision.fail_mode or default
    return decision if mode == "allow" else Decision(mode, SPOOL_FULL_REASON, "unrecorded", severity="high")


def origin_of(context: Context, request: requests.HookRequest) -> Origin:
    return context.origin(request.instance_id or "")


def subject_of(request: requests.HookRequest) -> str:
    """Return the subject for a hook's event: its session, else its instance."""
    return request.session_id or request.instance_id or "-"


async def deny_halted(
    request: requests.CallRequest, context: Context, halts: Halts, reached: BudgetUse | None = None
) -> Decision | None:
    """Return a denial if the agent is halted or has used up the budget `reached`, and otherwise None.

    If `claudebench worker` runs the agent, the denial is stored with its task, because the program may exit as if it
    were done. A later call that is not denied clears that mark, unless it only writes a comment. Denials are counted,
    so that an agent which tries again gets a firmer message.
    """
    halt = halts.find(context.workspace, context.identity.member)
    if request.worker_task and (halt or reached or not request.tool.endswith("comment_task")):
        with suppress(ClaudeBenchError):
            task = task_number(request.worker_task)
            await halts.note_call(context.workspace, context.identity.member, task, is_denied=bool(halt or reached))
    if not halt:
        return Decision("deny", f"{reached.notice}. {OVER_BUDGET}", HALTED, severity="high") if reached else None
    count = halts.count_denial(context.metadata.instance_id)
    advice = HALTED_FIRST if count == 1 else HALTED_AGAIN.format(count)
    return Decision("deny", f"{halt.notice}. {advice}", HALTED, severity="high")


def explain_stop(halts: Halts, context: Context) -> str | UnsetType:
    """Return what the user of a halted agent reads when the agent ends its turn."""
    halt = halts.find(context.workspace, context.identity.member)
    if not halt:
        return UNSET
    if not context.identity.may_change(halt.member):
        return f"Halted: {halt.notice}. When an operator has ended the halt, ask the agent to continue."
    return f"Halted: {halt.reason}. Run `claudebench resume` in a terminal, then ask the agent to continue."


async def _stop_at_budget(request: requests.PreTool, context: Context, used: BudgetUse | None) -> str | UnsetType:
    """Return the message with which an agent stops at a used-up budget, or UNSET if no budget is used up."""
    if not used:
        return UNSET
    if request.worker_task and request.agent not in ENDS_TURN:
        await context.sleep(WORKER_STOPS_WITHIN_S)  # its worker ends the program before it pays for another request
    return f"Stopped: {used.notice}. Run `{used.next_step}`, then ask the agent to continue."


def _apply_lease_answer(decision: Decision, effects: SharedEffects, answer: LeaseAnswer) -> Decision:
    """Return the decision after the denial, the warnings and the question of `lease.take`."""
    if answer.denial:
        return Decision("deny", answer.denial, "leased-file", severity="medium")
    decision = msgspec.structs.replace(decision, warnings=(*decision.warnings, *answer.warnings))
    if answer.others and effects.if_shared:
        decision = _in_shared_checkout(decision, effects, answer.others)
    if not answer.question or decision.decision == "deny":
        return decision
    if decision.decision == "ask":
        # Combine both questions under UNCOMMITTED, so that a remembered answer to the rule does not approve both.
        reason = f"{answer.question}, and {decision.reason}"
    else:
        reason = f"{answer.question}. {KEEP_CHANGES}"
    return Decision("ask", reason, UNCOMMITTED, decision.modified, decision.warnings, "high", command=decision.command)


def _in_shared_checkout(decision: Decision, effects: SharedEffects, others: Sequence[str]) -> Decision:
    """Return the stricter of `decision` and `effects.if_shared`, with the warnings of both.

    `if_shared` is the guard's decision for the case that `others` work in the same checkout, as for `git stash pop`.
    """
    shared = effects.if_shared
    assert shared
    warnings = (*decision.warnings, *shared.warnings)
    if STRICTNESS[shared.decision] <= STRICTNESS[decision.decision]:
        # A snapshot can replace the user's approval only if discarded files remain the sole objection.
        only_discards = decision.only_discards and shared.allow
        return msgspec.structs.replace(decision, warnings=warnings, only_discards=only_discards)
    names = join_names([*others[:NAMES_MAX], "others"] if len(others) > NAMES_MAX else others)
    place = "repository" if effects.repository_wide else "checkout"
    reason = f"{names} {'are' if len(others) > 1 else 'is'} working in this {place}, and {shared.reason}"
    return msgspec.structs.replace(shared, reason=reason, warnings=warnings, modified=decision.modified)
