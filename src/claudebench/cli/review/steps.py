"""Runs a review action in the terminal, and prints its progress and errors."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.caller import current_user_name
from claudebench.cli.output import streams
from claudebench.cli.output.errors import CONFLICT
from claudebench.cli.review.display import print_check_output
from claudebench.work.git import GitError
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.review_actions import Reviewer

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from claudebench.cli.client import TerminalClient

T = TypeVar("T")


def create_reviewer(client: TerminalClient) -> Reviewer:
    """Return a reviewer for the working directory that prints to stderr."""
    return Reviewer(
        client=client,
        directory=Path.cwd(),
        user_name=current_user_name,
        progress=output.progress,
        on_warning=output.print_note,
        on_check_failed=print_check_output,
    )


def run(action: Coroutine[Any, Any, T]) -> T:
    """Run a review action. If git fails or the merge queue is paused, print the reason and exit."""
    streams.clean_up_when_terminated()
    try:
        return asyncio.run(action)
    except (MergeQueuePaused, GitError) as error:
        output.print_note(f"claudebench: {error}")  # it can have several lines with commands
        if isinstance(error, MergeQueuePaused) and error.check:
            print_check_output(error.check.output)
        raise Exit(CONFLICT) from None
