"""Tasks in a file that the line wrote before: recipes of a `Makefile` or `justfile`, scripts of a `package.json`."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING

import msgspec

from claudebench.shell.bash.nested_shells import visit_nested_script
from claudebench.shell.bash.written_files import texts_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.shell.command_builder import CommandBuilder
    from claudebench.shell.visitor import Visitor

_MAKEFILES = ("GNUmakefile", "makefile", "Makefile")
_JUSTFILES = ("justfile", "Justfile", ".justfile")
_PACKAGE = ("package.json",)
_FILES = {
    "make": _MAKEFILES, "gmake": _MAKEFILES, "just": _JUSTFILES,
    "npm": _PACKAGE, "pnpm": _PACKAGE, "yarn": _PACKAGE, "bun": _PACKAGE,
}  # fmt: skip
_RULE = re.compile(r"([^\s:=#][^:=#]*):(?![:=])([^;#]*)(?:;(.*))?")
_ASSIGNMENT = re.compile(r"(?:export\s+)?([\w.-]+)\s*[:?+!]*=\s*(.*)")
_REFERENCE = re.compile(r"\$(?:\(([\w.-]+)\)|\{([\w.-]+)\}|(\$)|\(shell ([^()]*)\)|\([^()]*\)|\{[^{}]*\}|[^\s\w(])")
_UNKNOWN_VALUE = "$_"
_VALUE_CHARS_MAX = 512
_FILE_OPTION = re.compile(r"-[a-zA-Z]*f|--(?:make|just)?file")
_FILE_IN_WORD = re.compile(r"(?:--(?:make|just)?file=|-f)(.+)", re.DOTALL)
_OPTION_WITH_VALUE = re.compile(rf"{_FILE_OPTION.pattern}|-C|--directory|-j|--jobs")
_INSTALLS = frozenset({"install", "i", "ci", "add"})
_INSTALL_SCRIPTS = ("preinstall", "install", "postinstall", "prepare")


class _Package(msgspec.Struct):
    scripts: dict[str, str] = {}


class _Rule(msgspec.Struct):
    prerequisites: list[str]
    recipe: list[str]


def follow_tasks(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the tasks that a task runner starts, if the line wrote their file."""
    names = _FILES.get(command.name)
    if names is None:
        return
    words = [word.text for word in command.words]
    named = [value for option, value in pairwise(words) if _FILE_OPTION.fullmatch(option)]
    named += [match[1] for match in map(_FILE_IN_WORD.fullmatch, words) if match]
    tasks = [
        word
        for option, word in pairwise(words)
        if word[:1] != "-" and "=" not in word and not _OPTION_WITH_VALUE.fullmatch(option)
    ]
    settings = {name: value for name, equals, value in (word.partition("=") for word in words) if equals}
    for name in named or names:
        for text in texts_of(visitor.state.files, name):
            lines = _package_scripts(text, tasks) if names is _PACKAGE else _recipes(text, tasks, settings)
            with visitor.state.unchecked_if_uncertain(f"the tasks in {name}"):
                for line in lines:
                    visit_nested_script(visitor, line, command)


def _package_scripts(text: str, words: Sequence[str]) -> Iterator[str]:
    try:
        scripts = msgspec.json.decode(text, type=_Package).scripts
    except (msgspec.DecodeError, RecursionError):
        return
    names = {name for word in words for name in (f"pre{word}", word, f"post{word}")}
    if not words or not _INSTALLS.isdisjoint(words):
        names.update(_INSTALL_SCRIPTS)
    yield from (line for name, line in scripts.items() if name in names)


def _recipes(text: str, targets: Sequence[str], settings: dict[str, str]) -> Iterator[str]:
    """Yield the lines that make runs for these targets, or for the first one. An unknown target may be any."""
    rules, variables = _read_makefile(text, settings)
    waiting = list(targets) or [name for name in rules if not name.startswith(".")][:1]
    if not rules.keys() >= set(waiting):
        waiting = list(rules)
    done: set[str] = set()
    while waiting:
        name = waiting.pop(0)
        if name in rules and name not in done:
            done.add(name)
            waiting += rules[name].prerequisites
            yield from (_expand(line.lstrip("@-+ \t"), variables) for line in rules[name].recipe)
    yield from (call[4] for call in _REFERENCE.finditer(text) if call[4])


def _read_makefile(text: str, settings: dict[str, str]) -> tuple[dict[str, _Rule], dict[str, str]]:
    rules: dict[str, _Rule] = {}
    variables: dict[str, str] = {}
    current: list[_Rule] = []
    for line in text.replace("\\\n", " ").splitlines():
        if line[:1] in ("\t", " ") and current:
            for rule in current:
                rule.recipe.append(line)
        elif match := _RULE.match(line):
            current = [rules.setdefault(name, _Rule([], [])) for name in match[1].split()]
            for rule in current:
                rule.prerequisites += match[2].split()
                rule.recipe += [match[3]] if match[3] else []
        elif match := _ASSIGNMENT.match(line):
            variables[match[1]] = match[2]
    variables |= settings  # `make NAME=value` replaces the value in the file
    return rules, {name: _expand(value, variables) for name, value in variables.items()}


def _expand(line: str, variables: dict[str, str]) -> str:
    """Replace references to variables. The shell expands those that the file does not set."""

    def value(reference: re.Match[str]) -> str:
        name = reference[1] or reference[2]
        found = variables.get(name, f"${{{name}}}") if name else "$" if reference[3] else _UNKNOWN_VALUE
        return found if len(found) <= _VALUE_CHARS_MAX else _UNKNOWN_VALUE

    return _REFERENCE.sub(value, line)
