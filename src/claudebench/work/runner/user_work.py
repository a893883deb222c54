"""Work that the user has submitted after a takeover. If it cannot land, it returns to them and no agent runs."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from claudebench.client.worker.job import AskUser, FailTask
from claudebench.work.model import (
    SHORT_BYTES_MAX,
    TAKEN_OVER,
    FeedbackKind,
    excerpt_output,
    fit,
    list_names,
    quote_output,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.model import Feedback
    from claudebench.work.worktrees.worktrees import Worktree

PROBLEMS = {
    FeedbackKind.CONFLICT: "it conflicts with newer work. Resolve the markers in {files}.",
    FeedbackKind.STOPPED: (
        "it seems to have a secret or a huge file. For a false alarm, type `claudebench review allow {id}`."
    ),
    FeedbackKind.HOOK_FAILED: "a commit hook refuses it.",
    FeedbackKind.CHECK_FAILED: "the check fails.",
    FeedbackKind.PUSH_REFUSED: "the Git host refuses it.",
}


@contextmanager
def returning_to_user(worktree: Worktree) -> Iterator[None]:
    """Turn a question or a failure about the user's own work into a new hold. An interrupted submission continues."""
    try:
        yield
    except (AskUser, FailTask) as problem:
        if not worktree.state.is_from_user:
            raise
        _end_submission(worktree)
        raise AskUser(str(problem), TAKEN_OVER) from None
    if worktree.state.is_from_user:
        _end_submission(worktree)


def describe_return(task_id: str, feedback: Feedback) -> str:
    """Return why the user's work has not landed. The feedback's own text is written for an agent."""
    problem = PROBLEMS.get(feedback.kind, "the task has new instructions.")
    problem = problem.format(id=task_id, files=list_names(feedback.files))
    output = fit(excerpt_output(feedback.join_output()), SHORT_BYTES_MAX, keep_end=True)
    return quote_output(f"The work has not landed, because {problem}", output)


def _end_submission(worktree: Worktree) -> None:
    worktree.state.is_from_user = False
    worktree.save_state()
