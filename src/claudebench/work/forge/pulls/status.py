"""Writes the comments from which a reviewer learns what has happened to a review or a failed CI job.

One status comment is edited as the work proceeds. Questions and replies are comments of their own, because an edit
notifies nobody.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from claudebench.client.generated.types import Task
from claudebench.errors import count_noun
from claudebench.work.forge.api.comments import find_own, write_comment
from claudebench.work.forge.issues.questions import public_question_key
from claudebench.work.forge.markdown import to_markdown
from claudebench.work.model import is_taken_over, read_result

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.forge.api.model import ForgeComment
    from claudebench.work.forge.pulls.tracked import TrackedPull

STATUS_KEY = "status"
NOUNS = {"review": "comment", "line": "comment", "comment": "comment", "ci": "CI failure", "target": "conflict"}
"""What the first part of a feedback key stands for."""


async def post_reply(tracked: TrackedPull, comments: Sequence[ForgeComment]) -> None:
    """Post what the agent has answered to a review for which it changed nothing, unless that is posted already."""
    record = tracked.record
    key = f"reply/{record.reply_key}"
    if record.reply and not find_own(comments, key):
        text = f"**The agent has changed nothing.** It replied:\n\n{to_markdown(tracked.mask(record.reply))}"
        await write_comment(tracked.forge, tracked.record.number, key, text)


async def post_revision_reply(tracked: TrackedPull, task: Task, comments: Sequence[ForgeComment]) -> None:
    """Post what the agent has answered along with its latest revision, unless that is posted already."""
    result = read_result(task)
    if result.reply is None or not result.commit:
        return
    key = f"reply/{result.commit[:12]}"
    if not find_own(comments, key):
        text = f"**The agent has revised this.** It replied:\n\n{to_markdown(tracked.mask(result.reply))}"
        await write_comment(tracked.forge, tracked.record.number, key, text)


async def update_status(
    tracked: TrackedPull, task: Task, comments: Sequence[ForgeComment], notes: Sequence[str]
) -> None:
    """Bring the status comment up to date. `notes` are further paragraphs. An uneventful pull request gets none."""
    record = tracked.record
    existing = find_own(comments, STATUS_KEY)
    if record.is_ready and not (existing or record.delivered or notes):
        return
    heading = f"**ClaudeBench:** {_describe_progress(tracked, task)}"
    text = "\n\n".join(filter(None, [heading, _count_feedback(record.delivered), *notes]))
    if not existing or existing.body.partition("\n")[2].split() != text.split():
        await write_comment(tracked.forge, tracked.record.number, STATUS_KEY, text)


def _describe_progress(tracked: TrackedPull, task: Task) -> str:
    # An error or a local question can name paths and secrets, so only the user gets the details.
    needs_user = f"Whoever runs ClaudeBench can see why with `claudebench task why {task.id}`."
    if is_taken_over(msgspec.convert(task, Task)):
        return "A person has taken this over from the agent."
    if public_question_key(task):
        return "The work waits for an answer to the question in this conversation."
    if task.question or task.blocked:
        return f"The work is paused. {needs_user}"
    if task.status == "failed":
        return f"The agent has failed to revise this. {needs_user}"
    if tracked.record.is_ready:
        return f"The agent has finished. The latest commit is {tracked.record.head[:12]}."
    return "This is back with the agent."


def _count_feedback(keys: Sequence[str]) -> str:
    nouns = [NOUNS.get(key.partition("/")[0], "comment") for key in keys]
    counts = [count_noun(nouns.count(noun), noun) for noun in dict.fromkeys(nouns)]
    return f"Passed on so far: {', '.join(counts)}." if counts else ""
