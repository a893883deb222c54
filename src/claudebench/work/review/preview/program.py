"""Runs a preview's program, and finds the pages that it serves."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple

import psutil

from claudebench.base.machine.project import UNCONFIRMED, CommandRole, is_script
from claudebench.errors import Conflict, SettingsError
from claudebench.work.programs.process import run_program
from claudebench.work.programs.sandbox.network.destinations import LOCALHOST
from claudebench.work.programs.sandbox.network.publisher import PortPublisher, reserve_address
from claudebench.work.worktrees.check import without_own_variables

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence
    from pathlib import Path

    from claudebench.base.machine.project import Project
    from claudebench.work.programs.sandbox.bubblewrap import Confinement
    from claudebench.work.programs.sandbox.network.refusals import NetworkRefusal
    from claudebench.work.programs.sandbox.sandbox import Sandbox
    from claudebench.work.worktrees.worktrees import Worktree

LOOK_EVERY_S = 0.5


class PreviewProgram(NamedTuple):
    """What runs in a preview. `name` is for messages, and `folder` is relative to the top of the worktree."""

    arguments: Sequence[str]
    name: str
    folder: str

    @classmethod
    def for_run_command(cls, project: Project) -> PreviewProgram:
        """Return a project's run command. Raises `SettingsError` if it may not run here."""
        if project.unconfirmed and not project.sandbox:
            raise SettingsError(UNCONFIRMED)
        command = f"set -e; {project.run}" if is_script(project.run) else project.run
        return cls(("/bin/sh", "-c", command), CommandRole.RUN.name_command(project.run), project.directory)


class PreviewRun:
    """One run of a program in a preview's worktree.

    In a sandbox, the program uses its usual ports, and they are published on an address that `task_id` selects.
    Without one, it gets a free port in `PORT`. `on_page` receives the URL of each page.
    """

    def __init__(
        self, worktree: Worktree, task_id: str, on_output: Callable[[bytes], None], on_page: Callable[[str], None]
    ) -> None:
        self._files = worktree.files
        self._task_id = task_id
        self._on_output = on_output
        self._on_page = on_page
        self._environment = without_own_variables(worktree.environment)
        self._environment["PYTHONUNBUFFERED"] = "1"  # the output can be a pipe

    async def run(self, program: PreviewProgram, terminal: int | None = None) -> int:
        """Return the program's exit code. `terminal` is a pseudo-terminal that gets its input and output."""
        files = self._files
        folder = self._enter(program.folder)
        async with AsyncExitStack() as stack:
            confinement = None
            if files.sandbox:
                confinement = await stack.enter_async_context(self._publishing(files.sandbox, program))
            else:
                stack.enter_context(files.protect_settings())
                await stack.enter_async_context(self._watching_ports())
            return await run_program(
                program.arguments,
                stdin=terminal,
                on_output=self._on_output,
                cwd=folder,
                env=self._environment,
                kept_open=(files.lock,),
                confinement=confinement,
            )

    def _enter(self, name: str) -> Path:
        if not self._files.has_folder(name):
            raise Conflict(f"the folder {name} is missing in the preview, or links out of the repository")
        folder = self._files.path / name
        self._environment["PWD"] = str(folder)
        return folder

    @asynccontextmanager
    async def _publishing(self, sandbox: Sandbox, program: PreviewProgram) -> AsyncIterator[Confinement]:
        async def report(refusal: NetworkRefusal) -> None:
            self._add_note(str(refusal))

        with reserve_address(int(self._task_id.removeprefix("t-") or 0)) as address:
            del self._environment["PORT"]
            self._environment["PREVIEW_HOST"] = address
            access = await sandbox.prepare(self._environment, program.name.partition(" ")[0])
            self._environment = dict(access.variables)
            async with sandbox.open(access, report) as confinement:
                yield confinement._replace(publisher=PortPublisher(address, self._on_page, self._add_note))

    def _add_note(self, text: str) -> None:
        self._on_output(f"[ClaudeBench: {text}]\n".encode())

    @asynccontextmanager
    async def _watching_ports(self) -> AsyncIterator[None]:
        async def watch() -> None:
            known: set[int] = set()
            while True:
                await asyncio.sleep(LOOK_EVERY_S)
                ports = await asyncio.to_thread(_list_ports, self._environment["WORKTREE_ID"])
                for port in sorted(ports - known):
                    self._on_page(f"http://{LOCALHOST}:{port}")
                known |= ports

        self._environment["PREVIEW_HOST"] = LOCALHOST
        watching = asyncio.create_task(watch())
        try:
            yield
        finally:
            watching.cancel()
            await asyncio.wait([watching])
            await asyncio.to_thread(_kill_strays, self._environment["WORKTREE_ID"])


def _kill_strays(worktree_id: str) -> None:
    """Kill the processes that have left their group, if the supervisor could not because it was killed itself."""
    for process in psutil.process_iter(["environ"]):
        if (process.info["environ"] or {}).get("WORKTREE_ID") == worktree_id:
            with suppress(psutil.Error):
                process.kill()


def _list_ports(worktree_id: str) -> set[int]:
    """Return the TCP ports on which a worktree's processes listen. A program need not respect `PORT`."""
    processes = []
    for supervisor in psutil.Process(os.getpid()).children():
        with suppress(psutil.Error):
            if supervisor.environ().get("WORKTREE_ID") == worktree_id:
                processes += supervisor.children(recursive=True)
    ports = set()
    for process in processes:
        with suppress(psutil.Error):
            ports |= {sock.laddr.port for sock in process.net_connections("tcp") if sock.status == psutil.CONN_LISTEN}
    return ports
