"""Runs an agent once in a task's worktree, with a prompt made from the task as it is now."""

from __future__ import annotations

import secrets
import shlex
from contextlib import suppress
from copy import copy
from functools import partial
from itertools import compress
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.agents.protocol.instructions import last_number
from claudebench.base.agent_choice import is_same_agent, split_agent
from claudebench.base.identity import OWNER, member_of
from claudebench.base.machine.project import is_script
from claudebench.client.records.change import ChangeState
from claudebench.client.records.pull_request import is_pull_series
from claudebench.client.typed_calls import prepare
from claudebench.client.worker.job import AskUser, FailTask, Paused
from claudebench.work.commit_message import read_printed_message, without_task_trailer
from claudebench.work.git.command import OWN_IDENTITY, GitError
from claudebench.work.git.commit_log import read_log
from claudebench.work.model import (
    LANDED,
    LEFT_TO_DO,
    SHORT_BYTES_MAX,
    SUMMARY_BYTES_MAX,
    RoundPhase,
    TaskStage,
    fit,
    join_paragraphs,
    keep_last_words,
    read_result,
)
from claudebench.work.programs.failure import OUTAGES, FailureKind
from claudebench.work.programs.pool import wait_forever
from claudebench.work.programs.program import Assignment, CannotConfine, Unguarded
from claudebench.work.programs.recovery import RunRecovery
from claudebench.work.programs.runner import TaskInterrupted
from claudebench.work.progress import ProgressKind
from claudebench.work.runner.changed_files import reporting_changed_files
from claudebench.work.runner.feedback import describe_rejection, lend_logs
from claudebench.work.runner.images.lending import ImageLender
from claudebench.work.runner.prompts import (
    IN_PULL_REQUEST,
    DependencySummary,
    ParentSummary,
    TaskBriefing,
    describe_check,
    write_prompt,
)
from claudebench.work.runner.screening import describe_unfinished
from claudebench.work.worktrees.personal_instructions import lend_file, lend_instructions

if TYPE_CHECKING:
    from claudebench.client.generated.types import Task
    from claudebench.work.model import Feedback, RoundState
    from claudebench.work.programs.program import Ending, Program
    from claudebench.work.runner.attempt import CodingAttempt
    from claudebench.work.worktrees.worktrees import Worktree

CODE_BYTES = 4
NOT_UNCHANGED = "The agent reports that the task needs no change, but its worktree has changes. Its reason:"
STEP_BYTES_MAX = 150  # so that all steps fit into one comment
ABANDONED = "My conversation about this task cannot be continued. My work is in the worktree. My last steps were:"
_AGENT_FAILURES = OUTAGES | {FailureKind.USAGE_LIMIT, FailureKind.WRONG_MODEL}
NO_HOOK = (
    "{} has worked on {}, but none of its hooks has reached this workspace, so the guard may not have checked it. "
    "Run `claudebench doctor`, then `claudebench resume`."
)


async def run_agent(attempt: CodingAttempt, worktree: Worktree) -> None:
    """Let an agent do the task, and put its report into the worktree's state.

    Raise unless it has reported that the work can be submitted.
    """
    start = worktree.head
    program, ending = await _run_available_program(attempt, worktree)
    report = ending.report
    await _record_report(attempt, worktree, program, ending, start)
    try:
        await attempt.programs.require_success(attempt.job, program, ending)
        if report.outcome == "no_change":
            await _require_no_change(worktree, report.summary or "")
    except (AskUser, FailTask):
        # Store the unfinished change, so that review can show it.
        details = await describe_unfinished(attempt, worktree.state, await worktree.snapshot())
        await attempt.update_change(ChangeState.WORKING, details=details)
        raise

    # Parts become tasks only after the change has landed, possibly on another worker, so the server stores them.
    # A repair keeps the earlier plan. Any other run replaces it.
    has_outdated_parts = attempt.planned_parts and worktree.state.phase is RoundPhase.WRITE
    if report.parts or has_outdated_parts:
        await attempt.save_parts(report.parts)
    if call := report.waited_for:  # the agent has finished without it, and may not mention that
        attempt.report(ProgressKind.NOT_APPROVED, call)
        attempt.job.note(f"Nobody approved this call, so it did not run: {call}")


async def _record_report(
    attempt: CodingAttempt, worktree: Worktree, program: Program, ending: Ending, start: str
) -> None:
    """Put what a run has stated into the worktree's state. What it has not stated keeps its earlier value."""
    state = worktree.state
    report = ending.report
    # An agent's output is a conversation, also if a script of the user has started it.
    output = "" if program.agent or report.guarded else attempt.job.mask(ending.output)
    printed_message = read_printed_message(output) if not ending.code else ""
    state.message = report.commit_message or printed_message or state.message
    if not state.message:  # a commit that corrects earlier work describes only the correction
        state.message = await _read_own_message(attempt, worktree, start)
    if report.commit_message and attempt.change.awaits_revision:
        state.is_reworded = True

    # A question or an error is stored with the task. In the note, it would be shown twice, and after its answer.
    remarks = [report.note] if report.outcome in {"question", "failed"} else [report.summary, report.note]
    if report.reply and is_pull_series(attempt.change.series) and attempt.change.awaits_revision:
        state.reply = report.reply
    else:  # there is no pull request to post it on, so the reviewer reads it here
        remarks.append(report.reply)
    text = attempt.job.mask(join_paragraphs(*remarks))
    if report.outcome in {"completed", "split"}:
        state.summary = ""
        has_user_read_note = state.phase is RoundPhase.WRITE and state.rejections != attempt.change.rejections
        # A failed job or a conflict also returns a pull request, perhaps before anybody has read the note.
        if has_user_read_note and (text or report.reply or not is_pull_series(attempt.change.series)):
            state.note = ""
        state.add_note(text)
    else:  # this describes an unfinished state, so the next report replaces it
        log = "" if printed_message else keep_last_words(output, SHORT_BYTES_MAX)
        label = LEFT_TO_DO if report.outcome == "partial" else ""
        state.summary = fit(label + text, SUMMARY_BYTES_MAX) or log
    worktree.save_state()


async def _require_no_change(worktree: Worktree, explanation: str) -> None:
    """Raise AskUser if the worktree has changes, which an agent that reports `no_change` has not declared done."""
    snapshot = await worktree.snapshot()
    if snapshot.commit != snapshot.base:
        raise AskUser(f"{NOT_UNCHANGED}\n{fit(explanation, SHORT_BYTES_MAX)}", "partial")


async def _read_own_message(attempt: CodingAttempt, worktree: Worktree, start: str) -> str:
    """Return the message of the agent's own commit, if it has made exactly one since `start`. Otherwise return ''."""
    others = (start, LANDED, f"refs/heads/{attempt.repository.project.target}")
    revisions = [f"refs/heads/{worktree.branch}", *(f"^{other}" for other in others)]
    commits = await read_log(attempt.repository.git, revisions, "--ignore-missing", "--max-count=2")
    if len(commits) != 1 or commits[0].is_merge or commits[0].author.items() & OWN_IDENTITY.items():
        return ""
    return fit(without_task_trailer(commits[0].message), SUMMARY_BYTES_MAX)


async def _run_available_program(attempt: CodingAttempt, worktree: Worktree) -> tuple[Program, Ending]:
    """Run programs of the pool until a run counts. One that an outage has ended does not, for example."""
    job = attempt.job
    pool = attempt.programs.pool
    recovery = RunRecovery(pool, job, attempt.emit)
    while True:
        with pool.use(preferred=worktree.state.agent, chosen=job.task.agent or "") as program:
            ending = await _run_program(attempt, worktree, program)
            if ending is None:
                continue
            needs_another_run = recovery.record(program, ending)
        may_provoke_outages = ending.failure_kind in OUTAGES and not needs_another_run and not ending.report.outcome
        if may_provoke_outages or ending.failure_kind is FailureKind.CONVERSATION_UNUSABLE:
            await _abandon_conversation(attempt, worktree, program, ending)
        elif needs_another_run and ending.failure_kind is FailureKind.USAGE_LIMIT and ending.answer:
            await _leave_comment(attempt, program, ending.answer)  # for the agent that continues
        if not needs_another_run:
            return program, ending


async def _abandon_conversation(attempt: CodingAttempt, worktree: Worktree, program: Program, ending: Ending) -> None:
    """Make the task's next run begin a new conversation, which reads in a comment what this one has done."""
    _save_conversation(worktree, "")
    # A conversation that is refused as soon as it is resumed has taken its steps in an earlier run.
    steps = list(ending.activity.last_steps) or [worktree.state.message]
    if any(steps):
        lines = [fit(attempt.job.mask(step), STEP_BYTES_MAX) for step in steps]
        await _leave_comment(attempt, program, "\n".join([ABANDONED, *lines]))


async def _leave_comment(attempt: CodingAttempt, program: Program, text: str) -> None:
    job = attempt.job
    author = split_agent(program.name).agent
    await attempt.programs.server.task.comment(
        job.id, fit(job.mask(text), SHORT_BYTES_MAX), relayed=True, instance_id=author
    )


async def _run_program(attempt: CodingAttempt, worktree: Worktree, program: Program) -> Ending | None:
    """Run a program once in the worktree, and return how it ended, or None if it was paused before it started."""
    previous = copy(worktree.state)
    assignment = await _write_assignment(attempt, worktree, program)
    await _begin_run(attempt, worktree, program, assignment.conversation)
    environment = worktree.environment
    if attempt.repository.checker.is_exclusive:
        environment["CLAUDEBENCH_EXCLUSIVE_CHECK"] = "1"
    try:
        with worktree.files.protect_settings(is_for_agent=True):
            async with reporting_changed_files(attempt, worktree):
                ending = await attempt.programs.run_until_reported(
                    attempt.job, program, assignment, environment, [worktree.lock]
                )
    except Unguarded as error:
        # After an earlier run, the task's own change is the likely cause, so other tasks can continue.
        if previous.agent and not isinstance(error, CannotConfine):
            raise FailTask(str(error)) from None
        _undo_run(worktree, previous)
        attempt.programs.pool.pause(program, str(error))
        return None

    worktree.state.add_refused_calls([attempt.job.mask(call) for call in ending.report.refused_calls or ()])
    # `guarded` means that one of the agent's hooks has reached the server during this run.
    ended_normally = ending.code == 0 and not ending.is_over_budget
    if program.has_hooks and ended_normally and not ending.report.guarded:
        attempt.programs.pool.pause_queue(NO_HOOK.format(program.name, attempt.job.id), until=wait_forever)
        raise Paused("the queue is paused")

    if ending.failure_kind in _AGENT_FAILURES and not ending.activity.has_answered:
        _undo_run(worktree, previous)
    # After any other end, the model may never have seen this run's instructions, so the next prompt repeats them.
    elif ended_normally or ending.report.outcome:
        progress = await attempt.track_instructions("end", number=last_number(assignment.task))
        worktree.state.instructions_read = progress.read
        worktree.save_state()
    return ending


async def _write_assignment(attempt: CodingAttempt, worktree: Worktree, program: Program) -> Assignment:
    """Return the prompt and the conversation of a run, and put the files that it is lent into the worktree."""
    state = worktree.state
    briefing, task_json = await _read_task(attempt)
    task = briefing.task
    conversation = state.conversation if is_same_agent(state.agent, program.name) else ""
    style = await attempt.series.commit_style()
    if not conversation:
        state.instructions_read = 0
    # Without a prompt, an agent that the program starts gets all instructions from its hooks.
    code = secrets.token_hex(CODE_BYTES) if program.reads_prompt else ""
    await attempt.track_instructions("start", number=last_number(task), code=code)
    await lend_instructions(worktree.files)
    rule = _describe_next_steps(attempt, worktree)
    feedback = await _collect_feedback(attempt, worktree, task, is_resumed=bool(conversation))
    if feedback:
        task_json["feedback"] = feedback.to_json(round_=state.failures + 1)
    images = await ImageLender(attempt, worktree.files, task).lend()
    briefing = briefing._replace(feedback=feedback, has_work=await _has_work(worktree), images=images)
    prompt = write_prompt(briefing, attempt.change, worktree, rule, style, code=code, is_resumed=bool(conversation))
    # The id is saved at once, because the run can be cancelled or killed.
    save_conversation = partial(_save_conversation, worktree)
    return Assignment(
        task,
        worktree.directory,
        prompt,
        conversation,
        save_conversation,
        worktree.files.sandbox,
        task_json,
        temporary_folder=worktree.temporary_folder,
    )


async def _has_work(worktree: Worktree) -> bool:
    try:
        return bool(await worktree.list_changed())
    except GitError:  # for example, there are too many files to list
        return True


async def _begin_run(attempt: CodingAttempt, worktree: Worktree, program: Program, conversation: str) -> None:
    """Record and show which program works on the task now."""
    state = worktree.state
    await attempt.programs.save_agent(attempt.job, program)
    state.begin_run(program.name, conversation, has_preset=program.choice is not None)
    worktree.save_state()
    stage = TaskStage.REPAIRING if state.phase is RoundPhase.REPAIR else TaskStage.WORKING
    attempt.show_stage(stage, program.name)
    attempt.job.note(f"{program.name} starts {stage.label}")


async def _collect_feedback(attempt: CodingAttempt, worktree: Worktree, task: Task, *, is_resumed: bool) -> Feedback:
    """Return all that the next run must address, and lend it the whole logs."""
    state = worktree.state
    is_known = is_resumed and state.rejections == attempt.change.rejections
    is_restored = bool(worktree.files.record.restored)
    rejection = describe_rejection(task, attempt.change, is_known=is_known, is_restored=is_restored)
    return await lend_logs(state.feedback.followed_by(rejection), worktree.files, attempt.job.mask)


def _undo_run(worktree: Worktree, previous: RoundState) -> None:
    """Forget a run whose prompt no model has read. The earlier conversation is then the one to resume."""
    worktree.state.begin_run(previous.agent, previous.conversation, has_preset=previous.has_preset)
    worktree.state.instructions_read = previous.instructions_read
    worktree.save_state()


def _describe_next_steps(attempt: CodingAttempt, worktree: Worktree) -> str:
    """Return the prompt's rule about what happens to the finished work. A check script is lent to the agent."""
    checker = attempt.repository.checker
    command = attempt.repository.project.check
    if is_script(command):
        path = lend_file(worktree.files, checker.command, f"{command}\n".encode())
        command = shlex.join(["sh", "-e", path] if path else ["sh", "-ec", command])
    rewritten = checker.rewritten.read()
    check = describe_check(command, checker.usual_s, is_exclusive=checker.is_exclusive, rewritten=rewritten)
    return f"{check}\n{IN_PULL_REQUEST}" if is_pull_series(attempt.change.series) else check


def _save_conversation(worktree: Worktree, conversation: str) -> None:
    worktree.state.conversation = str(conversation or "")  # it comes from the agent's JSON, and must load again
    worktree.save_state()


async def _read_task(attempt: CodingAttempt) -> tuple[TaskBriefing, dict[str, Any]]:
    """Return the task as it is now, for a prompt and as the JSON that a command of the user receives.

    Only the worker's user and the task's creator may instruct the agent, so other members' texts are left out.
    """
    server = attempt.programs.server
    get_task = prepare(lambda server: server.task.get(attempt.job.id))
    task_json = await server.call(get_task.method, **get_task.params)
    task = get_task.read(task_json)
    worker_member = member_of(attempt.job.task.assigned_to or "")
    if task.comments:
        # `guest` names the colleague who wrote a comment on another member's task. Other comments lack it.
        is_trusted = [comment.guest in {None, worker_member or OWNER} for comment in task.comments]
        task.comments = list(compress(task.comments, is_trusted))
        task_json["comments"] = list(compress(task_json["comments"], is_trusted))
    dependencies = []
    for dependency_id in task.depends_on:
        with suppress(TaskInterrupted):  # it was deleted after it had been completed
            dependency = await server.task.get(dependency_id)
            dependencies.append(_describe_dependency(dependency, trusted_members={worker_member, task.member or ""}))
    task_json["dependencies"] = dependencies
    parent = None
    if task.parent_id:
        with suppress(TaskInterrupted):
            whole = await server.task.get(task.parent_id)
            parent = ParentSummary(whole.id, whole.text, whole.description or "")
            task_json["parent"] = parent
    return TaskBriefing(task, dependencies, parent), msgspec.to_builtins(task_json)


def _describe_dependency(task: Task, trusted_members: set[str]) -> DependencySummary:
    """Describe a completed task without anything that an untrusted member wrote."""
    text = task.text if (task.member or "") in trusted_members else "(a task of another user)"
    summary = ""
    if member_of(task.assigned_to or "") in trusted_members:
        summary = read_result(task).summary or ""
    return DependencySummary(task.id, text, fit(summary, SHORT_BYTES_MAX))
