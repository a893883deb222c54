"""Does a task in a worktree, and completes it when its change has landed.

A round is one run of the agent and one try to land. After a conflict or a failed check, the next round begins in the
same worktree. What a later attempt must know is in the `memory` of the worktree:

- `agent` and `conversation`: the program that has run last, and how to resume it;
- `summary`: set while the agent has finished and its change waits to land, so that a kill does not repeat its work;
  `request`: the text and description for which it has finished;
- `feedback`: why the change came back; `failures`: how often that was its fault;
- `is_landing`: the branch was about to move to the change of this worktree.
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
from claudebench.work.merge_queue.refs import LandingPaused
from claudebench.work.model import LANDED, SUMMARY_BYTES_MAX, CodeChange, fit
from claudebench.work.programs.program import Assignment, Unguarded, last_line
from claudebench.work.programs.runner import PARTS_COMPLETED, ProgramNotStarted, ProgramOutput, TaskInterrupted
from claudebench.work.prompts import describe_conflict, describe_failure, write_prompt
from claudebench.work.worktrees.check import SetupFailed
from claudebench.worker.job import AskPerson, FailTask, Paused, SplitTask

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.work.merge_queue.branch import LandingBranch
    from claudebench.work.programs.program import Ending, Program
    from claudebench.work.programs.runner import ProgramRunner
    from claudebench.work.worktrees.worktrees import Worktree, Worktrees
    from claudebench.worker.job import Job

ROUNDS_MAX = 3
CONFLICTS_MAX = 20  # in one attempt; then the task lets the others finish first
CONFLICT_DELAY_S = 60
REPAIR_CHECK_S = (10.0, 600.0)  # the first and the longest time between two checks of a paused queue
REF_POLL_S = 1.0
OUTPUT_LINES_SHOWN = 15
NAMES_SHOWN = 5
SHORT_BYTES_MAX = 2_000
NO_HOOK = (
    "{} has worked on {}, but none of its hooks has reached this workspace, so the guard may not have checked it. "
    "Run `claudebench doctor`, then `claudebench resume`."
)


@dataclass(slots=True)
class LandingRunner:
    """Does tasks in the worktrees of one repository. `on_event` receives an event of a task, and a text about it."""

    programs: ProgramRunner
    worktrees: Worktrees
    branch: LandingBranch
    on_event: Callable[[Job, str, str], None]
    _failed_repairs: int = 0

    async def run(self, job: Job) -> dict[str, Any]:
        """Return the result of a task whose change has landed.

        Raises:
            Exception: any other outcome, as `TaskLoop` expects it. The work then stays in its worktree.
        """
        try:
            change = await self._find_landed(job) or await self._work(job)
        except (LandingPaused, SetupFailed) as error:
            self.pause(error)
            raise Paused("the queue is paused") from None
        except (GitError, OSError) as error:
            raise ProgramNotStarted(job, str(error)) from None
        self._failed_repairs = 0
        if change.commit:
            mark = "" if change.check.state == "passed" else "  unchecked"
            self.on_event(job, "landed", f"{job.text}  +{change.added} -{change.deleted}{mark}")
        if parts := job.task["metadata"].get(_parts_key(job)):
            if not job.task.get("isSplit"):
                raise SplitTask(parts)
            await self._save(job, **{_parts_key(job): None})
        if not change.commit:
            return {"summary": PARTS_COMPLETED}
        files = [each.path for each in change.files]
        result = {"summary": change.summary, "commit": change.commit, "branch": LANDED, "files": files}
        return result | {"check": change.check.state}

    def pause(self, error: LandingPaused | SetupFailed) -> None:
        """Pause the queue until the cause, for which no task is to blame, is gone."""
        if isinstance(error, SetupFailed):
            reason = f"The set-up `{error.command}` fails. Repair it, or pass another --setup."
            output = error.output
        else:
            reason = error.reason
            output = error.check.output if error.check else ""
        lines = [f"  | {line}" for line in output.splitlines()[-OUTPUT_LINES_SHOWN:]]
        self.programs.pool.pause_queue("\n".join([reason, *lines]), self._wait_for_repair)

    async def _wait_for_repair(self) -> None:
        """Check again when a branch moves. Other causes, such as a database that is down, show no sign of their end."""
        names = (f"refs/heads/{each}" for each in (self.worktrees.project.target, LANDED))
        read_tips = partial(self.worktrees.checkout.git.run, "for-each-ref", *names)
        tips = await read_tips()
        while True:
            self._failed_repairs += 1
            former = tips
            end_s = monotonic() + doubled_s(*REPAIR_CHECK_S, self._failed_repairs)
            while (tips := await read_tips()) == former and monotonic() < end_s:  # noqa: ASYNC110 - git sends no event
                await asyncio.sleep(REF_POLL_S)
            with suppress(LandingPaused, GitError):
                await self.branch.verify()
                return

    async def _find_landed(self, job: Job) -> CodeChange | None:
        """Return the change of a task that needs no agent: its worker was killed after the landing, or it was split."""
        if not (commit := await self.branch.find(job.task)):
            return CodeChange() if job.task.get("isSplit") else None
        change = await self.branch.describe(commit)
        stored = job.task["metadata"].get("worktree")
        if isinstance(stored, dict) and await asyncio.to_thread(Path(str(stored.get("path"))).is_dir):
            async with self.worktrees.check_out(job.task, commit) as worktree:
                await self._clean_up(job, worktree, change)
        else:
            await self._save(job, change=change)
        return change

    async def _work(self, job: Job) -> CodeChange:
        tip = await self.branch.tip()
        setup_output = ProgramOutput(job, self.programs.on_line)
        worktree = None
        try:
            async with self.worktrees.check_out(job.task, tip, setup_output.add) as worktree:
                await self._save(job, worktree={"path": str(worktree.path), "branch": worktree.branch})
                if "summary" in worktree.memory and (
                    worktree.memory["request"] != _request(job)
                    or await self.branch.was_rejected(job.task, worktree.base, tip)  # a kill prevented the clean-up
                ):
                    _reopen(worktree, feedback={}, failures=0)
                if worktree.base != tip and "summary" not in worktree.memory and (files := await worktree.update(tip)):
                    worktree.remember(feedback=describe_conflict(files))
                change = await self._run_rounds(job, worktree)
                await self._clean_up(job, worktree, change)
                return change
        except (AskPerson, FailTask, TaskInterrupted):
            if worktree and not worktree.path.exists():
                await self._save(job, worktree=None)
            raise

    async def _run_rounds(self, job: Job, worktree: Worktree) -> CodeChange:
        memory = worktree.memory
        for _ in range(CONFLICTS_MAX):
            if "summary" not in memory:
                await self._run_agent(job, worktree)
            summary = memory["summary"]
            snapshot = await worktree.snapshot()
            if files := await worktree.unresolved():
                feedback = describe_conflict(files, is_left=True)
                self._send_back(job, worktree, feedback, f"markers are left in {_names(files)}")
                continue
            confirm = partial(self._confirm, job, worktree)
            on_step = partial(self.programs.on_line, job)
            state, tip, change, files = await self.branch.land(
                job.task, snapshot, summary, confirm=confirm, on_step=on_step
            )
            change.agent = memory["agent"]
            if state == "landed" or (state == "unchanged" and job.task["metadata"].get(_parts_key(job))):
                return change
            await self._save(job, change=change)
            if state == "unchanged":
                _reopen(worktree, feedback={})
                raise AskPerson(summary or "The agent changed nothing, and wrote nothing.", "no change")
            job.log(change.check.output)
            if files := await worktree.update(tip):
                _reopen(worktree, feedback=describe_conflict(files))
                self.on_event(job, "conflict", f"back with {memory['agent']}: {_names(files)}")
            elif state == "check failed":
                problem = f"`{change.check.command}` fails: {last_line(change.check.output)}"
                self._send_back(job, worktree, describe_failure(change.check), problem)
        raise TaskInterrupted(f"its change had {CONFLICTS_MAX} conflicts in a row", CONFLICT_DELAY_S)

    def _send_back(self, job: Job, worktree: Worktree, feedback: dict[str, Any], problem: str) -> None:
        """Use up a round. After the last one the task fails, and a retry begins with the first again."""
        failures = worktree.memory.get("failures", 0) + 1
        _reopen(worktree, feedback=feedback, failures=failures % ROUNDS_MAX)
        if failures == ROUNDS_MAX:
            raise FailTask(f"after {ROUNDS_MAX} rounds, {problem}")
        text = f"back with {worktree.memory['agent']}, round {failures + 1} of {ROUNDS_MAX}"
        self.on_event(job, feedback["kind"], text)

    async def _run_agent(self, job: Job, worktree: Worktree) -> None:
        """Run programs until one has finished the task, and remember its summary."""
        pool = self.programs.pool
        while True:
            with pool.use(worktree.memory.get("agent", "")) as program:
                ending = await self._run_program(job, worktree, program)
                if ending and not pool.record(program, job, ending):
                    break
            if ending and ending.answer and not ending.error:  # another agent may go on
                await self.programs.call(
                    "task.comment", id=job.id, text=fit(ending.answer, SHORT_BYTES_MAX), instanceId=program.name
                )
        summary = fit(ending.report.get("summary") or ending.answer, SUMMARY_BYTES_MAX)
        summary = summary or fit(ending.output, SHORT_BYTES_MAX, keep_end=True)
        try:
            await self.programs.require_success(job, program, ending)
        except (AskPerson, FailTask):
            base, commit = await worktree.snapshot()
            change = await self.branch.describe(commit, base)
            await self._save(job, change=msgspec.structs.replace(change, summary=summary, agent=program.name))
            raise
        is_outdated = job.task["metadata"].get(_parts_key(job)) and not worktree.memory.get(
            "feedback"
        )  # a repair keeps them
        if (parts := ending.report.get("parts")) or is_outdated:
            # The parts begin when the change has landed, whoever then has the task.
            await self._save(job, **{_parts_key(job): parts})
        worktree.remember(summary=summary, request=_request(job))

    async def _run_program(self, job: Job, worktree: Worktree, program: Program) -> Ending | None:
        """Return how a program ended, or None if it has to be chosen again."""
        task = await self._read_task(job, worktree)
        memory = worktree.memory
        conversation = memory.get("conversation", "") if memory.get("agent") == program.name else ""
        prompt = write_prompt(task, worktree, self.worktrees.project.check, is_resumed=bool(conversation))
        assignment = Assignment(task, worktree.directory, prompt, conversation)
        has_run = memory.get("agent")
        worktree.remember(agent=program.name, conversation=conversation, is_landing=False)
        self.programs.on_line(job, "")
        try:
            ending = await self.programs.run_once(job, program, assignment, worktree.environment, [worktree.lock])
        except Unguarded as error:
            if has_run:  # its own change is the likely cause, and other tasks can go on
                raise FailTask(str(error)) from None
            worktree.remember(agent="")
            self.programs.pool.pause(program, str(error))
            return None
        if program.has_hooks and not (ending.code or ending.is_over_budget or ending.report["guarded"]):
            self.programs.pool.pause_queue(NO_HOOK.format(program.name, job.id), asyncio.Event().wait)
            raise Paused("the queue is paused")
        is_limited = ending.limit_resets_at is not None or ending.is_over_budget
        worktree.remember(conversation=ending.conversation or (conversation if is_limited else ""))
        is_gone = conversation and ending.code and not ending.conversation and not is_limited
        return None if is_gone else ending

    async def _read_task(self, job: Job, worktree: Worktree) -> dict[str, Any]:
        """Return the task with its newest comments, the summaries of its dependencies, its parent and the feedback."""
        task: dict[str, Any] = await self.programs.call("task.get", id=job.id)
        own = member_of(job.task.get("assignedTo", ""))  # a third person must not instruct the agent
        task["dependencies"], trusted = [], {own, task.get("member", "")}
        if "comments" in task:
            task["comments"] = [each for each in task["comments"] if each.get("guest") in {None, own or OWNER}]
        for id_ in task["dependsOn"]:
            with suppress(TaskInterrupted):  # it was deleted after it had been completed
                found = await self.programs.call("task.get", id=id_)
                result = found.get("result") if member_of(found.get("assignedTo", "")) in trusted else None
                summary = str(result.get("summary", "")) if isinstance(result, dict) else ""
                text = found["text"] if found.get("member", "") in trusted else "(a task of another person)"
                task["dependencies"].append({"id": id_, "text": text, "summary": fit(summary, SHORT_BYTES_MAX)})
        if task.get("parentId"):
            with suppress(TaskInterrupted):
                found = await self.programs.call("task.get", id=task["parentId"])
                task["parent"] = {name: found.get(name, "") for name in ("id", "text", "description")}
        if feedback := worktree.memory.get("feedback"):
            task["feedback"] = {**feedback, "round": worktree.memory.get("failures", 0) + 1}
        return task

    async def _confirm(self, job: Job, worktree: Worktree) -> None:
        task = await self.programs.call("task.get", id=job.id)
        if (task["status"], task["epoch"], task["createdAt"]) != ("in_progress", job.epoch, job.task["createdAt"]):
            raise TaskInterrupted("the task was cancelled or has another worker")
        worktree.remember(is_landing=True)

    async def _clean_up(self, job: Job, worktree: Worktree, change: CodeChange) -> None:
        """Remove the worktree, unless it has something that did not land."""
        change.agent = worktree.memory.get("agent", "")
        is_own = worktree.memory.get("is_landing") or not change.commit  # else that of another machine has landed
        kept = await worktree.remove() if is_own else ["another change for this task"]
        if kept:
            change.warnings.append(fit(f"{worktree.path} is kept, because it has {_names(kept)}", SHORT_BYTES_MAX))
            self.on_event(job, "kept", change.warnings[-1])
            _reopen(worktree, feedback={}, failures=0)  # for a rejection
            await self._save(job, change=change)
        else:
            await self._save(job, change=change, worktree=None)

    async def _save(self, job: Job, **metadata: Any) -> None:
        await self.programs.call("task.update", id=job.id, epoch=job.epoch, updates={"metadata": metadata})
        job.task["metadata"].update(metadata)


def _reopen(worktree: Worktree, **memory: Any) -> None:
    """Let the agent run again before the next try to land."""
    worktree.memory.pop("summary", None)
    worktree.remember(**memory)


def _parts_key(job: Job) -> str:
    """Return where the metadata have the planned parts. Those of another person must not become tasks of this one."""
    member = member_of(job.task.get("assignedTo", ""))
    return "parts" if member == job.task.get("member", "") else f"parts:{member}"


def _request(job: Job) -> str:
    return f"{job.text}\n{job.task.get('description', '')}"


def _names(files: list[str]) -> str:
    more = [f"{len(files) - NAMES_SHOWN} more"] if len(files) > NAMES_SHOWN else []
    return join_names([*files[:NAMES_SHOWN], *more])
