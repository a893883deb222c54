"""`find`: every `-exec` is a command.

`{}` is replaced by the start path, or by an unknown name below it if the expression selects files.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.unwrap import follow_wrapped_command
from claudebench.base.shell.model import UNKNOWN, Redirect, has_unknown

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord
    from claudebench.base.shell.visitor import Visitor

_EXEC_ACTIONS = frozenset({"-exec", "-execdir", "-ok", "-okdir"})
_WRITE_ACTIONS = frozenset({"-fprint", "-fprint0", "-fprintf", "-fls"})
_FILTERS = re.compile(  # `! -name` keeps some files and selects all others
    r"(?<!!)(?<!-not) -(i?l?name|i?path|i?regex|wholename|x?type l|inum|samefile)\b"
    r"| -([acm]time|[acm]min|newer\w*|empty|size|user|group|perm)\b"
)


def find(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow the commands of `find -exec`, and record the files that actions such as `-fprint` write."""
    texts = [word.text for word in command.words]
    paths = _found_paths(texts)
    find_index = len(visitor.state.commands) - 1  # the command itself
    index = 0
    while index < len(texts):
        action = texts[index].replace(UNKNOWN, "")  # an unset variable is empty
        index += 1
        if action in _WRITE_ACTIONS:
            recorded = visitor.state.commands[find_index]
            written = Redirect(">", "".join(texts[index : index + 1]))
            visitor.state.commands[find_index] = replace(recorded, redirects=(*recorded.redirects, written))
        if action not in _EXEC_ACTIONS:
            continue
        end = next((i for i in range(index, len(texts)) if texts[i] in (";", "+")), len(texts))
        for path in paths:
            words = [
                command.words[i] if i == index else _insert_path(command.words[i], path) for i in range(index, end)
            ]
            if words and words[0].text == "{}":
                words[0] = replace(words[0], text=path)
            follow_wrapped_command(visitor, command, words, "find")
        index = end


def _insert_path(word: ExpandedWord, path: str) -> ExpandedWord:
    """Insert a path into a word. Inside longer words, such as shell code, only a known path is inserted."""
    if word.text == "{}":
        return replace(word, text=path, sure=False)
    if "{}" in word.text and not has_unknown(path):
        return replace(word, text=word.text.replace("{}", path))
    return word


def _found_paths(texts: Sequence[str]) -> list[str]:
    """Return the paths that stand in for `{}`: the start paths, or a name below each if the search is filtered."""
    start_paths = start_paths_of(texts)
    starts_at_root = any(start.startswith("/") and start.rstrip("/.*") == "" for start in start_paths)
    selects_some_files = is_filtered(texts) and not starts_at_root
    return [f"{start.rstrip('/')}/{{}}" for start in start_paths] if selects_some_files else start_paths


def is_filtered(texts: Sequence[str]) -> bool:
    """Whether the words of a `find` select some of the files below its start paths."""
    return _FILTERS.search(" ".join(text for text in texts if " " not in text)) is not None


def start_paths_of(texts: Sequence[str]) -> list[str]:
    """Return the directories that a `find` searches, which is `.` if it names none."""
    start_paths: list[str] = []
    for text in texts[1:]:
        if text in ("-L", "-H", "-P"):
            continue
        if text.startswith(("-", "(", "!")):
            break
        start_paths.append(text)
    return start_paths or ["."]
