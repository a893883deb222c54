"""Finds the paths that a command is known to write. Undo takes them as evidence that a change is the agent's.

`changed_files.py` errs towards too many paths, which protects other agents. This module errs towards too few, because
an undo reverts these paths without a further question. It does not read the disk, so decisions stay cacheable.
"""

from __future__ import annotations

import re
from itertools import pairwise
from posixpath import basename, join
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.guard.facts.argv import read_arguments
from claudebench.agents.guard.facts.changed_files import named_changes, sources_and_target

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.base.shell import ShellCommand

_NODE_MANAGERS = {
    "npm": "package-lock.json",
    "pnpm": "pnpm-lock.yaml",
    "yarn": "yarn.lock",
    "bun": "bun.lock*",
}
# Package manager -> (lock file, manifest).
_PACKAGE_FILES = {
    **{program: (lock_file, "package.json") for program, lock_file in _NODE_MANAGERS.items()},
    **{program: (f"{program}.lock", "pyproject.toml") for program in ("uv", "poetry", "pdm")},
    "pipenv": ("Pipfile.lock", "Pipfile"),
    "cargo": ("Cargo.lock", "Cargo.toml"),
    "go": ("go.sum", "go.mod"),
    "bundle": ("Gemfile.lock", "Gemfile"),
    "composer": ("composer.lock", "composer.json"),
}
# A tool and its verb -> the migrations that it generates. One that outlives the undo of its model breaks the project.
_MIGRATION_FILES = {
    ("manage.py", "makemigrations"): "**/migrations/[0-9]*.py",
    ("alembic", "revision"): "**/versions/*.py",
    ("prisma", "migrate"): "**/migrations/*/migration.sql",
}
_SYNC_VERBS = frozenset({"install", "i", "sync", "lock", "dedupe", "audit"})
_MANIFEST_VERBS = frozenset({
    "add", "remove", "rm", "uninstall", "update", "upgrade", "up", "init", "get", "mod", "require", "version", "pkg",
})  # fmt: skip
_LOCK_ON_EVERY_RUN = frozenset({"cargo", "uv"})
# Matches formatters, and the scripts and targets that usually run them, as in `npm run format` or `make fmt`.
_FORMATTER = re.compile(r"(fmt|\b(format|prettier|black|isort|yapf|autopep8|goimports|pre-commit|fix))(:|$)")
_FORMATTER_WORDS_MAX = 4  # as in `uv run ruff format`
# After one of these words, `format` or `fix` is mere text, as in `pytest -k format`.
_ONLY_MENTIONS = frozenset({"git", "gh", "grep", "rg", "echo", "test", "pytest", "jest", "vitest"})


class ExpectedWrite(NamedTuple):
    """A glob as a command names it. A final `/**` stands for a path and everything below it."""

    glob: str
    can_create: bool = True  # if False, a new file that matches the glob is somebody else's


def is_formatter(command: ShellCommand) -> bool:
    """Return whether a command probably formats code."""
    for word in command.words[:_FORMATTER_WORDS_MAX]:
        if word in _ONLY_MENTIONS:
            return False
        if not word.startswith("-") and _FORMATTER.search(word):
            return True
    return "--fix" in command.words


def find_expected_writes(command: ShellCommand) -> Iterator[ExpectedWrite]:
    """Yield the paths that a command writes or deletes, relative to its directory."""
    for redirect in command.redirects:
        if redirect.writes and not redirect.target.startswith("/dev/"):
            yield ExpectedWrite(redirect.target)
    yield from _generated_migrations(command)
    program = command.program
    if program in _PACKAGE_FILES:
        yield from _written_by_package_manager(command)
    elif program in ("touch", "mkdir"):
        yield from map(ExpectedWrite, read_arguments(command.words, ("-m", "-r", "-d", "-t")).operands)
    elif program == "chmod":
        arguments = read_arguments(command.words, ())
        below = "/**" if "-R" in arguments.options else ""
        yield from (ExpectedWrite(path + below, can_create=False) for path in arguments.operands if path)
    elif program == "rsync":
        sources, target = sources_and_target(command)
        for source in sources:
            yield from _copied(source, target)
    elif program != "git" or "mv" in command.words or "apply" in command.words:
        # Other git commands name wide paths and change few files in them. Undo recognises those by their content.
        yield from _written_by_name(command)


def _generated_migrations(command: ShellCommand) -> Iterator[ExpectedWrite]:
    for tool, verb in pairwise(command.words[:5]):  # it may follow a launcher such as `uv run python`
        if migrations := _MIGRATION_FILES.get((basename(tool), verb)):
            yield ExpectedWrite(migrations)


def _written_by_name(command: ShellCommand) -> Iterator[ExpectedWrite]:
    for change in named_changes(command):
        if not change.path or change.kind == "staged":
            continue
        if change.copy_of:
            yield from _copied(change.copy_of, change.path)
        else:
            # Only a removal affects all of a directory. An archive, for example, replaces just some of its files.
            below = "/**" if change.removed and change.kind == "tree" else ""
            # The shell and `find` expand a wildcard to the files that exist.
            yield ExpectedWrite(change.path + below, can_create="*" not in change.path)


def _copied(source: str, target: str) -> Iterator[ExpectedWrite]:
    """Yield both places where a copy can be, because the target is either the copy or its directory."""
    yield ExpectedWrite(target)
    name = basename(source.rstrip("/"))
    if name.strip("*."):  # a bare `*` would match all other files in the target too
        yield ExpectedWrite(join(target, name))


def _written_by_package_manager(command: ShellCommand) -> Iterator[ExpectedWrite]:
    lock_file, manifest = _PACKAGE_FILES[command.program]
    operands = read_arguments(command.words, ("--filter", "-F", "--workspace")).operands
    verb, *packages = operands or ["install"]  # `yarn` alone installs
    changes_manifest = verb in _MANIFEST_VERBS or (verb in _SYNC_VERBS and bool(packages))
    if changes_manifest:
        yield ExpectedWrite(f"**/{manifest}")
    if changes_manifest or verb in _SYNC_VERBS or command.program in _LOCK_ON_EVERY_RUN:
        yield ExpectedWrite(f"/**/{lock_file}")  # a monorepo keeps it above the package's directory
