"""Reads a data directory's lock file, which contains the server's pid and URL as JSON."""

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
        first_line, _, _ = os.pread(fd, LOCK_FILE_BYTES_MAX, 0).partition(b"\n")
        data = json.loads(first_line)
    except ValueError:
        return {}
    return data if isinstance(data, dict) else {}


def read_server_url(data_dir: Path) -> str | None:
    """Return the URL of the server that uses a data directory, or None."""
    return _read_running(data_dir).get("url")


def read_remembered_port(data_dir: Path) -> int:
    """Return the port that `up --detach` saved for later starts, from an option or an environment variable, or 0."""
    try:
        saved_start = json.loads((data_dir / "start.json").read_bytes())
        if port := saved_start["options"].get("port"):
            return int(port)
        variables = {**saved_start["variables"], **os.environ}
        return int(variables["CLAUDEBENCH_PORT"])
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return 0


def describe_old_server(data_dir: Path) -> str:
    """Return how the running server of a data directory differs from this installation, or ''."""
    from claudebench.base.machine.build import running_build  # noqa: PLC0415 - clients do not need it

    data = _read_running(data_dir)
    if not data.get("url"):
        return ""
    if data.get("build") != running_build():
        return f"the server runs the build {data.get('build')}, but {running_build()} is installed"
    return "" if os.path.isdir(data["package"]) else "the files of the running server were removed"  # noqa: PTH112


def _read_running(data_dir: Path) -> dict[str, Any]:
    """Return the lock file's content if its server is still running, or else an empty dictionary."""
    try:
        with (data_dir / "lock").open("rb") as file:
            data = read_lock_file(file.fileno())
    except OSError:
        return {}
    return data if _is_running(data.get("pid")) else {}


def _is_running(pid: int | None) -> bool:
    if not pid:
        return False
    try:
        os.kill(pid, 0)  # signal 0 only checks that the process exists
    except ProcessLookupError:
        return False
    except PermissionError:  # it belongs to another user
        return True
    return True
