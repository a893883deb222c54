"""Tasks in a file whose text is known: recipes of a `Makefile` or `justfile`, scripts of a `package.json`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.shell.bash.nested_shells import visit_nested_script
from claudebench.base.shell.bash.written_files import earlier_scripts, texts_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.visitor import Visitor

_MAKEFILES = ("GNUmakefile", "makefile", "Makefile")
_JUSTFILES = ("justfile", "Justfile", ".justfile")
_PACKAGE = ("package.json",)
_FILES = {
    "make": _MAKEFILES, "gmake": _MAKEFILES, "just": _JUSTFILES,
    "npm": _PACKAGE, "pnpm": _PACKAGE, "yarn": _PACKAGE, "bun": _PACKAGE,
}  # fmt: skip
TASK_RUNNERS = frozenset(_FILES)
# These options select the tasks of another folder, or run nothing.
_SKIPS_LOCAL_TASKS = re.compile(
    r"-[nCFw].*|--(dry-run|list|dir|directory|prefix|cwd|filter|workspaces?)(=.*)?|workspace"
)
_RULE = re.compile(r"(?P<targets>[^\s:=#][^:=#]*):(?![:=])(?P<prerequisites>[^;#]*)(?:;(?P<recipe>.*))?")
_ASSIGNMENT = re.compile(r"(?:export\s+)?(?P<name>[\w.-]+)\s*[:?+!]*=\s*(?P<value>.*)")
_REFERENCE = re.compile(
    r"\$(?:\((?P<name>[\w.-]+)\)|\{(?P<braced_name>[\w.-]+)\}|(?P<dollar>\$)|\(shell (?P<shell_code>[^()]*)\)"
    r"|\([^()]*\)|\{[^{}]*\}|[^\s\w(])"  # other functions, and automatic variables such as `$@`
)
_UNKNOWN_VALUE = "$_"  # a shell variable whose value the parser does not know
_VALUE_CHARS_MAX = 512
_FILE_OPTION = re.compile(r"-[a-zA-Z]*f|--(?:make|just)?file")
_FILE_IN_WORD = re.compile(r"(?:--(?:make|just)?file=|-f)(.+)", re.DOTALL)
_OPTION_WITH_VALUE = re.compile(rf"{_FILE_OPTION.pattern}|-C|--directory|-j|--jobs")
_INSTALLS = frozenset({"install", "i", "ci", "add"})
_INSTALL_SCRIPTS = ("preinstall", "install", "postinstall", "prepare")


class _Package(msgspec.Struct):
    """The part of a `package.json` that defines scripts."""

    scripts: dict[str, str] = {}


class _Rule(msgspec.Struct):
    """The prerequisites and recipe lines of one make target."""

    prerequisites: list[str]
    recipe: list[str]


class _RunnerCall(msgspec.Struct):
    """What the command line of a task runner selects."""

    files: Sequence[str]
    tasks: list[str]
    settings: dict[str, str]  # from `NAME=value` arguments
    is_package: bool  # the tasks are scripts in a `package.json`
    skips_local_tasks: bool


def follow_tasks(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the tasks that a task runner starts, if the line wrote their file or `find_scripts` provides it."""
    if command.name not in _FILES:
        return
    call = _read_runner_call(command)
    for name in call.files:
        for text in _find_texts(visitor, name, call):
            lines = _package_scripts(text, call.tasks) if call.is_package else _recipes(text, call.tasks, call.settings)
            with visitor.state.unchecked_if_uncertain(f"the tasks in {name}"):
                for line in lines:
                    visit_nested_script(visitor, line, command)


def _read_runner_call(command: CommandBuilder) -> _RunnerCall:
    default_files = _FILES[command.name]
    words = [word.text for word in command.words]
    named_files = [value for option, value in pairwise(words) if _FILE_OPTION.fullmatch(option)]
    named_files += [match[1] for match in map(_FILE_IN_WORD.fullmatch, words) if match]
    tasks = [
        word
        for option, word in pairwise(words)
        if word[:1] != "-" and "=" not in word and not _OPTION_WITH_VALUE.fullmatch(option)
    ]
    assignments = (word.partition("=") for word in words)
    return _RunnerCall(
        files=named_files or default_files,
        tasks=tasks,
        settings={name: value for name, equals, value in assignments if equals},
        is_package=default_files is _PACKAGE,
        skips_local_tasks=any(map(_SKIPS_LOCAL_TASKS.fullmatch, words)),
    )


def _find_texts(visitor: Visitor, name: str, call: _RunnerCall) -> Sequence[str]:
    """Return the possible texts of a task file: those that the line wrote, or else those that existed before."""
    written = texts_of(visitor.state.files, name)
    if written or call.skips_local_tasks:
        return written
    earlier = [text for _, text in earlier_scripts(visitor, name)]
    if call.is_package:
        return earlier
    # An unknown target would stand for all of the project's recipes.
    return [text for text in earlier if _defines_targets(text, call)]


def _defines_targets(makefile: str, call: _RunnerCall) -> bool:
    rules, _ = _read_makefile(makefile, call.settings)
    return rules.keys() >= set(call.tasks)


def _package_scripts(text: str, words: Sequence[str]) -> Iterator[str]:
    """Yield the `package.json` scripts that these operands run, including their `pre` and `post` hooks."""
    try:
        scripts = msgspec.json.decode(text, type=_Package).scripts
    except (msgspec.DecodeError, RecursionError):
        return
    names = {name for word in words for name in (f"pre{word}", word, f"post{word}")}
    if not words or not _INSTALLS.isdisjoint(words):
        names.update(_INSTALL_SCRIPTS)
    yield from (line for name, line in scripts.items() if name in names)


def _recipes(text: str, targets: Sequence[str], settings: dict[str, str]) -> Iterator[str]:
    """Yield the lines that make runs for these targets, by default the first one, and the file's `$(shell ...)` code.

    If a target is not in the file, all recipes are yielded. `settings` are the command line's `NAME=value` arguments.
    """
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
    yield from (call["shell_code"] for call in _REFERENCE.finditer(text) if call["shell_code"])


def _read_makefile(text: str, settings: dict[str, str]) -> tuple[dict[str, _Rule], dict[str, str]]:
    """Return a makefile's rules by target, and its variables. `settings` come from the command line."""
    rules: dict[str, _Rule] = {}
    variables: dict[str, str] = {}
    current: list[_Rule] = []
    for line in text.replace("\\\n", " ").splitlines():
        if line[:1] in ("\t", " ") and current:
            for rule in current:
                rule.recipe.append(line)
        elif match := _RULE.match(line):
            current = [rules.setdefault(name, _Rule([], [])) for name in match["targets"].split()]
            for rule in current:
                rule.prerequisites += match["prerequisites"].split()
                if match["recipe"]:
                    rule.recipe.append(match["recipe"])
        elif match := _ASSIGNMENT.match(line):
            variables[match["name"]] = match["value"]
    variables |= settings  # `make NAME=value` replaces the value in the file
    return rules, {name: _expand(value, variables) for name, value in variables.items()}


def _expand(line: str, variables: dict[str, str]) -> str:
    """Replace references to variables. The shell expands those that the file does not set."""

    def value(reference: re.Match[str]) -> str:
        """Return the replacement for one reference. A variable that the file does not set becomes `${NAME}`."""
        name = reference["name"] or reference["braced_name"]
        if not name:
            return "$" if reference["dollar"] else _UNKNOWN_VALUE
        text = variables.get(name, f"${{{name}}}")
        return text if len(text) <= _VALUE_CHARS_MAX else _UNKNOWN_VALUE

    return _REFERENCE.sub(value, line)
