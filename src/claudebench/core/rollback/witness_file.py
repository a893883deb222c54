"""The file in which a server keeps what it has acknowledged, for the next server of its data directory.

It has lines of a fixed length, each written in place: a header, and `workspace position number` for each workspace. A
line reaches the kernel before its change is acknowledged, so the file is exact unless the machine stops. `number` is an
upper bound of the issued numbers, such as task numbers, which are reserved ahead. With `must_sync` they are on the disk
before they are acknowledged, so they also survive a power loss.
"""

from __future__ import annotations

import asyncio
import os
import re
import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from time import monotonic

from claudebench.base.machine.file_locks import try_to_lock
from claudebench.core.store.fsync import flush_to_disk
from claudebench.core.store.schema_version import NO_WORKSPACE

WITNESS_FILE = "witness"
LINE_BYTES = 128  # divides a sector, so a line is never half written
# Numbers are reserved in blocks, whose size adapts to the load.
BLOCK_MIN = 10
BLOCK_MAX = 5_000
BUSY_S = 1.0  # the block doubles if two reservations are closer than this
QUIET_S = 5.0  # the block is reset if they are further apart than this
EXACT = "exact"  # the header's state if the file can be trusted after a reboot; otherwise the state is the boot id
_LINE = re.compile(rb"([a-z0-9_-]{1,40}) (\d{13}-\d{1,16}|) (\d{1,12}) +\n")


@dataclass(slots=True)
class WitnessEntry:
    """A workspace's line in the file: the last acknowledged position, and an upper bound of the issued numbers."""

    workspace: bytes
    offset: int
    position: bytes = b""
    number: int = 0
    synced_number: int = 0  # the highest `number` that is known to be on disk
    block: int = BLOCK_MIN  # how many numbers are reserved ahead
    reserved_s: float = 0.0  # when the last block was reserved
    syncing: asyncio.Future[None] | None = None


class WitnessFile:
    """An open witness file, with one entry for each workspace.

    `writer` identifies the file in the store. It is replaced if the file may have missed changes. `is_original` is
    False for a new or copied file. `was_interrupted` means that the previous server did not close the file, and its
    last writes may be missing, for example after a power loss.
    """

    def __init__(self, path: Path, *, must_sync: bool, is_store_synced: bool = False) -> None:
        """Open, lock and read the file. If another server has locked it, keep the entries only in memory."""
        self._must_sync = must_sync
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self.path: Path | None = path
        try:
            is_locked = try_to_lock(self._fd)
        except OSError:  # a file system without locks
            is_locked = False
        if not is_locked:
            os.close(self._fd)
            self._fd = os.open(os.devnull, os.O_RDWR)
            self.path = None
        content = os.read(self._fd, os.fstat(self._fd).st_size)
        self._inode = str(os.fstat(self._fd).st_ino)
        header = content[:LINE_BYTES].decode(errors="replace").split()
        writer, inode, state = [*header, "", "", ""][:3]  # missing fields are empty
        self.is_original = inode == self._inode
        is_exact = self.is_original and state in {EXACT, _boot_id()}
        self.was_interrupted = bool(content) and not is_exact and state != EXACT
        self.writer = writer if is_exact else secrets.token_hex(8)
        self.entries: dict[str, WitnessEntry] = {}
        self._end = max(LINE_BYTES, len(content) - len(content) % LINE_BYTES)
        for offset in range(LINE_BYTES, self._end, LINE_BYTES):
            if line := _LINE.fullmatch(content, offset, offset + LINE_BYTES):
                workspace, position, digits = line.groups()
                number = int(digits)
                self.entries[workspace.decode()] = WitnessEntry(
                    workspace, offset, position, number, synced_number=number
                )
        self._write_header(EXACT if is_store_synced else _boot_id())

    def close(self) -> None:
        """Flush the file, mark it as complete so that it can be trusted after a reboot, and close it."""
        self._sync()  # the entries must be on disk before the header declares them exact
        self._write_header(EXACT)
        os.close(self._fd)
        self._fd = -1  # for a reply that is still on its way

    def entry(self, workspace: str) -> WitnessEntry:
        """Return a workspace's entry; create it at the end of the file if there is none."""
        entry = self.entries.get(workspace)
        if entry is None:
            entry = WitnessEntry(workspace.encode(), self._end)
            self.entries[workspace] = entry
            self._end += LINE_BYTES
        return entry

    def save(self, entry: WitnessEntry) -> None:
        self._write(b"%b %b %d" % (entry.workspace, entry.position, entry.number), entry.offset)

    async def reserve(self, workspace: str, number: int) -> None:
        """Wait until the file covers `number`, so that it can be acknowledged and is never issued again.

        The next block of numbers is reserved when half of the current one is used, so few calls wait for the disk.
        """
        entry = self.entry(workspace)
        uses_blocks = workspace != NO_WORKSPACE  # `_` has no log; only its exact number shows a loss
        margin = entry.block // 2 if uses_blocks else 0
        if number + margin > entry.number:
            pause_s = monotonic() - entry.reserved_s
            entry.reserved_s = monotonic()
            if pause_s > QUIET_S:
                entry.block = BLOCK_MIN
            elif pause_s < BUSY_S:
                entry.block = min(entry.block * 2, BLOCK_MAX)
            reserved_up_to = number + entry.block if uses_blocks else number
            entry.number = max(entry.number, reserved_up_to)
            self.save(entry)
            entry.syncing = asyncio.create_task(self._sync_number(entry)) if self._must_sync else None
        if number > entry.synced_number and entry.syncing:
            await asyncio.shield(entry.syncing)

    async def _sync_number(self, entry: WitnessEntry) -> None:
        """Flush the file in a thread, and record that the numbers reserved before the flush are on disk."""
        number = entry.number
        await asyncio.to_thread(self._sync)
        entry.synced_number = max(entry.synced_number, number)

    def _write_header(self, state: str) -> None:
        self._write(f"{self.writer} {self._inode} {state}".encode(), offset=0)
        self._sync()

    # The change has taken effect, so a full disk must not fail it. `/health` reports the disk.
    def _write(self, line: bytes, offset: int) -> None:
        try:  # noqa: SIM105 - `suppress` is slower
            os.pwrite(self._fd, line.ljust(LINE_BYTES - 1) + b"\n", offset)
        except OSError:
            pass

    def _sync(self) -> None:
        with suppress(OSError):
            flush_to_disk(self._fd, data_only=True)


def _boot_id() -> str:
    """Return a text that changes whenever this machine reboots."""
    with suppress(OSError):
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    import psutil  # noqa: PLC0415 - 15 ms of CPU, and Linux does not need it

    return str(psutil.boot_time())
