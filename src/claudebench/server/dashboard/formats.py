"""How the pages write numbers, texts and JSON values."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from msgspec import Raw

EXACT_MAX = 10_000
VALUE_CHARACTERS = 1000
UNSEEN_BUT_HARMLESS = "\n\t\u00a0\u202f\u200c\u200d"  # line breaks, and what French, Persian and emoji need
JSON_TOKEN = re.compile(r'"((?:[^"\\]|\\.)*)"?|([:,])|[{}]')


def format_count(count: int) -> str:
    """Return a number of tasks: exact below 10,000, else rounded."""
    return f"{count:,}" if count < EXACT_MAX else f"≈ {round(count, -2):,}"


def show_controls(text: str) -> str:
    """Return a text with its control characters escaped. Bidirectional controls could otherwise disguise it."""
    if text.isprintable() or text.replace("\n", "").replace("\t", "").isprintable():
        return text
    return "".join(char if char.isprintable() or char in UNSEEN_BUT_HARMLESS else repr(char)[1:-1] for char in text)


def begin_sentence(text: str) -> str:
    """Return a text with an upper-case letter at its start."""
    return text[:1].upper() + text[1:]


def describe_json(value: Raw) -> str:
    """Return the error or the result of a task in one line."""
    return describe_value(msgspec.json.decode(value))


def describe_input(text: str) -> str:
    """Return the parameters of a tool call, JSON that may be cut off, as `name: value, name: value`."""

    def simplify(token: re.Match[str]) -> str:
        string, separator = token.groups()
        if separator:
            return f"{separator} "
        return string or ""  # quotes and braces are dropped

    return JSON_TOKEN.sub(simplify, text)


def describe_value(value: Any) -> str:
    """Return a decoded JSON value in one line: its message or summary, else its text or JSON."""
    if isinstance(value, dict):
        value = value.get("message") or value.get("summary") or value
    text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
    return " ".join(text.split())[:VALUE_CHARACTERS]
