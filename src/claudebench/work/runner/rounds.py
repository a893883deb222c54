"""Alternates between a task's agent and the merge queue until the change has landed.

The worktree's `RoundState` is saved after each step, so that a crash loses no finished work. Its phases are:

    WRITE  -> SUBMIT   the agent has finished, the user has submitted, or an evicted change was restored
    SUBMIT -> REPAIR   a conflict, a secret, a failed hook or check, or a refused push
    REPAIR -> SUBMIT   the agent has finished, or the user has allowed what looked like a secret
    any    -> WRITE    the user has sent an instruction, rejected the change or edited the task, or nothing has changed
"""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Literal

from claudebench.client.records.change import ChangeAuthor, ChangeState
from claudebench.client.records.issue import ISSUE_LABEL
from claudebench.client.records.pull_request import is_pull_series
from claudebench.client.worker.job import AskUser, FailTask
from claudebench.work.commit_message import (
    add_closing_line,
    default_message,
    mark_follow_up,
    without_task_trailer,
    write_message,
)
from claudebench.work.forge.issues.closing import find_closing_line, list_closable
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.forge.markdown import keep_issues_open, without_local_paths
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.batches import LandingVerdict, RepairHold
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.series import RevisionSubmission
from claudebench.work.model import (
    NO_FEEDBACK,
    QUESTION_BYTES_MAX,
    REASON_BYTES_MAX,
    FeedbackKind,
    ReviewRemarks,
    Revision,
    RoundPhase,
    TaskStage,
    fit,
    list_names,
)
from claudebench.work.programs.program import last_line
from claudebench.work.programs.runner import ProgramOutput, TaskInterrupted
from claudebench.work.progress import LABELS, ProgressKind
from claudebench.work.runner.agent_runs import run_agent
from claudebench.work.runner.earlier_work import exclude_old_work, read_evicted
from claudebench.work.runner.feedback import (
    describe_conflict,
    describe_failure,
    describe_hook_failure,
    describe_refusal,
)
from claudebench.work.runner.repair_turns import THE_CHECK, take_repair_turn
from claudebench.work.runner.screening import (
    CI_INSTRUCTIONS,
    ChangeStopped,
    describe_findings,
    is_allowed,
    screen_ci_files,
    screen_revision,
    write_ci_question,
    write_question,
)
from claudebench.work.runner.user_work import describe_return
from claudebench.work.worktrees.hooks.staged_commit import CommitHookBroken, CommitRefused

if TYPE_CHECKING:
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.view import WorkBase
    from claudebench.work.model import Feedback, Snapshot
    from claudebench.work.runner.attempt import CodingAttempt
    from claudebench.work.worktrees.hooks.discovery import CommitHook
    from claudebench.work.worktrees.worktrees import Worktree

ROUNDS_MAX = 3  # failed rounds after which the task fails; a conflict or being overtaken does not count
REPAIRS_MAX = 5  # agent runs for repairs of any kind, after which the user is asked
SHARED_REPAIRS_MAX = 2  # after this many, other changes wait until the next repair has landed
SUBMISSIONS_MAX = 20  # in one attempt; then the task lets the others finish first
CONFLICT_DELAY_S = 60
FEEDBACK_KINDS = {
    FeedbackKind.CONFLICT: ProgressKind.CONFLICT,
    FeedbackKind.STOPPED: ProgressKind.STOPPED,
    FeedbackKind.HOOK_FAILED: ProgressKind.HOOK_FAILED,
    FeedbackKind.CHECK_FAILED: ProgressKind.CHECK_FAILED,
    FeedbackKind.PUSH_REFUSED: ProgressKind.PUSH_REFUSED,
}


class InstructionWaiting(Exception):
    """Takes a revision out of the merge queue before its check, because the user has sent an instruction."""


class TaskRounds:
    """The rounds of one attempt. A round is at most one run of the agent, and one submission."""

    def __init__(self, attempt: CodingAttempt, worktree: Worktree, base: WorkBase) -> None:
        self._attempt = attempt
        self._job = attempt.job
        self._repository = attempt.repository
        self._series = attempt.series
        self._worktree = worktree
        self._state = worktree.state
        self._contested: RepairHold | None = None  # set if the next round needs a repair turn
        self._evicted: list[SeriesCommit] = []  # the commits that the worktree has yet to restore
        self._evicted_author: ChangeAuthor | None = None  # their author, until an agent runs
        has_target_conflicts = worktree.base == base.commit and bool(base.conflicts)  # only in a pull request
        self._is_at_tip = worktree.is_new and not has_target_conflicts
        self._is_conflict_reported = has_target_conflicts  # by the poller
        self._hook_titles: tuple[str, ...] = ()  # the commit hooks of the latest round
        self._interrupted = self._state.submitted  # the last attempt's snapshot, until the phase changes

    async def run(self) -> None:
        """Return when the change has landed, or when the agent has only split its task.

        Raises:
            Exception: any other outcome, as `TaskLoop` expects it.
        """
        await exclude_old_work(self._worktree, self._attempt.change)
        await self._resume()
        for _ in range(SUBMISSIONS_MAX):
            await self._return_if_instructed()
            async with AsyncExitStack() as repair_turn:
                if self._contested:
                    await self._wait_for_repair_turn(repair_turn, self._contested)
                if self._contested or self._evicted or self._state.phase is not RoundPhase.SUBMIT:
                    await self._work()
                if await self._has_unread_instruction():
                    continue
                revision = await self._prepare_revision()
                if not revision:
                    continue
                verdict = await self._submit(revision)
            if verdict.kind == "landed":
                return
            is_only_split = verdict.kind == "unchanged" and self._attempt.planned_parts
            if is_only_split and not await self._has_unread_instruction("close"):
                return
            await self._prepare_next_round(verdict, revision.snapshot)
        raise TaskInterrupted(f"its change had {SUBMISSIONS_MAX} conflicts in a row", CONFLICT_DELAY_S)

    def _enter(self, phase: RoundPhase, feedback: Feedback = NO_FEEDBACK) -> None:
        self._interrupted = ""
        self._state.enter(phase, feedback)
        self._worktree.save_state()

    async def _has_unread_instruction(self, step: Literal["check", "close"] = "check") -> bool:
        progress = await self._attempt.track_instructions(step, number=self._state.instructions_read)
        return progress.has_unread

    async def _return_if_instructed(self) -> None:
        """Give the work back to the agent if an instruction waits. That round is neither a failure nor a repair."""
        if self._state.phase is not RoundPhase.WRITE and await self._has_unread_instruction():
            self._state.is_from_user = False
            self._enter(RoundPhase.WRITE, self._state.feedback)
            self._attempt.report_and_log(ProgressKind.INSTRUCTION, f"{self._back_with_agent}, to read your comment")

    async def _resume(self) -> None:
        """Choose the first phase from what has happened to the task and its change since the last attempt."""
        state = self._state
        change = self._attempt.change
        self._evicted = await read_evicted(self._series, self._worktree, change)
        is_resubmitted = state.revision > change.landed_revision
        if self._evicted and not is_resubmitted and not change.awaits_revision:
            # It may well apply and pass again, so no agent runs before it has been tried.
            state.message = without_task_trailer(self._evicted[-1].message)
            if change.details:
                state.restore_remarks(ReviewRemarks.of(change.details))
            self._evicted_author = change.details.author if change.details else ChangeAuthor()
            state.finish_work(state.request or self._attempt.request, change.rejections)
            self._enter(RoundPhase.SUBMIT)
        if is_allowed(state, change):
            self._enter(RoundPhase.SUBMIT)
        is_edited_or_rejected = state.request != self._attempt.request or state.rejections != change.rejections
        if is_edited_or_rejected and state.phase is not RoundPhase.WRITE:
            state.failures = 0
            self._enter(RoundPhase.WRITE)
        if self._evicted:
            self._is_at_tip = False
            base = await self._series.read_base()
            tip_tree = await self._repository.replayer.tree_of(base.commit)
            merged = await self._repository.replayer.apply(self._evicted[0], tip_tree)
            if merged.conflicts:
                self._contested = RepairHold(merged.conflicts, self._evicted[-1].tree)

    async def _wait_for_repair_turn(self, repair_turn: AsyncExitStack, hold: RepairHold) -> None:
        attempt = self._attempt
        attempt.show_stage(TaskStage.WAITING_FOR_REPAIR)
        is_exclusive = attempt.change.repairs >= SHARED_REPAIRS_MAX
        turn = take_repair_turn(attempt, hold, is_exclusive=is_exclusive)
        with attempt.slots.lend():
            await repair_turn.enter_async_context(turn)

    async def _work(self) -> None:
        """Take an agent's slot, bring the newest work into the worktree, and run the agent if it is needed."""
        attempt = self._attempt
        if attempt.slots.semaphore.locked():
            attempt.show_stage(TaskStage.WAITING_FOR_AGENT)
            self._is_at_tip = False
        async with attempt.slots.semaphore:
            if not self._is_at_tip:
                await self._move_to_tip()
            self._is_at_tip = False
            if self._state.phase is RoundPhase.SUBMIT:
                return
            if self._state.is_from_user:
                raise AskUser(describe_return(self._job.id, self._state.feedback))
            self._state.hand_to_agent(str(self._worktree.directory.relative_to(self._worktree.path)))
            is_repair = self._state.phase is RoundPhase.REPAIR
            if is_repair and attempt.change.repairs >= REPAIRS_MAX:
                await attempt.update_change(attempt.change.state, repairs=0)
                raise AskUser(
                    f"The change has been repaired {REPAIRS_MAX} times, and needs another repair "
                    f"({self._state.feedback.kind}). Answer to let the agent continue, or cancel the task."
                )
            conflicts = self._state.feedback.files
            reason = fit(f"has a conflict in {list_names(conflicts)}", REASON_BYTES_MAX) if conflicts else ""
            await attempt.update_change(ChangeState.WORKING, reason=reason, is_repair=is_repair or bool(conflicts))
            self._evicted_author = None
            async with self._repository.checker.agents.admit(partial(attempt.show_stage, TaskStage.WAITING_FOR_CHECK)):
                await run_agent(attempt, self._worktree)
        self._worktree.clear_stale_manifests()
        self._state.finish_work(attempt.request, attempt.change.rejections)
        self._enter(RoundPhase.SUBMIT)
        if is_repair:
            await attempt.update_change(ChangeState.WORKING, repairs=attempt.change.repairs + 1)

    async def _move_to_tip(self) -> None:
        """Put the task's work on top of the series. A conflict is left as markers for the agent."""
        attempt = self._attempt
        attempt.show_stage(TaskStage.PREPARING)
        base = await self._series.read_base()
        # That rebuild may have evicted this very change. The task then has a new epoch, and this raises.
        await attempt.update_change(ChangeState.WORKING)
        conflicts = await self._worktree.update(base.commit, restore=[commit.id for commit in self._evicted])
        conflicts = sorted({*conflicts, *self._worktree.adopt_conflicts(base.conflicts)})
        self._evicted = []
        feedback = describe_conflict(conflicts, earlier=self._state.feedback)
        is_reported = feedback.files == self._state.feedback.files  # the agent has left their markers
        if conflicts and not is_reported:
            phase = RoundPhase.WRITE if self._state.phase is RoundPhase.WRITE else RoundPhase.REPAIR
            self._enter(phase, feedback)
            is_repair_news = self._is_conflict_reported and not self._state.is_from_user
            kind = ProgressKind.REPAIRING if is_repair_news else ProgressKind.CONFLICT
            attempt.report(kind, f"{self._back_with_agent}: {list_names(conflicts)}")

    async def _prepare_revision(self) -> Revision | None:
        """Return the work as the change's next revision, or None if it has gone back to the agent."""
        snapshot = await self._worktree.snapshot()
        if unresolved := self._worktree.unresolved():
            feedback = describe_conflict(unresolved, has_markers_left=True)
            await self._fail_round(feedback, f"markers are left in {list_names(unresolved)}")
            return None
        if left_out := sorted(self._worktree.left_out):
            self._attempt.report_and_log(ProgressKind.LEFT_OUT, f"{list_names(left_out)}, as the check's output")
        revision = await self._create_revision(snapshot)
        if not await self._passes_screening(revision):
            return None
        edited = await self._run_hooks(revision)
        if not edited:
            return None
        if edited != revision and not await self._passes_screening(edited):
            return None
        await self._require_allowed_ci_files(edited)
        return edited

    async def _require_allowed_ci_files(self, revision: Revision) -> None:
        """Raise `ChangeStopped` for changes to CI files. They are no mistake, so they do not return to the agent."""
        if findings := await screen_ci_files(self._attempt, self._state, revision):
            self._state.findings = [finding.fingerprint for finding in findings]
            self._enter(RoundPhase.REPAIR, describe_findings(findings, CI_INSTRUCTIONS))
            raise ChangeStopped(write_ci_question(self._job.id, findings))

    async def _find_hooks(self, snapshot: Snapshot) -> list[CommitHook]:
        """Return the hooks that can run. If the agent has deleted their tools, install these again first."""
        attempt = self._attempt
        hooks = await attempt.hooks.find(self._worktree.path)
        if await attempt.hooks.list_lost(hooks):
            await self._worktree.repeat_setup(snapshot)
            hooks = await attempt.hooks.find(self._worktree.path)
            for title in await attempt.hooks.list_lost(hooks):
                self._attempt.report_and_log(
                    ProgressKind.HOOK_SKIPPED, f"the setup no longer installs the tool for the {title}"
                )
        return hooks

    def _is_empty(self, snapshot: Snapshot) -> bool:
        """Return whether the work changes neither a file nor the landed commit message."""
        return snapshot.commit == snapshot.base and not self._state.is_reworded

    async def _run_hooks(self, revision: Revision) -> Revision | None:
        """Return a revision with the edits of the project's commit hooks, or None if it has gone back to the agent."""
        attempt = self._attempt
        snapshot = revision.snapshot
        hooks = await self._find_hooks(snapshot)
        self._hook_titles = tuple(hook.title for hook in hooks)
        if not hooks or self._is_empty(snapshot):
            return revision
        attempt.show_stage(TaskStage.RUNNING_HOOKS)
        output = ProgramOutput(self._job, attempt.emit, kind="check")
        staged = revision._replace(snapshot=snapshot._replace(base=await self._series.find_hook_base(snapshot.base)))
        try:
            async with attempt.slots.hook_semaphore:
                accepted = await attempt.hooks.run(hooks, self._worktree.files, staged, output.add)
        except CommitHookBroken as error:
            raise MergeQueuePaused(await attempt.hooks.explain(error, self._worktree.files), error.result) from None
        except CommitRefused as refusal:
            verdict = LandingVerdict("check failed", refusal.result)
            await self._record_return(ChangeState.CHECK_FAILED, str(refusal), verdict, snapshot)
            await self._fail_round(describe_hook_failure(refusal.result, refusal.message), str(refusal))
            return None
        if accepted.fixed_paths:
            attempt.report(ProgressKind.HOOK_FIXED, list_names(accepted.fixed_paths))
        return accepted.revision._replace(snapshot=snapshot._replace(commit=accepted.revision.snapshot.commit))

    async def _passes_screening(self, revision: Revision) -> bool:
        """Return False if the work has gone back to the agent for a secret or a huge file.

        Raises:
            ChangeStopped: the agent has kept what was reported to it, or has no round left.
        """
        state = self._state
        findings = await screen_revision(self._attempt, state, revision)
        if not findings:
            return True
        is_kept = all(finding.fingerprint in state.findings for finding in findings)
        state.findings = [finding.fingerprint for finding in findings]
        if is_kept or state.failures + 1 >= ROUNDS_MAX:
            state.failures = 0
            self._enter(RoundPhase.REPAIR, describe_findings(findings))
            raise ChangeStopped(write_question(self._job.id, findings))
        self._job.note(f"stopped: {findings[0]}", is_setback=True)
        await self._fail_round(describe_findings(findings), str(findings[0]))
        return False

    async def _choose_number(self, snapshot: Snapshot) -> int:
        """Return the next revision number. Work that a restart has taken out of the merge queue keeps its number."""
        change = self._attempt.change
        state = self._state
        latest = max(change.revision, state.revision)
        is_undecided = state.revision == latest and latest > change.landed_revision and change.accepts(latest)
        # Only an agent's run or the user can change the message, and a run has cleared `_interrupted`.
        if self._interrupted and is_undecided and not state.is_from_user:
            changed = await self._repository.git.changed_paths(self._interrupted, snapshot.commit)
            if not changed:
                return latest
        return latest + 1

    async def _create_revision(self, snapshot: Snapshot) -> Revision:
        change = self._attempt.change
        number = await self._choose_number(snapshot)
        title = self._job.mask(self._job.text)  # the agent could not take a secret out of the task's text
        draft = self._state.message or default_message(title)
        task = self._job.task
        may_have_issue = task.parent_id or ISSUE_LABEL in (task.labels or ())
        server = self._attempt.programs.server
        issue = await find_issue(server, self._job.id) if may_have_issue else None
        if issue and not is_pull_series(change.series):  # a pull request closes its issue itself
            draft = add_closing_line(draft, await find_closing_line(server, task, issue))
        is_for_forge = issue or is_pull_series(change.series)
        message = write_message(without_local_paths(draft) if is_for_forge else draft, self._job.id, change.id, number)
        if is_for_forge:  # only now, because tidying a message can join a keyword and a number
            message = keep_issues_open(message, *list_closable(task, issue))
        is_follow_up = change.landed_revision and not change.is_being_restored
        follow_up_message = mark_follow_up(message) if is_follow_up else ""
        return Revision(number, snapshot, message, follow_up_message)

    async def _submit(self, revision: Revision) -> LandingVerdict:
        """Queue a revision, and wait for the verdict."""
        attempt = self._attempt
        snapshot = revision.snapshot
        self._interrupted = ""
        self._state.record_submission(revision)
        self._worktree.save_state()
        if self._is_empty(snapshot) and not self._state.shown_conflicts:
            return LandingVerdict("unchanged")
        self._repository.conversations.put(attempt.change.id, self._state)  # for `describe_missed_landing`
        submission = RevisionSubmission(
            task_id=self._job.id,
            epoch=self._job.epoch,
            change_id=attempt.change.id,
            revision=revision.number,
            snapshot=snapshot,
            message=revision.message,
            follow_up_message=revision.follow_up_message,
            author=self._evicted_author or self._state.author,
            remarks=self._state.remarks,
            hooks=self._hook_titles,
            skipped_hooks=await attempt.hooks.list_skipped(self._hook_titles),
            shown_conflicts=self._state.shown_conflicts,
            is_repair=bool(self._contested),
            is_reworded=self._state.is_reworded,
            on_stage=self._show_queue_stage,
        )
        await attempt.update_change(ChangeState.QUEUED, revision=revision.number)
        attempt.show_stage(TaskStage.QUEUED)
        try:
            with attempt.slots.lend():
                return await attempt.lander.submit(submission)
        except InstructionWaiting:
            return LandingVerdict("withdrawn")
        except (MergeQueuePaused, GitError):
            # The server stops taking instructions just before the push. Only this worker knows that it has failed.
            with suppress(TaskInterrupted):
                await attempt.track_instructions("check", number=self._state.instructions_read)
            raise

    async def _show_queue_stage(self, stage: TaskStage) -> None:
        if await self._has_unread_instruction():
            raise InstructionWaiting
        self._attempt.show_stage(stage)
        state = ChangeState.CHECKING if stage is TaskStage.CHECKING else ChangeState.QUEUED
        await self._attempt.update_change(state, reason=stage.label if stage is TaskStage.WAITING_FOR_REPAIR else "")

    async def _prepare_next_round(self, verdict: LandingVerdict, snapshot: Snapshot) -> None:
        """Act on the verdict about a revision that has not landed."""
        check = verdict.check
        self._contested = None
        self._is_conflict_reported = verdict.kind == "conflict"
        self._state.submitted = ""
        if verdict.kind in {"withdrawn", "unchanged"} and await self._has_unread_instruction():
            return
        match verdict.kind:
            case "withdrawn":
                raise TaskInterrupted("the task was cancelled or has another worker")
            case "unchanged":
                explanation = fit(
                    self._state.reply or self._state.remarks.note or self._state.message, QUESTION_BYTES_MAX
                )
                if self._attempt.change.is_being_restored and self._evicted_author:
                    explanation = f"There is nothing to restore: {self._repository.target_name} has this change."
                self._state.reply = ""
                self._enter(RoundPhase.WRITE)
                raise AskUser(explanation or "The agent changed nothing, and gave no reason.", "no change")
            case "conflict":  # the markers are written in the repair turn, against the tip of that time
                await self._record_return(ChangeState.CONFLICT, list_names(verdict.conflicts), verdict, snapshot)
                self._attempt.report(ProgressKind.CONFLICT, f"in {list_names(verdict.conflicts)}")
                self._contested = RepairHold(
                    verdict.conflicts, await self._repository.replayer.tree_of(snapshot.commit)
                )
            case "overtaken":
                reason = "it passes alone, but not with newer work"
                await self._record_return(ChangeState.CHECK_FAILED, reason, verdict, snapshot)
                self._enter(RoundPhase.REPAIR, describe_failure(check, was_overtaken=True))
                self._attempt.report(ProgressKind.OVERTAKEN, f"{self._back_with_agent}: {reason}")
                self._contested = RepairHold([THE_CHECK])
            case _:  # "check failed" or "push refused"
                problem = f"`{check.command}` fails: {last_line(check.output)}"
                await self._record_return(ChangeState.CHECK_FAILED, problem, verdict, snapshot)
                feedback = describe_refusal(check) if verdict.kind == "push refused" else describe_failure(check)
                await self._fail_round(feedback, problem)

    async def _record_return(
        self, state: ChangeState, reason: str, verdict: LandingVerdict, snapshot: Snapshot
    ) -> None:
        """Store a revision that has come back, so that review can show it."""
        details = await self._attempt.describe_work(snapshot, self._state)
        details.check = verdict.check
        kind = ProgressKind.CONFLICT if state is ChangeState.CONFLICT else ProgressKind.CHECK_FAILED
        self._job.note(f"{LABELS[kind]}: {fit(self._job.mask(reason), REASON_BYTES_MAX)}", is_setback=True)
        self._job.log(verdict.check.output, "check")
        await self._attempt.update_change(state, reason=fit(reason, REASON_BYTES_MAX), details=details)

    async def _fail_round(self, feedback: Feedback, problem: str) -> None:
        """Count a failed round, and return the change to the agent. After the last round, fail the task."""
        state = self._state
        if await self._has_unread_instruction():  # it may be the remedy, so the task must not fail before it is read
            self._enter(RoundPhase.REPAIR, feedback)
            return
        state.failures += 1
        if state.failures < ROUNDS_MAX:
            self._enter(RoundPhase.REPAIR, feedback)
            text = self._back_with_agent
            if not state.is_from_user:
                text += f", round {state.failures + 1} of {ROUNDS_MAX}"
            self._attempt.report(FEEDBACK_KINDS[feedback.kind], text)
            return
        # A retry of the task gets all rounds and repairs again.
        state.failures = 0
        self._enter(RoundPhase.REPAIR, feedback)
        await self._attempt.update_change(self._attempt.change.state, repairs=0)
        raise FailTask(f"after {ROUNDS_MAX} rounds, {problem}")

    @property
    def _back_with_agent(self) -> str:
        if self._state.is_from_user:
            return "back with you"
        return f"back with {self._state.agent or 'an agent'}"
