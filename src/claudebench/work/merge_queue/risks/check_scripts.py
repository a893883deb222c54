"""Finds the scripts that the setup and the check run, through shell scripts, package scripts and Makefiles.

The search reads the tree before the change. A change that makes the check run another script has to edit one of these.
It splits commands roughly, because Makefiles are not valid shell, and a path that does not exist does no harm.
"""

from __future__ import annotations

import posixpath
import re
from fnmatch import fnmatchcase
from itertools import dropwhile, islice, pairwise
from typing import TYPE_CHECKING, Literal, NamedTuple

from claudebench.work.git.diffs import read_blobs
from claudebench.work.merge_queue.risks.manifests import parse_manifest
from claudebench.work.merge_queue.risks.rules import INSTALL_SCRIPTS, fold_path

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git

DEPTH_MAX = 8
CALLS_MAX = 500  # at each depth
COMMANDS_MAX = 2_000  # of a script
WORDS_MAX = 50  # of a command
SCRIPT_BYTES_MAX = 200_000
RECIPE_FILES = {"make": ("GNUmakefile", "makefile", "Makefile"), "just": ("justfile", "Justfile", ".justfile")}
PACKAGE_RUNNERS = {"npm", "pnpm", "yarn", "bun", "run-s", "run-p", "npm-run-all", "concurrently", "turbo", "composer"}
DIRECTORY_OPTIONS = {"cd", "pushd", "-C", "--prefix", "--dir", "--cwd", "--directory"}
FILE_OPTIONS = {"-c", "--config", "--config-file", "--rcfile", "--require", "--import"}
INTERPRETER = re.compile(r"(ba|da|z)?sh|source|\.|python[\d.]*|node|tsx|ts-node|bun|ruby|php|perl|pwsh|run|exec")
COMMAND_PREFIX = re.compile(r"\w+=.*|-.*|\d+\w?|if|then|elif|else|do|while|env|cross-env|time|timeout|sudo|[!{]")
COMPUTED_FOLDER = re.compile(r"\$(\([^()\n]{0,99}\)|\{[^{}\n]{0,99}\}|\w+)/")
VARIABLE = re.compile(r"\$[({]?(\w+)[)}]?")
ORDINARY_TEST = re.compile(r"(^tests?|(^|/)test_[^/]*|[._](test|spec))\.(?!sh)\w+$")
SHELL_SCRIPT = re.compile(r"[^.]+|.*\.(ba|z)?sh")
MAKE_RULE = re.compile(r"^([^\s:=#][^:=\n]*)::?(?![:=])(.*)((?:\n(?:[ \t#].*|if.*|else.*|endif|$))*)", re.MULTILINE)


class ScriptCall(NamedTuple):
    """A file that a command in `directory` runs. `name` is the package script or make target; '' is the default."""

    kind: Literal["file", "package", "recipe"]
    path: str
    directory: str
    name: str = ""


class CheckScripts(NamedTuple):
    """The folded paths of the files that run, and patterns for the manifest keys of the package scripts that run."""

    paths: set[str]
    keys: list[str]


async def find_check_scripts(git: Git, tree: str, project: Project) -> CheckScripts:
    """Return what the project's commands run in a tree."""
    calls = {*_find_calls(project.setup, project.directory), *_find_calls(project.check, project.directory)}
    seen = set(calls)
    contents: dict[str, bytes] = {}
    for _ in range(DEPTH_MAX):
        names = {call: f"{tree}:{call.path}" for call in sorted(calls)[:CALLS_MAX] if _is_in_repository(call.path)}
        unread = set(names.values()) - set(contents)
        contents |= dict.fromkeys(unread, b"") | await read_blobs(git, unread, SCRIPT_BYTES_MAX)
        calls = {inner for call, name in names.items() for inner in _follow(call, contents[name])} - seen
        seen |= calls
    return CheckScripts(
        paths={fold_path(call.path) for call in seen if call.kind != "package"},
        keys=sorted({f"scripts.{call.name}" for call in seen if call.kind == "package"}),
    )


def _is_in_repository(path: str) -> bool:
    return path.isprintable() and not path.startswith(("/", ".."))


def _join(directory: str, path: str) -> str:
    return posixpath.normpath(posixpath.join(directory, path))


def _follow(call: ScriptCall, content: bytes) -> Iterator[ScriptCall]:
    """Yield the calls that a script makes in turn."""
    text = content.decode(errors="replace").replace("\\\n", " ")
    if call.kind == "package":
        yield from _follow_package_script(call, content)
    elif call.kind == "recipe":
        yield from _follow_recipe(call, text)
    elif SHELL_SCRIPT.fullmatch(posixpath.basename(call.path)):
        # A script's paths start from the working directory or from its own folder.
        yield from _find_calls(text, call.directory)
        for inner in _find_calls(text, posixpath.dirname(call.path)):
            yield inner
            yield inner._replace(directory=call.directory)


def _follow_package_script(call: ScriptCall, content: bytes) -> Iterator[ScriptCall]:
    scripts = (parse_manifest(call.path, content) or {}).get("scripts")
    if not isinstance(scripts, dict):
        return
    for name, script in scripts.items():
        if fnmatchcase(name, call.name):
            for command in script if isinstance(script, list) else [script]:
                # Composer calls another script as `@name`.
                yield from _find_calls(re.sub(r"^@", "composer ", str(command)), call.directory)


def _follow_recipe(call: ScriptCall, text: str) -> Iterator[ScriptCall]:
    variables = dict(re.findall(r"(?m)^(\w+)[ \t]*[:?]?=[ \t]*(.{0,200})", text))
    text = VARIABLE.sub(lambda use: variables.get(use[1], use[0]), text)[:SCRIPT_BYTES_MAX]
    for included in re.findall(r"(?m)^-?(?:include|import) (.+)", text):
        for path in included.split():
            yield call._replace(path=_join(call.directory, path.strip("'\"")))
    rules = [rule for rule in MAKE_RULE.findall(text) if not rule[0].startswith(".")]
    for number, (targets, prerequisites, recipe) in enumerate(rules):
        is_default = number == 0 and not call.name
        if is_default or call.name in targets.split():
            for name in prerequisites.partition("#")[0].split():
                yield call._replace(name=name)
            for line in recipe.split("\n"):  # each line has its own shell
                yield from _find_calls(line.lstrip(" \t@+-"), call.directory)


def _split_commands(text: str) -> Iterator[list[str]]:
    text = re.sub(r"(?m)(^|\s)#.*|['\"]", "", text)  # comments and quotes
    text = COMPUTED_FOLDER.sub("./", text)
    text = VARIABLE.sub(lambda use: use[1].lower(), text)  # `$(MAKE)` and `$PYTHON` are named after their programs
    text = re.sub(r"(\s--[-\w]+)=", r"\1 ", text)
    for command in re.split(r"[\n;&|()`]", text):
        if words := list(dropwhile(COMMAND_PREFIX.fullmatch, command.split())):
            yield words[:WORDS_MAX]


def _find_calls(text: str, start: str) -> Iterator[ScriptCall]:
    """Yield the calls of shell commands that begin in the directory `start`."""
    current = start
    for words in islice(_split_commands(text), COMMANDS_MAX):
        named = [_join(current, value) for option, value in pairwise(words) if option in DIRECTORY_OPTIONS]
        # A `cd` may have ended with its subshell, so the first directory remains possible.
        for directory in named or {start, current}:
            yield from _find_runner_calls(words, directory)
            for path in _find_executed_files(words):
                if not ORDINARY_TEST.search(path):
                    yield ScriptCall("file", _join(directory, path), directory)
        if named and words[0] in DIRECTORY_OPTIONS:
            current = named[0]


def _find_executed_files(words: list[str]) -> Iterator[str]:
    """Yield the files that a command runs or takes settings from, but not the files that it only checks."""
    if "/" in words[0] or words[0].endswith(".sh"):
        yield words[0]
    for option, value in pairwise(words):
        if option in FILE_OPTIONS and not value.endswith((".c", ".cc", ".cpp")):  # a compiler's `-c` takes a source
            yield value
        elif option == "-m":
            module = value.replace(".", "/")
            yield from (f"{module}.py", f"{module}/__main__.py")
    for program, argument in pairwise(word for word in words if not word.startswith("-")):
        if INTERPRETER.fullmatch(posixpath.basename(program)):
            yield argument


def _find_runner_calls(words: list[str], directory: str) -> Iterator[ScriptCall]:
    """Yield the make targets and package scripts that a command names."""
    for position, program in enumerate(words):
        arguments = list(pairwise(words[position:]))
        names = [word for before, word in arguments if word[0] != "-" and before not in {*DIRECTORY_OPTIONS, "-f"}]
        if program in RECIPE_FILES:
            files = [value for option, value in arguments if option == "-f"] or RECIPE_FILES[program]
            targets = [name for name in names if "=" not in name] or [""]
            for file in files:
                yield from (ScriptCall("recipe", _join(directory, file), directory, target) for target in targets)
        elif program in PACKAGE_RUNNERS:
            manifest = _join(directory, "composer.json" if program == "composer" else "package.json")
            if not names or names[0] in {"ci", "i", "install"}:
                names = [*INSTALL_SCRIPTS, "post-install-cmd"]
            for name in names:
                for prefix in ("", "pre", "post"):
                    yield ScriptCall("package", manifest, directory, prefix + name.removeprefix("npm:"))
