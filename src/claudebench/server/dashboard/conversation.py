"""A task's conversation: its output, its comments and the ends of its attempts, in the order of time.

Only a comment that the server has marked as an instruction is shown as the user's message. Output has no such kind.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, NamedTuple

from claudebench.client.records import old_sentences
from claudebench.client.worker.job import NOTE_START, OutputKind
from claudebench.core.telemetry.timestamps import unix_ms

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.core.domains.tasks.model import Task, TaskComment
    from claudebench.core.domains.tasks.output import TaskOutputPart

# An open page is requested again after every event, so its size is limited.
ENTRIES_SHOWN = 200
ENTRIES_MAX = 3_000  # if the user asks for earlier ones
ENTRY_CHARACTERS_MAX = 12_000
CUT_START = "[Only the end is shown. `claudebench task output` prints all of it.]\n"
_COLOUR = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\r(?=\n)")


@dataclass(slots=True)
class ConversationEntry:
    """A message, a tool call or a log. `id` is its element's id, and stays the same while the conversation grows."""

    id: str
    at_ms: int
    kind: OutputKind | Literal["instruction", "comment"]
    text: str
    author: str = ""
    is_delivered: bool = False
    is_question: bool = False  # the one for which the task waits


class Conversation(NamedTuple):
    """The latest entries, and the number of earlier ones that are left out."""

    entries: list[ConversationEntry]
    left_out: int


def build_conversation(
    parts: Sequence[TaskOutputPart], task: Task, notes: Iterable[ConversationEntry], limit: int
) -> Conversation:
    """Return the latest `limit` entries, and all of the user's messages."""
    entries = [_read_comment(number, comment, task) for number, comment in enumerate(task.comments or [])]
    entries += [_read_part(part) for part in parts if part.text.strip()]
    entries += notes
    entries.sort(key=lambda entry: entry.at_ms)
    shown = [entry for entry in entries[:-limit] if entry.kind == "instruction"] + entries[-limit:]
    return Conversation(shown, len(entries) - len(shown))


def _read_comment(number: int, comment: TaskComment, task: Task) -> ConversationEntry:
    is_question = False
    if task.question and task.question.kind in {"question", "partial", "no report"}:
        # One script stores a question and adds it as a comment, so both have the same time.
        is_question = (task.question.at, task.question.by) == (comment.at, comment.by)
    return ConversationEntry(
        id=f"comment-{number}",
        at_ms=unix_ms(comment.at),
        kind="instruction" if comment.is_instruction else "comment",
        text=comment.text,
        author=comment.by,
        is_delivered=bool(comment.delivered),
        is_question=is_question,
    )


def _read_part(part: TaskOutputPart) -> ConversationEntry:
    """Return a part of the output without the marks that it has for a terminal."""
    text = _COLOUR.sub("", part.text[-ENTRY_CHARACTERS_MAX:]).strip("\n")
    if len(part.text) > ENTRY_CHARACTERS_MAX:
        text = CUT_START + text
    kind = part.kind
    if kind in {"note", "setback"}:
        text = "\n".join(line.removeprefix(NOTE_START).removesuffix("]") for line in text.split("\n"))
        if text.startswith(old_sentences.SETBACK_NOTES):
            kind = "setback"
    elif kind == "call":
        text = "\n".join(line.removeprefix("> ") for line in text.split("\n"))
    return ConversationEntry(f"output-{part.id}", unix_ms(part.at), kind, text)
