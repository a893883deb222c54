"""Recognises an agent that asks or gives up in its last message, instead of calling `finish_task`.

The patterns cover plain English cases. A false positive only makes the task wait for its user, whereas a miss can
submit unfinished work. The patterns therefore also apply to a text that looks like a commit message.
"""

from __future__ import annotations

import re

from claudebench.client.worker.job import to_utf8
from claudebench.work.commit_message import has_full_message, split_offer, split_reply
from claudebench.work.model import SHORT_BYTES_MAX, SUMMARY_BYTES_MAX, fit

GIVES_UP = re.compile(
    r"\bI( cannot| can't| could not| couldn't|( am|'m| was) (unable|not able) to| wasn't able to) "
    r"(complete|finish|continue|proceed|do|implement|fix)\b|\bI (give up|need (you|your|a decision))\b"
    r"|\A(Blocked ?[:-]|(Unable to|Could not|Cannot) (complete|finish|proceed)\b)"
)
OFFERS_MORE = re.compile(r"(?i)anything else|(me to|I) also|also (like|want) me")
CLAIMS_SUCCESS = re.compile(
    r"(?m)^Done\b|\b(All|The|and( all| the)?) (\d+ )?(tests|checks?) (now )?pass|\bNo changes? (\w+ )?needed"
)
ASKS_FOR_DECISION = re.compile(r"\b(or|instead|continue|proceed|go ahead)\b")


def needs_user(last_message: str) -> bool:
    """Return whether a message gives up, or begins or ends with a question."""
    text, _ = split_reply(_without_middle(last_message, SUMMARY_BYTES_MAX).replace("\u2019", "'"))
    text = text.replace("**", "").rstrip("*")
    first_line = text.partition("\n")[0]  # a list of options can follow a question
    return bool(GIVES_UP.search(text)) or _ends_with_question(first_line) or _ends_with_question(text)


def as_question(last_message: str) -> str:
    """Return a last message that is short enough to be the task's question."""
    return _without_middle(last_message, SHORT_BYTES_MAX)


def _ends_with_question(text: str) -> bool:
    report, offer = split_offer(text)
    # "Want me to drop the table?" is optional only if the task is already done.
    is_done = CLAIMS_SUCCESS.search(report) or has_full_message(report)
    is_optional = is_done and not ASKS_FOR_DECISION.search(offer)
    if is_optional or not offer.endswith("?"):
        text = report
    last_line = text.rpartition("\n")[2]
    return last_line.endswith("?") and not OFFERS_MORE.search(last_line)


def _without_middle(text: str, bytes_max: int) -> str:
    """Shorten a long message. Agents give up at its start, and ask at its end."""
    if fit(text, bytes_max) == to_utf8(text):
        return to_utf8(text)
    gap = " [...] "
    half = (bytes_max - len(gap)) // 2
    return fit(text, half) + gap + fit(text, half, keep_end=True)
