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
    return _read_running(data_dir).get("url")


def read_remembered_port(data_dir: Path) -> int:
    """Return the port that `up --detach` has stored for each start, as an option or a variable, or 0."""
    try:
        kept = json.loads((data_dir / "start.json").read_bytes())
        return int(kept["options"].get("port") or {**kept["variables"], **os.environ}["CLAUDEBENCH_PORT"])
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return 0


def describe_old_server(data_dir: Path) -> str:
    """Return how the running server of a data directory differs from this installation, or ''."""
    from claudebench.machine.build import running_build  # noqa: PLC0415 - clients do not need it

    data = _read_running(data_dir)
    if not data.get("url"):
        return ""
    if data.get("build") != running_build():
        return f"the server runs the build {data.get('build')}, but {running_build()} is installed"
    return "" if os.path.isdir(data["package"]) else "the files of the running server were removed"  # noqa: PTH112


def _read_running(data_dir: Path) -> dict[str, Any]:
    try:
        with (data_dir / "lock").open("rb") as file:
            data = read_lock_file(file.fileno())
    except OSError:
        return {}
    return data if _is_running(data.get("pid")) else {}


def _is_running(pid: int | None) -> bool:
    try:
        os.kill(pid or 0, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # of another user
        return True
    return bool(pid)
