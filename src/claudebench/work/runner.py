"""Runs a task in a worktree, and completes it when the merge queue has landed its change.

A round is one run of the agent and one attempt to land. After a conflict or a failed check, the next round begins in
the same worktree. The worktree's `RoundState` is saved after each step, so that a crash loses no finished work.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.errors import join_names
from claudebench.identity import OWNER, member_of
from claudebench.retry import doubled_s
from claudebench.work.git import GitError
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import LANDED, SUMMARY_BYTES_MAX, CodeChange, Feedback, RoundState, fit
from claudebench.work.programs.pool import wait_forever
from claudebench.work.programs.program import Assignment, Unguarded, last_line
from claudebench.work.programs.runner import PARTS_COMPLETED, ProgramNotStarted, ProgramOutput, TaskInterrupted
from claudebench.work.prompts import describe_conflict, describe_failure, write_prompt
from claudebench.work.worktrees.check import SetupFailed
from claudebench.worker.job import AskUser, FailTask, Paused, SplitTask

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.work.merge_queue.branch import MergeQueue
    from claudebench.work.programs.program import Ending, Program
    from claudebench.work.programs.runner import ProgramRunner
    from claudebench.work.worktrees.worktrees import Worktree, Worktrees
    from claudebench.worker.job import Job

ROUNDS_MAX = 3  # failed rounds after which the task fails; a new conflict does not count
CONFLICTS_MAX = 20  # in one attempt; then the task lets the others finish first
CONFLICT_DELAY_S = 60
REPAIR_CHECK_FIRST_S = 10.0  # the time between two checks of a paused merge queue, which doubles each time
REPAIR_CHECK_MAX_S = 600.0
REF_POLL_S = 1.0
OUTPUT_LINES_SHOWN = 15
NAMES_SHOWN = 5
SHORT_BYTES_MAX = 2_000  # for comments, warnings and the summaries of dependencies
NO_HOOK = (
    "{} has worked on {}, but none of its hooks has reached this workspace, so the guard may not have checked it. "
    "Run `claudebench doctor`, then `claudebench resume`."
)


@dataclass(slots=True)
class MergeQueueRunner:
    """Runs tasks in the worktrees of one repository, and submits their changes to its merge queue.

    `on_event` receives the job, the name of an event such as `conflict`, and a text for the user.
    """

    programs: ProgramRunner
    worktrees: Worktrees
    merge_queue: MergeQueue
    on_event: Callable[[Job, str, str], None]
    _failed_repairs: int = 0  # checks of a paused merge queue since a task last succeeded; sets the backoff

    async def run(self, job: Job) -> dict[str, Any]:
        """Work on a task until its change has landed, and return the task's result.

        Raises:
            Exception: any other outcome, as `TaskLoop` expects it. The work then stays in its worktree.
        """
        try:
            change = await self._find_landed(job)
            if change is None:
                change = await self._work(job)
        except (MergeQueuePaused, SetupFailed) as error:
            self.pause(error)
            raise Paused("the queue is paused") from None
        except (GitError, OSError) as error:
            raise ProgramNotStarted(job, str(error)) from None
        self._failed_repairs = 0
        if change.commit:
            suffix = "" if change.check.state == "passed" else "  unchecked"
            self.on_event(job, "landed", f"{job.text}  +{change.added} -{change.deleted}{suffix}")
        # The agent can plan subtasks, called parts. The task waits for them, and is then claimed again with `isSplit`.
        if parts := _planned_parts(job):
            if not job.task.get("isSplit"):
                raise SplitTask(parts)
            await self._save_parts(job, parts=None)  # they have been created and completed
        if not change.commit:
            return {"summary": PARTS_COMPLETED}
        return {
            "summary": change.summary,
            "commit": change.commit,
            "branch": LANDED,
            "files": [file.path for file in change.files],
            "check": change.check.state,
        }

    def pause(self, error: MergeQueuePaused | SetupFailed) -> None:
        """Stop claiming tasks until a problem that no task has caused is fixed."""
        if isinstance(error, SetupFailed):
            reason = f"The setup `{error.command}` fails. Repair it, or pass another --setup."
            output = error.output
        else:
            reason = error.reason
            output = error.check.output if error.check else ""
        lines = [f"  | {line}" for line in output.splitlines()[-OUTPUT_LINES_SHOWN:]]
        self.programs.pool.pause_queue("\n".join([reason, *lines]), self._wait_for_repair)

    async def _wait_for_repair(self) -> None:
        """Return when the merge queue works again."""
        tips = await self._read_tips()
        while True:
            # A new commit may be the fix. Other fixes, such as a restarted database, are only found by retrying.
            self._failed_repairs += 1
            delay_s = doubled_s(REPAIR_CHECK_FIRST_S, REPAIR_CHECK_MAX_S, self._failed_repairs)
            tips = await self._wait_for_new_commit(tips, timeout_s=delay_s)
            with suppress(MergeQueuePaused, GitError):
                await self.merge_queue.verify()
                return

    async def _wait_for_new_commit(self, old_tips: str, timeout_s: float) -> str:
        """Poll until the target or the landing branch moves, or the time is up. Return their current tips."""
        deadline_s = monotonic() + timeout_s
        while True:
            tips = await self._read_tips()
            if tips != old_tips or monotonic() >= deadline_s:
                return tips
            await asyncio.sleep(REF_POLL_S)

    async def _read_tips(self) -> str:
        """Return a text that changes whenever the local target branch or landing branch moves."""
        target = self.worktrees.project.target
        return await self.worktrees.checkout.git.run("for-each-ref", f"refs/heads/{target}", f"refs/heads/{LANDED}")

    async def _find_landed(self, job: Job) -> CodeChange | None:
        """Return the change of a task that needs no agent any more, or None. Clean up after its last attempt.

        A task needs no agent if its worker was killed after the change had landed, or if it was split into parts.
        """
        commit = await self.merge_queue.find(job.task)
        if not commit:
            return CodeChange() if job.task.get("isSplit") else None
        change = await self.merge_queue.describe(commit)
        if await asyncio.to_thread(_has_local_worktree, job):
            async with self.worktrees.check_out(job.task, commit) as worktree:
                await self._clean_up(job, worktree, change)
        else:
            await self._save_metadata(job, change=change)
        return change

    async def _work(self, job: Job) -> CodeChange:
        """Open the task's worktree, run rounds until the change has landed, and clean up."""
        tip = await self.merge_queue.tip()
        setup_output = ProgramOutput(job, self.programs.on_line)
        worktree = None
        try:
            async with self.worktrees.check_out(job.task, tip, setup_output.add) as worktree:
                await self._save_metadata(job, worktree={"path": str(worktree.path), "branch": worktree.branch})
                await self._catch_up(job, worktree, tip)
                change = await self._run_rounds(job, worktree)
                await self._clean_up(job, worktree, change)
                return change
        except (AskUser, FailTask, TaskInterrupted):
            if worktree and not worktree.path.exists():  # it was removed, because it had no change
                await self._save_metadata(job, worktree=None)
            raise

    async def _catch_up(self, job: Job, worktree: Worktree, tip: str) -> None:
        """Bring the worktree of an earlier attempt up to date with the task and with the landing branch."""
        state = worktree.state
        if state.is_ready_to_land:
            was_edited = state.request != _request(job)
            # A rejected change is still here if a crash prevented the clean-up. It must not land again.
            if was_edited or await self.merge_queue.was_rejected(job.task, worktree.base, tip):
                _restart_rounds(worktree)
        if worktree.base != tip and not state.is_ready_to_land:
            conflicts = await worktree.update(tip)
            if conflicts:
                _return_to_agent(worktree, describe_conflict(conflicts))

    async def _run_rounds(self, job: Job, worktree: Worktree) -> CodeChange:
        """Alternate between the agent and the merge queue until the change lands, and return it."""
        state = worktree.state
        for _ in range(CONFLICTS_MAX):
            if not state.is_ready_to_land:
                await self._run_agent(job, worktree)
            summary = state.summary or ""
            snapshot = await worktree.snapshot()
            if unresolved := await worktree.unresolved():
                feedback = describe_conflict(unresolved, has_markers_left=True)
                self._fail_round(job, worktree, feedback, f"markers are left in {_list_names(unresolved)}")
                continue

            # The merge queue calls `confirm` before it lands the change, to ensure that we still hold the task.
            confirm = partial(self._confirm_claim, job, worktree)
            on_step = partial(self.programs.on_line, job)
            landing = await self.merge_queue.land(job.task, snapshot, summary, confirm=confirm, on_step=on_step)
            change = landing.change
            change.agent = state.agent
            # An agent that only split its task into parts succeeds without a change.
            is_only_split = landing.state == "unchanged" and _planned_parts(job)
            if landing.state == "landed" or is_only_split:
                return change

            await self._save_metadata(job, change=change)
            if landing.state == "unchanged":
                _return_to_agent(worktree, feedback={})
                raise AskUser(summary or "The agent changed nothing, and wrote nothing.", "no change")
            job.log(change.check.output)
            # The change did not land. Bring the landed work into the worktree, and tell the agent what to fix.
            if conflicts := await worktree.update(landing.tip):
                _return_to_agent(worktree, describe_conflict(conflicts))
                self.on_event(job, "conflict", f"back with {state.agent}: {_list_names(conflicts)}")
            elif landing.state == "check failed":
                problem = f"`{change.check.command}` fails: {last_line(change.check.output)}"
                self._fail_round(job, worktree, describe_failure(change.check), problem)
        raise TaskInterrupted(f"its change had {CONFLICTS_MAX} conflicts in a row", CONFLICT_DELAY_S)

    def _fail_round(self, job: Job, worktree: Worktree, feedback: Feedback, problem: str) -> None:
        """Count a failed round, and return the change to the agent. After the last round, fail the task."""
        state = worktree.state
        state.failures += 1
        was_last_round = state.failures == ROUNDS_MAX
        if was_last_round:
            state.failures = 0  # a retry of the task gets all rounds again
        _return_to_agent(worktree, feedback)
        if was_last_round:
            raise FailTask(f"after {ROUNDS_MAX} rounds, {problem}")
        self.on_event(job, feedback["kind"], f"back with {state.agent}, round {state.failures + 1} of {ROUNDS_MAX}")

    async def _run_agent(self, job: Job, worktree: Worktree) -> None:
        """Let an agent do the task, and mark the change as ready to land. Raise if it fails or has a question."""
        program, ending = await self._run_available_program(job, worktree)
        summary = fit(ending.report.get("summary") or ending.answer, SUMMARY_BYTES_MAX)
        if not summary:
            summary = fit(ending.output, SHORT_BYTES_MAX, keep_end=True)
        try:
            await self.programs.require_success(job, program, ending)
        except (AskUser, FailTask):
            # Store the unfinished change, so that review can show it.
            snapshot = await worktree.snapshot()
            change = await self.merge_queue.describe(snapshot.commit, snapshot.base)
            await self._save_metadata(job, change=msgspec.structs.replace(change, summary=summary, agent=program.name))
            raise

        # Parts become tasks only after the change has landed, possibly on another worker, so the server stores them.
        # A run that only fixes a conflict or the check keeps the earlier plan. Any other run replaces it.
        parts = ending.report.get("parts")
        has_outdated_parts = _planned_parts(job) and not worktree.state.feedback
        if parts or has_outdated_parts:
            await self._save_parts(job, parts)
        worktree.state.summary = summary
        worktree.state.request = _request(job)
        worktree.save_state()

    async def _run_available_program(self, job: Job, worktree: Worktree) -> tuple[Program, Ending]:
        """Run a program of the pool. Try another one if it cannot work, for example because of a usage limit."""
        pool = self.programs.pool
        while True:
            with pool.use(preferred=worktree.state.agent) as program:
                ending = await self._run_program(job, worktree, program)
                if ending is None:
                    continue
                should_retry = pool.record(program, job, ending)
                if not should_retry:
                    return program, ending
            if ending.answer and not ending.error:  # leave its last message for the agent that continues
                text = fit(ending.answer, SHORT_BYTES_MAX)
                await self.programs.call("task.comment", id=job.id, text=text, instanceId=program.name)

    async def _run_program(self, job: Job, worktree: Worktree, program: Program) -> Ending | None:
        """Run a program once in the worktree, and return how it ended.

        Return None if the run does not count: the program is unguarded, or could not resume its conversation.
        """
        state = worktree.state
        task = await _read_task(self.programs, job, state)
        previous_agent = state.agent
        conversation = state.conversation if previous_agent == program.name else ""
        prompt = write_prompt(task, worktree, self.worktrees.project.check, is_resumed=bool(conversation))
        assignment = Assignment(task, worktree.directory, prompt, conversation)

        state.agent = program.name
        state.conversation = conversation
        state.is_landing = False
        worktree.save_state()
        self.programs.on_line(job, "")
        try:
            ending = await self.programs.run_once(job, program, assignment, worktree.environment, [worktree.lock])
        except Unguarded as error:
            if previous_agent:  # the task's own change is the likely cause, so other tasks can continue
                raise FailTask(str(error)) from None
            state.agent = ""
            worktree.save_state()
            self.programs.pool.pause(program, str(error))
            return None

        # `guarded` means that one of the agent's hooks has reached the server during this run.
        ended_normally = ending.code == 0 and not ending.is_over_budget
        if program.has_hooks and ended_normally and not ending.report["guarded"]:
            self.programs.pool.pause_queue(NO_HOOK.format(program.name, job.id), until=wait_forever)
            raise Paused("the queue is paused")

        # A limit can stop an agent before it prints its conversation id. The earlier id is then still valid.
        hit_limit = ending.limit_resets_at is not None or ending.is_over_budget
        if ending.conversation:
            state.conversation = str(ending.conversation)  # it comes from the agent's JSON, and must load again
        elif not hit_limit:
            state.conversation = ""
        worktree.save_state()
        failed_to_resume = conversation and ending.code != 0 and not state.conversation
        return None if failed_to_resume else ending

    async def _confirm_claim(self, job: Job, worktree: Worktree) -> None:
        """Make sure that this worker still holds the task, and record that its change is about to land."""
        task = await self.programs.call("task.get", id=job.id)
        is_same_claim = task["epoch"] == job.epoch and task["createdAt"] == job.task["createdAt"]
        if task["status"] != "in_progress" or not is_same_claim:
            raise TaskInterrupted("the task was cancelled or has another worker")
        worktree.state.is_landing = True
        worktree.save_state()

    async def _clean_up(self, job: Job, worktree: Worktree, change: CodeChange) -> None:
        """Store the final change with the task. Remove the worktree, unless it has something that did not land."""
        change.agent = worktree.state.agent
        # `is_landing` is set just before this worktree's change lands. Without it, the commit is another attempt's.
        landed_from_elsewhere = change.commit and not worktree.state.is_landing
        leftovers = ["another change for this task"] if landed_from_elsewhere else await worktree.remove()
        if leftovers:
            warning = fit(f"{worktree.path} is kept, because it has {_list_names(leftovers)}", SHORT_BYTES_MAX)
            change.warnings.append(warning)
            self.on_event(job, "kept", warning)
            _restart_rounds(worktree)  # if the change is rejected later, an agent must run again
            await self._save_metadata(job, change=change)
        else:
            await self._save_metadata(job, change=change, worktree=None)

    async def _save_parts(self, job: Job, parts: list[dict[str, Any]] | None) -> None:
        await self._save_metadata(job, **{_parts_key(job): parts})

    async def _save_metadata(self, job: Job, **metadata: Any) -> None:
        """Update the task's metadata, on the server and in `job`.

        `metadata` holds the keys to set; other keys keep their values.
        """
        await self.programs.call("task.update", id=job.id, epoch=job.epoch, updates={"metadata": metadata})
        job.task["metadata"].update(metadata)


async def _read_task(programs: ProgramRunner, job: Job, state: RoundState) -> dict[str, Any]:
    """Return the task as a program receives it: with current comments, `dependencies`, `parent` and `feedback`.

    Only the worker's user and the task's creator may instruct the agent, so other members' texts are left out.
    """
    task: dict[str, Any] = await programs.call("task.get", id=job.id)
    worker_member = member_of(job.task.get("assignedTo", ""))
    trusted_members = {worker_member, task.get("member", "")}
    if "comments" in task:
        # `guest` names the colleague who wrote a comment on another member's task. Other comments lack it.
        trusted_guests = {None, worker_member or OWNER}
        task["comments"] = [comment for comment in task["comments"] if comment.get("guest") in trusted_guests]
    task["dependencies"] = []
    for dependency_id in task["dependsOn"]:
        with suppress(TaskInterrupted):  # it was deleted after it had been completed
            dependency = await programs.call("task.get", id=dependency_id)
            task["dependencies"].append(_describe_dependency(dependency, trusted_members))
    if task.get("parentId"):
        with suppress(TaskInterrupted):
            parent = await programs.call("task.get", id=task["parentId"])
            task["parent"] = {field: parent.get(field, "") for field in ("id", "text", "description")}
    if state.feedback:
        task["feedback"] = {**state.feedback, "round": state.failures + 1}
    return task


def _describe_dependency(task: dict[str, Any], trusted_members: set[str]) -> dict[str, str]:
    """Return a completed task's id, text and summary, without anything that an untrusted member wrote."""
    text = task["text"] if task.get("member", "") in trusted_members else "(a task of another user)"
    result = task.get("result")
    summary = ""
    if isinstance(result, dict) and member_of(task.get("assignedTo", "")) in trusted_members:
        summary = str(result.get("summary", ""))
    return {"id": task["id"], "text": text, "summary": fit(summary, SHORT_BYTES_MAX)}


def _has_local_worktree(job: Job) -> bool:
    """Return whether the worktree that the task's metadata names exists on this machine."""
    worktree = job.task["metadata"].get("worktree")
    return isinstance(worktree, dict) and Path(str(worktree.get("path"))).is_dir()


def _return_to_agent(worktree: Worktree, feedback: Feedback) -> None:
    """Record that the agent must run again, with this feedback, before the next attempt to land."""
    worktree.state.summary = None
    worktree.state.feedback = feedback
    worktree.save_state()


def _restart_rounds(worktree: Worktree) -> None:
    """Go back to the first round. The files in the worktree stay."""
    worktree.state.failures = 0
    _return_to_agent(worktree, feedback={})


def _planned_parts(job: Job) -> list[dict[str, Any]]:
    """Return the subtasks into which the agent wants to split the task."""
    return job.task["metadata"].get(_parts_key(job)) or []


def _parts_key(job: Job) -> str:
    """Return the metadata key of the planned parts. Each member has their own, so nobody creates another's plan."""
    member = member_of(job.task.get("assignedTo", ""))
    return "parts" if member == job.task.get("member", "") else f"parts:{member}"


def _request(job: Job) -> str:
    """Return the task's text and description as one string, with which a later edit is detected."""
    return f"{job.text}\n{job.task.get('description', '')}"


def _list_names(files: list[str]) -> str:
    """Join the first few names for a message, and count the rest."""
    names = files[:NAMES_SHOWN]
    if len(files) > NAMES_SHOWN:
        names.append(f"{len(files) - NAMES_SHOWN} more")
    return join_names(names)
