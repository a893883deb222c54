"""Splits the arguments of a command into options and operands."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from claudebench.guard.facts.value_options import value_options

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

ABBREVIATION_MIN = 5  # characters: "--rec" may stand for --recursive, "--r" is too short
SHORT_LENGTH = 2  # a dash and a letter
_RUNNERS = frozenset({"sudo", "doas", "ssh", "autossh"})  # later options belong to the command that they run


class Arguments(msgspec.Struct):
    """The arguments of a command."""

    options: set[str]  # as written, without "=value", and each short one: "-rf", "-r" and "-f"
    operands: list[str]

    def has(self, flag: str, *, abbreviated: bool) -> bool:
        """Whether an option is present. `abbreviated` accepts the beginning of a long option."""
        return flag in self.options or (abbreviated and self.has_any_abbreviated((flag,)))

    def has_any_abbreviated(self, flags: Iterable[str]) -> bool:
        """Whether the beginning of one of these options is present, if it is a long option."""
        written = [option for option in self.options if option[:2] == "--" and len(option) >= ABBREVIATION_MIN]
        return bool(written) and any(flag.startswith(option) for flag in flags for option in written)


def arguments_of(program: str, words: Sequence[str]) -> Arguments:
    """Split the arguments of a program, whose `value_options` are known."""
    return read_arguments(words, value_options(program, words), options_first=program in _RUNNERS)


def read_arguments(words: Sequence[str], values: Sequence[str], *, options_first: bool = False) -> Arguments:
    """Split the arguments of a command.

    Args:
        words: the program and its arguments.
        values: options that take the next word as their value.
        options_first: everything from the first operand on is an operand.
    """
    found = Arguments(set(), [])
    remaining = iter(words[1:])
    for word in remaining:
        if word == "--":
            found.operands += remaining
        elif word[:1] != "-" or word == "-":
            found.operands.append(word)
            if options_first:
                found.operands += remaining
        elif _add_option(word, values, found):
            next(remaining, None)
    return found


def _add_option(word: str, values: Sequence[str], found: Arguments) -> bool:
    """Add an option, or several short ones in one word. Return whether the next word is its value."""
    found.options.add(word.partition("=")[0])
    if word[:2] == "--" or word in values or len(word) == SHORT_LENGTH:
        return word in values
    for index, letter in enumerate(word[1:], 2):
        found.options.add(f"-{letter}")
        if f"-{letter}" in values:  # the rest of the word is its value
            return index == len(word)
    return False
