"""Turns an error of git or of the operating system into a sentence with a next step.

Git reports no cause that a program could read. So the step is chosen by looking at the repository and its disk.
"""

from __future__ import annotations

import errno
import os
import shlex
import shutil
from contextlib import suppress
from pathlib import Path

from claudebench.base.machine.git import run_git
from claudebench.base.machine.repository import find_repository
from claudebench.work.git.command import GitError

FREE_BYTES_MIN = 10_000_000  # with less, a disk counts as full
FREE_SPACE = "Free some space on that disk."
GIVE_ACCESS = "Give your user access to it and to its folder."
START_AGAIN = "If the repository's folder has moved, start again in its new place."
STEPS_BY_ERRNO = {
    errno.ENOSPC: FREE_SPACE,
    errno.EDQUOT: FREE_SPACE,
    errno.EACCES: GIVE_ACCESS,
    errno.EPERM: GIVE_ACCESS,
    errno.EROFS: "Mount that disk for writing, or use a clone on another one.",
    errno.EMFILE: "Raise the limit with `ulimit -n`, or run fewer agents.",
    errno.ENOENT: START_AGAIN,
}


def explain_failure(error: Exception) -> str:
    """Return what has failed and what the user can do. Our own errors already state both."""
    if isinstance(error, OSError):
        return _explain_os_error(error)
    if not isinstance(error, GitError) or not error.directory:
        return str(error)
    with suppress(OSError):
        if step := _find_step(error, error.directory):
            first_line, _, _ = error.output.strip().partition("\n")  # the others repeat it, or give git's own advice
            return f"Git has failed ({first_line.rstrip('.') or error}). {step}"
    return f"Git has failed in {error.directory} ({error}). Fix that; `git status` and `git fsck` may show more."


def _explain_os_error(error: OSError) -> str:
    if error.filename == "git":
        return f"Git cannot be started ({error.strerror}). Install it, and put it on your PATH."
    step = STEPS_BY_ERRNO.get(error.errno or 0, "Fix that, and try again.")
    return f"{error.filename or 'A file'} cannot be used ({error.strerror or error}). {step}"


def _find_step(error: GitError, directory: Path) -> str:
    """Return the remedy for a problem that the repository has now, or ''."""
    if not directory.is_dir():
        return START_AGAIN
    repository = find_repository(directory)
    if not repository or not repository.git_directory:
        return ""
    git_dir = Path(repository.git_directory)
    if git_dir.stat().st_uid != os.geteuid() and run_git(directory, "rev-parse").returncode:
        command = shlex.join(("git", "config", "--global", "--add", "safe.directory", repository.root))
        return f"The repository belongs to another user. If you trust it, type: {command}"
    return (
        _advise_on_folders(directory, git_dir, git_dir / "objects", git_dir / "refs")
        or _advise_on_locks(error, git_dir)
        or _advise_on_filters(error, directory)
    )


def _advise_on_folders(*folders: Path) -> str:
    for folder in folders:
        if shutil.disk_usage(folder).free < FREE_BYTES_MIN:
            return f"The disk of {folder} is full. Free some space."
        if not os.access(folder, os.W_OK):
            return f"Give your user the right to write to {folder}."
    return ""


def _advise_on_locks(error: GitError, git_dir: Path) -> str:
    """Return the remedy for a lock file that exists, and that git has named, or ''."""
    for pattern in ("*.lock", "worktrees/*/*.lock", "refs/**/*.lock"):
        for lock in git_dir.glob(pattern):
            if str(lock) in error.output:
                return f"If no other git command is running, delete {lock}."
    return ""


def _advise_on_filters(error: GitError, directory: Path) -> str:
    """Return the remedy for a configured filter whose command git has quoted, or ''."""
    settings = run_git(directory, "config", "--get-regexp", r"^filter\..*\.(clean|smudge|process)$")
    for setting in os.fsdecode(settings.stdout).splitlines():
        key, _, command = setting.partition(" ")
        if f"'{command}'" in error.output or f"{command}: " in error.output:  # as git and the shell quote it
            return f"Make the Git filter `{command}` work ({key}); its program may not be installed."
    return ""
