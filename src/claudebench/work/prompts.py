"""The texts that a coding agent reads: its task, and why its change came back."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.work.model import CheckResult, Feedback
    from claudebench.work.worktrees.worktrees import Worktree

COMMENTS_MAX = 20
NAMES_MAX = 50
RULES = """\
Work only in this directory. It is a Git worktree for this task alone, and has the finished work of other agents. \
Leave your change in the files: you need not commit, and must not push, merge, rebase or switch branches.
{check}
If the task cannot be done, or needs a decision that is not yours, do not guess: say so with the tool finish_task."""
SUMMARY = "Your last summary becomes the commit body. Let it describe the whole change, not only your last step."
WITH_CHECK = """\
When you end, your change is put on top of the other work, and `{}` must pass there. Run it yourself first, in the top \
directory, and do not delete or skip tests to make it pass."""
WITHOUT_CHECK = "When you end, your change is put on top of the other work. No check runs, so test it yourself."


def write_prompt(task: Mapping[str, Any], worktree: Worktree, check: str, *, is_resumed: bool = False) -> str:
    """Return the prompt for one run of an agent. The rules are left out if it resumes a conversation."""
    feedback = task.get("feedback", {})
    dependencies = [_as_item(f"{other['id']} {other['text']}\n{other['summary']}") for other in task["dependencies"]]
    latest_comments = task.get("comments", [])[-COMMENTS_MAX:]
    comments = [_as_item(f"{comment['by']}: {comment['text']}") for comment in latest_comments]
    sections = [f"Your task is {task['id']}: {task['text']}", task.get("description", "")]
    if parent := task.get("parent"):
        sections.append(
            f"Do only this part of the larger task {parent['id']}: {parent['text']}\n{parent['description']}"
        )
    if dependencies:
        sections.append("\n".join(["It builds on these completed tasks:", *dependencies]))
    if comments:
        sections.append("\n".join(["Comments on the task, with the answers to questions, oldest first:", *comments]))
    if commit := _rejected_commit(task):
        sections.append(f"An earlier change for this task was rejected and reverted: git show {commit}")
    if worktree.state.agent:
        sections.append(f"Work on this task has begun here. To see it: git status; git diff {worktree.base[:12]}")
    if not is_resumed:
        sections.append(RULES.format(check=WITH_CHECK.format(check) if check else WITHOUT_CHECK))
    sections += [feedback.get("text", ""), feedback.get("output", ""), SUMMARY]
    return "\n\n".join(filter(None, sections))


def _rejected_commit(task: Mapping[str, Any]) -> str:
    """Return the commit with which a task landed before it was rejected, or ''."""
    change = task["metadata"].get("change")
    commit = str(change.get("commit")) if isinstance(change, dict) else ""
    return commit if re.fullmatch(r"[0-9a-f]+", commit) else ""  # any holder of the task can write its metadata


def _as_item(text: str) -> str:
    """Format a text as a list item. Later lines are indented, so that none can pose as another item or a section."""
    return "- " + "\n  ".join(text.rstrip().splitlines())


def describe_conflict(files: list[str], *, has_markers_left: bool = False) -> Feedback:
    """Return the feedback about files with new conflicts, or with conflict markers that the agent has left."""
    files = files[:NAMES_MAX]
    cause = "Conflict markers are still in it" if has_markers_left else f"It conflicts with newer work on {LANDED}"
    text = (
        f"Your change has not landed yet. {cause}. The newer work is merged into this directory, with your side of "
        f"each conflict first. Edit these files so that both sides work and no marker is left: {', '.join(files)}\n"
        "Git does not list them, and no git command is needed. A file without markers is binary, or was deleted on "
        "one side; make sure that it is right. Then do whatever else the task still needs."
    )
    return {"kind": "conflict", "text": text, "files": files, "output": ""}


def describe_failure(check: CheckResult) -> Feedback:
    """Return the feedback about a failed check."""
    text = (
        f"Your change has not landed yet. `{check.command}` fails with it, and passes without it. This directory now "
        "has the newest work of the others, too. The check ran in a clean checkout, without your ignored files. "
        "Find the cause and repair it. The end of the output:"
    )
    return {"kind": "check failed", "text": text, "files": [], "output": check.output}
