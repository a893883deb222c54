"""Advisory file locks, which the kernel releases when their process ends."""

from __future__ import annotations

import fcntl
from typing import IO


def try_to_lock(file: IO[str]) -> bool:
    """Lock a file, or return False if it is locked."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
