"""Lists the global variables that Lua code uses, from the bytecode that the store compiles.

The format is that of `ldump.c` in Lua 5.1, on a little-endian machine with 64 bits.
"""

from __future__ import annotations

from io import BytesIO
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection

HEADER = b"\x1bLua\x51\x00\x01\x04\x08\x04\x08\x00"
INT_BYTES = 4
SIZE_BYTES = 8
OPCODE_MASK = 0x3F
OPERAND_SHIFT = 14
GLOBAL_OPCODES = (5, 7)  # GETGLOBAL and SETGLOBAL, whose operand is the index of a constant
STRING_TYPE = 4
CONSTANT_BYTES = {0: 0, 1: 1, 3: 8}  # nil, boolean and number


async def list_globals(connection: Connection, code: str) -> set[str]:
    """Return every name that `code` reads or assigns without a `local` in scope. The code does not run."""
    if code.startswith("#!"):
        code = code.partition("\n")[2]
    dump = BytesIO(await connection.command("EVAL", f"return string.dump(function()\n{code}\nend)", 0))
    assert dump.read(len(HEADER)) == HEADER
    return _read_function(dump)


def _read_function(dump: BytesIO) -> set[str]:
    """Read one function, and return its global names and those of its inner functions."""
    _read_string(dump)  # the source's name
    dump.read(2 * INT_BYTES + 4)  # its first and last line, and four counts
    instructions = [_read_int(dump) for _ in range(_read_int(dump))]
    constants = [_read_constant(dump) for _ in range(_read_int(dump))]
    names = {constants[each >> OPERAND_SHIFT] for each in instructions if each & OPCODE_MASK in GLOBAL_OPCODES}
    for _ in range(_read_int(dump)):
        names |= _read_function(dump)
    _skip_debug_information(dump)
    return names


def _skip_debug_information(dump: BytesIO) -> None:
    dump.read(_read_int(dump) * INT_BYTES)  # line numbers
    for _ in range(_read_int(dump)):  # local variables with their ranges
        _read_string(dump)
        dump.read(2 * INT_BYTES)
    for _ in range(_read_int(dump)):  # upvalues
        _read_string(dump)


def _read_constant(dump: BytesIO) -> str:
    """Read one constant, and return it if it is a string, else ''."""
    kind = _read_int(dump, 1)
    if kind == STRING_TYPE:
        return _read_string(dump)
    dump.read(CONSTANT_BYTES[kind])
    return ""


def _read_string(dump: BytesIO) -> str:
    return dump.read(_read_int(dump, SIZE_BYTES)).removesuffix(b"\0").decode("latin-1")


def _read_int(dump: BytesIO, size: int = INT_BYTES) -> int:
    return int.from_bytes(dump.read(size), "little")
