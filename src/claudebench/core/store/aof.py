"""Find damage in the append-only files of the store, and cut what a power loss left at the end.

A power loss can leave zeros, old disk blocks or half a command after the last complete one. Redis and Valkey load a
file with a truncated last command, but no other damage. The snapshot in the base file is not checked.
"""

from __future__ import annotations

import mmap
import os
import re
import shutil
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, BinaryIO

import hiredis

from claudebench.core.store.fsync import flush_to_disk
from claudebench.core.telemetry.server_log import server_log

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_COMMAND = re.compile(rb"\r\n\*[1-9]\d*\r\n\$\d+\r\n")
CHUNK = 65_536
READ_MAX = 512 * 2**20
MULTI = b"MULTI"
EXEC = b"EXEC"


@dataclass(frozen=True, slots=True)
class AofDamage:
    """A damaged file. It can be truncated to its first `valid_bytes`."""

    path: Path
    valid_bytes: int
    bytes: int

    def __str__(self) -> str:
        return f"{self.path} is damaged after byte {self.valid_bytes:,} of {self.bytes:,}"


def find_damage(path: Path) -> AofDamage | None:
    """Return the damage of a file, or None if its first 512 MB are valid."""
    try:
        for _ in _commands(path):
            pass
    except hiredis.ProtocolError:
        valid_bytes, _ = _valid_ends(path)
        return AofDamage(path, valid_bytes, path.stat().st_size)
    return None


def cut_incomplete_end(path: Path) -> None:
    """Move what follows the last complete command or transaction of a file to a new file beside it.

    Nothing is changed if the file ends with a complete line, or if further commands follow the damage: then only a
    user can decide what to keep.
    """
    with path.open("r+b") as file:
        size = file.seek(0, os.SEEK_END)
        if size == 0 or _read(file, max(0, size - 2), 2).endswith(b"\n"):
            return
        end = _find_end(path, file)
        if end is None or end == size:
            return
        copy = path.with_name(f"{path.name}.cut-{end}")
        with copy.open("wb") as target:
            file.seek(end)
            shutil.copyfileobj(file, target)
            target.flush()
            flush_to_disk(target.fileno())
        file.truncate(end)
        flush_to_disk(file.fileno())
    server_log().warning(
        "%s had %d bytes after the last complete command, as a power loss can leave; they were moved to %s",
        path,
        size - end,
        copy,
    )


def _read(file: BinaryIO, offset: int, count: int) -> bytes:
    file.seek(offset)
    return file.read(count)


def _find_end(path: Path, file: BinaryIO) -> int | None:
    """Return the end of the valid part, or None if commands follow the damage."""
    with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        if len(content) > READ_MAX:  # too large to be parsed at each start: only zeros are cut
            return _end_without_zeros(content)
        transaction_end, command_end = _valid_ends(path)
        if find_damage(path) and _COMMAND.search(content, command_end):
            return None
        return transaction_end


def _end_without_zeros(content: mmap.mmap) -> int:
    """Return the length of the content without its trailing zero bytes."""
    end = len(content)
    while end:
        start = max(0, end - CHUNK)
        if data := content[start:end].rstrip(b"\0"):
            return start + len(data)
        end = start
    return 0


def _commands(path: Path) -> Iterator[list[bytes]]:
    """Yield the complete commands of a file.

    Raises:
        hiredis.ProtocolError: the file contains invalid data.
    """
    reader = hiredis.Reader()
    with path.open("rb") as file:
        while file.tell() < READ_MAX:
            chunk = file.read(CHUNK)
            if not chunk:
                break
            reader.feed(chunk)
            while (command := reader.gets()) is not False:  # False: no complete command yet
                if type(command) is not list or not command or type(command[0]) is not bytes:
                    raise hiredis.ProtocolError("not a command")
                yield command


def _valid_ends(path: Path) -> tuple[int, int]:
    """Return the ends of the last complete transaction and of the last complete command before the damage."""
    command_end = 0
    transaction_end = 0
    in_transaction = False
    with suppress(hiredis.ProtocolError):
        for command in _commands(path):
            command_end += _encoded_size(command)
            if command[0] == MULTI:
                in_transaction = True
            elif command[0] == EXEC:
                in_transaction = False
            if not in_transaction:
                transaction_end = command_end
    return transaction_end, command_end


def _encoded_size(command: list[bytes]) -> int:
    """Return the size of a command in the Redis protocol, in bytes."""
    header_size = 3 + len(str(len(command)))  # *COUNT\r\n
    words_size = sum(5 + len(str(len(word))) + len(word) for word in command)  # $LENGTH\r\nWORD\r\n
    return header_size + words_size
