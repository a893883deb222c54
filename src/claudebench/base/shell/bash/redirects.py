"""Redirections: files, here-strings and heredocs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.base.shell.bash.words import expand_unsplit, expand_word
from claudebench.base.shell.command_builder import CommandBuilder, Stdin
from claudebench.base.shell.model import EMPTY_RANGE, Redirect

if TYPE_CHECKING:
    from claudebench.base.shell.syntax.nodes import ShellRedirection
    from claudebench.base.shell.visitor import Visitor


def add_redirect(visitor: Visitor, node: ShellRedirection, command: CommandBuilder) -> None:
    """Expand a redirection, and add it to the command's redirects or make it the command's input."""
    operator = node.operator
    is_stdin = node.descriptor.strip("0") == ""
    if operator.startswith("<<"):
        # A here-document or here-string: the target is the input text itself.
        word = expand_unsplit(visitor, node.target)
        text = f"{word.text}\n" if operator == "<<<" else word.text
        if is_stdin:
            command.stdin = Stdin(text if word.sure else None, word.substitutions, unknown=not word.sure, likely=text)
        return
    # `source` will be the commands that run inside the target, as in `< <(ls)`.
    first = len(visitor.state.commands)
    targets = [word.text for word in expand_word(visitor, node.target)]
    command.redirects += [Redirect(operator, target) for target in targets]
    source = visitor.state.commands_since(first)
    if is_stdin and operator[0] == "<":
        file = targets[-1] if operator == "<" and source == EMPTY_RANGE and targets else ""
        is_descriptor = operator == "<&" or file.startswith("/dev/fd/")
        command.stdin = Stdin(source=source, unknown=source != EMPTY_RANGE or is_descriptor, file=file)
