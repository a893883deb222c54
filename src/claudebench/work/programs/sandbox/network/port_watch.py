"""Notices when a program in a sandbox looks for a service that runs on the machine's loopback.

The sandbox's kernel refuses such a connection by itself, because the port is free for the sandbox's own servers. A raw
socket sees that refusal (raw(7)), and also sees when one of those servers accepts a connection.
"""

from __future__ import annotations

import asyncio
import ctypes
import socket
import struct
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

SO_ATTACH_FILTER = 26
HEADER_OFFSETS = {socket.AF_INET: 20, socket.AF_INET6: 0}  # only IPv4 segments come with their IP header
SEGMENT = struct.Struct("!H2xI5xB")  # the source port, sequence number and flags of a TCP header
SOURCE_ADDRESS_OFFSET = 12  # in an IPv4 header
LOOPBACK_NETWORK = 127
SEQUENCE_OFFSET = 4
FLAGS_OFFSET = 13
SYN = 0x02
RST = 0x04
ACK = 0x10
SEGMENTS_PER_READ = 256
READ_EVERY_S = 0.02  # a program that opens connections in a loop must not keep the worker busy
SOCKET_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
LISTENING = "0A"

# Operations of classic BPF.
LOAD_WORD = 0x20
LOAD_BYTE = 0x30
AND = 0x54
JUMP_IF_EQUAL = 0x15
RETURN = 0x06


class PortWatch:
    """Calls `on_missed` once for each port that is closed in the sandbox, and has a listener on the machine."""

    def __init__(self, watchers: Sequence[socket.socket], on_missed: Callable[[int], None]) -> None:
        self._watchers = watchers
        self._on_missed = on_missed
        self._served: set[int] = set()
        self._refused: set[int] = set()
        self._missed: list[int] = []
        for watcher in watchers:
            _keep_only_replies_to_syn(watcher)

    async def run(self, watcher: socket.socket) -> None:
        """Read one of the sockets until this is cancelled."""
        while True:
            first = await asyncio.get_running_loop().sock_recv(watcher, 64)
            for port in self._record(watcher, [first, *_read_waiting(watcher)]):
                self._on_missed(port)
            await asyncio.sleep(READ_EVERY_S)

    def finish(self) -> list[int]:
        """Return the missed ports that the sandbox has never served itself.

        A check that waits for its own server tries that port too, and the user's copy of the server often has it.
        """
        for watcher in self._watchers:
            while segments := _read_waiting(watcher):
                self._record(watcher, segments)
        return [port for port in self._missed if port not in self._served]

    def _record(self, watcher: socket.socket, segments: Sequence[bytes]) -> list[int]:
        """Return the ports that these segments show to be missed for the first time."""
        refused: set[int] = set()
        for segment in segments:
            if watcher.family == socket.AF_INET and segment[SOURCE_ADDRESS_OFFSET] != LOOPBACK_NETWORK:
                continue  # the gate has sent it, in another machine's name
            with suppress(struct.error):
                port, _, flags = SEGMENT.unpack_from(segment, HEADER_OFFSETS[watcher.family])
                (refused if flags & RST else self._served).add(port)
        new = refused - self._refused - self._served
        self._refused |= new
        missed = sorted(new & list_listening_ports()) if new else []
        self._missed += missed
        return missed


def list_listening_ports() -> set[int]:
    """Return the TCP ports on which a program of this machine listens. A connection would disturb that program."""
    ports = set()
    for table in SOCKET_TABLES:
        with suppress(OSError), table.open() as lines:
            next(lines)  # the headings
            for line in lines:
                _, address, _, state, _ = line.split(maxsplit=4)
                if state != LISTENING:
                    break  # the listeners come first
                ports.add(int(address.rpartition(":")[2], 16))
    return ports


def _read_waiting(watcher: socket.socket) -> list[bytes]:
    segments: list[bytes] = []
    with suppress(BlockingIOError):
        while len(segments) < SEGMENTS_PER_READ:
            segments.append(watcher.recv(64))
    return segments


def _keep_only_replies_to_syn(watcher: socket.socket) -> None:
    """Let the kernel drop all other segments. A refusal is a reset with the sequence number 0 (RFC 9293, 3.10.7.1)."""
    offset = HEADER_OFFSETS[watcher.family]
    instructions = (  # the operation, how many instructions to skip if true and if false, and the operand
        (LOAD_BYTE, 0, 0, offset + FLAGS_OFFSET),
        (AND, 0, 0, SYN | RST | ACK),
        (JUMP_IF_EQUAL, 3, 0, SYN | ACK),
        (JUMP_IF_EQUAL, 0, 3, RST | ACK),
        (LOAD_WORD, 0, 0, offset + SEQUENCE_OFFSET),
        (JUMP_IF_EQUAL, 0, 1, 0),
        (RETURN, 0, 0, offset + SEGMENT.size),
        (RETURN, 0, 0, 0),
    )
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    watcher.setsockopt(
        socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(instructions), ctypes.addressof(program))
    )
