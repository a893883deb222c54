"""The result of a check."""

from __future__ import annotations

from typing import Literal, NamedTuple

Level = Literal["ok", "warning", "unchecked", "error"]


class Finding(NamedTuple):
    """The result of one check.

    `fix` is the command that solves the problem. `why`, if set, replaces the check's usual "why it matters" text.
    """

    level: Level
    message: str
    fix: str = ""
    why: str = ""


def ok(message: str) -> Finding:
    return Finding("ok", message)


def warning(message: str, fix: str = "", why: str = "") -> Finding:
    return Finding("warning", message, fix, why)


def error(message: str, fix: str = "", why: str = "") -> Finding:
    return Finding("error", message, fix, why)


def check_minimum(value: int, message: str, *, error_below: int, warning_below: int, fix: str) -> Finding:
    if value < error_below:
        return error(message, fix)
    return warning(message, fix) if value < warning_below else ok(message)
