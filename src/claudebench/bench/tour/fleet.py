"""The processes of the tour: a store, two servers and their workers."""

from __future__ import annotations

import json
import secrets
import shlex
import shutil
import socket
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.timeouts import Timeouts
from claudebench.bench.demo import STEP_WITHIN_S
from claudebench.client.client import Client
from claudebench.client.generated.commands import BlockingCommands
from claudebench.core.store.engine import find_engine
from claudebench.testing.store import free_port

if TYPE_CHECKING:
    from subprocess import Popen

    from claudebench.bench.tour.terminal import TourTerminal
    from claudebench.client.generated.types import Event

WORKSPACE = "default"
PROGRAMS = ("shop.py", "load.py")
JOB = """\
while [ -e hold ]; do sleep 0.1; done
echo "$1" >> done.txt
"""
"""The program that workers run for each task. No task ends while the file `hold` exists."""
STORE_CONFIG = """\
bind 127.0.0.1
port {port}
requirepass {password}
appendonly yes
"""
# With the usual timeouts, a server on a busy machine can decide about a rate limit alone, and admit one call too many.
PATIENT_TIMEOUTS = Timeouts(store_reply_s=60, store_silence_s=60, admission_s=60, unused_strategy_s=3600)
EVENTS_PER_PAGE = 1_000


class TourServer(NamedTuple):
    """A running server. `name` is its id in the fleet."""

    name: str
    url: str
    process: Popen[bytes]

    def connect(self) -> Client:
        return Client(self.url, workspace="", token="", timeout_s=STEP_WITHIN_S)


class TourFleet(BlockingCommands):
    """The tour's processes, and the queries with which it checks them. Queries are not shown."""

    def __init__(self, terminal: TourTerminal) -> None:
        self.terminal = terminal
        self.servers: list[TourServer] = []
        self.workers: list[Popen[bytes]] = []

    def start_servers(self) -> None:
        """Start a store, and two servers on it. Commands go to the first one, unless they name `$SERVER_2`."""
        terminal = self.terminal
        for name in PROGRAMS:
            shutil.copy(Path(__file__).with_name(name), terminal.folder)
        (terminal.folder / "job.sh").write_text(JOB)
        terminal.environment.update(
            CLAUDEBENCH_REDIS_URL=self._start_store(),
            CLAUDEBENCH_WORKSPACE=WORKSPACE,  # the temporary folder may be inside a repository
            CLAUDEBENCH_TIMEOUTS=msgspec.json.encode(PATIENT_TIMEOUTS).decode(),
        )
        terminal.export("CLAUDEBENCH_TODO_TASKS", "on")
        processes = [terminal.start("claudebench up --port 0 --app shop.py --json") for _ in range(2)]
        self.servers = [self._wait_until_ready(process) for process in processes]
        terminal.export("CLAUDEBENCH_URL", self.servers[0].url)
        terminal.export("SERVER_2", self.servers[1].url)

    def call(self, method: str, /, **params: Any) -> Any:
        """Run a command on the first server, and return its result."""
        with self.servers[0].connect() as client:
            return client.call(method, **params)

    def list_events(self, event_type: str) -> list[Event]:
        """Return all events of a type, oldest first."""
        events: list[Event] = []
        after = ""
        while True:
            page = self.event.list(types=[event_type], limit=EVENTS_PER_PAGE, after=after)
            events += page.events
            if not page.has_more:  # a page can be empty although more events follow
                return events
            after = page.next_after

    def read_done(self) -> list[str]:
        """Return the task's id for each time that the workers' program has run to its end."""
        path = self.terminal.folder / "done.txt"
        return path.read_text().split() if path.exists() else []

    def wait_until_idle(self) -> None:
        def is_idle() -> bool:
            counts = self.task.count()
            return not (counts.pending or counts.in_progress)

        self.terminal.wait_for("the workers to finish all tasks", is_idle)

    def _start_store(self) -> str:
        """Start the engine of the embedded store on a free port, and return its URL."""
        port = free_port()
        password = secrets.token_hex(16)
        (self.terminal.folder / "store.conf").write_text(STORE_CONFIG.format(port=port, password=password))
        self.terminal.start(f"exec {shlex.quote(str(find_engine().path))} store.conf", is_shown=False)

        def accepts_connections() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        self.terminal.wait_for("the store", accepts_connections)
        return f"redis://:{password}@127.0.0.1:{port}/0"

    def _wait_until_ready(self, process: Popen[bytes]) -> TourServer:
        def read_ready_line() -> TourServer | None:
            *lines, _unfinished = self.terminal.read_log(process).split("\n")
            for line in lines:
                fields = json.loads(line) if line.startswith("{") else {}
                if {"server", "url"} <= fields.keys():
                    return TourServer(fields["server"], fields["url"], process)
            return None

        return self.terminal.wait_for("a server to start", read_ready_line)
