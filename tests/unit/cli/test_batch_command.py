"""Files with the items of a batch."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.cli.commands.batch import read_lines
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path


def test_a_file_can_come_from_windows(tmp_path: Path) -> None:
    """Editors there begin a file with a byte order mark and end lines with two characters."""
    file = tmp_path / "tasks.jsonl"
    file.write_bytes(b'\xef\xbb\xbf{"text": "a"}\r\n\r\n{"text": "b"}\r\n')

    assert [(each.number, each.item) for each in read_lines(file)] == [(1, {"text": "a"}), (3, {"text": "b"})]


@pytest.mark.parametrize("line", ['{"text": "ä"}'.encode("latin-1"), "{}".encode("utf-16"), b"[]", b'{"text"'])
def test_an_invalid_line_is_named(tmp_path: Path, line: bytes) -> None:
    """The error has the number of the line, also if the file has another encoding."""
    file = tmp_path / "tasks.jsonl"
    file.write_bytes(b"{}\n" + line)

    with pytest.raises(SettingsError, match=r"line 2 of .* is not a JSON object"):
        read_lines(file)
