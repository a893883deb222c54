"""The embedded store: a Valkey or Redis process that the server starts, restarts after a crash, and stops.

If a server is killed, its store keeps running. A second store would write to the same append-only files, so a new
server first looks for the old store (see `datadir` for the locks). It adopts the old store if that store replies on its
socket with the expected process and folder, and refuses to start if the store does not reply or belongs to another
folder.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import hiredis

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.store.datadir import APPEND_ONLY
from claudebench.core.store.disk_reserve import DiskReserve
from claudebench.core.store.engine import (
    APPENDFSYNC,
    allocator_environment,
    find_engine,
    identify,
    parse_memory_size,
    render_config,
    send_commands,
)
from claudebench.core.store.fsync import FsyncThread
from claudebench.core.telemetry.server_log import server_log
from claudebench.errors import IncompatibleStore, SettingsError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import psutil

    from claudebench.core.store.datadir import DataDir
    from claudebench.core.store.engine import Durability, RunningStore, StoreEngine

READY_WITHIN_S = 60.0
ORPHAN_ANSWERS_WITHIN_S = 5.0
STOP_WITHIN_S = 10.0
POLL_S = 0.01
EXIT_POLL_S = 0.1
RESTART_FIRST_S = 0.05
RESTART_MAX_S = 1.0
STABLE_AFTER_S = 10.0  # a store that ran for so long is restarted without delay
LOG_BYTES_MAX = 4 * 1024 * 1024


class EmbeddedStore:
    """The store process of a data directory, which must be locked by this server."""

    def __init__(
        self,
        data_dir: DataDir,
        *,
        durability: Durability = "everysec",
        max_memory: str | int | None = None,
        engine: StoreEngine | None = None,
    ) -> None:
        self.data_dir = data_dir
        self.durability = durability
        self.max_memory = parse_memory_size(max_memory)
        self.socket_path = data_dir.path / "store.sock"
        self.pid = 0
        self.restarts = 0
        self.start_failure = ""  # why the latest process did not become ready, without advice
        self.while_loading: Callable[[], object] = bool  # work for the time in which a new process loads its data
        self._engine = engine
        self._running_engine = engine
        self._process: asyncio.subprocess.Process | None = None  # the store, if this server started it
        self._orphan: psutil.Process | None = None  # the store, if it was adopted from a killed server
        self._restart_task: asyncio.Task[None] | None = None
        self._fsync_thread: FsyncThread | None = None
        self.reserve = DiskReserve(data_dir.path)

    @property
    def sync_behind_s(self) -> float:
        """The age of the oldest write that may not be on disk, in seconds; 0 if every write is synced."""
        return self._fsync_thread.behind_s if self._fsync_thread else 0.0

    @property
    def engine(self) -> StoreEngine:
        """The running engine. An adopted store's engine can differ from the installed one."""
        assert self._running_engine, "call start first"
        return self._running_engine

    async def start(self) -> None:
        """Start a store, or adopt the one of a previous server, and wait until it is ready.

        Raises:
            IncompatibleStore: another store is running, or the engine cannot read the data.
            SettingsError: data files are missing.
            Unavailable: the store ended, or was not ready within 60 s.
        """
        engine = self._engine or find_engine()
        self._engine = engine
        self.data_dir.check_engine(engine)
        orphan = await self._find_orphan()
        try:
            if orphan:
                await self._adopt(orphan)
            else:
                await self._start_new(engine)
            # Set disk space aside for the case that the disk fills up.
            self.reserve.check()
            if self.durability == "everysec":
                fsync_thread = FsyncThread(self.data_dir.path / APPEND_ONLY, self.reserve.check)
                fsync_thread.start()
                self._fsync_thread = fsync_thread
        except BaseException:
            await self.stop()
            raise
        self._restart_task = asyncio.create_task(self._restart_on_exit(engine), name="embedded store")

    async def stop(self) -> None:
        """Stop the store with SIGTERM, and with SIGKILL after 10 s. This also completes if the caller is cancelled."""
        stopping = asyncio.ensure_future(self._stop())
        try:
            await asyncio.shield(stopping)
        except asyncio.CancelledError:
            await stopping
            raise

    async def _stop(self) -> None:
        """Stop the store and remove it from the data directory's lock file.

        Raises:
            Unavailable: the store could not write all changes.
        """
        if self._restart_task:
            self._restart_task.cancel()
            await asyncio.wait([self._restart_task])
        self._restart_task = None
        if not self.pid:
            return
        try:
            written = await self._wait_until_written()
        finally:
            await self._terminate()
        if self._fsync_thread:
            await asyncio.to_thread(self._fsync_thread.stop)
            self._fsync_thread = None
        self.data_dir.clear_store()
        self.pid = 0
        self._process = None
        if not written:
            raise Unavailable("The latest changes are lost: the store could not write them to its disk", reason="disk")

    async def _wait_until_written(self) -> bool:
        """Wait until all changes are written, and release the disk reserve for it; return False after 10 s."""
        with suppress(OSError, TimeoutError):
            async with asyncio.timeout(STOP_WITHIN_S):
                while await self._has_unwritten_data():
                    self.reserve.release()
                    await asyncio.sleep(EXIT_POLL_S)
            return True
        return not await self._has_unwritten_data()

    async def _has_unwritten_data(self) -> bool:
        """Return whether the store's last write to its append-only file failed; False if it cannot be reached."""
        try:
            (info,) = await send_commands(self.socket_path, ("INFO", "persistence"))
        except OSError:
            return False
        return "aof_last_write_status:err" in str(info)

    async def _find_orphan(self) -> RunningStore | None:
        """Return the running store of a previous server, or None.

        Raises:
            IncompatibleStore: a store is running that does not reply, or that no server of this directory started.
        """
        expected = self.data_dir.store_process
        loop = asyncio.get_running_loop()
        if expected:
            self.socket_path = Path(expected.socket)
        deadline = loop.time() + ORPHAN_ANSWERS_WITHIN_S
        while loop.time() < deadline:
            is_locked = self.data_dir.is_store_running()
            with suppress(TimeoutError):
                if store := await identify(self.socket_path):
                    # Paths are not compared as text, because the file system of macOS ignores case.
                    is_own = is_locked and _same_folder(store.directory, self.data_dir.path)
                    if is_own and (not expected or expected.matches(store.pid, store.run_id)):
                        return store
                    raise IncompatibleStore(_foreign_store_message(store, self.socket_path))
                if not is_locked:
                    return None
            await asyncio.sleep(POLL_S)
        raise IncompatibleStore(_unresponsive_message(expected.pid if expected else None, self.socket_path))

    async def _adopt(self, orphan: RunningStore) -> None:
        """Take over the store that a killed server left running, and apply this server's settings to it."""
        import psutil  # noqa: PLC0415 - 15 ms of CPU, and few starts adopt a store

        with suppress(psutil.NoSuchProcess):  # `_wait_until_ready` reports a store that has just ended
            self._orphan = psutil.Process(orphan.pid)
        self.pid = orphan.pid
        self._running_engine = orphan.engine
        self.data_dir.set_store_socket(self.socket_path)
        self.data_dir.set_store_process(orphan.pid, orphan.run_id)
        await self._wait_until_ready()
        options = ("appendfsync", APPENDFSYNC[self.durability], "maxmemory", str(self.max_memory))
        (reply,) = await send_commands(self.socket_path, ("CONFIG", "SET", *options))
        if isinstance(reply, hiredis.ReplyError):
            raise IncompatibleStore(f"The running store, pid {self.pid}, cannot be configured: {reply}")
        server_log().warning("adopted store %d (%s) of a server that was killed", self.pid, orphan.engine)

    async def _start_new(self, engine: StoreEngine) -> None:
        """Check that no data file is missing, forget the previous store process, and start one on a new socket."""
        self.data_dir.check_complete()
        self.data_dir.clear_store()
        self.socket_path = self.data_dir.new_socket_path()
        await self._start(engine)

    async def _start(self, engine: StoreEngine) -> None:
        """Cut an incomplete end off the data, start the process, record it in the lock file, and wait for it."""
        self.data_dir.check_engine(engine)
        self.data_dir.cut_incomplete_end()
        self.data_dir.set_store_socket(self.socket_path)
        self._process = await self._spawn(engine)
        self.pid = self._process.pid
        self._running_engine = engine
        self.data_dir.set_store_process(self.pid)
        self.while_loading()
        await self._wait_until_ready()
        self.data_dir.save_engine(engine)

    async def _spawn(self, engine: StoreEngine) -> asyncio.subprocess.Process:
        """Start the process, which inherits only `store.lock` from this one."""
        config = self._write_config()
        environment = os.environ | await asyncio.to_thread(allocator_environment, engine.path)
        with _closing(self._open_log()) as log, _closing(self.data_dir.acquire_store_lock()) as lock:
            launch = asyncio.ensure_future(
                asyncio.create_subprocess_exec(
                    str(engine.path),
                    str(config),
                    stdin=asyncio.subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=environment,
                    start_new_session=True,
                    pass_fds=(lock,),
                )
            )
            try:
                return await asyncio.shield(launch)
            except asyncio.CancelledError:
                process = await launch
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
                raise

    def _write_config(self) -> Path:
        """Write `store.conf` and return its path. Also create the private folder for the append-only files."""
        path = self.data_dir.path / "store.conf"
        text = render_config(self.socket_path, self.data_dir.path, self.durability, self.max_memory)
        path.write_text(text, encoding="utf-8", errors="surrogateescape")
        (self.data_dir.path / APPEND_ONLY).mkdir(mode=0o700, exist_ok=True)
        return path

    @property
    def _log_path(self) -> Path:
        return self.data_dir.path / "store.log"

    def _open_log(self) -> int:
        """Open the store's log for appending, and return the file descriptor. Rotate a large log first."""
        with suppress(FileNotFoundError):
            if self._log_path.stat().st_size > LOG_BYTES_MAX:
                self._log_path.replace(self._log_path.with_suffix(".log.1"))
        return os.open(self._log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    async def _wait_until_ready(self) -> None:
        """Wait up to 60 s for the store to reply; the time in which it loads its data does not count."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(READY_WITHIN_S) as limit:
                while not await self._is_ready(lambda: limit.reschedule(loop.time() + READY_WITHIN_S)):
                    if not self._is_alive():
                        raise self._fail_start("The store ended during its start", self._doctor_hint())
                    await asyncio.sleep(POLL_S)
                store = await identify(self.socket_path)
        except TimeoutError:
            raise self._fail_start(f"The store was not ready within {READY_WITHIN_S:.0f} s") from None
        if store:
            self.data_dir.set_store_process(self.pid, store.run_id)

    async def _is_ready(self, on_loading: Callable[[], None]) -> bool:
        """Return whether the store answers `PING`. Call `on_loading` if it is still loading its data."""
        try:
            (reply,) = await send_commands(self.socket_path, ("PING",))
        except OSError:
            return False
        if isinstance(reply, hiredis.ReplyError) and str(reply).startswith("LOADING"):
            on_loading()
        return bool(reply == "PONG")

    def _fail_start(self, problem: str, hint: str = "") -> Unavailable:
        """Set `start_failure`, and return its error."""
        self.start_failure = f"{problem}: {self._last_log_line()}"
        return Unavailable(f"{self._with_log_path(self.start_failure)}{hint}")

    def _with_log_path(self, text: str) -> str:
        return f"{text} (full log: {self._log_path})"

    def _last_log_line(self) -> str:
        lines: list[str] = []
        with suppress(OSError), self._log_path.open("rb") as log:
            log.seek(max(0, self._log_path.stat().st_size - 4096))
            lines = [line for line in log.read().decode(errors="replace").split("\n") if line.strip()]
        return lines[-1] if lines else "its log is empty"

    def _doctor_hint(self) -> str:
        if "Bad file format" not in self._last_log_line():
            return ""
        return f"; run `CLAUDEBENCH_DATA_DIR={self.data_dir.path} claudebench doctor` to find the damage and repair it"

    def _is_alive(self) -> bool:
        return self._process.returncode is None if self._process else self.data_dir.is_store_running()

    async def _wait_for_exit(self) -> None:
        """Wait until the store and its forks have ended, which frees `store.lock`."""
        if self._process:
            await self._process.wait()
        while self.data_dir.is_store_running():  # noqa: ASYNC110 - a lock has no event
            await asyncio.sleep(EXIT_POLL_S)

    async def _terminate(self) -> None:
        """Request a clean shutdown of the store, and kill it if that takes longer than `STOP_WITHIN_S`."""
        self._signal(signal.SIGTERM)
        if self._is_alive():
            with suppress(OSError, TimeoutError):  # the store looks for the signal only twice a second (`hz`)
                await send_commands(self.socket_path, ("SHUTDOWN",), timeout_s=EXIT_POLL_S)
        try:
            await asyncio.wait_for(self._wait_for_exit(), STOP_WITHIN_S)
        except TimeoutError:
            server_log().warning("store %d did not stop within %.0f s; killing it", self.pid, STOP_WITHIN_S)
            self._signal(signal.SIGKILL)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._wait_for_exit(), STOP_WITHIN_S)

    def _signal(self, number: signal.Signals) -> None:
        """Send a signal to the store's process, whether started or adopted, if it is still running."""
        with suppress(ProcessLookupError):
            if self._process:
                self._process.send_signal(number)
            elif self._orphan and self._orphan.is_running():  # compares the start time too, since the pid may be reused
                os.kill(self.pid, number)

    async def _restart_on_exit(self, engine: StoreEngine) -> None:
        """Restart the store with backoff whenever it ends, until cancelled."""
        loop = asyncio.get_running_loop()
        backoff = ExponentialBackoff(RESTART_FIRST_S, RESTART_MAX_S)
        while True:
            started_s = loop.time()
            await self._wait_for_exit()
            if loop.time() - started_s > STABLE_AFTER_S:
                backoff.reset()
            reason = self._with_log_path(self._last_log_line())
            server_log().error("store %d ended unexpectedly; restarting it: %s", self.pid, reason)
            await backoff.wait()
            try:
                self.data_dir.check_complete()
                await self._start(engine)
                self.restarts += 1
            except (IncompatibleStore, SettingsError, Unavailable, OSError) as error:
                server_log().warning("cannot restart the store, trying again: %s", error)
                with suppress(OSError):
                    await self._terminate()


@contextmanager
def _closing(fd: int) -> Iterator[int]:
    try:
        yield fd
    finally:
        os.close(fd)


def _same_folder(folder: Path, other: Path) -> bool:
    with suppress(OSError):
        return folder.samefile(other)
    return False


def _foreign_store_message(store: RunningStore, socket: Path) -> str:
    return (
        f"Another store uses {socket}: {store.engine}, pid {store.pid}, folder {store.directory}. Stop it with "
        f"`kill {store.pid}` and start again, or choose another --data-dir"
    )


def _unresponsive_message(pid: int | None, socket: Path) -> str:
    if pid:
        return (
            f"The store of a previous server, pid {pid}, is running but does not reply. Resume it with "
            f"`kill -CONT {pid}` or kill it with `kill -9 {pid}`, then start again"
        )
    return f"A process uses {socket} but does not reply. Find it with `lsof {socket}`, stop it and start again"
