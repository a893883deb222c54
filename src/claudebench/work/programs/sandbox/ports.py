"""Keeps sandboxes from listening on the server's port, from Linux 6.7.

The port is free while the server restarts. A program that took it could give tasks to workers outside the sandbox, and
rewrite the tool calls of the user's other agents. Landlock forbids that for TCP. A seccomp filter refuses the protocols
that also accept TCP clients, but that Landlock ignores.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
from contextlib import contextmanager
from functools import cache
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ALL_PORTS = range(65_536)
LANDLOCK_CREATE_RULESET = 444
LANDLOCK_ADD_RULE = 445
LANDLOCK_RULE_NET_PORT = 2
LANDLOCK_ACCESS_NET_BIND_TCP = 1

# Operations of classic BPF, offsets in `struct seccomp_data`, and a filter's results.
LOAD = 0x20
AND = 0x54
JUMP_IF_EQUAL = 0x15
RETURN = 0x06
NUMBER = 0
ARCHITECTURE = 4
FIRST_ARGUMENT = 16
THIRD_ARGUMENT = 32
ALLOW = 0x7FFF0000
FAIL = 0x00050000
WITHOUT_X32_BIT = 0xBFFFFFFF

X86_64 = 0xC000003E
I386 = 0x40000003
AARCH64 = 0xC00000B7
ARM = 0x40000028
SOCKET_CALLS = {X86_64: 41, I386: 359, AARCH64: 198, ARM: 281}
I386_SOCKETCALL = 102
SYS_SOCKET = 1
IO_URING_SETUP = 425
AF_SMC = 43
IPPROTO_SMC = 256
IPPROTO_MPTCP = 262

_reserved: set[int] = set()


class PortRules(NamedTuple):
    """The descriptors of a Landlock ruleset and of a seccomp filter."""

    ruleset: int
    seccomp: int


def reserve_ports(ports: Iterable[int]) -> None:
    """Forbid every sandbox that this process starts from now on to listen on these ports."""
    _reserved.update(ports)


@contextmanager
def open_port_rules() -> Iterator[PortRules | None]:
    """Yield the rules for one start, or None if no port is reserved or the kernel cannot enforce that."""
    ruleset = _create_ruleset(frozenset(_reserved)) if _reserved else None
    if ruleset is None:
        yield None
        return
    with TemporaryFile() as file:
        os.pwrite(file.fileno(), _compile_filter(), 0)
        yield PortRules(ruleset, file.fileno())


@cache
def _create_ruleset(reserved: frozenset[int]) -> int | None:
    """Return a ruleset that allows all other ports. Landlock needs a rule for each, so this takes 0.1 s."""
    system_call = ctypes.CDLL(None).syscall
    network_only = struct.pack("QQ", 0, LANDLOCK_ACCESS_NET_BIND_TCP)
    ruleset: int = system_call(LANDLOCK_CREATE_RULESET, network_only, len(network_only), 0)
    if ruleset < 0:
        return None
    for port in ALL_PORTS:
        if port not in reserved:
            rule = struct.pack("QQ", LANDLOCK_ACCESS_NET_BIND_TCP, port)
            system_call(LANDLOCK_ADD_RULE, ruleset, LANDLOCK_RULE_NET_PORT, rule, 0)
    return ruleset


def _compile_filter() -> bytes:
    """Return the seccomp filter. Its errors imitate a kernel without the feature, so programs fall back to TCP."""
    # These two calls can create sockets from arguments that a filter cannot see.
    program = _refuse({NUMBER: IO_URING_SETUP}, errno.ENOSYS)
    program += _refuse({ARCHITECTURE: I386, NUMBER: I386_SOCKETCALL, FIRST_ARGUMENT: SYS_SOCKET}, errno.ENOSYS)
    for architecture, number in SOCKET_CALLS.items():
        new_socket = {ARCHITECTURE: architecture, NUMBER: number}
        program += _refuse(new_socket | {FIRST_ARGUMENT: AF_SMC}, errno.EAFNOSUPPORT)
        for protocol in (IPPROTO_SMC, IPPROTO_MPTCP):
            program += _refuse(new_socket | {THIRD_ARGUMENT: protocol}, errno.EPROTONOSUPPORT)
    return b"".join([*program, _instruction(RETURN, ALLOW)])


def _refuse(fields: dict[int, int], error: int) -> list[bytes]:
    """Return instructions that fail a system call if it has all these values, given by their offsets."""
    rest = [_instruction(RETURN, FAIL | error)]
    for offset, value in reversed(fields.items()):
        load = [_instruction(LOAD, offset)]
        if offset == NUMBER:
            load.append(_instruction(AND, WITHOUT_X32_BIT))
        rest = [*load, _instruction(JUMP_IF_EQUAL, value, else_skip=len(rest)), *rest]
    return rest


def _instruction(operation: int, value: int, *, else_skip: int = 0) -> bytes:
    return struct.pack("HBBI", operation, 0, else_skip, value)
