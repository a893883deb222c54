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
from collections.abc import Generator, Iterator
from multiprocessing.connection import Connection
from select import select
from time import monotonic

from claudebench.errors import ClaudeBenchError
from claudebench.undo.journal import FILE, Journal
from claudebench.undo.model import DAMAGED, GROWTH_SHARE, KEPT_S
from claudebench.undo.requests import UndoRequests

TURN_S = 0.005
EXPIRE_EVERY_S = 600.0
EXPIRE_IF_FULL_S = 30.0
IDLE_S = KEPT_S + 2 * EXPIRE_EVERY_S  # then the process ends: no call is running, and the size limit is met
_DAMAGE = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _answer(journal: Journal, work: UndoRequests, requests: Connection, replies: Connection) -> Iterator[None]:
    number, name, arguments, options = requests.recv()
    try:
        result = getattr(work, name)(*arguments, **options)
        result = (yield from result) if isinstance(result, Generator) else result
    except ClaudeBenchError as error:
        result = error
    journal.commit()
    replies.send((number, result))


def _serve(journal: Journal, work: UndoRequests, requests: Connection, replies: Connection) -> None:
    """A new request has the next turn, and most need no second one."""
    jobs = work.background
    expired_s = monotonic() - EXPIRE_EVERY_S
    used_s = monotonic()
    while jobs or monotonic() - used_s < IDLE_S:
        if select([requests], [], [], 0 if jobs else EXPIRE_IF_FULL_S)[0]:
            jobs.insert(0, _answer(journal, work, requests, replies))
            used_s = monotonic()
        every_s = EXPIRE_IF_FULL_S if journal.is_disk_full else EXPIRE_EVERY_S
        if journal.growth > GROWTH_SHARE or monotonic() - expired_s > every_s:
            jobs.append(work.expire())
            expired_s = monotonic()
            journal.growth = 0
        if jobs:
            job = jobs.pop(0)
            until_s = monotonic() + TURN_S
            if any(monotonic() > until_s for _ in job):
                jobs.append(job)
            journal.commit()


def main() -> None:
    """Serve until the server closes the standard input. The first message has the folder, the limits and tokens."""
    requests = Connection(0, writable=False)
    replies = Connection(1, readable=False)
    folder, limits, tokens = requests.recv()
    os.umask(0o022)  # for directories that an undo has to add. The folder protects the snapshots.
    folder.mkdir(mode=0o700, exist_ok=True)
    folder.chmod(0o700)
    fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_EX)  # the process of a killed server may still be ending
    for left in folder.glob("tmp*"):  # of a merge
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
            for each in folder.glob(f"{FILE}*"):  # a copy would keep secrets that nothing can erase
                each.unlink()
            (folder / DAMAGED).touch(0o600)
        sys.exit(f"{folder / FILE}: {error}")


if __name__ == "__main__":
    main()
