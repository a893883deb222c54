"""A simple command while its words, redirections and wrappers are being collected."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from claudebench.base.shell.model import EMPTY_RANGE, IndexRange, Redirect, TextSpan

if TYPE_CHECKING:
    from collections.abc import Iterable


class Stdin(msgspec.Struct, frozen=True, gc=False):
    """What is known about a command's standard input."""

    text: str | None = None  # None if it is not certain
    source: IndexRange = EMPTY_RANGE  # the commands whose output is read
    unknown: bool = False  # whether there is input although `text` is None
    file: str = ""  # the file that is read
    likely: str | None = None  # a text that is not certain, with `UNKNOWN` for parts that are known only at run time

    @property
    def likely_text(self) -> str | None:
        return self.likely if self.text is None else self.text


class ExpandedWord(msgspec.Struct, frozen=True, gc=False):
    """One word of a command after expansion and quote removal."""

    text: str
    start: int = 0  # in the line; negative if the line does not have the word as it is
    sure: bool = True  # False if the text is only likely
    substitutions: IndexRange = EMPTY_RANGE  # the commands whose output is in the word


def substitutions_of(words: Iterable[ExpandedWord]) -> tuple[IndexRange, ...]:
    """Return the index ranges of the recorded commands whose output is in these words, as with `$(...)`."""
    return tuple([word.substitutions for word in words if word.substitutions != EMPTY_RANGE])


class CommandBuilder(msgspec.Struct):
    """A command under construction. Fields that `ShellCommand` also has are described there."""

    words: list[ExpandedWord] = []
    assignments: list[tuple[str, str]] = []
    redirects: list[Redirect] = []
    stdin: Stdin | None = None
    wrappers: tuple[str, ...] = ()
    wrapper_spans: tuple[tuple[str, TextSpan | None], ...] = ()
    substitutions: IndexRange = EMPTY_RANGE
    value_sources: tuple[IndexRange, ...] = ()
    environment: tuple[tuple[str, str], ...] | None = ()  # set by its wrappers; None: variables are not inherited
    open_ended: bool = False  # unknown words follow
    has_data_only: bool = False  # the unknown text in its words has no shell syntax
    unknown_variables: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.words[0].text.rpartition("/")[2]

    def without_input(self) -> CommandBuilder:
        """Return a copy that reads nothing. With `stdin=None`, it would inherit the shell's input."""
        return replace(self, stdin=Stdin())
