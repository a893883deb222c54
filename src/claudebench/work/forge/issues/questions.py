"""Shows a task's question in a thread on the forge, and takes a writer's reply as the answer.

The comment is the only record. Its key names the task and the epoch in which it asked, and its last line states
whether the question is open. A thread has one open question at a time, so a reply cannot be meant for another one.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.client.records import old_sentences
from claudebench.client.records.change import change_id_of
from claudebench.errors import Conflict, NotFound, Stale
from claudebench.work.forge.api.comments import find_own, own_key, write_comment
from claudebench.work.forge.issues.comments import comment_key, is_copy_of, to_task_comment
from claudebench.work.forge.markdown import to_markdown
from claudebench.work.model import read_metadata

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.work.forge.api.model import Forge, ForgeComment

HEADINGS = {
    "question": "**ClaudeBench has a question.**",
    "no change": "**The agent has changed nothing.** It wrote:",
    "partial": "**The agent has done only a part.** This is left to do:",
    "no report": "**The agent has ended without a report.**",
}
KEPT_WORK = (
    "The agent's unfinished work is saved. "
    "To submit it as it is, run `claudebench task takeover {} --submit` on the machine where the agent ran."
)
INVITATION = "_The next comment by somebody with write access goes to the agent as the answer._"
OPEN_MARKER = "<!-- open -->"
QUESTION_KEY = re.compile(r"question/(?P<task>t-[1-9][0-9]{0,13})/(?P<change>[0-9a-f]+)/[0-9]+")
ANSWER_MARKER = re.compile(r"<!-- answer:(\S+) -->\s*\Z")


def public_question_key(task: Task) -> str:
    """Return the key of the comment for a task's question, or '' unless it has one that may be published."""
    question = task.question
    if not question or question.kind not in HEADINGS:
        return ""
    if question.is_private or old_sentences.PRIVATE_QUESTION.search(question.text):
        return ""
    return f"question/{task.id}/{change_id_of(task.id, task.created_at)}/{task.epoch}"


def without_answers(comments: Sequence[ForgeComment]) -> list[ForgeComment]:
    """Return a thread without the replies that have answered a question."""
    markers = (ANSWER_MARKER.search(comment.body) for comment in comments if own_key(comment))
    answers = {marker[1] for marker in markers if marker}
    return [comment for comment in comments if comment_key(comment) not in answers]


@dataclass(frozen=True, slots=True)
class QuestionMirror:
    """Keeps questions and their comments in step. `server` needs the user's token, and `mask` hides secrets.

    `on_answer` receives each reply that has answered a question.
    """

    forge: Forge
    server: AsyncCommands
    mask: Callable[[str], str]
    on_answer: Callable[[int, ForgeComment], None] | None = None

    async def sync(self, number: int, tasks: Sequence[Task], comments: Sequence[ForgeComment]) -> list[ForgeComment]:
        """Settle the thread's open question, and post the next one of `tasks`. Return the comments that are no answers.

        The caller must hold the poller's pass lock.
        """
        comments = list(comments)
        is_waiting = False
        for index, comment in enumerate(comments):
            task = await self._find_asker(comment)
            if not task:
                continue
            if ending := await self._settle(number, task, own_key(comment), comments[index + 1 :]):
                question, _, _ = comment.body.rstrip().rpartition("\n")
                body = f"{question}\n{ending}"
                comments[index] = await self.forge.edit_comment(comment.id, body)
            else:
                is_waiting = True
        if not is_waiting:
            await self._post_next(number, tasks, comments)
        return without_answers(comments)

    async def _find_asker(self, comment: ForgeComment) -> Task | None:
        """Return the task whose question a comment shows as open."""
        key = QUESTION_KEY.fullmatch(own_key(comment))
        is_open = comment.body.rstrip().endswith((OPEN_MARKER, old_sentences.OPEN_QUESTION_END))
        if not key or not is_open:
            return None
        try:
            task = await self.server.task.get(key["task"])
        except NotFound:
            return None
        is_from_this_server = change_id_of(task.id, task.created_at) == key["change"]
        return task if is_from_this_server else None

    async def _settle(self, number: int, task: Task, key: str, later: Sequence[ForgeComment]) -> str:
        """Answer a question with the first reply. Return the comment's new last line, or '' while it is open."""
        is_open = public_question_key(task) == key
        reply = next(filter(to_task_comment, later), None)
        if is_open and not reply:
            return ""
        # The task has the reply already if a worker was killed before it could edit the comment.
        if reply and (await self._answer(task, reply) if is_open else _has_received(task, reply)):
            if self.on_answer:
                self.on_answer(number, reply)
            return f"_Answered by `{reply.author.login}` below._ <!-- answer:{comment_key(reply)} -->"
        if task.status == "cancelled":
            return "_The task was cancelled, so this needs no answer._"
        return "_Answered in ClaudeBench._"

    async def _answer(self, task: Task, reply: ForgeComment) -> bool:
        answer = to_task_comment(reply)
        assert answer
        try:
            await self.server.task.answer(task.id, epoch=task.epoch, text=answer.text)
        except (Conflict, Stale):  # the user or another worker was faster
            return _has_received(await self.server.task.get(task.id), reply)
        return True

    async def _post_next(self, number: int, tasks: Sequence[Task], comments: Sequence[ForgeComment]) -> None:
        for task in tasks:
            key = public_question_key(task)
            if task.question and key and not find_own(comments, key):
                text = to_markdown(self.mask(task.question.text))
                paragraphs = [HEADINGS[task.question.kind], text]
                if task.question.kind in {"partial", "no report"} and read_metadata(task).worktree:
                    paragraphs.append(KEPT_WORK.format(task.id))
                paragraphs.append(f"{INVITATION} {OPEN_MARKER}")
                await write_comment(self.forge, number, key, "\n\n".join(paragraphs))
                return


def _has_received(task: Task, reply: ForgeComment) -> bool:
    return any(is_copy_of(comment.text, reply) for comment in task.comments or ())
