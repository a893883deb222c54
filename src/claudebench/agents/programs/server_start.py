"""Starts the user's own server in the background, on request or automatically.

    python -I -m claudebench.agents.programs.server_start SECONDS DATA_DIR

Files in the data directory:

- `start.json`: the options, variables and URL of the last manual start. Without it, nothing starts automatically.
- `start.state`: a `stop`, or the automatic attempts so far. It is valid until the machine restarts.
- `start.lock`: locked during a start, and by commands that no start may interrupt.
- `lock`: locked by the server while it runs. It contains the server's `pid`, and its `url` once it is ready.

An automatic start runs this file as a program. The server is thus no descendant of an agent, and its start continues if
the agent ends a hook. The module imports little, because the MCP program keeps it loaded.
"""

# ruff: noqa: PLC0415, PTH105, PTH123 - pathlib and subprocess are slow to import

from __future__ import annotations

import os
import sys
from time import sleep, time

from claudebench.agents.programs.light_http import SANDBOX_VARIABLE, IncompleteResponse, is_local
from claudebench.agents.programs.light_json import decode, encode
from claudebench.base.machine.data_dir import default_data_dir
from claudebench.base.machine.file_locks import open_locked, try_to_lock, wait_for_lock

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from subprocess import Popen
    from typing import IO, Any

REMEMBERED = "start.json"
STATE = "start.state"
LOG_FILE = "server.log"
ATTEMPTS_MAX = 3
STABLE_AFTER_S = 30.0  # a server that ends sooner counts as a failed start
START_WITHIN_S = 8.0  # how long a hook waits, which must reply before its agent gives up; the start itself continues
RECHECK_S = 2.0
POLL_S = 0.02
REASON_CHARS_MAX = 300
# Codes for why no server replies. They are plain strings, because `enum` is slow to import.
ABSENT = "absent"
STOPPED = "stopped"
MOVED = "moved"
ELSEWHERE = "elsewhere"
SILENT = "silent"
CUT_OFF = "cut_off"
PROBLEM_TEXTS = {
    ABSENT: "is not running",
    STOPPED: "was stopped",
    MOVED: "has moved and is no longer",
    ELSEWHERE: "cannot be reached",
    SILENT: "does not answer",
    CUT_OFF: "did not reply through its proxy",
}


def describe_problem(problem: str) -> str:
    """Return a problem's words for "ClaudeBench ... at URL". A failed start has no code, and is already in words."""
    return PROBLEM_TEXTS.get(problem, problem)


class ServerStarter:
    """Starts the server of a data directory, by default the user's own."""

    def __init__(self, data_dir: os.PathLike[str] | str = "") -> None:
        self.path = os.fspath(data_dir) or default_data_dir()
        self._cached_boot_id = ""

    def read(self, name: str) -> dict[str, Any]:
        """Return the object in a file of the directory; an empty one if the file is missing or damaged."""
        try:
            with open(f"{self.path}/{name}", "rb") as file:
                return dict(decode(file.read()))
        except (OSError, ValueError, TypeError):
            return {}

    def write(self, name: str, value: Mapping[str, Any]) -> None:
        """Replace a file in one step. Only the owner can read it, since variables can contain secrets."""
        partial = f"{self.path}/{name}.{os.getpid()}"
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(encode(value))
        os.replace(partial, f"{self.path}/{name}")

    def lock(self) -> IO[bytes]:
        """Wait for other starts, and exclude them until the returned file is closed."""
        return open_locked(f"{self.path}/start.lock", permissions=0o600)

    def set_state(self, **fields: Any) -> None:
        """Replace `start.state`. `stopped=True` blocks automatic starts, and a call without fields allows them again.

        Nothing is written if no start is remembered, because nothing starts automatically then.
        After an automatic start, `fields` are the number of `attempts`, the time `at`, and any `failure`.
        """
        if self.read(REMEMBERED):
            self.write(STATE, {"boot": self._boot_id(), **fields})

    def launch(
        self,
        options: Mapping[str, str],
        environment: Mapping[str, str],
        errors: IO[bytes] | None = None,
        listener: int = -1,
    ) -> tuple[str, Popen[bytes]]:
        """Start a server and wait until it is ready. Return its URL, or '' if it has exited, and its process.

        The caller holds `start.lock`. `listener` is a socket that already listens on the server's port; it is closed
        here.
        """
        import subprocess

        options = {"log_file": f"{self.path}/{LOG_FILE}", **options, "data_dir": self.path}
        words = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
        process = subprocess.Popen(  # noqa: S603 - the options are the user's own
            (sys.executable, "-P", "-m", "claudebench", "up", *words, "--detached", "--json"),
            stdin=subprocess.DEVNULL if listener < 0 else listener,
            stdout=subprocess.PIPE,
            stderr=errors,
            cwd=self.path,
            env=environment,
            start_new_session=True,  # the terminal can be closed
        )
        if listener >= 0:
            os.close(listener)
        assert process.stdout
        with process.stdout as lines:  # an app can print while it is imported
            ready = next((line for line in lines if line.startswith(b'{"ready": true')), None)
        url = decode(ready)["url"] if ready else ""
        return url, process

    def serves(self, url: str) -> bool:
        """Whether `url` is the address at which the user last started this directory's server."""
        remembered_url = self.read(REMEMBERED).get("url", "")
        return url == remembered_url or (is_local(url) and _port(url) == _port(remembered_url))

    def ensure_running(self, url: str = "", within_s: float = 0) -> str:
        """Start the server unless it runs. Return '' if it is ready, else a problem for `describe_problem`.

        With a `url`, no server with another address is started. Without `within_s`, it waits as long as a hook may.
        """
        if obstacle := self.find_obstacle(url):
            return obstacle
        if self._is_ready():
            return ""
        import subprocess

        within_s = within_s or START_WITHIN_S
        try:
            process = subprocess.Popen(  # noqa: S603 - this module, by its name: an update may have moved the file
                (sys.executable, "-I", "-m", __name__, str(within_s), self.path),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd="/",
                env=self.read(REMEMBERED).get("environment", {}),
                start_new_session=True,
                text=True,
            )
            problem, _ = process.communicate(timeout=within_s)  # it prints the result of `start_automatically`
        except subprocess.TimeoutExpired:
            return "is still starting"
        except OSError as error:
            return f"could not start ({error})"
        return problem[-2 * REASON_CHARS_MAX :]

    def disable(self) -> None:
        """Disable automatic starts until the user starts the server again."""
        if remembered := self.read(REMEMBERED):
            self.write(REMEMBERED, {**remembered, "automatic": False})

    def keep_running(self, url: str) -> None:
        """Start the server whenever it ends. This never returns, and sleeps in the kernel while the server runs."""
        while True:
            problem = self.ensure_running(url)
            if problem:
                sleep(RECHECK_S)  # the user must fix it, and there is no lock to wait on, so poll
            self._is_locked(wait=True)  # blocks until the server exits

    def start_automatically(self, within_s: float) -> str:
        """Start the server unless it runs or keeps crashing. Return '' if it is ready, and otherwise the reason.

        `ensure_running` calls this in a separate process.
        """
        began = time()
        with self.lock():
            while self._is_locked():  # a server in the foreground, or one that has just been started
                if self.read("lock").get("url"):
                    return ""
                if time() > began + within_s:
                    return "is still starting"
                sleep(POLL_S)
            state = self._state()
            if obstacle := self.find_obstacle():
                return obstacle
            if state.get("at", 0) > began and state.get("failure"):
                return str(state["failure"])  # another attempt failed while we waited for `start.lock`
            was_stable = not state.get("failure") and time() - state.get("at", 0) > STABLE_AFTER_S
            attempts = 1 if was_stable else state["attempts"] + 1
            if attempts > ATTEMPTS_MAX:
                failure = f"crashed after each of {ATTEMPTS_MAX} starts (see {self.path}/{LOG_FILE})"
            else:
                failure = self._launch_remembered()
            self.set_state(attempts=attempts, at=time(), failure=failure)
            return failure

    def _launch_remembered(self) -> str:
        """Launch the server as the user last did. Return '' on success, or a reason with the log's last line.

        If the new server has not locked the data directory, automatic starts are disabled: they rely on that lock to
        notice that it has ended.
        """
        remembered = self.read(REMEMBERED)
        options = {**remembered["options"], "port": _port(remembered["url"])}  # the settings of the agents name it
        with os.fdopen(os.open(f"{self.path}/{LOG_FILE}", os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600), "rb") as log:
            begin = log.seek(0, os.SEEK_END)
            environment = {**remembered["environment"], **remembered["variables"]}
            url, process = self.launch(options, environment, log, _listen(remembered["url"]))
            if url:
                if self.read("lock").get("pid") != process.pid:  # the settings now name an external store
                    self.disable()
                return ""
            code = process.wait()
            log.seek(begin)
            lines = log.read().decode(errors="replace").strip().splitlines() or [f"exit code {code}"]
        return f"could not start ({lines[-1].removeprefix('claudebench: ')[:REASON_CHARS_MAX]})"

    def find_obstacle(self, url: str = "") -> str:
        """Return the problem that forbids an automatic start, or ''."""
        if SANDBOX_VARIABLE in os.environ:
            return ELSEWHERE
        if url and not is_local(url) and not self.serves(url):
            return ELSEWHERE
        if not self.read(REMEMBERED).get("automatic"):
            return ABSENT
        if url and not self.serves(url):
            return MOVED
        state = self._state()
        if state.get("stopped"):
            return STOPPED
        return str(state["failure"]) if state.get("attempts", 0) >= ATTEMPTS_MAX else ""

    def last_failure(self) -> str:
        """Return why the last automatic start failed, or ''."""
        return str(self._state().get("failure", ""))

    def is_cut_off(self, url: str, token_file: str, error: Exception) -> bool:
        """Whether a sidecar or tunnel closed the connection. Unlike an HTTP proxy, it cannot send the status 502."""
        is_closed = isinstance(error, ConnectionResetError | IncompleteResponse)
        if not is_closed or SANDBOX_VARIABLE in os.environ:
            return False
        return bool(token_file) and is_local(url) and not self.serves(url)

    def may_help(self, error: Exception) -> bool:
        """Whether `ensure_running` and a retry can fix a request that failed with `error`."""
        if isinstance(error, ConnectionError):
            return True
        if isinstance(error, TimeoutError):  # no time is left for a retry
            return False
        return not self._is_ready()

    def _is_ready(self) -> bool:
        return self._is_locked() and "url" in self.read("lock")

    def _state(self) -> dict[str, Any]:
        """Return the content of `start.state`, or {} if it was written before the machine last booted."""
        state = self.read(STATE)
        return state if state and state.get("boot") == self._boot_id() else {}

    def _is_locked(self, *, wait: bool = False) -> bool:
        """Whether a server holds the directory. With `wait`, return when none does."""
        try:
            with open(f"{self.path}/lock", "rb") as file:
                if wait:
                    wait_for_lock(file, shared=True)
                return not try_to_lock(file, shared=True)
        except OSError:
            return False

    def _boot_id(self) -> str:
        """Return an id that changes whenever the machine restarts, which makes `start.state` expire."""
        if not self._cached_boot_id:
            try:
                with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
                    self._cached_boot_id = file.read().strip()
            except OSError:
                with os.popen("/usr/sbin/sysctl -n kern.bootsessionuuid 2>/dev/null") as output:  # noqa: S605 - macOS
                    self._cached_boot_id = output.read().strip() or "unknown"
        return self._cached_boot_id


def _listen(url: str) -> int:
    """Listen on the server's port, and return the socket's descriptor, or -1 if the port is taken.

    The server needs about a second to start. With the port already open, http hooks wait instead of failing.
    """
    import socket

    host = url.partition("://")[2].rpartition(":")[0].strip("[]")
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, int(_port(url))), family=family).detach()
    except OSError:
        return -1


def _port(url: str) -> str:
    return url.rpartition(":")[2]


if __name__ == "__main__":
    try:
        sys.stdout.write(ServerStarter(sys.argv[2]).start_automatically(float(sys.argv[1])))
    except OSError as error:  # such as a full disk, or the sandbox of an agent
        sys.stdout.write(f"could not start ({error})")
