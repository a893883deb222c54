"""Searches whole blobs for secrets, in chunks. Unlike a diff, a blob cannot be hidden by attributes or NUL bytes."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from claudebench.work.git import lfs
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.screening.matching import KEY_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.screening.matching import SecretMatch, SecretMatcher

CHUNK_BYTES = 1 << 20
OVERLAP_BYTES = 4 * KEY_BYTES_MAX  # the longest secret, in UTF-32
SEARCH_BYTES_MAX = 2 << 30  # for one change
SECRETS_MAX = 20_000  # for one change


@dataclass(slots=True)
class BlobReport:
    """A blob's size and its secrets, each with its first line number. `is_complete` is false if a limit was reached."""

    size: int = 0
    secrets: dict[tuple[bytes, ...], tuple[int, SecretMatch]] = field(default_factory=dict)
    is_complete: bool = True


class BlobSearch:
    """The search of one change's blobs. `cat_file` is a running `git cat-file --batch-command`."""

    def __init__(self, git: Git, cat_file: asyncio.subprocess.Process, matcher: SecretMatcher) -> None:
        assert cat_file.stdin
        assert cat_file.stdout
        self._git = git
        self._requests = cat_file.stdin
        self._replies = cat_file.stdout
        self._matcher = matcher
        self._lfs_storage: Path | None = None
        self._bytes_left = SEARCH_BYTES_MAX
        self._secrets_left = SECRETS_MAX

    async def size_of(self, blob: str) -> int:
        """Return a blob's size in bytes."""
        return await self._request("info", blob)

    async def search(self, blob: str) -> BlobReport:
        """Search a blob. If it is an LFS pointer, also search the content that a push would upload."""
        report = BlobReport(await self.size_of(blob))
        if not self._reserve(report, report.size):
            return report
        await self._request("contents", blob)
        try:
            last_window = await self._search_stream(report, self._replies.readexactly, report.size)
        except asyncio.IncompleteReadError:
            raise GitError(f"git cannot read the blob {blob}") from None
        await self._replies.readline()
        if object_id := lfs.read_pointer(last_window):
            await self._search_lfs_object(report, object_id)
        return report

    async def _request(self, command: str, blob: str) -> int:
        """Send a command, and return the size in the header of its reply."""
        self._requests.write(f"{command} {blob}\n".encode())
        header = await self._replies.readline()
        size = header.strip().rpartition(b" ")[2]
        if not size.isdigit():
            raise GitError(f"git cannot read the blob {blob}")
        return int(size)

    def _reserve(self, report: BlobReport, size: int) -> bool:
        """Take bytes from the budget. If too few are left, mark the report as incomplete and return False."""
        if size > self._bytes_left:
            report.is_complete = False
            return False
        self._bytes_left -= size
        return True

    async def _search_lfs_object(self, report: BlobReport, object_id: str) -> None:
        self._lfs_storage = self._lfs_storage or await lfs.find_storage(self._git)
        path = lfs.object_path(self._lfs_storage, object_id)
        if not path.is_file():  # then this machine cannot upload it either
            return
        size = path.stat().st_size
        if self._reserve(report, size):
            with path.open("rb") as file:
                await self._search_stream(report, lambda count: asyncio.to_thread(file.read, count), size)

    async def _search_stream(self, report: BlobReport, read: Callable[[int], Awaitable[bytes]], size: int) -> bytes:
        """Search `size` bytes in overlapping windows, and return the last window."""
        window = b""
        end = 0
        line = 1
        for offset in range(0, size, CHUNK_BYTES):
            window = window[end:] + await read(min(CHUNK_BYTES, size - offset))
            is_last = offset + CHUNK_BYTES >= size
            end = len(window) if is_last else len(window) - OVERLAP_BYTES
            line = await asyncio.to_thread(self._search_window, report, window, end, line)
        return window

    def _search_window(self, report: BlobReport, window: bytes, end: int, line: int) -> int:
        """Report the secrets that start before `end`. `line` is the line number at the start; return it at `end`."""
        for secret in self._matcher.find(window):
            if secret.offset >= end or secret.parts in report.secrets:
                continue
            if not self._secrets_left:
                report.is_complete = False
                break
            self._secrets_left -= 1
            report.secrets[secret.parts] = (line + window.count(b"\n", 0, secret.offset), secret)
        if b"\0" in window:  # without these bytes, a token in UTF-16 or UTF-32 is ASCII
            self._search_window(report, window.replace(b"\0", b""), end - window.count(b"\0", 0, end), line)
        return line + window.count(b"\n", 0, end)
