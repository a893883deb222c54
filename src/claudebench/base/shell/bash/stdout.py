"""The output of simple commands, for substitutions and pipes: `echo`, `printf`, `pwd`, `cat` of a heredoc."""

from __future__ import annotations

import re
from itertools import zip_longest
from typing import TYPE_CHECKING

from claudebench.base.shell.command_builder import Stdin
from claudebench.base.shell.limits import EXPANDED_CHARS_MAX
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.base.shell.quoting import decode_ansi, decode_echo

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.model import IndexRange, ShellCommand

_PRINTS_NONEMPTY = frozenset({
    "git", "basename", "dirname", "realpath", "readlink", "date", "hostname", "whoami", "id", "nproc", "wc", "uname",
})  # fmt: skip

_PRINTS_TEXT = frozenset({"echo", "printf", "cat", "which", "pwd"})
_STOP_ESCAPE = re.compile(r"\\c")
_PRINTF_FIELD = re.compile(r"%([%bs])")


def known_output(commands: Sequence[ShellCommand]) -> str | None:
    """Return the output, or None if it is not certain."""
    return printed_text(commands[0]) if len(commands) == 1 and _is_certain(commands[0]) else None


def piped_input(commands: Sequence[ShellCommand], source: IndexRange) -> Stdin:
    """Return what the next command of a pipeline reads.

    `commands` are the previous stage's commands, and `source` is the range of all earlier stages. The text is known
    only if that stage is a single command such as `echo`.
    """
    if len(commands) != 1 or commands[0].program not in _PRINTS_TEXT:
        return Stdin(None, source, unknown=True)  # no certain text
    text = printed_text(commands[0])
    return Stdin(text if _is_certain(commands[0]) else None, source, unknown=True, likely=text)


def either_output(commands: Sequence[ShellCommand]) -> tuple[str, ...]:
    """Return both outputs of `command -v X || echo Y`, of which one is printed, or nothing for other commands."""
    if len(commands) != 2:  # noqa: PLR2004 - the lookup and its fallback
        return ()
    match commands[0].words:
        case ("command", "-v", program):
            fallback = known_output(commands[1:])
            return (program, fallback.rstrip("\n")) if fallback else ()
    return ()


def likely_output(commands: Sequence[ShellCommand]) -> str:
    """Return the likely output of a substitution, with `UNKNOWN` for text that is known only at run time."""
    words = commands[-1].words if commands else ()
    if not words:
        return UNKNOWN
    if words[0] == "mktemp":
        return f"/tmp/{UNKNOWN_NONEMPTY}"  # noqa: S108
    if words[0] in ("which", "type") or words[:2] == ("command", "-v"):
        return words[-1]
    return UNKNOWN_NONEMPTY if words[0] in _PRINTS_NONEMPTY else UNKNOWN


def _is_certain(command: ShellCommand) -> bool:
    """Whether all that a command prints is known and goes to standard output, if `printed_text` knows the program."""
    if command.redirects or not command.has_certain_words or any(map(has_unknown, command.words)):
        return False
    return command.has_certain_stdin or command.program != "cat"


def printed_text(command: ShellCommand) -> str | None:
    """Return what a command prints, also if that goes to a file, or None. Unknown words stay in the text."""
    if not command.words:
        return ""
    program, *words = command.words
    if program == "echo":
        return _echo_output(words)
    if program == "printf":
        return printf_output(words)
    if program == "cat" and command.stdin is not None and set(words) <= {"-"}:
        return command.stdin
    if command.words[:-1] in (("which",), ("command", "-v")):  # the name is enough to recognise the program
        return words[-1]
    return "." if program == "pwd" or command.words == ("git", "rev-parse", "--show-toplevel") else None


def _echo_output(words: Sequence[str]) -> str | None:
    """Return what `echo` prints for these arguments, or None if an escape cuts the output short."""
    rest = list(words)
    escapes = False
    while rest and re.fullmatch(r"-[neE]+", rest[0]):
        escapes = escapes or "e" in rest[0]
        del rest[0]
    text = " ".join(rest)
    if escapes and _STOP_ESCAPE.search(text):
        return None
    return decode_echo(text) + "\n" if escapes else text + "\n"


def printf_output(words: Sequence[str]) -> str | None:
    """Fill the template as often as there are values. Only `%s`, `%b` and `%%` are supported."""
    if not words or words[0].startswith("-") or _STOP_ESCAPE.search(" ".join(words)):
        return None
    pieces = _PRINTF_FIELD.split(words[0])  # text and the letters of fields in turn
    texts = pieces[::2]
    fields = pieces[1::2]
    values = list(words[1:])
    if any("%" in text for text in texts) or len(words[0]) * len(words) > EXPANDED_CHARS_MAX:
        return None
    output: list[str] = []
    while True:
        for text, field in zip_longest(texts, fields, fillvalue=""):
            value = values.pop(0) if field in ("s", "b") and values else ""
            if field == "%":
                value = "%"
            elif field == "b":
                value = decode_echo(value)
            output += [decode_ansi(text), value]
        consumes_values = "s" in fields or "b" in fields
        if not values or not consumes_values:
            return "".join(output)
