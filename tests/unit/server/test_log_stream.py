"""Tests of the log of a server in the background."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from claudebench.server import run
from claudebench.server.run import LogStream

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_the_log_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A full file is renamed, and replaces the last one. Both outputs of the process go there."""
    monkeypatch.setattr(run, "FILE_BYTES_MAX", 100)
    child = os.fork()
    if child == 0:
        sys.stdout, sys.stderr = (os.fdopen(fd, "w", 1, closefd=False) for fd in (1, 2))
        log = LogStream()
        log.move_to(tmp_path / "log")
        os.write(1, b"printed\n")
        os.write(2, b"printed\n")
        for number in range(50):
            log.write(f"line {number:05}\n")
            log.flush()
        os._exit(0)
    os.waitpid(child, 0)

    files = {path.name: path.read_text() for path in tmp_path.iterdir()}
    assert files.keys() == {"log", "log.1"}
    assert (files["log.1"] + files["log"]).endswith("line 00048\nline 00049\n")
    assert 100 < len(files["log.1"]) <= 120
