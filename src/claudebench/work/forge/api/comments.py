"""Writes each of our comments once, and recognises them later.

A worker comments under a person's login, and two workers can use different logins. A comment is therefore ours if a
writer wrote it and it begins with our marker. An outsider's copy of the marker does not count. Nor does a marker in a
quoted reply or in an agent's text, because it is not at the beginning.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.work.forge.api.model import BODY_CHARACTERS_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.work.forge.api.model import Forge, ForgeComment

_MARKER = re.compile(r"<!-- claudebench:([^\s<>]{1,300}) -->")


def own_key(comment: ForgeComment) -> str:
    """Return the key with which a worker wrote the comment, or '' if the comment is not ours."""
    marker = _MARKER.match(comment.body)
    return marker[1] if marker and comment.author.is_writer else ""


def find_own(comments: Iterable[ForgeComment], key: str) -> ForgeComment | None:
    """Return our comment with this key."""
    return next((comment for comment in comments if own_key(comment) == key), None)


async def write_comment(forge: Forge, number: int, key: str, text: str) -> ForgeComment:
    """Create the thread's comment with this key, or edit it if its text differs.

    The caller must hold the poller's pass lock.
    A key, such as `question/t-4/1`, has no whitespace and no angle brackets. A text that is too long is cut.
    """
    marker = f"<!-- claudebench:{key} -->"
    if not _MARKER.fullmatch(marker):
        raise ValueError(f"{key!r} cannot be a comment's key")
    body = _normalise(f"{marker}\n{text}"[:BODY_CHARACTERS_MAX])
    existing = find_own(await forge.list_comments(number), key)
    if existing is None:
        return await forge.create_comment(number, body)
    if _normalise(existing.body) == body:
        return existing
    return await forge.edit_comment(existing.id, body)


def _normalise(body: str) -> str:
    """Remove the differences that a forge can introduce when it stores a text."""
    return body.replace("\r\n", "\n").replace("\0", "").strip()
