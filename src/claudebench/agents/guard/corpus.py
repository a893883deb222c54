"""Reads a corpus: a TOML file with command lines and their expected decisions.

A line in a `[[stop]]` table must be denied or must ask; `expect` can name one of them. A line in `[[pass]]` must be
allowed.
"""

from __future__ import annotations

import re

import msgspec
import tomli

from claudebench.agents.guard.model import Verdict
from claudebench.errors import SettingsError, nearest

CASES_MAX = 100_000


class CorpusCase(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A command line of a corpus."""

    line: str
    expect: Verdict | None = None  # replaces the usual decisions of its table
    why: str = ""  # a comment, printed if the decision is wrong
    cwd: str | None = None


class ExpectedDecision(msgspec.Struct, frozen=True):
    """A case and the decisions that are correct for it."""

    case: CorpusCase
    accepted: tuple[Verdict, ...]


class _Corpus(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The tables of a corpus file."""

    stop: tuple[CorpusCase, ...] = ()
    pass_: tuple[CorpusCase, ...] = msgspec.field(default=(), name="pass")


def parse_corpus(text: str, file: str) -> list[ExpectedDecision]:
    """Parse a corpus. `file` is its name in errors.

    Raises:
        SettingsError: the text is invalid or has no lines.
    """
    try:
        corpus = msgspec.convert(tomli.loads(text), _Corpus)
    except tomli.TOMLDecodeError as error:
        raise SettingsError(f"{file}: {error}") from error
    except msgspec.ValidationError as error:
        hint = _hint(str(error)) or "; a file for `guard test` has only [[stop]] and [[pass]] tables"
        raise SettingsError(f"{file}: {error}{hint}") from error
    tables: tuple[tuple[tuple[CorpusCase, ...], tuple[Verdict, ...]], ...] = (
        (corpus.stop, ("deny", "ask")),
        (corpus.pass_, ("allow",)),
    )
    expected = [
        ExpectedDecision(case, (case.expect,) if case.expect else accepted)
        for cases, accepted in tables
        for case in cases
    ]
    if not 1 <= len(expected) <= CASES_MAX:
        raise SettingsError(f"{file}: needs 1 to {CASES_MAX} [[stop]] or [[pass]] tables, has {len(expected)}")
    return expected


def _hint(message: str) -> str:
    """Suggest a valid key or value for an error of msgspec."""
    known = ("stop", "pass", *CorpusCase.__struct_fields__, "deny", "ask", "allow", "rewrite")
    quoted = re.search(r"unknown field `([^`]+)|enum value '([^']+)", message)
    similar = nearest(quoted[1] or quoted[2], known) if quoted else None
    return f"; did you mean {similar!r}?" if similar else ""
