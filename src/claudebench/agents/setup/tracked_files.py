"""Finds out whether git would publish a file of the user."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from claudebench.base.machine.git import run_git

BARE_REPOSITORIES = (".*", "*.git", "dotfiles", ".local/share/yadm/*", ".config/vcsh/repo.d/*")
"""Where people keep a repository whose work tree is their home."""
GIT_TIMEOUT_S = 10


def find_tracking_repository(path: Path) -> Path | None:
    """Return the repository that tracks a resolved path, or would do so after `git add`.

    If git fails, an enclosing repository counts. A bare repository counts only for files that were added to it.
    """
    root = next((folder for folder in path.parents if (folder / ".git").exists()), None)
    if root and _git(root, "check-ignore", "--quiet", str(path)) != 0:  # a tracked file is never ignored
        return root
    home = Path.home().resolve()
    for pattern in BARE_REPOSITORIES:
        for index in home.glob(f"{pattern}/index"):
            if _git(home, f"--git-dir={index.parent}", "--work-tree=.", "ls-files", "--error-unmatch", str(path)) == 0:
                return index.parent
    return None


def _git(folder: Path, *arguments: str) -> int | None:
    """Run git in `folder`, and return its exit code, or None if it cannot be started or times out."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    try:
        process = run_git(folder, *arguments, env=variables, timeout_s=GIT_TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired):
        return None
    return process.returncode
