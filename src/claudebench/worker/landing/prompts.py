"""The texts that a coding agent reads: its task, and why its change came back."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.worker.landing.model import LANDED

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.worker.landing.model import CheckResult
    from claudebench.worker.landing.worktrees import Worktree

ROUNDS_MAX = 3
COMMENTS_MAX, NAMES_MAX = 20, 50
RULES = """\
Work only in this directory. It is a Git worktree for this task alone, and has the finished work of other agents. \
Leave your change in the files: do not push, merge or switch branches, and you need not commit.
{check}
Nobody reads your messages while you work. If the task cannot be done, or needs a decision that is not yours, do not \
guess: report that with the tool finish_task. End with a short summary of your change, for its commit message."""
WITH_CHECK = """\
When you end, your change is put on top of the other work, and this check must pass there. Run it yourself first, in \
the top directory, and do not delete or skip tests to make it pass: {}"""
WITHOUT_CHECK = "When you end, your change is put on top of the other work. No check runs, so test it yourself."


def write_prompt(task: Mapping[str, Any], worktree: Worktree, check: str) -> str:
    """Return all that an agent must know. A later round repeats it, since the conversation may be a new one."""
    feedback, former = task.get("feedback", {}), task["metadata"].get("change")
    dependencies = [f"- {each['id']} {each['text']}\n  {each['summary']}".rstrip() for each in task["dependencies"]]
    comments = [f"- {each['by']}: {each['text']}" for each in task.get("comments", [])[-COMMENTS_MAX:]]
    sections = [f"Your task is {task['id']}: {task['text']}", task.get("description", "")]
    if dependencies:
        sections.append("\n".join(["It builds on these completed tasks:", *dependencies]))
    if comments:
        sections.append("\n".join(["Comments on the task, with the answers to questions, oldest first:", *comments]))
    if isinstance(former, dict) and former.get("commit"):
        sections.append(f"An earlier change for this task was rejected and reverted: git show {former['commit']}")
    if worktree.memory.get("agent"):
        sections.append(f"Work on this task has begun here. To see it: git status; git diff {worktree.base[:12]}")
    sections.append(RULES.format(check=WITH_CHECK.format(check) if check else WITHOUT_CHECK))
    sections += [feedback.get("text", ""), feedback.get("output", "")]
    return "\n\n".join(filter(None, sections))


def describe_conflict(files: list[str]) -> dict[str, Any]:
    """Return the `feedback` about files that other work has changed in the same places."""
    files = files[:NAMES_MAX]
    text = (
        f"Your change has not landed yet. It conflicts with newer work on {LANDED}, which is now merged into this "
        f"directory. Edit these files so that both changes work and no conflict marker is left: {', '.join(files)}\n"
        "A file without markers is binary, or was deleted on one side; make sure that it is right. "
        "No merge is in progress, so no git command is needed."
    )
    return {"kind": "conflict", "text": text, "files": files, "output": ""}


def describe_failure(check: CheckResult) -> dict[str, Any]:
    """Return the `feedback` about a check that has failed."""
    text = (
        f"Your change has not landed yet. `{check.command}` fails with it, and passes without it. This directory now "
        "has the newest work of the others, too. The check ran in a clean checkout, without your ignored files. "
        "Find the cause and repair it. The end of the output:"
    )
    return {"kind": "check failed", "text": text, "files": [], "output": check.output}
