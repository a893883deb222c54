"""Reads the lock file of a data directory, which contains the pid and the URL of the server as JSON."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pathlib import Path

LOCK_FILE_BYTES_MAX = 4096


def read_lock_file(fd: int) -> dict[str, Any]:
    """Return the content of an open lock file, or an empty dictionary if it is invalid."""
    try:
        data = json.loads(os.pread(fd, LOCK_FILE_BYTES_MAX, 0).partition(b"\n")[0])
    except ValueError:
        return {}
    return data if isinstance(data, dict) else {}


def read_server_url(data_dir: Path) -> str | None:
    """Return the URL of the server that uses a data directory, or None."""
    try:
        with (data_dir / "lock").open("rb") as file:
            data = read_lock_file(file.fileno())
    except OSError:
        return None
    return data.get("url") if _is_running(data.get("pid")) else None


def _is_running(pid: int | None) -> bool:
    try:
        os.kill(pid or 0, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # of another user
        return True
    return bool(pid)
