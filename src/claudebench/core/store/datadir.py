"""The data directory: its locks, the process of its store and the version that wrote its data.

`lock` is locked by the server. It contains, as JSON, the pid and URL of the server and the process of its store.
`store.lock` is locked by the store process, through an open file that it inherits. The kernel releases this lock when
the store and its forks have ended, so a free `store.lock` proves that no store writes to the directory.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import tempfile
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from claudebench.base.machine.file_locks import try_to_lock, unlock
from claudebench.base.machine.lock_file import LOCK_FILE_BYTES_MAX, read_lock_file
from claudebench.core.store.aof import cut_incomplete_end, find_damage
from claudebench.core.telemetry.server_log import server_log
from claudebench.errors import DataDirInUse, IncompatibleStore, SettingsError

if TYPE_CHECKING:
    from types import TracebackType

    from claudebench.core.store.aof import AofDamage
    from claudebench.core.store.engine import EngineName, StoreEngine

SOCKET_BYTES_MAX = 99  # macOS allows 104 bytes for the path of a Unix socket, Linux 108
ENGINE_NAMES: dict[str, EngineName] = {"valkey": "valkey", "redis": "redis"}
GROUP_AND_OTHERS = 0o077
APPEND_ONLY = "appendonlydir"
OWN_FILES = frozenset({"lock", "token", "engine.json", "store.sock", APPEND_ONLY})
MANIFEST = "appendonly.aof.manifest"
_MANIFEST_ENTRY = re.compile(r"file (\S+) seq \d+ type [bi]")


@dataclass(frozen=True, slots=True)
class StoreProcess:
    """The store process of a data directory. `pid` and `run_id` are None until they are known."""

    socket: str
    pid: int | None = None
    run_id: str | None = None

    def matches(self, pid: int, run_id: str) -> bool:
        return self.pid in {None, pid} and self.run_id in {None, run_id}


@dataclass(frozen=True, slots=True)
class LockHolder:
    """The server that uses a data directory, as described in its lock file."""

    pid: int | None
    url: str | None
    store_socket: str | None
    processes: int = 1


class DataDir:
    """A data directory. `acquire` locks it for this process until `release`."""

    def __init__(self, path: Path | str) -> None:
        self.path = Path(path).expanduser().resolve()
        self._fd: int | None = None
        self._lock_data: dict[str, Any] = {}

    def find_holder(self) -> LockHolder | None:
        """Return the server that uses the directory, or None."""
        try:
            fd = os.open(self.path / "lock", os.O_RDONLY)
        except OSError:
            return None
        try:
            if try_to_lock(fd, shared=True):
                return None
            data = read_lock_file(fd)
            store_socket = (data.get("store") or {}).get("socket")
            return LockHolder(data.get("pid"), data.get("url"), store_socket, data.get("processes", 1))
        finally:
            os.close(fd)

    def acquire(self) -> Self:
        """Lock the directory; create it if it does not exist.

        Raises:
            DataDirInUse: another server uses it.
            SettingsError: it cannot be used.
        """
        try:
            self.create()
            fd = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT, 0o600)
        except FileExistsError as error:
            raise SettingsError(f"The data directory {self.path} is a file; choose another --data-dir") from error
        except OSError as error:
            raise SettingsError(
                f"The data directory {self.path} cannot be used: {error.strerror}; choose another --data-dir"
            ) from error
        if not _lock_against_servers(fd):
            holder = read_lock_file(fd)
            os.close(fd)
            raise DataDirInUse(_in_use_message(self.path, holder), pid=holder.get("pid"), url=holder.get("url"))
        self._fd = fd
        self.update_lock_file(pid=os.getpid(), started=_now(), url=None, store=read_lock_file(fd).get("store"))
        return self

    def create(self) -> None:
        """Create the directory for its owner only. If it exists and others can enter it, correct its mode.

        Raises:
            SettingsError: others can enter it, and it may have another purpose, such as a home directory.
            OSError: it cannot be created or its mode cannot be changed.
        """
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not self.path.stat().st_mode & GROUP_AND_OTHERS:
            return
        names = {entry.name for entry in self.path.iterdir()}
        if names and names.isdisjoint(OWN_FILES):
            raise SettingsError(
                f"Other users can enter {self.path}, and it contains other files; choose another --data-dir, or run: "
                f"chmod 700 {self.path}"
            )
        self.path.chmod(0o700)
        server_log().warning("other users could enter %s; its mode is now 0700", self.path)

    def release(self) -> None:
        if self._fd is not None:
            os.close(self._fd)
        self._fd = None

    def __enter__(self) -> Self:
        return self.acquire()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release()

    def update_lock_file(self, **fields: object) -> None:
        """Set fields of the lock file; None removes a field."""
        assert self._fd is not None, "the directory is not locked"
        self._lock_data = {key: value for key, value in (self._lock_data | fields).items() if value is not None}
        text = json.dumps(self._lock_data).encode() + b"\n"
        assert len(text) <= LOCK_FILE_BYTES_MAX, "the lock file is too large"
        os.pwrite(self._fd, text, 0)
        os.ftruncate(self._fd, len(text))

    @property
    def store_process(self) -> StoreProcess | None:
        """The store process in the lock file, which a previous server may have started."""
        try:
            return StoreProcess(**self._lock_data["store"])
        except (KeyError, TypeError):
            return None

    def set_store_socket(self, socket: Path) -> None:
        """Write a store's socket to the lock file, which clears the previous store's pid and run id."""
        self.update_lock_file(store=asdict(StoreProcess(str(socket))))

    def set_store_process(self, pid: int, run_id: str | None = None) -> None:
        """Add the store's pid and run id to the lock file, so that the next server can adopt it after a crash."""
        assert self.store_process, "call set_store_socket first"
        self.update_lock_file(store=asdict(replace(self.store_process, pid=pid, run_id=run_id)))

    def clear_store(self) -> None:
        """Remove the store process from the lock file, and the temporary folder of its socket."""
        process = self.store_process
        self.update_lock_file(store=None)
        if process and Path(process.socket).parent != self.path:
            with suppress(OSError):
                Path(process.socket).unlink(missing_ok=True)
                Path(process.socket).parent.rmdir()

    def acquire_store_lock(self) -> int:
        """Lock `store.lock` and return the open file, which the store process inherits.

        Raises:
            IncompatibleStore: a store is still running.
        """
        fd = os.open(self.path / "store.lock", os.O_RDWR | os.O_CREAT, 0o600)
        if try_to_lock(fd):
            return fd
        os.close(fd)
        raise IncompatibleStore(f"A store is still running in {self.path}; wait until it has stopped")

    def is_store_running(self) -> bool:
        """Whether a store process of this directory, or a fork of it, is running."""
        try:
            os.close(self.acquire_store_lock())
        except IncompatibleStore:
            return True
        except FileNotFoundError:
            server_log().error("the data directory %s was removed", self.path)
        return False

    def new_socket_path(self) -> Path:
        """Return the socket of a new store, in a temporary folder if the path of the directory is too long."""
        socket = self.path / "store.sock"
        if len(os.fsencode(socket)) <= SOCKET_BYTES_MAX:
            return socket
        runtime = os.environ.get("XDG_RUNTIME_DIR", "")
        parent = runtime if Path(runtime).is_absolute() else tempfile.gettempdir()
        if len(os.fsencode(f"{parent}/claudebench-12345678/store.sock")) > SOCKET_BYTES_MAX:
            parent = "/tmp"  # noqa: S108 - the new folder is private
        return Path(tempfile.mkdtemp(prefix="claudebench-", dir=parent)) / "store.sock"

    def check_engine(self, engine: StoreEngine) -> None:
        """Check that an engine can read the data.

        Raises:
            IncompatibleStore: the data was written by another engine or a newer version.
        """
        try:
            written_by = json.loads((self.path / "engine.json").read_bytes())
            name = ENGINE_NAMES[written_by["name"]]
            version = tuple(map(int, written_by["version"]))
        except FileNotFoundError:
            return
        except (ValueError, KeyError, TypeError, IsADirectoryError) as error:
            raise _damaged_error(self.path / "engine.json", engine) from error
        writer = f"{name} {'.'.join(map(str, version))}"
        if name != engine.name:
            raise _wrong_engine_error(self.path, writer, name, engine)
        if engine.version[:2] < version[:2]:
            raise _old_engine_error(self.path, writer, engine)

    def check_complete(self) -> None:
        """Check that no file is missing; the engine would start with an empty store and overwrite the rest.

        Raises:
            SettingsError: a file is missing.
        """
        if missing := self._missing_files():
            raise _missing_files_error(self.path, missing, self._manifest_command())

    def _manifest_command(self) -> str:
        """Return the command that writes a missing manifest, or '' if the files do not determine its content."""
        folder = self.path / APPEND_ONLY
        bases = list(folder.glob("appendonly.aof.*.base.*"))
        logs = list(folder.glob("appendonly.aof.*.incr.aof"))
        if (folder / MANIFEST).exists() or len(bases) != 1 or len(logs) != 1:
            return ""
        entries = ((bases[0].name, _file_number(bases[0]), "b"), (logs[0].name, _file_number(logs[0]), "i"))
        values = " ".join(f"{name} {number} {kind}" for name, number, kind in entries)
        return f"printf 'file %s seq %s type %s\\n' {values} > {shlex.quote(str(folder / MANIFEST))}"

    def _missing_files(self) -> list[str]:
        """Return the missing files that the append-only manifest lists, or the manifest itself if it was lost."""
        folder = self.path / APPEND_ONLY
        try:
            lines = (folder / MANIFEST).read_text(errors="replace").splitlines()
        except OSError:
            # engine.json is written after the manifest, so a first start that was killed does not fail here.
            was_used = (self.path / "engine.json").exists() or any(map(_has_data, folder.glob("appendonly.aof.*")))
            return [f"{APPEND_ONLY}/{MANIFEST}"] if was_used else []
        names = [entry[1] for entry in map(_MANIFEST_ENTRY.match, lines) if entry]
        return [f"{APPEND_ONLY}/{name}" for name in names if not (folder / name).is_file()]

    def find_aof_damage(self) -> AofDamage | None:
        """Return the first damage in the append-only files. The store must not be running."""
        files = sorted((self.path / APPEND_ONLY).glob("appendonly.aof.*.incr.aof"), key=_file_number)
        for file in files:
            if damage := find_damage(file):
                return damage
        return None

    def cut_incomplete_end(self) -> None:
        """Cut what a power loss left at the end of the newest append-only file. The store must not be running."""
        files = sorted((self.path / APPEND_ONLY).glob("appendonly.aof.*.incr.aof"), key=_file_number)
        if files:
            cut_incomplete_end(files[-1])

    def save_engine(self, engine: StoreEngine) -> None:
        """Write the name and version of the engine to `engine.json`."""
        text = json.dumps({"name": engine.name, "version": engine.version}) + "\n"
        path = self.path / "engine.json"
        if path.exists() and path.read_text() == text:
            return
        new = self.path / "engine.json.new"
        new.write_text(text)
        new.replace(path)


def _lock_against_servers(fd: int) -> bool:
    """Take the exclusive lock unless a server has it. Programs that look for a server hold a shared one briefly."""
    while not try_to_lock(fd):
        if not try_to_lock(fd, shared=True):
            return False
        unlock(fd)
    return True


def _now() -> str:
    return datetime.now(UTC).isoformat(sep=" ", timespec="seconds")


def _in_use_message(path: Path, holder: dict[str, Any]) -> str:
    url = holder.get("url")
    address = f" at {url}" if url else ""
    return (
        f"a server is already running{address} with the data of {path}; use it, stop it with "
        f"`claudebench stop --data-dir {path}`, or choose another --data-dir"
    )


def _file_number(path: Path) -> int:
    """Return an append-only file's sequence number: 3 for `appendonly.aof.3.incr.aof`."""
    return int("".join(filter(str.isdigit, path.name)) or 0)


def _has_data(path: Path) -> bool:
    # The engine writes an empty first base file before the manifest.
    return ".1.base." not in path.name and path.stat().st_size > 0


# In the following errors, `fix` is the command that `claudebench doctor` offers.


def _damaged_error(path: Path, engine: StoreEngine) -> IncompatibleStore:
    fix = f"mv {path} {path}.damaged"
    return IncompatibleStore(f"{path} is damaged. If {engine} wrote this data, run `{fix}` and start again", fix=fix)


def _missing_files_error(path: Path, missing: list[str], manifest_command: str) -> SettingsError:
    rewrite = f"If only this file was lost, write it again: `{manifest_command}`. " if manifest_command else ""
    move_command = f"mv {path} {path}.lost"
    return SettingsError(
        f"{path} is incomplete: {', '.join(missing)} is missing. {rewrite}Restore {path}/{APPEND_ONLY} from a backup, "
        f"or start with an empty directory: `{move_command}`",
        fix=manifest_command or move_command,
    )


def _wrong_engine_error(path: Path, writer: str, name: str, engine: StoreEngine) -> IncompatibleStore:
    fix = f"{name}-server {path}/store.conf"
    return IncompatibleStore(
        f"{path} was last written by {writer}, but only {engine} is installed, which may not read it. To keep the "
        f"data, run `{fix}` and `claudebench up --redis-url unix://{path}/store.sock`. "
        "To start with an empty store, run `claudebench up --data-dir OTHER`",
        fix=fix,
    )


def _old_engine_error(path: Path, writer: str, engine: StoreEngine) -> IncompatibleStore:
    empty_command = "claudebench up --data-dir OTHER"
    upgrade_command = "" if engine.name == "valkey" else "apt install --only-upgrade redis-server"
    upgrade = f"Run `{upgrade_command}`" if upgrade_command else "Update ClaudeBench"
    return IncompatibleStore(
        f"{path} was last written by {writer}; the installed {engine} is older and may not read it. {upgrade}, "
        f"or start with an empty store: `{empty_command}`",
        fix=upgrade_command or empty_command,
    )
