"""Finds symbolic links that leave the repository or enter `.git`, directly or through other links."""

from __future__ import annotations

import asyncio
import os
import re
from typing import TYPE_CHECKING

from claudebench.work.git.diffs import LINK_MODE, read_blobs
from claudebench.work.merge_queue.risks.rules import FileRisk, Risk, fold_path

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.work.git.command import Git
    from claudebench.work.git.diffs import TreeDiff

TARGET_BYTES_MAX = 4096
STEPS_MAX = 200
LINK_ENTRY = re.compile(rf"\x00{LINK_MODE} blob (\w+)\t([^\0]+)")


async def find_escaping_links(git: Git, diff: TreeDiff) -> list[FileRisk]:
    """Return the escaping links that a change adds or edits, and older links that escape because of it."""
    changed = {file.path for file in diff.files if LINK_MODE in {file.old_mode, file.mode}}
    if not changed:
        return []
    before, after = await asyncio.gather(_read_escaping(git, diff.old), _read_escaping(git, diff.new))
    return [FileRisk(Risk.LINK, path, f"to {after[path]}") for path in after if path in changed or path not in before]


async def _read_escaping(git: Git, tree: str) -> dict[str, str]:
    entries = LINK_ENTRY.findall("\0" + await git.run("ls-tree", "-r", "-z", tree))
    contents = await read_blobs(git, [blob for blob, _ in entries], TARGET_BYTES_MAX)
    # An unread target counts as outside. The system ends a target at a null byte.
    targets = {path: os.fsdecode(contents.get(blob, b"/...")).partition("\0")[0] for blob, path in entries}
    return await asyncio.to_thread(_select_escaping, targets)


def _select_escaping(targets: dict[str, str]) -> dict[str, str]:
    folded = {fold_path(path): target for path, target in targets.items()}
    return {
        path: target
        for path, target in targets.items()
        if _escapes(path, targets.get) or _escapes(path, lambda name: folded.get(fold_path(name)))
    }


def _escapes(path: str, read_link: Callable[[str], str | None]) -> bool:
    """Resolve a path name by name, as the system does: `..` after a link is the parent of the link's target."""
    resolved: list[str] = []
    remaining = path.split("/")
    for _ in range(STEPS_MAX):
        if not remaining:
            return False
        name = remaining.pop(0)
        if fold_path(name) == ".git" or (name == ".." and not resolved):
            return True
        if name == "..":
            resolved.pop()
        elif target := read_link("/".join([*resolved, name])):
            if target.startswith("/"):
                return True
            remaining = [*target.split("/"), *remaining][:STEPS_MAX]
        elif name not in {"", "."}:
            resolved.append(name)
    return True  # a chain this long could end anywhere
