"""Recognises an agent that asks or gives up in its last message, instead of calling `finish_task`.

The patterns cover plain English cases. A false positive only makes the task wait for its user.
"""

from __future__ import annotations

import re

from claudebench.work.commit_message import CommitStyle, find_message, split_reply
from claudebench.work.model import SUMMARY_BYTES_MAX, fit

GIVES_UP = re.compile(
    r"\bI( cannot| can't| could not| couldn't|( am|'m| was) (unable|not able) to| wasn't able to) "
    r"(complete|finish|continue|proceed|do|implement|fix)\b|\bI (give up|need (you|your|a decision))\b"
)
OFFERS_MORE = re.compile(r"(?i)anything else|me to also|also (like|want) me")


def needs_user(last_message: str) -> bool:
    """Return whether a message that is no commit message gives up, or ends with a question."""
    text, _ = split_reply(fit(last_message, SUMMARY_BYTES_MAX).replace("\u2019", "'"))
    if GIVES_UP.search(text.partition("\n")[0]):
        return True
    if find_message(text, CommitStyle()):
        return False
    last_line = text.rpartition("\n")[2].rstrip("*")
    is_question = last_line.endswith("?") and not OFFERS_MORE.search(last_line)
    return is_question or bool(GIVES_UP.search(text))
