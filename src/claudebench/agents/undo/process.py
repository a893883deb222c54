"""The snapshot process: reads requests from standard input, runs them in turns, and replies on standard output.

Each message is a length-prefixed pickle. An unexpected error, such as a full disk, ends the process. SQLite then rolls
back the open transaction, and the next process scans every checkout again.

The *journal* is the SQLite database of saved file versions and changes.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
import sys
from collections.abc import Generator, Iterator
from contextlib import suppress
from multiprocessing.connection import Connection
from select import select
from time import monotonic

from claudebench.agents.undo.gaps import REPORT_EVERY_S
from claudebench.agents.undo.journal import FILE, Journal
from claudebench.agents.undo.model import DAMAGED, GAPS_REPORT, GROWTH_SHARE, KEPT_S, LOSS_REPORT
from claudebench.agents.undo.requests import UndoRequests
from claudebench.base.machine.file_locks import wait_for_lock
from claudebench.errors import ClaudeBenchError

TURN_S = 0.005  # how long one job runs before the next gets its turn
EXPIRE_EVERY_S = 600.0
EXPIRE_IF_FULL_S = 30.0  # the interval between expiries while the disk is full
IDLE_S = KEPT_S + 2 * EXPIRE_EVERY_S  # the idle time before exit: by then no call runs, and the size limit is met
_CORRUPTION_CODES = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _handle_request(
    journal: Journal, handlers: UndoRequests, requests: Connection, replies: Connection
) -> Iterator[None]:
    """Read one request, run the method that it names, and send the result or error. Yields whenever the method does."""
    request_id, method, arguments, options = requests.recv()
    try:
        result = getattr(handlers, method)(*arguments, **options)
        if isinstance(result, Generator):
            result = yield from result
    except ClaudeBenchError as error:
        result = error
    journal.commit()
    replies.send((request_id, result))


def _serve(journal: Journal, handlers: UndoRequests, requests: Connection, replies: Connection) -> None:
    """Run requests, background scans and expiries round-robin, until no request has arrived for `IDLE_S`."""
    jobs = handlers.background  # the handlers append to this list too
    job_roots: dict[Iterator[None], bytes] = {}
    last_expiry_s = monotonic() - EXPIRE_EVERY_S
    last_request_s = monotonic()
    while jobs or monotonic() - last_request_s < IDLE_S:
        if not jobs:
            for loss in handlers.background_losses.take_losses():
                replies.send((LOSS_REPORT, loss))
            jobs += handlers.background_losses.take_due_scans()
        handlers.gaps.report(lambda gaps: replies.send((GAPS_REPORT, gaps)))
        pause_s = REPORT_EVERY_S if handlers.gaps.is_pending else EXPIRE_IF_FULL_S
        timeout_s = 0 if jobs else pause_s
        readable, _, _ = select([requests], [], [], timeout_s)
        if readable:  # a new request goes first, because most finish in one turn
            jobs.insert(0, _handle_request(journal, handlers, requests, replies))
            last_request_s = monotonic()

        if _is_expiry_due(journal, monotonic() - last_expiry_s):
            jobs.append(handlers.expire())
            last_expiry_s = monotonic()
            journal.growth = 0

        if jobs:
            _run_turn(handlers, job_roots)
            journal.commit()
        if journal.contents.copier.is_due and not jobs:  # scans come first, because they save the source files
            jobs.append(journal.contents.copier.copy_all())


def _is_expiry_due(journal: Journal, since_expiry_s: float) -> bool:
    if journal.growth > GROWTH_SHARE or since_expiry_s > EXPIRE_EVERY_S:
        return True
    return since_expiry_s > EXPIRE_IF_FULL_S and journal.is_disk_full


def _run_turn(handlers: UndoRequests, job_roots: dict[Iterator[None], bytes]) -> None:
    """Run the first job for one turn. `job_roots` has the checkout for which each unfinished job last worked."""
    jobs = handlers.background
    job = jobs.pop(0)
    job_roots.pop(job, None)
    turn_end_s = monotonic() + TURN_S
    is_unfinished = any(monotonic() > turn_end_s for _ in job)
    root = handlers.take_served_root()
    if is_unfinished:
        jobs.append(job)
        job_roots[job] = root
    if root:  # all its jobs go to the back, so that a checkout with many late scans gets no more time than another
        jobs.sort(key=lambda other: job_roots.get(other) == root)


def main() -> None:
    """Serve requests until the server closes standard input or the process is idle. Delete a corrupt database."""
    requests = Connection(0, writable=False)  # standard input
    replies = Connection(1, readable=False)  # standard output
    folder, limits, running_tokens = requests.recv()
    if sys.platform == "linux":
        # With this policy, the scan after a call does not take the processor from the agent that continues.
        with suppress(OSError):  # a container may forbid it
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    os.umask(0o022)  # for directories that an undo creates; the folder's own mode keeps the snapshots private
    folder.mkdir(mode=0o700, exist_ok=True)
    folder.chmod(0o700)
    wait_for_lock(os.open(folder, os.O_RDONLY))  # a killed server's snapshot process may still be running
    for leftover in folder.glob("tmp*"):  # from an interrupted merge
        shutil.rmtree(leftover)
    try:
        (folder / FILE).touch(0o600)
        journal = Journal(str(folder), limits)
        handlers = UndoRequests(journal, limits)
        handlers.resume(running_tokens)
        _serve(journal, handlers, requests, replies)
    except (EOFError, BrokenPipeError):
        return
    except sqlite3.DatabaseError as error:
        primary_code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if primary_code in _CORRUPTION_CODES:
            for file in folder.glob(f"{FILE}*"):  # keep no backup: `undo forget` could not erase secrets from it
                file.unlink()
            (folder / DAMAGED).touch(0o600)
        sys.exit(f"{folder / FILE}: {error}")


if __name__ == "__main__":
    main()
