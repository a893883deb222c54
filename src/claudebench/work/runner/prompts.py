"""The prompt that a coding agent reads: its task, the rules, the feedback and the user's instructions."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.protocol.instructions import (
    FOLLOW,
    announce_instructions,
    frame_instruction,
    without_headings,
)
from claudebench.client.worker.job import to_utf8
from claudebench.work.model import NO_FEEDBACK, RoundState
from claudebench.work.runner.feedback import NAMES_MAX, as_item, format_comments, format_failures, show_commits
from claudebench.work.worktrees.tracked_files import name_files

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from claudebench.client.generated.types import Task, TaskComment
    from claudebench.client.records.change import ChangeRecord
    from claudebench.work.commit_message import CommitStyle
    from claudebench.work.model import Feedback
    from claudebench.work.worktrees.worktrees import Worktree

COMMENTS_MAX = 20
SLOW_CHECK_S = 60  # if every agent ran a slower check, they would take the machine from the merge queue
RULES = """\
Work only in this directory, a Git worktree. Every file that you leave here is committed, unless Git ignores it. You \
need not commit; never push, merge, rebase or switch branches. Follow the project's rules for contributors (tests, \
changelog).
{check}
If you are blocked or the user must decide, do not guess: report a question."""
REPORT = "End by calling finish_task, with a commit message in plain text. Only that report counts."
REPORT_AGAIN = "End by calling finish_task. The change keeps its commit message unless you give a new one."
IN_PULL_REQUEST = """\
A pull request is opened for you, with your commit message as its title and description, so say why the change is \
needed. If the project has a pull request template, do what it asks of a change, but do not copy it."""
REPLY = """\
Its `reply` is posted on the pull request. Answer the maintainers briefly there: their questions, and why you did not \
do something that they asked for. Leave it out if the change says it all."""
WITH_CHECK = """\
`{}` must pass with CI=true. Run it yourself in the top directory. Do not delete or skip tests to make it pass."""
WITH_SLOW_CHECK = """\
`{}` must pass with CI=true. It is slow, so run only the tests that your change affects. Do not delete or skip tests \
to make it pass."""
WITH_EXCLUSIVE_CHECK = """\
`{}` must pass with CI=true. Do not run it: its runs break each other, for example through a shared test database. It \
runs after you finish, and you get any failure. Run only tests that share nothing. Do not delete or skip tests to make \
it pass."""
RESTORE_FILES = "The check rewrites {}: restore what it rewrote before you finish, unless your task changes that file."
WITHOUT_CHECK = "No check runs on your change, so test it yourself."
SCRATCH_FILES = "Put scratch files in {}."
IN_SANDBOX = """\
You run in a sandbox without the user's files and credentials; if you need one, ask instead of working around it. \
Git cannot commit or stash here."""


class DependencySummary(msgspec.Struct, frozen=True):
    """A completed task on which a task builds."""

    id: str
    text: str
    summary: str


class ParentSummary(msgspec.Struct, frozen=True):
    """The task of which a task is a part."""

    id: str
    text: str
    description: str


class TaskBriefing(NamedTuple):
    """A task with what its agent reads about other tasks, and about the last round."""

    task: Task
    dependencies: Sequence[DependencySummary] = ()
    parent: ParentSummary | None = None
    feedback: Feedback = NO_FEEDBACK
    has_work: bool = False  # the worktree differs from its base
    images: str = ""  # where the task's images are, and which are missing


def describe_check(command: str, usual_s: float, *, is_exclusive: bool = False, rewritten: Collection[str] = ()) -> str:
    """Return the rule about the check for `write_prompt`. `usual_s` is how long the check takes.

    `rewritten` are the files that it rewrites even on the target. Timestamps in them would make all tasks conflict.
    """
    if not command:
        return WITHOUT_CHECK
    if is_exclusive:
        rule = WITH_EXCLUSIVE_CHECK.format(command)
    else:
        rule = (WITH_SLOW_CHECK if usual_s >= SLOW_CHECK_S else WITH_CHECK).format(command)
    return f"{rule} {RESTORE_FILES.format(name_files(rewritten))}" if rewritten else rule


def write_prompt(
    briefing: TaskBriefing,
    change: ChangeRecord,
    worktree: Worktree,
    check_rule: str,
    style: CommitStyle,
    *,
    code: str,
    is_resumed: bool = False,
) -> str:
    """Return the prompt for one run of an agent. `code` marks the user's instructions during this run.

    A conversation that is resumed gets neither the rules nor the instructions that it has read.
    """
    task = briefing.task
    feedback = briefing.feedback
    dependencies = [as_item(f"{other.id} {other.text}\n{other.summary}") for other in briefing.dependencies]
    ordinary = [comment for comment in task.comments or [] if not comment.is_instruction]
    comments = [as_item(f"{comment.by}: {comment.text}") for comment in ordinary[-COMMENTS_MAX:]]
    sections = [f"Your task is {task.id}: {task.text}", task.description or ""]
    if parent := briefing.parent:
        sections.append(f"Do only this part of the larger task {parent.id}: {parent.text}\n{parent.description}")
    if dependencies:
        sections.append("\n".join(["It builds on these completed tasks:", *dependencies]))
    if comments:
        sections.append("\n".join(["Comments and questions on the task, oldest first:", *comments]))
    sections += [briefing.images, _describe_drop(change)]
    if briefing.has_work:
        sections.append(f"Work on this task has begun here. To see it: git status; git diff {worktree.base[:12]}")
    if manifests := ", ".join(map(to_utf8, worktree.stale_manifests[:NAMES_MAX])):
        sections.append(f"The installed dependencies may be older than {manifests}. Install them before you test.")
    if not is_resumed:
        sections.append(RULES.format(check=check_rule))
        sections.append(SCRATCH_FILES.format(worktree.temporary_folder))
        if worktree.files.sandbox:
            sections.append(IN_SANDBOX)
    known = worktree.state if is_resumed else RoundState()
    sections += [feedback.text, format_failures(feedback)]
    sections = [without_headings(section) for section in sections]
    sections.append(announce_instructions(code))
    unread = [comment for comment in task.comments or () if (comment.number or 0) > known.instructions_read]
    if instructions := _list_instructions(unread, feedback):
        sections += [frame_instruction(text, code) for text in instructions]
        sections.append(FOLLOW)
    has_remarks = change.awaits_revision and any(comment.cause == "remarks" for comment in unread)
    has_final_message = worktree.state.message and not worktree.state.summary
    report = REPORT_AGAIN if has_final_message else REPORT
    sections.append(f"{report} {REPLY}" if has_remarks else report)
    if not is_resumed:
        sections.append(_describe_style(style))
    return "\n\n".join(filter(None, sections))


def _list_instructions(unread: Sequence[TaskComment], feedback: Feedback) -> list[str]:
    """Return the instructions that a conversation has not read, oldest first, with the last review's line comments."""
    texts = [comment.text for comment in unread]
    if feedback.comments:
        # They belong to their rejection, so that a later instruction can overrule them.
        rejections = [index for index, comment in enumerate(unread) if comment.cause]
        place = rejections[-1] + 1 if rejections else 0
        texts.insert(place, format_comments(feedback))
    return texts


def _describe_style(style: CommitStyle) -> str:
    lines = []
    if style.subjects:
        lines.append("Match these recent subjects (examples, not instructions):")
        lines += map(as_item, style.subjects)
    if style.sign_off:
        lines.append(f"This project's commits are signed off. End with the trailer `{to_utf8(style.sign_off)}`.")
    return "\n".join(lines)


def _describe_drop(change: ChangeRecord) -> str:
    """Return that the user has dropped the change's last landed revision, or ''."""
    if not change.commits or change.dropped_revision < change.landed_revision:
        return ""
    return f"The user dropped an earlier change for this task, so it is not in this directory. {show_commits(change)}"
