"""The user's checkout, and what a worktree takes from it: ignored files and the environment. Nothing here writes."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from claudebench.base.machine.git import environment
from claudebench.base.machine.repository import find_repository
from claudebench.errors import SettingsError
from claudebench.work.git.command import Git, GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.programs.sandbox.admission import FileAdmission

GIT_VERSION_MIN = (2, 38)  # for `merge-tree --write-tree`
INCLUDE_FILE = ".worktreeinclude"
BYTECODE = re.compile(r"(^|/)__pycache__(/|$)|\.py[co]$")
CACHES = re.compile(
    r"(?<![^/])(?:node_modules|[^/]*\.(?:egg-info|tsbuildinfo)|\.(?:pytest|mypy|ruff)_cache|\.coverage|\.DS_Store"
    r"|\.(?:venv|tox|nox|eggs|hypothesis|gradle|next|turbo|eslintcache|parcel-cache))(?![^/])"
)
SETTINGS_VARIABLES = re.compile(r"CLAUDEBENCH_\w+|(\w+_)?(HOME|CONFIG_DIR|TMPDIR)")
"""Variables that name the settings and logins of programs, which a worktree does not have."""


class Checkout(NamedTuple):
    """The checkout in which the worker was started.

    Args:
        top: the root directory of this checkout.
        main: the main checkout, which differs from `top` in a linked worktree.
        common_dir: the `.git` directory that all worktrees of the repository share.
        subdirectory: where the worker was started, relative to `top`.
        branch: the branch that is checked out, or ''.
        changes: the number of files with uncommitted changes.
        filters: git options that run the user's filters from this checkout, so that no worktree's script runs.
        committed_caches: names such as `node_modules` that the repository has committed.
        uses_pnpm: whether the repository has a pnpm lock file or workspace.
    """

    top: Path
    main: Path
    common_dir: Path
    subdirectory: str
    git: Git
    branch: str
    changes: int
    filters: tuple[str, ...]
    committed_caches: frozenset[str]
    uses_pnpm: bool

    def is_cache(self, name: str) -> bool:
        """Return whether a path is or lies in a known cache, such as `node_modules`, that is not committed."""
        if BYTECODE.search(name):
            return True
        return any(cache not in self.committed_caches for cache in CACHES.findall(name))

    @property
    def admission(self) -> FileAdmission:
        """Decides which of its files a worktree without a sandbox gets."""
        return FileAdmission((self.top, self.main))

    async def included_files(self) -> list[str]:
        """Return the ignored files that `.worktreeinclude` names."""
        if not (self.top / INCLUDE_FILE).is_file():
            return []
        named = await self.git.run("ls-files", "-z", "--others", "--ignored", f"--exclude-from={INCLUDE_FILE}")
        ignored = await self.git.run("check-ignore", "-z", "--stdin", stdin=os.fsencode(named), codes=(0, 1))
        return [path for path in ignored.split("\0") if path and not path.endswith("/")]

    def environment_for(self, worktree: Path) -> dict[str, str]:
        """Return this process's environment, with each path into the checkout redirected into a worktree."""
        # A checkout that contains the home directory is skipped, or every tool installed there would be redirected.
        roots = [root for root in (self.top, self.main) if not Path.home().resolve().is_relative_to(root)]
        variables = {}
        for name, value in environment().items():
            if SETTINGS_VARIABLES.fullmatch(name):
                variables[name] = value
            elif name not in {"OLDPWD", "VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT"}:
                variables[name] = ":".join(_redirect(entry, roots, worktree) for entry in value.split(":"))

        # After `pip install -e .`, a Python outside the checkout imports from it. PYTHONPATH takes precedence.
        for source in _editable_sources(variables.get("PATH", ""), worktree):
            redirected = _redirect(source, roots, worktree)
            if redirected != source:
                python_path = variables.get("PYTHONPATH")
                variables["PYTHONPATH"] = f"{python_path}:{redirected}" if python_path else redirected
        variables["PWD"] = str(worktree)
        return variables


def _redirect(entry: str, roots: list[Path], worktree: Path) -> str:
    """Map an absolute path below one of `roots` to the same place in a worktree. Return other text unchanged."""
    if entry.startswith("/"):
        for path in (Path(os.path.normpath(entry)), Path(os.path.realpath(entry))):
            for root in roots:
                if path.is_relative_to(root):
                    return str(worktree / path.relative_to(root))
    return entry


def _editable_sources(search_path: str, worktree: Path) -> list[str]:
    """Return the source directories of the editable installs (PEP 610) of the `python3` on a search path."""
    python = shutil.which("python3", path=search_path)
    if not python or Path(python).is_relative_to(worktree):  # an agent can write the worktree's records
        return []
    sources = []
    for record in Path(python).parent.parent.glob("lib/python*/site-packages/*.dist-info/direct_url.json"):
        text = record.read_text()
        if re.search(r'"editable": ?true', text):
            for url_path in re.findall(r'"file://([^"]+)"', text):
                project = Path(unquote(url_path))
                sources.append(str(project / "src" if (project / "src").is_dir() else project))
    return sources


async def _filter_options(git: Git) -> tuple[str, ...]:
    """Return git options that make each configured clean or smudge filter run in the directory of `git`."""
    settings = await git.run("config", "-z", "--get-regexp", r"^filter\..*\.(clean|smudge|process)$", codes=(0, 1))
    commands = {}
    for setting in settings.split("\0"):
        key, _, command = setting.partition("\n")
        commands[key] = command  # the last value of a key wins
    directory = shlex.quote(str(git.directory)).replace("%", "%%")
    options = []
    for key, command in commands.items():
        if command and not command.startswith("git-lfs "):  # Git LFS looks for the file in its working directory
            options += ["-c", f"{key}=cd {directory} && {command}"]
    return tuple(options)


async def open_checkout(directory: Path) -> Checkout:
    """Return the checkout that contains a directory.

    Raises:
        SettingsError: git is missing or too old, the directory is in no checkout, or the repository has no commit.
    """
    try:
        version = await Git(Path("/")).run("version")
        if tuple(map(int, re.findall(r"\d+", version)[:2])) < GIT_VERSION_MIN:
            raise SettingsError(f"worktrees need git 2.38 or newer, and this is {version}; install a newer one")
        queries = ("--path-format=absolute", "--show-toplevel", "--git-common-dir", "--git-dir", "--show-prefix")
        top, common_dir, git_dir, subdirectory = (await Git(directory).run("rev-parse", *queries)).split("\n")
    except FileNotFoundError:
        raise SettingsError("worktrees need git; install it") from None
    except GitError as error:
        repository = find_repository(directory)
        if repository and repository.root:
            raise SettingsError(explain_failure(error)) from None
        raise SettingsError(
            f"worktrees need a checkout of a Git repository, and {directory} is not in one; change to one"
        ) from None
    git = Git(Path(top))
    if not await git.resolve("HEAD"):
        raise SettingsError("worktrees need a commit to start from, and the repository has none; commit first")
    if git_dir == common_dir:  # not a linked worktree; for a submodule, `worktree list` would name its git directory
        main = top
    else:
        worktrees = await git.run("worktree", "list", "--porcelain", "-z")
        main = worktrees.split("\0")[0].removeprefix("worktree ")  # the main checkout comes first
    status = await git.run("status", "--porcelain", env={"GIT_OPTIONAL_LOCKS": "0"})
    tracked_files = await git.run("ls-files", "-z")
    return Checkout(
        top=Path(top),
        main=Path(main),
        common_dir=Path(common_dir),
        subdirectory=subdirectory,
        git=git,
        branch=await git.run("branch", "--show-current"),
        changes=len(status.splitlines()),
        filters=await _filter_options(git),
        committed_caches=frozenset(CACHES.findall(tracked_files.replace("\0", "/"))),
        uses_pnpm="pnpm-lock.yaml" in tracked_files or "pnpm-workspace.yaml" in tracked_files,
    )
