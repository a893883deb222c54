"""Starts git without hooks, and independently of the caller's git variables. `work/git/command.py` adds asyncio."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

GIT_VARIABLES = frozenset({
    "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR", "GIT_OBJECT_DIRECTORY", "GIT_PREFIX",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES", "GIT_NAMESPACE",
})  # fmt: skip
"""Variables that bind git to another repository or index. The hooks and aliases of git set them."""
SETTINGS = (
    "-c", "core.hooksPath=/dev/null", "-c", "core.fsmonitor=false", "-c", "submodule.recurse=false",
    "-c", "core.useReplaceRefs=false", "-c", "core.logAllRefUpdates=true",
)  # fmt: skip
"""With these, git runs no hook, enters no submodule, ignores `git replace`, and logs the former tips of branches."""
SEARCH_PATHS = frozenset({"PATH", "LD_LIBRARY_PATH", "PYTHONPATH"})


def git_command(directory: Path | str, *arguments: str) -> list[str]:
    """Return the command line that runs git in a directory."""
    return ["git", "-C", str(directory), *SETTINGS, *arguments]


def run_git(
    directory: Path | str, *arguments: str, env: Mapping[str, str] | None = None, timeout_s: float | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Run git, and wait for its exit code and output. `env` replaces `git_environment()`.

    Raises:
        OSError: git cannot be started.
        subprocess.TimeoutExpired: it has not ended in time.
    """
    command = git_command(directory, *arguments)
    variables = git_environment() if env is None else env
    return subprocess.run(command, env=variables, capture_output=True, check=False, timeout=timeout_s)  # noqa: S603


def git_environment() -> dict[str, str]:
    """Return the environment in which git neither follows another repository's variables nor finds an agent's code."""
    return environment() | absolute_search_paths()


def environment() -> dict[str, str]:
    """Return the environment without the variables that bind git to another worktree."""
    return {name: value for name, value in os.environ.items() if name not in GIT_VARIABLES}


def absolute_search_paths() -> dict[str, str]:
    """Return the search paths without empty and relative entries, which find an agent's code in its worktree."""
    names = SEARCH_PATHS.intersection(os.environ)
    return {name: ":".join(filter(os.path.isabs, os.environ[name].split(":"))) for name in names}
