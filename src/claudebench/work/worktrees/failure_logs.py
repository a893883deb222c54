"""Keeps the whole logs of failed commands and CI jobs in the clone, until an agent needs them.

The server stores only an excerpt and the log's id. A log can have secrets, so its reader must mask it.
"""

from __future__ import annotations

import hashlib
import re
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.base.machine.files import read_small

if TYPE_CHECKING:
    from pathlib import Path

LOG_BYTES_MAX = 3_000_000  # the start of a longer log is lost
ALL_BYTES_MAX = 100_000_000
LOGS_MAX = 500
KEPT_S = 7 * 24 * 3_600
LOG_ID_LENGTH = 32
LOG_ID = re.compile(rf"[0-9a-f]{{{LOG_ID_LENGTH}}}")
START_MISSING = b"[ClaudeBench: the log is too long, so its start is missing]\n"


def mark_missing_start(tail: bytes) -> bytes:
    """Replace the first line of a log that has reached `LOG_BYTES_MAX`. It can begin with half a secret."""
    return START_MISSING + tail.partition(b"\n")[2] if len(tail) >= LOG_BYTES_MAX else tail


class FailureLogs:
    """The logs of a repository whose Git directory is `common_dir`. Each new log deletes those beyond the limits."""

    def __init__(self, common_dir: Path) -> None:
        self._folder = common_dir / "claudebench-logs"

    def save(self, log: bytes) -> str:
        """Store a log and return its id. Return '' if it is empty or the disk is full: the excerpt must do then."""
        if not log:
            return ""
        log_id = hashlib.sha256(log).hexdigest()[:LOG_ID_LENGTH]
        try:
            self._folder.mkdir(0o700, exist_ok=True)
            (self._folder / log_id).write_bytes(log)
        except OSError:
            return ""
        with suppress(FileNotFoundError):  # another process is deleting them
            self._delete_old()
        return log_id

    def read(self, log_id: str) -> str:
        """Return a log, or '' if it has been deleted or is in another clone."""
        log = read_small(self._folder / log_id) if LOG_ID.fullmatch(log_id) else None
        return log.decode(errors="replace") if log else ""

    def _delete_old(self) -> None:
        newest_first = sorted(self._folder.iterdir(), key=lambda file: file.stat().st_mtime, reverse=True)
        total_bytes = 0
        for index, file in enumerate(newest_first):
            status = file.stat()
            total_bytes += status.st_size
            if index >= LOGS_MAX or total_bytes > ALL_BYTES_MAX or time.time() - status.st_mtime > KEPT_S:
                file.unlink()
