"""Reads many commits, or their patches, with one git process."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.command import GitError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from claudebench.work.git.command import Git

PATCH_BYTES_MAX = 16_000_000  # read by one process
DIFF_OPTIONS = ("-r", "--no-renames", "--ignore-submodules=none")  # otherwise `.gitmodules` could hide a change
# Git treats a file above the threshold as binary.
PATCH_SETTINGS = ("-c", "core.bigFileThreshold=2m", "-c", "core.quotePath=true", "--literal-pathspecs")
END_OF_PATCH = "\nend of patch\n"
MODE = re.compile(r"^(old|deleted file|new|new file) mode \d+$", re.MULTILINE)
HUNK_HEADER = re.compile(r"^@@ -(\d+)(?:,(\d+))? \+(\d+)(?:,(\d+))? @@", re.MULTILINE)
BINARY_BLOBS = re.compile(r"^index (\w+)\.\.(\w+).*\nBinary files ", re.MULTILINE)
USABLE_NAME = re.compile(r"""[^\x00- .,:;<>"'\\]""")  # git trims these characters from a name
STRAY_BYTES_AS_LATIN_1 = {0xDC00 + byte: byte for byte in range(0x80, 0x100)}  # the keys come from `os.fsdecode`


@dataclass(frozen=True, slots=True)
class LoggedCommit:
    """A commit.

    Args:
        parent: the first parent, or '' for a root commit.
        author: the environment variables that give a replay the same author and date.
    """

    id: str
    parent: str
    tree: str
    message: str
    author: dict[str, str] = field(hash=False)
    is_merge: bool = field(default=False, kw_only=True)

    @property
    def subject(self) -> str:
        """The first line of the message."""
        return self.message.partition("\n")[0]

    @property
    def has_one_parent(self) -> bool:
        """Whether it is neither a merge nor a root commit."""
        return bool(self.parent) and not self.is_merge

    def trailers(self, key: str) -> list[str]:
        """Return the values of a trailer in the message's last paragraph."""
        lines = self.message.replace("\r\n", "\n").rpartition("\n\n")[2].split("\n")
        return [line.removeprefix(f"{key}: ") for line in lines if line.startswith(f"{key}: ")]


Patch = dict[str, list[str]]
"""The changed lines of each file, in order, each starting with `+` or `-`. The key is the file's diff header.

A mode or a binary blob is a line too. It ends with a line break, so no file's content can imitate it.
"""


class LineHunk(NamedTuple):
    """The lines that a commit replaces, and those that replace them. They count from 0, and an end is exclusive."""

    old_start: int
    old_end: int
    new_start: int
    new_end: int


async def read_log(git: Git, revisions: Iterable[str], *options: str) -> list[LoggedCommit]:
    """Return the commits that `git rev-list` selects."""
    layout = ("--no-commit-header", "--encoding=UTF-8", "--date=raw", "--format=%x00%H %T %P%n%an%n%ae%n%ad%n%B")
    stdin = "".join(f"{revision}\n" for revision in revisions).encode()
    output = await git.run("rev-list", *layout, *options, "--stdin", "--", stdin=stdin)
    return [_parse_commit(entry) for entry in output.split("\0")[1:]]


def _parse_commit(entry: str) -> LoggedCommit:
    entry = entry.translate(STRAY_BYTES_AS_LATIN_1)  # as git does in a replay, which must keep the change's id
    ids, name, email, date, message = f"{entry}\n".split("\n", 4)
    commit_id, tree, *parents = ids.split()
    # Git reads a commit without a name or a date, but refuses to write one.
    author = {
        "GIT_AUTHOR_NAME": name if USABLE_NAME.search(name) else "unknown",
        "GIT_AUTHOR_EMAIL": email,
        "GIT_AUTHOR_DATE": f"@{date or '0 +0000'}",
    }
    parent = parents[0] if parents else ""
    return LoggedCommit(commit_id, parent, tree, message.strip(), author, is_merge=len(parents) > 1)


async def read_paths(git: Git, commits: Sequence[LoggedCommit]) -> set[str]:
    """Return the paths in which any commit differs from its `parent`."""
    stdin = "".join(f"{commit.id} {commit.parent}\n" for commit in commits).encode()
    output = await git.run("diff-tree", "--stdin", *DIFF_OPTIONS, "--no-commit-id", "--name-only", "-z", stdin=stdin)
    return set(output.split("\0")) - {""}


async def read_patches(git: Git, commits: Sequence[LoggedCommit], paths: Collection[str] = ()) -> list[Patch]:
    """Return each commit's difference from its `parent`, optionally only in some paths.

    The list ends before the first patch that does not fit into `PATCH_BYTES_MAX`. No patch is incomplete.
    """
    return [_parse_patch(text) for text in await _read_diffs(git, commits, "--", *paths)]


async def read_hunks(git: Git, commits: Sequence[LoggedCommit]) -> list[dict[str, list[LineHunk]]]:
    """Return where each commit changes its files, by path. A file that is created, deleted or binary has no hunks.

    The list ends before the first commit whose patch does not fit into `PATCH_BYTES_MAX`.
    """
    texts = await _read_diffs(git, commits, "--histogram", "--no-prefix", "--")  # the algorithm of git's merges
    return [_parse_hunks(text) for text in texts]


async def _read_diffs(git: Git, commits: Sequence[LoggedCommit], *arguments: str) -> list[str]:
    git = replace(git, options=(*git.options, *PATCH_SETTINGS))
    options = ("--stdin", "--always", "--patch", "--unified=0", "--full-index", *DIFF_OPTIONS)
    # Git echoes an input line that is no commit id. The echo proves that the patch before it is complete.
    stdin = "".join(f"{commit.id} {commit.parent}{END_OF_PATCH}" for commit in commits).encode()
    output = await git.run("diff-tree", *options, *arguments, stdin=stdin, bytes_max=PATCH_BYTES_MAX)
    texts = f"{output}\n".split(END_OF_PATCH)[:-1]
    for commit, text in zip(commits, texts, strict=False):
        if not text.startswith(commit.id):
            raise GitError(f"git diff-tree cannot read the commit {commit.id}")
    return texts


def _parse_hunks(text: str) -> dict[str, list[LineHunk]]:
    hunks_by_path = {}
    for section in text.split("\ndiff --git ")[1:]:
        header = section.partition("\n@@")[0]
        names = header.partition("\n")[0]
        path = names[: len(names) // 2]  # without renames, the line has the same name twice
        hunks = [LineHunk(*_to_range(*found[:2]), *_to_range(*found[2:])) for found in HUNK_HEADER.findall(section)]
        is_created_or_deleted = any(mode[1].endswith("file") for mode in MODE.finditer(header))
        if hunks or is_created_or_deleted or BINARY_BLOBS.search(header):  # a new mode alone conflicts with nothing
            hunks_by_path[path] = [] if is_created_or_deleted else hunks
    return hunks_by_path


def _to_range(line: str, count: str) -> tuple[int, int]:
    """Convert a hunk header's numbers. An empty range names the line before it."""
    length = int(count or 1)
    start = int(line) - 1 if length else int(line)
    return start, start + length


def _parse_patch(text: str) -> Patch:
    patch: Patch = {}
    for section in text.split("\ndiff --git ")[1:]:
        header, _, hunks = section.partition("\n@@")
        lines = patch.setdefault(header.partition("\n")[0], [])  # a file that becomes a link has two sections
        for mode in MODE.finditer(header):
            sign = "+" if mode[1].startswith("new") else "-"
            kind = "file" if mode[1].endswith("file") else "mode"
            lines.append(f"{sign}{kind} {mode[0].split()[-1]}\n")
        if blobs := BINARY_BLOBS.search(header):
            lines += [f"{sign}blob {blob}\n" for sign, blob in zip("-+", blobs.groups(), strict=True) if int(blob, 16)]
        for line in hunks.split("\n"):
            if line.startswith(("+", "-")):
                lines.append(line)
            elif line.startswith("\\"):  # the line before it has no line break
                lines[-1] += "\n\n"
    return patch
