"""Scratch repositories for the tests of worktrees and landing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.git import create_repository, git

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

__all__ = ["commit_files", "git", "scratch_repository", "write_files"]


def write_files(directory: Path, files: Mapping[str, str | None]) -> None:
    """Write files with their directories. None deletes a file."""
    for name, text in files.items():
        path = directory / name
        if text is None:
            path.unlink()
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)


def commit_files(directory: Path, files: Mapping[str, str | None], message: str = "change") -> str:
    """Write and commit these files and no others, and return the commit."""
    write_files(directory, files)
    git(directory, "add", "--force", "--", *files)
    git(directory, "commit", "--quiet", "--message", message)
    return git(directory, "rev-parse", "HEAD")


def scratch_repository(path: Path, files: Mapping[str, str] | None = None) -> Path:
    """Create a repository whose branch `main` has these files. It has a user, so that agents can commit."""
    create_repository(path)
    with (path / ".git" / "config").open("a") as config:
        config.write("[user]\n\tname = dev\n\temail = dev@example.com\n")
    if files:
        commit_files(path, files, "add the files")
    return path
