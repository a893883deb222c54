"""Turns the comments on a forge into comments for a task."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING

from claudebench.client.records.issue import WriterComment, shorten_comment
from claudebench.work.forge.api.comments import own_key
from claudebench.work.forge.issues.text import QUOTATION, visible_text, without_quotes

if TYPE_CHECKING:
    from claudebench.work.forge.api.model import ForgeComment


def comment_key(comment: ForgeComment) -> str:
    """Return a key for this version of a comment. An edit changes it."""
    digest = sha256(comment.body.encode(errors="replace")).hexdigest()
    return f"{comment.id}.{digest[:12]}"


def is_copy_of(text: str, comment: ForgeComment) -> bool:
    """Return whether a task's comment is what `to_task_comment` has made of any version of a forge's comment."""
    heading = text.partition("\n")[0]
    return heading.endswith(_source_marker(comment))


def _source_marker(comment: ForgeComment) -> str:
    return f"(comment {comment.id}):"


def to_task_comment(comment: ForgeComment) -> WriterComment | None:
    """Return a writer's own, visible words. Return None for any other comment, and for our own."""
    if not comment.author.is_writer or own_key(comment):
        return None
    # Any quotation can be an outsider's text, whose original has been edited or deleted since.
    words = visible_text(without_quotes(comment.body))
    if not words.replace(QUOTATION, "").strip():
        return None
    heading = f"{comment.author.login}, a maintainer, wrote {_source_marker(comment)}"
    return WriterComment(comment_key(comment), shorten_comment(f"{heading}\n{words}"))
