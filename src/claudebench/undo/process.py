"""The process of the snapshots: reads requests from its standard input, and lets them take turns.

Each message is a pickle after its length. An unexpected error, such as a full disk, ends the process. What was not
committed is then undone by SQLite, and the next process scans each checkout anew.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import sqlite3
import sys
from collections.abc import Generator
from multiprocessing.connection import Connection
from time import monotonic
from typing import Any

from claudebench.errors import ClaudeBenchError
from claudebench.undo.journal import FILE, Journal
from claudebench.undo.model import DAMAGED
from claudebench.undo.requests import UndoRequests

TURN_S = 0.002
QUIET_S = 5.0  # without requests, before old snapshots are removed
EXPIRE_EVERY_S, EXPIRE_IF_FULL_S = 600.0, 30.0
IDLE_S = 1_800.0  # then the process ends, and frees its memory and its watches
_DAMAGE = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _run(work: UndoRequests, name: str, arguments: tuple[Any, ...], options: Any) -> Generator[None, None, Any]:
    try:
        result = getattr(work, name)(*arguments, **options)
        return (yield from result) if isinstance(result, Generator) else result
    except ClaudeBenchError as error:
        return error


def _serve(journal: Journal, work: UndoRequests, requests: Connection, replies: Connection) -> None:
    jobs: list[tuple[int, Any]] = []
    expired_s, used_s = -EXPIRE_EVERY_S, monotonic()
    while work.has_calls or jobs or monotonic() - used_s < IDLE_S:
        jobs += [(0, work.background.pop()) for _ in range(len(work.background))]
        is_quiet = not jobs and not requests.poll(QUIET_S)
        while requests.poll(0):
            number, *request = requests.recv()
            jobs.append((number, _run(work, *request)))
            used_s = monotonic()
        finished = []
        for job in list(jobs):
            until_s = monotonic() + TURN_S
            try:
                while monotonic() < until_s:
                    next(job[1])
            except StopIteration as end:
                jobs.remove(job)
                finished += [(job[0], end.value)] if job[0] else []
        journal.commit()
        for reply in finished:
            replies.send(reply)
        waited_s = monotonic() - expired_s
        is_full = waited_s > EXPIRE_IF_FULL_S and not journal.has_room(0.9)
        if not jobs and (is_full or (is_quiet and waited_s > EXPIRE_EVERY_S)):
            work.expire()
            expired_s = monotonic()


def main() -> None:
    """Serve until the server closes the standard input. The first message has the folder, the limits and tokens."""
    requests, replies = Connection(0, writable=False), Connection(1, readable=False)
    folder, limits, tokens = requests.recv()
    os.umask(0o022)  # for directories that an undo has to add. The folder protects the snapshots.
    folder.mkdir(mode=0o700, exist_ok=True)
    folder.chmod(0o700)
    fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_EX)  # the process of a killed server may still be ending
    for left in folder.glob("tmp*"):
        shutil.rmtree(left)
    try:
        (folder / FILE).touch(0o600)
        journal = Journal(str(folder), limits)
        work = UndoRequests(journal, limits)
        work.resume(tokens)
        _serve(journal, work, requests, replies)
    except (EOFError, BrokenPipeError):
        return
    except sqlite3.DatabaseError as error:
        if getattr(error, "sqlite_errorcode", 0) & 0xFF in _DAMAGE:
            (folder / FILE).replace(folder / DAMAGED)
            (folder / f"{FILE}-wal").unlink(missing_ok=True)
        sys.exit(f"{folder / FILE}: {error}")


if __name__ == "__main__":
    main()
