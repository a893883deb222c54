"""Keeps the setup, the agent and the check from changing the user's `.git/config` and `.git/hooks`.

All worktrees share both, and `npm ci` often installs hooks that name the worktree in which it ran. While they run,
the worktree's `commondir` (see gitrepository-layout) is a directory with a copy of the settings, no hooks, and links
to everything else. They also share one stash, which that directory lacks: a check can run an agent's script.
"""

from __future__ import annotations

import re
import shutil
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from claudebench.base.machine.repository import PRIVATE_SETTINGS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PRIVATE = frozenset({"config", "hooks", "info"})  # lefthook records in `info` which hooks it has installed
CREATED_ON_DEMAND = frozenset({"packed-refs", "shallow"})  # git creates them through a dangling link
HOOKS_PATH = re.compile(rb"(?im)^[ \t]*hookspath[ \t]*=.*$")
PARENT_INCLUDE = re.compile(rb'(?im)^[ \t]*path[ \t]*=[ \t]*"?(?=\.\./)')  # such as `path = ../.gitconfig`
NO_PRUNING = b"\n[extensions]\npreciousObjects = true\n[gc]\nauto = 0\n[maintenance]\nauto = false\n"
"""Git lists no reflogs through a link, so its garbage collection would delete the user's older stashes."""
NO_STASH = "ref: refs/stash/belongs-to-the-user\n"
"""A ref that can neither be read nor created. Unlike a missing file, it also hides a stash in `packed-refs`."""


@contextmanager
def private_settings(git_dir: Path, common_dir: Path, *, is_for_agent: bool) -> Iterator[None]:
    """Discard the changes that programs in a worktree make to git's settings and hooks during the block."""
    private = git_dir / PRIVATE_SETTINGS
    shutil.rmtree(private, ignore_errors=True)
    (private / "hooks").mkdir(parents=True)
    (private / "config").touch(0o600)  # a remote's URL can contain a password
    (private / "config").write_bytes(_adapt_config((common_dir / "config").read_bytes()))
    with suppress(OSError):
        shutil.copytree(common_dir / "info", private / "info")
    shared = {entry.name for entry in common_dir.iterdir() if entry.suffix != ".lock"} - PRIVATE
    for name in shared | CREATED_ON_DEMAND:
        (private / name).symlink_to(common_dir / name)
    _hide_stash(private / "refs", common_dir / "refs")
    # `git clone .` refuses to copy a linked `objects`. If it finds this file, it fetches instead. Nothing reads it.
    (git_dir / "shallow").touch()
    _set_common_dir(git_dir, _create_detour(private) if is_for_agent else PRIVATE_SETTINGS)
    try:
        yield
    finally:
        with suppress(FileNotFoundError):  # the command has removed the worktree
            _set_common_dir(git_dir, "../..")
        if "lfs" not in shared:  # an agent may have added the repository's first LFS file
            with suppress(OSError):
                shutil.copytree(private / "lfs", common_dir / "lfs", symlinks=True, dirs_exist_ok=True)
        shutil.rmtree(private, ignore_errors=True)


def _hide_stash(private_refs: Path, shared_refs: Path) -> None:
    """Replace the link to `refs` with a link to each of its folders. With reftable, this has no effect."""
    private_refs.unlink()
    private_refs.mkdir()
    for entry in shared_refs.iterdir():
        if entry.name != "stash" and entry.suffix != ".lock":
            (private_refs / entry.name).symlink_to(entry)
    (private_refs / "stash").write_text(NO_STASH)


def _create_detour(private: Path) -> str:
    """Return a `commondir` that leads to the private directory, but to the user's if `..` is resolved as text.

    Claude Code does the latter to find the checkout, with its local settings, permission rules and memory. So do some
    installers of hooks, which is why the setup and the check get the direct path.
    """
    (private / "four/levels/further/down").mkdir(parents=True)
    (private / "detour").symlink_to("four/levels/further/down")
    return f"{PRIVATE_SETTINGS}/detour/../../../.."


def _adapt_config(config: bytes) -> bytes:
    """Return the private copy of `.git/config`, which lies three folders below the original."""
    config = HOOKS_PATH.sub(b"", config)
    config = PARENT_INCLUDE.sub(rb"\g<0>../../../", config)
    return config + NO_PRUNING


def _set_common_dir(git_dir: Path, path: str) -> None:
    """Replace `commondir` atomically, because git commands in other worktrees also read it."""
    temporary = git_dir / "commondir.new"
    temporary.write_text(f"{path}\n")
    temporary.replace(git_dir / "commondir")
