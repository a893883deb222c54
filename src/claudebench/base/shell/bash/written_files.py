"""Files that a line writes before it runs them, as in `echo 'rm -rf ~' > a.sh; sh a.sh`.

Files are compared by name without directory, because the parser does not know where the line starts. A file keeps
every text that it was given, because a write may not have run.
"""

from __future__ import annotations

import re
from posixpath import normpath, splitext
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.stdout import printed_text
from claudebench.base.shell.limits import LINE_BYTES_MAX, WRITTEN_FILES_MAX, WRITTEN_TEXTS_MAX
from claudebench.base.shell.model import UNKNOWN, WrittenFile, has_unknown, resolve_directory

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.model import Redirect, ShellCommand
    from claudebench.base.shell.visitor import ParseState, Visitor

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
    """Record the commands' output as the content of the files that it is redirected to."""
    written = [redirect for redirect in redirects if redirect.writes and not redirect.target.startswith("/dev/")]
    written = [
        redirect for redirect in written if redirect.operator != ">&" or not has_unknown(redirect.target)
    ]  # `>&$fd` names a descriptor
    if not written:
        return
    copied = [word for command in commands if command.program == "cat" for word in command.words[1:]]
    printed = [printed_text(command) for command in commands]
    text = None
    if None not in printed:
        # `remove_marks` turned a quoted `~` into `./~`. In the file it has no quotes.
        text = "".join(filter(None, printed)).replace("./~", "~")
    for redirect in written:
        write_file(state, redirect.target, text, appends=">>" in redirect.operator)
        _file(state, redirect.target).originals += copied


def write_file(state: ParseState, path: str, text: str | None, *, appends: bool = False) -> None:
    """Add a possible content to a tracked file. None stands for unknown text. Nothing is written to disk."""
    file = _file(state, path)
    text = UNKNOWN if text is None else text
    if not appends:
        directory = state.commands[-1].directory if state.commands else ""
        file.replaced_paths.add(normpath(resolve_directory(directory, path)))
    if appends and file.texts:
        file.texts = [before + text for before in file.texts]
    elif text not in file.texts:
        file.texts = [*filter(None, file.texts), text]
    if len(file.texts) > WRITTEN_TEXTS_MAX or sum(map(len, file.texts)) > LINE_BYTES_MAX:
        file.texts = [UNKNOWN]


def _file(state: ParseState, path: str) -> WrittenFile:
    """Return the record of a written file, creating it if necessary."""
    name = name_of(path)
    if len(state.files) >= WRITTEN_FILES_MAX and name not in state.files:
        state.mark_uncertain("it writes too many files")
        return WrittenFile()
    return state.files.setdefault(name, WrittenFile())


def texts_of(files: dict[str, WrittenFile], path: str) -> list[str]:
    """Return every text that the line may have written into a file. The path may contain globs."""
    return list(dict.fromkeys(text for file in _matching(files, path) for text in file.texts))


def earlier_scripts(visitor: Visitor, path: str) -> list[tuple[str, str]]:
    """Return the names and texts of the scripts that a path means and that were written before this line."""
    state = visitor.state
    if not state.find_scripts:
        return []
    file = state.files.get(name_of(path), WrittenFile())
    is_replaced = normpath(resolve_directory(visitor.scope.directory, path)) in file.replaced_paths
    paths = file.originals if is_replaced else [path, *file.originals]
    return [script for source in paths for script in state.find_scripts(source, visitor.scope.directory)]


def _matching(files: dict[str, WrittenFile], path: str) -> Iterable[WrittenFile]:
    """Return the files with this name, and those that they are copies of."""
    if not files:
        return ()
    matches: dict[str, WrittenFile] = {}
    names = [name_of(path)]
    while names:
        pattern = names.pop()
        suffix = _UNKNOWN_NAME.split(pattern)[-1]  # a glob is compared only by the text after its last wildcard
        candidates = {pattern} if suffix == pattern else {name for name in files if name.endswith(suffix)}
        for name in candidates & (files.keys() - matches.keys()):
            matches[name] = files[name]
            names += map(name_of, files[name].originals)
    return matches.values()


def interpreters_of(files: dict[str, WrittenFile], path: str) -> set[tuple[str, ...]]:
    """Return the interpreter of each text of a program, with its options."""
    default = _INTERPRETERS.get(splitext(path)[1], "sh")
    return {interpreter_of(text) or (default,) for text in texts_of(files, path)}


def interpreter_of(text: str) -> tuple[str, ...]:
    """Return the interpreter and options in a script's `#!` line, without `env`."""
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
        return  # the path is itself an original; as a glob, it could match its own copy endlessly
    for file in _matching(files, path):
        for original in file.originals:
            is_directory = original[-1:] == "/"
            if not is_directory and name_of(original) not in files:
                yield original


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
    """Record the input of `tee` as the content of its files."""
    stdin = visitor.stdin_of(command)
    words = [word.text for word in command.words[1:]]
    appends = any(word in ("-a", "--append") for word in words)
    for word in words:
        if not word.startswith("-"):
            write_file(visitor.state, word, stdin.likely_text, appends=appends)


def write_with_dd(visitor: Visitor, command: CommandBuilder) -> None:
    """Record the standard input of `dd` as the content of its `of=` file."""
    for word in command.words:
        if word.text.startswith("of="):
            write_file(visitor.state, word.text[3:], visitor.stdin_of(command).likely_text)


def copy(visitor: Visitor, command: CommandBuilder) -> None:
    """Record that `cp`, `mv`, `ln` or `install` gives a file another name."""
    operands = [word.text for word in command.words[1:] if not word.text.startswith("-")]
    if len(operands) < 2:  # noqa: PLR2004 - source and destination
        return
    source = operands[-2]
    destination = operands[-1]
    if command.name == "ln" and destination.endswith("/"):  # the link is inside this folder, and has its source's name
        _file(visitor.state, source).target = resolve_directory(destination.rstrip("/"), source)
    elif name_of(destination) != name_of(source):
        file = _file(visitor.state, destination)
        file.originals.append(source)
        file.target = source if command.name == "ln" else ""


def change_mode(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `chmod`. Any mode is assumed to make a written file executable."""
    for word in command.words[1:]:
        if file := visitor.state.files.get(name_of(word.text)):
            file.executable = True
