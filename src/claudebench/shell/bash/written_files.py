"""Files that a line writes before it runs them, as in `echo 'rm -rf ~' > a.sh; sh a.sh`.

Files are compared by name without directory, because the parser does not know where the line starts. A file keeps
every text that it was given, because a write may not have run.
"""

from __future__ import annotations

import re
from posixpath import splitext
from typing import TYPE_CHECKING

from claudebench.shell.bash.stdout import printed_text
from claudebench.shell.limits import LINE_BYTES_MAX, WRITTEN_FILES_MAX, WRITTEN_TEXTS_MAX
from claudebench.shell.model import UNKNOWN, WrittenFile, has_unknown

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.shell.command_builder import CommandBuilder
    from claudebench.shell.model import Redirect, ShellCommand
    from claudebench.shell.visitor import ParseState, Visitor

_UNKNOWN_NAME = re.compile(r"[*?\[\]{}]")  # globs, and the `{}` of `find -exec`
_SHEBANG = re.compile(r"#![ \t]*([^\n]+)")
_INTERPRETERS = {
    ".ps1": "pwsh",
    ".py": "python3",
    ".js": "node",
    ".mjs": "node",
    ".ts": "tsx",
    ".rb": "ruby",
    ".pl": "perl",
    ".php": "php",
    ".fish": "fish",
    ".nu": "nu",
    ".bat": "cmd",
    ".cmd": "cmd",
}


def name_of(path: str) -> str:
    return path.rstrip("/").rpartition("/")[2]


def note_output(state: ParseState, redirects: Iterable[Redirect], commands: Sequence[ShellCommand]) -> None:
    """Note what commands print into the files of redirections."""
    written = [r for r in redirects if r.writes and not r.target.startswith("/dev/")]
    written = [r for r in written if r.operator != ">&" or not has_unknown(r.target)]  # `>&$fd` names a descriptor
    if not written:
        return
    copied = [word for command in commands if command.program == "cat" for word in command.words[1:]]
    printed = [printed_text(command) for command in commands]
    text = None if None in printed else "".join(filter(None, printed)).replace("./~", "~")  # see `remove_marks`
    for redirect in written:
        write_file(state, redirect.target, text, appends=">>" in redirect.operator)
        _file(state, redirect.target).originals += copied


def write_file(state: ParseState, path: str, text: str | None, *, appends: bool = False) -> None:
    file = _file(state, path)
    text = UNKNOWN if text is None else text
    if appends and file.texts:
        file.texts = [before + text for before in file.texts]
    elif text not in file.texts:
        file.texts = [*filter(None, file.texts), text]
    if len(file.texts) > WRITTEN_TEXTS_MAX or sum(map(len, file.texts)) > LINE_BYTES_MAX:
        file.texts = [UNKNOWN]


def _file(state: ParseState, path: str) -> WrittenFile:
    name = name_of(path)
    if len(state.files) >= WRITTEN_FILES_MAX and name not in state.files:
        state.mark_uncertain("it writes too many files")
        return WrittenFile()
    return state.files.setdefault(name, WrittenFile())


def texts_of(files: dict[str, WrittenFile], path: str) -> list[str]:
    """Return every text that the line may have written into a file. The path may contain globs."""
    return list(dict.fromkeys(text for file in _matching(files, path) for text in file.texts))


def _matching(files: dict[str, WrittenFile], path: str) -> Iterable[WrittenFile]:
    """Return the files with this name, and those that they are copies of."""
    if not files:
        return ()
    found: dict[str, WrittenFile] = {}
    names = [name_of(path)]
    while names:
        pattern = names.pop()
        end = _UNKNOWN_NAME.split(pattern)[-1]
        matching = {pattern} if end == pattern else {name for name in files if name.endswith(end)}
        for name in matching & files.keys() - found.keys():
            found[name] = files[name]
            names += map(name_of, files[name].originals)
    return found.values()


def interpreters_of(files: dict[str, WrittenFile], path: str) -> set[tuple[str, ...]]:
    """Return the interpreter of each text of a program, with its options."""
    default = _INTERPRETERS.get(splitext(path)[1], "sh")
    return {_interpreter(text) or (default,) for text in texts_of(files, path)}


def _interpreter(text: str) -> tuple[str, ...]:
    line = _SHEBANG.match(text)
    words = line[1].split() if line else []
    if words and name_of(words[0]) == "env":
        words = [word for word in words[1:] if word != "-S"]
    return tuple(words)


def is_program(files: dict[str, WrittenFile], name: str) -> bool:
    """Whether a program name means a written file: a path, `uv run a.py`, or an executable file found in `PATH`."""
    if "/" in name or ("." in name and splitext(name)[1] in _INTERPRETERS):
        return True
    return name in files and (files[name].executable or bool(files[name].originals))


def originals_of(files: dict[str, WrittenFile], path: str) -> Iterator[str]:
    """Yield the programs that a program is a copy of, or a link to."""
    if any(path in file.originals for file in files.values()):
        return  # it is such a program itself; as a glob, it could match its own copy again
    for file in _matching(files, path):
        yield from (each for each in file.originals if each[-1:] != "/" and name_of(each) not in files)


def resolve_link(files: dict[str, WrittenFile], path: str) -> str:
    """Return `link/x` as a path below the target of a link that the line created. Other paths stay."""
    if "/" not in path:
        return path
    parts = path.split("/")
    for index, part in enumerate(parts[:-1], 1):
        if part in files and files[part].target:
            return "/".join([files[part].target.rstrip("/"), *parts[index:]])
    return path


def tee(visitor: Visitor, command: CommandBuilder) -> None:
    stdin = visitor.stdin_of(command)
    words = [word.text for word in command.words[1:]]
    appends = any(word in ("-a", "--append") for word in words)
    for word in words:
        if not word.startswith("-"):
            write_file(visitor.state, word, stdin.likely_text, appends=appends)


def write_with_dd(visitor: Visitor, command: CommandBuilder) -> None:
    for word in command.words:
        if word.text.startswith("of="):
            write_file(visitor.state, word.text[3:], visitor.stdin_of(command).likely_text)


def copy(visitor: Visitor, command: CommandBuilder) -> None:
    """`cp`, `mv`, `ln` and `install`. Files that keep their name need no note."""
    operands = [word.text for word in command.words[1:] if not word.text.startswith("-")]
    if len(operands) >= 2 and name_of(operands[-1]) != name_of(operands[-2]):  # noqa: PLR2004 - source and target
        file = _file(visitor.state, operands[-1])
        file.originals.append(operands[-2])
        file.target = operands[-2] if command.name == "ln" else ""


def change_mode(visitor: Visitor, command: CommandBuilder) -> None:
    for word in command.words[1:]:
        if file := visitor.state.files.get(name_of(word.text)):
            file.executable = True
