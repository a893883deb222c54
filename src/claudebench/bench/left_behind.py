"""Ends the servers and stores that a drill or benchmark leaves behind if it is killed."""

from __future__ import annotations

import multiprocessing
import signal
from contextlib import suppress
from typing import TYPE_CHECKING

import psutil

if TYPE_CHECKING:
    from pathlib import Path


def end_with_this_process(folder: Path) -> None:
    """Start a helper that kills all processes that use `folder` once this process has ended, even by SIGKILL."""
    process = multiprocessing.get_context("forkserver").Process(target=_kill_later, args=(str(folder),), daemon=True)
    process.start()


def wait_for_parent() -> None:
    """Wait until the process that started this one with `multiprocessing` has ended."""
    parent = multiprocessing.parent_process()
    assert parent
    parent.join()


def _kill_later(folder: str) -> None:
    """Wait for the parent's end, then kill every process that has `folder` in its directory or command line."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl+C in the terminal, after which the parent cleans up
    wait_for_parent()
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if folder in " ".join([process.cwd(), *process.cmdline()]):
                process.kill()
