"""A backlog whose repository is a web application, and the means to look at its previews."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING
from urllib.request import ProxyHandler, Request, build_opener

import psutil
import tomlkit
from tests.integration.repositories import git

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.integration.work.backlog import Backlog

USUAL_PORT = 18_731
SERVE = f'python3 -m http.server "${{PORT:-{USUAL_PORT}}}" --bind 127.0.0.1'


async def land(backlog: Backlog, *scripts: str, setup: str = "") -> None:
    """Land one change for each script."""
    for script in scripts:
        await backlog.add(script)
    assert await backlog.work("--setup", setup) == 0


def configure(backlog: Backlog, **settings: object) -> None:
    """Edit the repository's table in `projects.toml`, as its user can."""
    file = backlog.home / "config/claudebench/projects.toml"
    tables = tomlkit.parse(file.read_text())
    tables[str(backlog.shop.resolve())].update(settings)
    file.write_text(tables.as_string())


def list_variables(backlog: Backlog) -> dict[str, str]:
    """Return the environment for a real process of the backlog's user."""
    return {"PATH": os.environ["PATH"], **backlog.variables}


@asynccontextmanager
async def running_review(backlog: Backlog, *words: str) -> AsyncIterator[Process]:
    """Yield a real `claudebench review`, and kill it after the block."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", "review", words[0], *backlog.address, *words[1:]),
        cwd=backlog.shop,
        env=list_variables(backlog),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=PIPE,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # tests in the background ignore it
    )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def read_page(process: Process) -> dict[str, str]:
    """Return the first page that `review try --json` reports."""
    assert process.stdout
    return dict(json.loads(await process.stdout.readuntil(b"}\n")))


async def fetch(url: str, body: bytes | None = None, **headers: str) -> str:
    """Return the body of a response. Raises `OSError` unless it is a success."""

    def request() -> str:
        with build_opener(ProxyHandler({})).open(Request(url, body, headers), timeout=60) as response:
            return str(response.read().decode())

    return await asyncio.to_thread(request)


def has_ended(processes: list[psutil.Process]) -> bool:
    """Return whether none of the processes runs any more."""
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            if process.is_running() and process.status() != psutil.STATUS_ZOMBIE:
                return False
    return True


def list_remains(backlog: Backlog) -> list[str]:
    """Return the folders, records and refs of previews."""
    paths = [*backlog.home.glob("shop.worktrees/try-*"), *backlog.home.glob("shop.worktrees/.sandbox/try-*")]
    paths += backlog.shop.glob(".git/*/*try-*")
    refs = git(backlog.shop, "for-each-ref", "--format=%(refname)").split()
    return [*map(str, paths), *(ref for ref in refs if "/try-" in ref)]
