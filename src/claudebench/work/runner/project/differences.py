"""Finds what the user's checkout has and a worktree lacks: ignored `.env` files, and neighbouring folders.

The names come from the repository and from a command's output, so they are hostile.
"""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.project import is_script
from claudebench.work.programs.sandbox.user_paths import locate_neighbour
from claudebench.work.worktrees.directory import named_files, select_manifests
from claudebench.work.worktrees.included_files import list_included
from claudebench.work.worktrees.sandbox_advice import (
    PATHS_SHOWN,
    WorktreeDifference,
    can_share,
    is_dangerous,
    is_private,
)

if TYPE_CHECKING:
    from collections.abc import Collection

    from claudebench.base.machine.project import Project
    from claudebench.work.worktrees.checkout import Checkout

MANIFESTS_MAX = 200
MATCHES_BYTES_MAX = 200_000
PARENT_PATH = r"(\.\./)+[A-Za-z0-9_][A-Za-z0-9_.@+-]*"  # in the syntax of both Python and `git grep -E`
ENV_FILE = re.compile(r"(\w[\w.@+-]*/)*\.env(\.local|\.test|\.test\.local|\.testing)?")
"""The files that tests read. `.env.production` and the like are never offered."""
EXAMPLE_SUFFIXES = (".example", ".sample", ".template", ".dist")


class IgnoredEnvFile(NamedTuple):
    """An ignored file of the checkout, and its committed example or ''. Both are relative to the top directory."""

    name: str
    example: str

    def is_example_copied(self, project: Project) -> bool:
        """Return whether the setup already uses the example."""
        return self.example in named_files(project.setup, project.directory)

    def add_copy(self, project: Project) -> str:
        """Return the project's setup, with a first step that copies the example."""
        copy = self._write_copy(project)
        if is_script(project.setup):
            return f"{copy}\n{project.setup}"
        return f"{copy} && {project.setup}" if project.setup else copy

    def remove_copy(self, project: Project) -> str:
        """Return the project's setup without the step that copies the example."""
        if not self.example:
            return project.setup
        copy = self._write_copy(project)
        lines = [line for line in project.setup.split("\n") if line != copy]
        return "\n".join(" && ".join(step for step in line.split(" && ") if step != copy) for line in lines)

    def _write_copy(self, project: Project) -> str:
        paths = [posixpath.relpath(f"/{name}", f"/{project.directory}") for name in (self.example, self.name)]
        return shlex.join(["cp", *paths])


async def find_env_files(checkout: Checkout, project: Project, tracked: Collection[str]) -> list[IgnoredEnvFile]:
    """Return the ignored `.env` files that no worktree gets, in the top directory and in the project's folders."""
    ignored = await checkout.git.run("ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory")
    included = await list_included(project, checkout)
    tracked_folders = {posixpath.dirname(name) for name in tracked}
    files = []
    for name in sorted(filter(ENV_FILE.fullmatch, ignored.split("\0"))):
        folder = posixpath.dirname(name)
        is_in_project = not project.directory or name.startswith(f"{project.directory}/")
        is_in_reach = not folder or (is_in_project and folder in tracked_folders)
        is_missing = name not in included and name not in tracked
        if is_in_reach and is_missing and (checkout.top / name).is_file():
            # Next.js and Vite projects copy `.env.example` to `.env.local`.
            examples = [stem + suffix for stem in (name, name.removesuffix(".local")) for suffix in EXAMPLE_SUFFIXES]
            files.append(IgnoredEnvFile(name, next((example for example in examples if example in tracked), "")))
    return files[:PATHS_SHOWN]


async def find_neighbours(
    checkout: Checkout, project: Project, commit: str, tracked: Collection[str], output: str
) -> list[WorktreeDifference]:
    """Return the folders beside the checkout that the commands, their output or the commit's manifests name."""
    text = f"{project.setup}\n{project.check}\n{output}"
    paths = [posixpath.join(project.directory, match[0]) for match in re.finditer(PARENT_PATH, text)]
    # Most tools report the absolute path at which they have looked.
    worktrees_folder = re.escape(f"{checkout.main.name}.worktrees")
    paths += [f"../{name}" for name in re.findall(rf"{worktrees_folder}/([\w.@+-]*\w)", output, re.ASCII)]
    paths += await _search_manifests(checkout, commit, select_manifests(list(tracked), project))
    entries = dict.fromkeys(posixpath.normpath(path).rstrip(".") for path in paths)
    neighbours = [_describe_neighbour(entry, checkout, project) for entry in entries]
    return [neighbour for neighbour in neighbours if neighbour][:PATHS_SHOWN]


async def _search_manifests(checkout: Checkout, commit: str, manifests: list[str]) -> list[str]:
    """Return the paths that begin with `../` in these files, relative to the top directory."""
    if not manifests:
        return []
    outermost = sorted(manifests, key=lambda name: (name.count("/"), name))[:MANIFESTS_MAX]
    grep = ("grep", "-z", "-I", "-E", "--only-matching", "--no-color", "--no-line-number", "--no-column")
    arguments = ("--literal-pathspecs", *grep, PARENT_PATH, commit, "--", *outermost)
    output = await checkout.git.run(*arguments, codes=(0, 1), bytes_max=MATCHES_BYTES_MAX)
    paths = []
    for line in output.splitlines():
        manifest, _, path = line.removeprefix(f"{commit}:").partition("\0")
        paths.append(posixpath.join(posixpath.dirname(manifest), path))
    return paths


def _describe_neighbour(entry: str, checkout: Checkout, project: Project) -> WorktreeDifference | None:
    """Return the offer of an entry such as `../shared`, or None if it is not missing or must not be shared."""
    neighbour = locate_neighbour(entry, checkout.main)
    if not neighbour or entry in project.sandbox_read or not os.path.isdir(neighbour.source):  # noqa: PTH112
        return None
    folder = neighbour.source
    if is_dangerous(folder) or is_private(folder, checkout.main):
        return None
    if not project.sandbox and os.path.lexists(neighbour.target):  # the user has made a link or a copy
        return None
    fact = f"The project refers to {entry}. Your checkout has it at {folder}, but a worktree has no such neighbour."
    risk = "Agents and the repository's code can then read all of it."
    if not project.sandbox:
        risk = "Worktrees then get a link to it, through which programs can also change it."
    difference = WorktreeDifference(fact, risk, entry, is_offered=True)
    return difference if can_share(difference, project, checkout.main) else None
