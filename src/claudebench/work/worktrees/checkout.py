"""The user's checkout, and what a worktree takes from it: ignored files and the environment. Nothing here writes."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from claudebench.errors import SettingsError
from claudebench.work.git import Git, GitError, environment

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
        main: the main checkout, which differs from `top` in a linked worktree.
        subdirectory: where the worker was started, relative to `top`.
        branch: the branch that is checked out, or ''.
        changes: the number of files with uncommitted changes.
        filters: options with which git runs the user's filters here, and so never a script of a worktree.
        committed_caches: names such as `node_modules` that the repository has committed.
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

    def is_cache(self, name: str) -> bool:
        """Return whether a path has the name of a cache, or lies in one."""
        return bool(BYTECODE.search(name) or set(CACHES.findall(name)) - self.committed_caches)

    async def included_files(self) -> list[str]:
        """Return the ignored files that `.worktreeinclude` names."""
        if not (self.top / INCLUDE_FILE).is_file():
            return []
        named = await self.git.run("ls-files", "-z", "--others", "--ignored", f"--exclude-from={INCLUDE_FILE}")
        ignored = await self.git.run("check-ignore", "-z", "--stdin", stdin=os.fsencode(named), codes=(0, 1))
        return [each for each in ignored.split("\0") if each and not each.endswith("/")]

    def environment_for(self, worktree: Path) -> dict[str, str]:
        """Return the environment in which each path into this checkout leads into a worktree instead."""
        tops = [each for each in (self.top, self.main) if not Path.home().resolve().is_relative_to(each)]

        def redirect(entry: str) -> str:
            paths = (Path(os.path.normpath(entry)), Path(os.path.realpath(entry))) if entry.startswith("/") else ()
            inside = [path.relative_to(top) for path in paths for top in tops if path.is_relative_to(top)]
            return str(worktree / inside[0]) if inside else entry

        found = {
            name: value if SETTINGS_VARIABLES.fullmatch(name) else ":".join(map(redirect, value.split(":")))
            for name, value in environment().items()
            if name not in {"OLDPWD", "VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT"}
        }
        # A Python outside of the checkout can still import from it, after `pip install -e .`
        if sources := [redirect(each) for each in _editable_sources(found.get("PATH", "")) if redirect(each) != each]:
            found["PYTHONPATH"] = ":".join(filter(None, (found.get("PYTHONPATH"), *sources)))
        return {**found, "PWD": str(worktree)}


def _editable_sources(search_path: str) -> list[str]:
    python = shutil.which("python3", path=search_path)
    records = Path(python).parent.parent.glob("lib/python*/site-packages/*.dist-info/direct_url.json") if python else ()
    texts = [text for each in records if re.search(r'"editable": ?true', text := each.read_text())]
    projects = [Path(unquote(url)) for text in texts for url in re.findall(r'"file://([^"]+)"', text)]
    return [str(each / "src" if (each / "src").is_dir() else each) for each in projects]


async def open_checkout(directory: Path) -> Checkout:
    """Return the checkout that contains a directory.

    Raises:
        SettingsError: git is missing or too old, the directory is in no checkout, or the repository has no commit.
    """
    try:
        version = await Git(Path("/")).run("version")
        if tuple(map(int, re.findall(r"\d+", version)[:2])) < GIT_VERSION_MIN:
            raise SettingsError(f"worktrees need git 2.38 or newer, and this is {version}; install a newer one")
        names = ("--path-format=absolute", "--show-toplevel", "--git-common-dir", "--git-dir", "--show-prefix")
        top, common_dir, own_dir, subdirectory = (await Git(directory).run("rev-parse", *names)).split("\n")
    except FileNotFoundError:
        raise SettingsError("worktrees need git; install it") from None
    except GitError as error:
        raise SettingsError(
            f"worktrees need a checkout of a Git repository, and {directory} is none ({error})"
        ) from None
    git = Git(Path(top))
    if not await git.resolve("HEAD"):
        raise SettingsError("worktrees need a commit to start from, and the repository has none; commit first")
    # git lists the main checkout first, but for a submodule it lists the directory of its objects
    main = top if own_dir == common_dir else (await git.run("worktree", "list", "--porcelain", "-z")).split("\0")[0]
    filters = await git.run("config", "-z", "--get-regexp", r"^filter\..*\.(clean|smudge|process)$", codes=(0, 1))
    commands = {key: value for key, _, value in (each.partition("\n") for each in filters.split("\0"))}
    return Checkout(
        top=Path(top),
        main=Path(main.removeprefix("worktree ")),
        common_dir=Path(common_dir),
        subdirectory=subdirectory,
        git=git,
        branch=await git.run("branch", "--show-current"),
        changes=len((await git.run("status", "--porcelain", env={"GIT_OPTIONAL_LOCKS": "0"})).splitlines()),
        filters=tuple(
            option
            for key, command in commands.items()
            if command and not command.startswith("git-lfs ")  # which looks at the file in the working directory
            for option in ("-c", f"{key}=cd {shlex.quote(top).replace('%', '%%')} && {command}")
        ),
        committed_caches=frozenset(CACHES.findall((await git.run("ls-files", "-z")).replace("\0", "/"))),
    )
