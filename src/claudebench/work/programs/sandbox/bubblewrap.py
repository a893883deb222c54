"""Starts programs under bubblewrap. Only options that version 0.6 has are used."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.git import absolute_search_paths
from claudebench.work.programs.sandbox.remedies import advise_installation, advise_on_namespaces

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

ENTRY = Path(__file__).resolve().with_name("entry.py")
ENTRY_INSIDE = "/.claudebench-entry.py"  # under uvx, its own path is in `~/.cache`, where another task could swap it
ISOLATION = (
    "--unshare-user", "--unshare-pid", "--unshare-ipc", "--cap-drop", "ALL", "--new-session",
    "--as-pid-1", "--die-with-parent", "--dev", "/dev", "--proc", "/proc", "--chdir", "/",
)  # fmt: skip
ROOT_CAPABILITIES = ("--cap-add", "CAP_SETFCAP")  # without it, root cannot start a nested sandbox such as Codex's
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


class ConfinedCommand(NamedTuple):
    """A command line that starts with bubblewrap. It must inherit `descriptors`."""

    arguments: Sequence[str]
    environment: Mapping[str, str]
    start_file: int

    @property
    def descriptors(self) -> tuple[int, ...]:
        """The open files to pass on. The program in the sandbox gets none of them."""
        return (self.start_file,)

    @property
    def has_started(self) -> bool:
        """Whether the sandbox was built. A program can imitate bubblewrap's messages, but cannot change this."""
        return os.fstat(self.start_file).st_size == 0


@contextmanager
def confine(
    command: Sequence[str], mount_options: Sequence[str], directory: Path, environment: Mapping[str, str]
) -> Iterator[ConfinedCommand]:
    """Yield a command that runs in a sandbox, for one start during the block. Raises `SandboxNotStarted`."""
    bubblewrap = _find_bubblewrap()
    if not bubblewrap:
        raise SandboxNotStarted(str(find_sandbox_problem() or ""))
    capabilities = ROOT_CAPABILITIES if os.geteuid() == 0 else ()
    with TemporaryFile() as start_file:
        assignments = [f"{name}={value}" for name, value in environment.items()]
        fields = [str(directory), *assignments]
        start_file.write(os.fsencode("\0".join(fields)))
        start_file.flush()
        entry = (os.path.realpath(sys.executable), "-P", "-S", ENTRY_INSIDE, str(start_file.fileno()))
        mounts = (*mount_options, "--ro-bind", str(ENTRY), ENTRY_INSIDE)
        yield ConfinedCommand(
            arguments=(bubblewrap, *ISOLATION, *capabilities, *mounts, "--", *entry, *command),
            environment=python_environment(),
            start_file=start_file.fileno(),
        )


def find_sandbox_problem() -> SandboxProblem | None:
    """Return why no sandbox can start on this machine, or None if one can."""
    if os.uname().sysname != "Linux":
        remedy = "switch on your agent's own sandbox (docs/how-to/sandbox.md)"
        return SandboxProblem("bubblewrap is not available on macOS", remedy)
    bubblewrap = _find_bubblewrap()
    if not bubblewrap:
        return SandboxProblem("bubblewrap is not installed", advise_installation())
    command = (bubblewrap, "--ro-bind", "/", "/", *ISOLATION, "--", "/bin/sh", "-c", ":")
    try:
        probe = subprocess.run(command, input=b"", capture_output=True, timeout=PROBE_TIMEOUT_S, check=False)  # noqa: S603
    except (OSError, subprocess.TimeoutExpired):
        return SandboxProblem(f"{bubblewrap} does not run", "install bubblewrap again")
    if probe.returncode == 0:
        return None
    reason = " ".join(probe.stderr.decode(errors="replace").split())
    return SandboxProblem(f"bubblewrap fails ({reason})", advise_on_namespaces(bubblewrap))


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
