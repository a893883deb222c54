"""Damage in append-only files: a truncated file is valid, one with other data in the middle is not."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

from claudebench.core.store.aof import CHUNK, cut_incomplete_end, find_damage

if TYPE_CHECKING:
    from pathlib import Path


def command(*words: bytes) -> bytes:
    """Encode a command."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


ONE = command(b"SET", b"a", b"x\r\n*1\r\n" * 100)
MULTI = command(b"MULTI")
EXEC = command(b"EXEC")
TWO = MULTI + ONE + ONE + EXEC
LONG = command(b"SET", b"a", b"\n" * 2 * CHUNK)
VALID = [b"", ONE, ONE * 1000, ONE + TWO, LONG + ONE, LONG[:-1], MULTI + ONE, ONE + b"*3\r"]
INVALID = [b"garbage", b"\0" * 9, b"$1\r\na\r\n", b":1\r\n", b"*0\r\n", b"*1\r\n:1\r\n", ONE[1:]]


@pytest.mark.parametrize("content", VALID)
def test_complete_and_truncated_files_are_valid(tmp_path: Path, content: bytes) -> None:
    """A file can end anywhere, and its values can contain anything."""
    path = tmp_path / "file"
    path.write_bytes(content)

    assert find_damage(path) is None


@for_each_row("invalid", INVALID)
@for_each_row(
    ("before", "after"),
    [(b"", b""), (ONE, b""), (ONE + TWO, b""), (ONE * 500, b""), (LONG, b""), (ONE, MULTI + ONE)],
)
def test_a_damaged_file_can_be_truncated(tmp_path: Path, before: bytes, after: bytes, invalid: bytes) -> None:
    """`valid_bytes` is the end of the last complete command or transaction."""
    path = tmp_path / "file"
    path.write_bytes(before + after + invalid + ONE * 3)
    damage = find_damage(path)

    assert damage
    assert damage.valid_bytes == len(before)
    path.write_bytes(path.read_bytes()[: damage.valid_bytes])
    assert find_damage(path) is None


def test_a_file_too_large_to_parse_loses_only_zeros(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a large file only zeros at the end are cut; the store itself ignores half a command."""
    monkeypatch.setattr("claudebench.core.store.aof.READ_MAX", 10)
    path = tmp_path / "file"
    path.write_bytes(ONE + ONE[:-1] + bytes(3 * CHUNK))
    cut_incomplete_end(path)

    assert path.read_bytes() == ONE + ONE[:-1]
