"""Lends an agent the instructions that the user keeps out of Git, such as `CLAUDE.local.md`, and failures' logs.

The copies are removed before the work is saved. So no commit, hook or check sees them, and each run gets the current
text.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.base.machine.files import erase, read_small

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.work.worktrees.checkout import Checkout
    from claudebench.work.worktrees.directory import WorktreeDirectory

# One list serves all agents, because several read each other's files.
NAMES = frozenset({"AGENTS.md", "AGENTS.override.md", "CLAUDE.md", "CLAUDE.local.md", "GEMINI.md"})
"""The files that agents read in any folder."""
PATHS = (".claude/CLAUDE.md", ".claude/rules/*.md", ".github/copilot-instructions.md", ".github/instructions/*.md")
"""The files that they read at the top of a repository, as Git's pathspecs."""
FILES_MAX = 200
LOG_FOLDER = ".claudebench-logs"
# Gemini refuses to open an ignored file, but it does not understand this character class as Git does.
LOG_IGNORE_RULES = b"# ClaudeBench removes this folder after the run.\n[[:print:]]*\n"


async def lend_instructions(files: WorktreeDirectory) -> None:
    """Copy the user's untracked instructions into a worktree, for one run of an agent. They replace no file."""
    names = await _list_untracked(files.checkout)
    remove_instructions(files)
    missing = [name for name in names if _has_room(files, name)]
    texts = {name: text for name in missing if (text := _read(files, name))}
    _lend(files, texts)


def lend_file(files: WorktreeDirectory, name: str, content: bytes) -> str:
    """Add a log, a script or an image to the files of `lend_instructions`. Return its path, or '' if it has no room.

    It lies in the agent's own folder, because sandboxes and some agents allow no reading elsewhere.
    """
    folder = Path(files.record.state.folder, LOG_FOLDER)
    path = str(folder / name)
    rules = str(folder / ".gitignore")
    if not _has_room(files, path):
        return ""
    if _has_room(files, rules):  # so that the agent's own commits lack it too
        _lend(files, {rules: LOG_IGNORE_RULES})
    _lend(files, {path: content})
    return str(files.path / path) if (files.path / path).is_file() else ""


def _lend(files: WorktreeDirectory, texts: Mapping[str, bytes]) -> None:
    if not texts:
        return
    # The record comes first, so that the next attempt removes the copies if this worker is killed.
    files.save(lent_files=files.record.lent_files | {name: _digest(text) for name, text in texts.items()})
    for name, text in texts.items():
        copy = files.path / name
        with suppress(FileExistsError, NotADirectoryError):  # the worktree has a file in place of the folder
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(text)


def remove_instructions(files: WorktreeDirectory) -> list[str]:
    """Delete the copies while no program runs in the worktree. Return the names of those that were edited."""
    if not files.record.lent_files:
        return []
    edited = []
    for name, digest in files.record.lent_files.items():
        copy = files.path / name
        if files.is_behind_link(name) or copy.is_symlink() or not copy.is_file():  # a link can lead to the original
            continue
        if copy.parent.name == LOG_FOLDER:
            erase(copy.parent)  # with whatever the agent has put there
            continue
        if _digest(read_small(copy) or b"") != digest:
            edited.append(name)
        copy.unlink()
    files.save(lent_files={})
    return edited


def remove_moved_copies(files: WorktreeDirectory, new_files: Iterable[str], lent: Mapping[str, str]) -> set[str]:
    """Delete the new files that are copies from `lent` in another folder, and return their paths."""
    copies = {(Path(name).name, digest) for name, digest in lent.items()}
    names = {name for name, _ in copies}
    moved = set()
    for path in new_files:
        file = files.path / path
        if file.name in names and not file.is_symlink() and (file.name, _digest(read_small(file) or b"")) in copies:
            file.unlink()
            moved.add(path)
    return moved


async def _list_untracked(checkout: Checkout) -> list[str]:
    """Return the instructions that a checkout does not track, whether they are ignored or not."""
    anywhere, at_top = await asyncio.gather(
        # With `--directory`, Git enters no untracked folder. The instructions in `node_modules` are not the user's.
        checkout.git.run("ls-files", "-z", "--others", "--directory"),
        checkout.git.run("ls-files", "-z", "--others", "--", *PATHS),
    )
    names = {name for name in anywhere.split("\0") if Path(name).name in NAMES}
    names.update(filter(None, at_top.split("\0")))
    return sorted(names, key=lambda name: (name.count("/"), name))[:FILES_MAX]


def _has_room(files: WorktreeDirectory, name: str) -> bool:
    return not files.is_behind_link(name) and not os.path.lexists(files.path / name)


def _read(files: WorktreeDirectory, name: str) -> bytes | None:
    file = files.admission.admit(files.checkout.top / name)
    return read_small(file.real) if file else None


def _digest(text: bytes) -> str:
    return hashlib.sha256(text).hexdigest()
