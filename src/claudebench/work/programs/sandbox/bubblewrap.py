"""Starts programs under bubblewrap. Version 0.6 is enough."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack, asynccontextmanager, nullcontext
from pathlib import Path
from select import select
from subprocess import PIPE, Popen
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.git import absolute_search_paths
from claudebench.work.programs.sandbox.entry import NETWORK_READY, SENT_TO_WORKER
from claudebench.work.programs.sandbox.limits import WatchedFolders, list_memory_mounts
from claudebench.work.programs.sandbox.network.namespace import configure_network
from claudebench.work.programs.sandbox.remedies import LOAD_NETWORK_MODULES, advise_installation, advise_on_namespaces

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from claudebench.work.programs.sandbox.limits import LimitWatch
    from claudebench.work.programs.sandbox.network.gate import Gate
    from claudebench.work.programs.sandbox.network.publisher import PortPublisher

ENTRY = Path(__file__).resolve().with_name("entry.py")
PYTHON = os.path.realpath(sys.executable)
ENTRY_INSIDE = "/.claudebench-entry.py"  # under uvx, its own path is in `~/.cache`, where another task could swap it
ISOLATION = (
    "--unshare-user", "--unshare-pid", "--unshare-ipc", "--unshare-net", "--cap-drop", "ALL", "--new-session",
    "--as-pid-1", "--die-with-parent", "--proc", "/proc", "--chdir", "/",
)  # fmt: skip
ROOT_CAPABILITIES = ("--cap-add", "CAP_SETFCAP")  # without it, root cannot start a nested sandbox such as Codex's
READ_ONLY_DEV = ("--remount-ro", "/dev")  # it is held in memory, and has no limit. Its devices stay writable
PROBE_TIMEOUT_S = 30


class SandboxProblem(NamedTuple):
    """Why no sandbox can start on this machine, and what to do."""

    reason: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.reason}; {self.remedy}"


class SandboxNotStarted(OSError):
    """The sandbox did not start, so the program never ran. No task or change is at fault."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.EPERM, f"the sandbox cannot start: {reason}")

    def __str__(self) -> str:
        """Return the message without an error number."""
        return str(self.strerror)


class Confinement(NamedTuple):
    """The sandbox for one run of a program: bubblewrap's options for its files, its network, and its limits."""

    mount_options: Sequence[str]
    gate: Gate
    watch: LimitWatch
    publisher: PortPublisher | None = None


class ConfinedCommand(NamedTuple):
    """A command line that starts with bubblewrap. It must inherit `descriptors`."""

    arguments: Sequence[str]
    environment: Mapping[str, str]
    start_file: int
    gate_channel: int

    @property
    def descriptors(self) -> tuple[int, ...]:
        """The open files to pass on. The program in the sandbox gets none of them."""
        return self.start_file, self.gate_channel

    @property
    def has_started(self) -> bool:
        """Whether the sandbox was built. A program can imitate bubblewrap's messages, but cannot change this."""
        return os.fstat(self.start_file).st_size == 0


@asynccontextmanager
async def confine(
    command: Sequence[str], confinement: Confinement, directory: Path, environment: Mapping[str, str]
) -> AsyncIterator[ConfinedCommand]:
    """Yield a command that runs in a sandbox, for one start during the block. Raises `SandboxNotStarted`."""
    bubblewrap = _find_bubblewrap()
    if not bubblewrap:
        raise SandboxNotStarted(str(find_sandbox_problem() or ""))
    capabilities = ROOT_CAPABILITIES if os.geteuid() == 0 else ()
    channel, entry_channel = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with TemporaryFile() as start_file, channel, entry_channel:
        assignments = [f"{name}={value}" for name, value in environment.items()]
        limits = confinement.watch.limits
        fields = [str(entry_channel.fileno()), str(limits.processes), str(directory), *assignments]
        start_file.write(os.fsencode("\0".join(fields)))
        start_file.flush()
        entry = (PYTHON, "-P", "-S", ENTRY_INSIDE, str(start_file.fileno()))
        mounts = (*confinement.mount_options, "--ro-bind", str(ENTRY), ENTRY_INSIDE, *READ_ONLY_DEV)
        root = list_memory_mounts(bubblewrap, limits)
        serving = asyncio.create_task(_serve(channel, confinement))
        try:
            yield ConfinedCommand(
                arguments=(bubblewrap, *root, *ISOLATION, *capabilities, *mounts, "--", *entry, *command),
                environment=python_environment(),
                start_file=start_file.fileno(),
                gate_channel=entry_channel.fileno(),
            )
        finally:
            serving.cancel()
            await asyncio.wait([serving])


async def _serve(channel: socket.socket, confinement: Confinement) -> None:
    """Receive the descriptors of `entry.py`, let the program start, and run the gate and the watch until cancelled."""
    loop = asyncio.get_running_loop()
    has_message = asyncio.Event()
    loop.add_reader(channel, has_message.set)
    try:
        await has_message.wait()
    finally:
        loop.remove_reader(channel)
    _, (namespace, *descriptors), _, _ = socket.recv_fds(channel, 1, len(SENT_TO_WORKER))
    folders = WatchedFolders(*descriptors)
    _, gate, watch, publisher = confinement
    publishing = publisher.serving(namespace, folders.proc, gate) if publisher else nullcontext()
    try:
        async with watch.watching(folders), gate.serving(namespace), publishing:
            channel.send(NETWORK_READY)
            await loop.create_future()
    except OSError as error:
        channel.send(os.fsencode(f"its network cannot be configured ({error.strerror or error})"))
    finally:
        os.close(namespace)
        channel.close()  # whatever has happened, `entry.py` must not wait for ever


def find_sandbox_problem() -> SandboxProblem | None:
    """Return why no sandbox can start on this machine, or None if one can."""
    if os.uname().sysname != "Linux":
        remedy = "switch on your agent's own sandbox (docs/how-to/sandbox.md)"
        return SandboxProblem("bubblewrap is not available on macOS", remedy)
    bubblewrap = _find_bubblewrap()
    if not bubblewrap:
        return SandboxProblem("bubblewrap is not installed", advise_installation())
    try:
        return _probe(bubblewrap)
    except (OSError, subprocess.TimeoutExpired):
        return SandboxProblem(f"{bubblewrap} does not run", "install bubblewrap again")


def _probe(bubblewrap: str) -> SandboxProblem | None:
    """Start a sandbox with a shell that waits, and configure its network."""
    with TemporaryFile() as info, ExitStack() as cleanup:
        options = ("--info-fd", str(info.fileno()), "--ro-bind", "/", "/", "--dev", "/dev", *ISOLATION)
        command = (bubblewrap, *options, "--", "/bin/sh", "-c", "echo && read line")
        probe = cleanup.enter_context(Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, pass_fds=[info.fileno()]))  # noqa: S603
        cleanup.callback(probe.kill)
        assert probe.stdout
        has_output, _, _ = select([probe.stdout], (), (), PROBE_TIMEOUT_S)
        if not has_output or not probe.stdout.read(1):
            _, errors = probe.communicate(timeout=PROBE_TIMEOUT_S)
            reason = " ".join(errors.decode(errors="replace").split())
            return SandboxProblem(f"bubblewrap fails ({reason})", advise_on_namespaces(bubblewrap))
        info.seek(0)
        try:
            namespace = cleanup.enter_context(Path(f"/proc/{json.load(info)['child-pid']}/ns/net").open("rb"))
            configure_network(namespace.fileno(), (), cleanup)
        except OSError as error:
            return SandboxProblem(f"a sandbox gets no network ({error.strerror or error})", LOAD_NETWORK_MODULES)
    return None


def python_environment() -> dict[str, str]:
    """Return the variables with which `entry.py` loads no code from the private home, also if Python lies below it."""
    prefix = Path(sys.base_prefix).resolve()
    environment = {"PYTHONHOME": str(prefix)}  # otherwise a planted `pyvenv.cfg` could name another standard library
    entries = absolute_search_paths().get("LD_LIBRARY_PATH", "").split(":")
    folders = [Path(entry).resolve() for entry in entries if entry]
    home = Path.home().resolve()
    libraries = [str(folder) for folder in folders if folder == prefix / "lib" or not folder.is_relative_to(home)]
    if libraries:  # some builds of Python need them
        environment["LD_LIBRARY_PATH"] = ":".join(libraries)
    return environment


def _find_bubblewrap() -> str | None:
    return shutil.which("bwrap", path=absolute_search_paths().get("PATH", ""))
