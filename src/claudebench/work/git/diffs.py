"""Reads the difference between two trees file by file, including text that git would hide as binary."""

from __future__ import annotations

import asyncio
import os
import re
from dataclasses import dataclass
from itertools import groupby, islice
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.work.git.command import Git

READ_BYTES_MAX = 10_000_000  # from one git process
SINGLE_PATCHES_MAX = 20  # each costs a git process
SAMPLE_BYTES = 8_000
PADDING_LINES_MIN = 20
ABSENT_MODE = "000000"
LINK_MODE = "120000"
DIFF = ("diff-tree", "-r", "-M", "-l1000", "--no-ext-diff", "--no-textconv", "--ignore-submodules=none")
PATCH = (*DIFF, "-p", "--full-index")  # only its id identifies a binary file, and a short id is easy to forge
SOURCE_FILE = re.compile(
    r"\.([cm]?[jt]sx?|py|rb|php|pl|lua|(ba|z)?sh|ps1|bat|go|rs|java|kts?|cs|[ch](pp)?|cc|html|json|ya?ml|toml|md)$",
    re.IGNORECASE,
)
MEDIA_FILE = re.compile(r"\.(png|jpe?g|gif|web[pm]|mp[34]|mov|pdf|woff2?|[ot]tf|zip|gz|jar)$", re.IGNORECASE)
NOT_TEXT = re.compile(r"[\x01-\x08\x0e-\x1a\ufffd]")
PADDING = re.compile(r"(.)\1{79,}+")


class DiffHunk(NamedTuple):
    """A part of a file before and after a change, with the unchanged lines around it."""

    old: str
    new: str


@dataclass(slots=True, kw_only=True)
class FileDiff:
    """One changed file. Its two paths differ only for a rename."""

    old_path: str
    path: str
    old_mode: str
    mode: str
    old_blob: str
    blob: str
    status: str  # git's letter, such as `M` for modified
    added: int = 0
    deleted: int = 0
    patch: str = ""
    is_complete: bool = False  # the patch has all the changed text
    is_binary: bool = False  # according to git
    is_disguised: bool = False  # binary according to git, but really text

    def lines(self, *signs: str) -> list[str]:
        """Return the added (`+`) or deleted (`-`) lines, without their signs."""
        return _select_lines(self.patch.partition("\n@@")[2], signs)

    def hunks(self) -> list[DiffHunk]:
        """Return the changed parts of the file."""
        return [
            DiffHunk("\n".join(_select_lines(hunk, (" ", "-"))), "\n".join(_select_lines(hunk, (" ", "+"))))
            for hunk in self.patch.split("\n@@")[1:]
        ]


class TreeDiff(NamedTuple):
    """Two commits or trees, and the files in which they differ."""

    old: str
    new: str
    files: list[FileDiff]


async def read_diff(git: Git, old: str, new: str, bytes_max: int) -> TreeDiff:
    """Return all changed files, with as many patches as fit into `bytes_max`."""
    listing, patch = await asyncio.gather(
        git.run(*DIFF, "--raw", "--numstat", "-z", old, new),
        git.run(*PATCH, old, new, bytes_max=bytes_max),
    )
    diff = TreeDiff(old, new, _parse_listing(listing))
    patches = iter(re.split(r"\n(?=diff --git )", patch))
    for file in diff.files:
        patch_count = 2 if file.status == "T" else 1  # a file that becomes a link is deleted and then added
        file.patch = "\n".join(islice(patches, patch_count))
        file.is_complete = bool(file.patch)
    if _is_cut(patch, bytes_max):
        last_read = next(file for file in reversed(diff.files) if file.patch)
        last_read.is_complete = False
    await _mark_disguised(git, diff.files)
    await read_single_patches(git, diff, [file for file in diff.files if file.is_disguised])
    return diff


async def read_single_patches(git: Git, diff: TreeDiff, files: list[FileDiff]) -> None:
    """Read the first few files' patches as text, one by one, so that a large file cannot displace another."""
    for file in files[:SINGLE_PATCHES_MAX]:
        paths = [f":(literal){path}" for path in (file.old_path, file.path)]
        file.patch = await git.run(*PATCH, "--text", diff.old, diff.new, "--", *paths, bytes_max=READ_BYTES_MAX)
        file.is_complete = bool(file.patch) and not _is_cut(file.patch, READ_BYTES_MAX)
        if file.is_disguised:
            await asyncio.to_thread(_count_and_condense, file)


async def read_blobs(git: Git, names: Iterable[str], blob_bytes_max: int) -> dict[str, bytes]:
    """Return file contents by blob id or `TREE:PATH`. Missing files and those beyond the size limits are left out."""
    requests = sorted(set(names))
    if not requests:
        return {}
    replies = await git.run("cat-file", "--batch-check=%(objecttype) %(objectsize)", stdin=_as_input(requests))
    sizes = {
        name: int(reply.removeprefix("blob "))
        for name, reply in zip(requests, replies.split("\n"), strict=True)
        if reply.startswith("blob ")
    }
    chosen = []
    total_bytes = 0
    for name in sorted(sizes, key=lambda name: sizes[name]):
        total_bytes += sizes[name]
        if sizes[name] <= blob_bytes_max and total_bytes <= READ_BYTES_MAX:
            chosen.append(name)
    if not chosen:
        return {}
    output = os.fsencode(await git.run("cat-file", "--batch=%(objecttype)", stdin=_as_input(chosen)))
    contents = {}
    start = 0
    for name in chosen:
        start += len("blob\n")
        contents[name] = output[start : start + sizes[name]]
        start += sizes[name] + len("\n")
    return contents


def _as_input(names: list[str]) -> bytes:
    return os.fsencode("".join(f"{name}\n" for name in names))


def _is_cut(output: str, bytes_max: int) -> bool:
    return len(os.fsencode(output)) >= bytes_max - 1  # `Git.run` removes the last line break


def _select_lines(hunk: str, signs: tuple[str, ...]) -> list[str]:
    return [line[1:] for line in hunk.split("\n")[1:] if line.startswith(signs)]


def _parse_listing(listing: str) -> list[FileDiff]:
    """Parse the output of `--raw --numstat -z`, which lists all files in the first format and then in the second."""
    fields = iter(listing.split("\0"))
    files = []
    field = next(fields)
    while field.startswith(":"):
        old_mode, mode, old_blob, blob, status = field[1:].split()
        old_path = next(fields)
        path = next(fields) if status.startswith("R") else old_path
        file = FileDiff(
            old_path=old_path, path=path, old_mode=old_mode, mode=mode, old_blob=old_blob, blob=blob, status=status[0]
        )
        files.append(file)
        field = next(fields)
    for file in files:
        added, deleted, _ = field.split("\t", 2)
        file.is_binary = added == "-"
        if not file.is_binary:
            file.added = int(added)
            file.deleted = int(deleted)
        if file.status == "R":  # both paths follow
            next(fields)
            next(fields)
        field = next(fields)
    return files


async def _mark_disguised(git: Git, files: list[FileDiff]) -> None:
    binaries = [file for file in files if file.is_binary and file.status != "D" and file.blob != file.old_blob]
    contents = await read_blobs(git, [blob for file in binaries for blob in (file.old_blob, file.blob)], READ_BYTES_MAX)
    for file in binaries:
        # The name and the old content count too, because a comment full of random bytes makes any code look binary.
        versions = [contents.get(blob, b"") for blob in (file.old_blob, file.blob)]
        file.is_disguised = bool(SOURCE_FILE.search(file.path)) or any(map(_is_text, versions))
        could_be_text = file.blob not in contents and not MEDIA_FILE.search(file.path)
        if file.is_disguised or could_be_text:
            file.is_complete = False


def _is_text(content: bytes) -> bool:
    sample = content.replace(b"\0", b"")[:SAMPLE_BYTES].decode(errors="replace")
    if sample.startswith("%PDF"):
        return False
    return sample.startswith("#!") or len(NOT_TEXT.findall(sample)) < len(sample) / 100


def _count_and_condense(file: FileDiff) -> None:
    """Count a disguised file's lines. Then replace repetitions with their number, so that padding hides nothing."""
    file.added = len(file.lines("+"))
    file.deleted = len(file.lines("-"))
    lines = []
    for line, repetitions in groupby(file.patch.split("\n")):
        count = sum(1 for _ in repetitions)
        lines += [line] * count if count < PADDING_LINES_MIN else [line, f"\\ The line above occurs {count} times"]
    file.patch = PADDING.sub(lambda run: f"{run[1]}[{len(run[0])} times]", "\n".join(lines))
