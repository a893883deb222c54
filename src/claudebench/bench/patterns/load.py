"""The load of `claudebench bench patterns`: agents, and the workers that do their tasks.

    python -m claudebench.bench.patterns.load agents '{"urls": ["http://127.0.0.1:7420"], "seconds": 10, "rate": 50}'
    python -m claudebench.bench.patterns.load workers '{"urls": ["http://127.0.0.1:7420"], "workers": 8}'

Both need `"result"`, the file for their result. Each runs in a process of its own, and prints the time at which it
begins. Workers work until their standard input is closed. Agents wait for that too, so that their process's resource
usage can still be read. All times are nanoseconds of the monotonic clock.

If a server ends, its clients continue with another one. A request that fails is not repeated, and does not count.
"""

from __future__ import annotations

import asyncio
import gc
import json
import sys
from collections import defaultdict
from contextlib import suppress
from itertools import count
from pathlib import Path
from time import monotonic_ns
from typing import TYPE_CHECKING, Any, TypedDict
from urllib.parse import urlsplit

import msgspec
import uvloop

from claudebench.bench.scenarios import SAFE_COMMANDS
from claudebench.client.async_connection import AsyncConnection
from claudebench.client.connection import encode_request
from claudebench.errors import RateLimited, TimedOut, Unavailable, from_wire

if TYPE_CHECKING:
    from collections.abc import Coroutine, Sequence

Operation = tuple[str, int, int]
"""The id of a tool call, task or event, when it was requested, and when it had its effect."""
EVENT_TYPE = "x.bench.sent"
WAIT_MS = 2_000
OUTAGES = (ConnectionError, Unavailable, TimedOut)
AGENTS = 50
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode


class AgentResults(TypedDict):
    """The agents' result file. `refused` has the rate-limited events, and `transferred` the network bytes."""

    toolCalls: list[Operation]
    tasks: list[Operation]
    events: list[Operation]
    refused: list[Operation]
    transferred: int


class WorkerResults(TypedDict):
    """The workers' result file: the tasks that each worker started, the completed task ids, and the network bytes."""

    started: dict[str, list[Operation]]
    completed: list[str]
    transferred: int


class RpcConnection(AsyncConnection):
    """A connection that sends one command at a time. `transferred` counts the bytes in both directions."""

    def __init__(self, host: str) -> None:
        super().__init__()
        self.transferred = 0
        self.headers = f"Host: {host}\r\nContent-Type: application/json\r\n".encode()

    def send(self, line: bytes, body: bytes) -> None:
        request = encode_request(line, self.headers, body)
        self.transferred += len(request)
        self.transport.write(request)

    def data_received(self, data: bytes) -> None:
        self.transferred += len(data)
        super().data_received(data)

    async def call(self, method: str, caller: str, **params: Any) -> Any:
        """Run a command with the parameters `params` as the session `caller`, and return its result.

        Raises:
            ClaudeBenchError: the command failed.
            ConnectionError: the server ended.
        """
        if not self.is_usable:
            raise ConnectionResetError("the server has closed the connection")
        metadata = {"sessionId": caller}
        body = _encode({"jsonrpc": "2.0", "id": 1, "method": method, "params": params, "metadata": metadata})
        reply = _decode((await self.exchange(b"POST /rpc", body)).body)
        if "error" in reply:
            raise from_wire(reply["error"])
        return reply["result"]


class Clients:
    """Connections to all servers. A call uses an idle one, so it never waits for another call."""

    def __init__(self, urls: Sequence[str]) -> None:
        self._urls = list(urls)
        self._idle: dict[str, list[RpcConnection]] = defaultdict(list)
        self._opened: list[RpcConnection] = []

    @property
    def transferred(self) -> int:
        return sum(connection.transferred for connection in self._opened)

    async def call(self, number: int, method: str, caller: str, **params: Any) -> Any:
        """Run a command on one of the servers, which `number` selects. Raises the errors of `RpcConnection.call`.

        A server whose connection fails is not used again, unless it is the last one.

        `caller` is the session id, and `params` are the command's parameters.
        """
        url = self._urls[number % len(self._urls)]
        try:
            connection = self._idle[url].pop() if self._idle[url] else await self._connect(url)
            try:
                return await connection.call(method, caller, **params)
            finally:
                self._idle[url].append(connection)
        except ConnectionError:
            if url in self._urls and len(self._urls) > 1:
                self._urls.remove(url)
            raise

    async def _connect(self, url: str) -> RpcConnection:
        address = urlsplit(url)
        loop = asyncio.get_running_loop()
        _, connection = await loop.create_connection(
            lambda: RpcConnection(address.netloc), address.hostname or "", address.port or 0
        )
        self._opened.append(connection)
        return connection


class Agents:
    """Agents that make tool calls, create tasks and send events."""

    def __init__(self, options: dict[str, Any]) -> None:
        self.clients = Clients(options["urls"])
        self.seconds = options["seconds"]
        self.rate = options.get("rate")
        self.callers = options.get("callers", 0)
        self.tool_calls: list[Operation] = []
        self.tasks: list[Operation] = []
        self.events: list[Operation] = []
        self.refused: list[Operation] = []
        self._numbers = count()

    async def run(self) -> None:
        """Start `rate` operations of each kind per second. Without a rate, run `callers` loops that never pause."""
        began_ns = _print_begin()
        async with asyncio.TaskGroup() as group:
            if not self.rate:
                for _ in range(self.callers):
                    group.create_task(self._keep_busy(began_ns + int(self.seconds * 1e9)))
                return
            for number in range(int(self.seconds * self.rate)):
                elapsed_s = (monotonic_ns() - began_ns) / 1e9
                await asyncio.sleep(number / self.rate - elapsed_s)
                # All events come from the one caller "busy", so that it exceeds its rate limit.
                for operation in (self.call_tool(number), self.create_task(number), self.send_event(number, "busy")):
                    group.create_task(_ignore_outage(operation))

    async def _keep_busy(self, until_ns: int) -> None:
        while monotonic_ns() < until_ns:
            await _ignore_outage(self._do_one_of_each(next(self._numbers)))

    async def _do_one_of_each(self, number: int) -> None:
        """Make a tool call, create a task and send an event, then wait until a worker has finished the task."""
        agent = f"agent-{number % AGENTS}"
        await self.call_tool(number)
        task = await self.create_task(number)
        await self.send_event(number, agent)
        await self.clients.call(number, "task.wait", agent, id=task, timeoutMs=60_000)

    async def call_tool(self, number: int) -> None:
        """Ask the guard about a harmless shell command, as an agent would, and record the call's start and end."""
        command = SAFE_COMMANDS[number % len(SAFE_COMMANDS)].replace("%d", str(number))
        session = f"agent-{number % AGENTS}"
        began_ns = monotonic_ns()
        tool = {"tool": "Bash", "params": {"command": command}, "sessionId": session, "cwd": "/work/project"}
        decision = await self.clients.call(number, "hook.pre_tool", session, **tool)
        assert decision["allow"], decision
        self.tool_calls.append((str(number), began_ns, monotonic_ns()))

    async def create_task(self, number: int) -> str:
        """Create a task and record the call. The text ends with the start time, from which workers measure latency."""
        began_ns = monotonic_ns()
        text = f"task {number} {began_ns}"
        task = await self.clients.call(number, "task.create", f"agent-{number % AGENTS}", text=text)
        self.tasks.append((task["id"], began_ns, monotonic_ns()))
        return str(task["id"])

    async def send_event(self, number: int, caller: str) -> None:
        """Emit an event, and record it in `events`, or in `refused` if the caller is over its rate limit."""
        began_ns = monotonic_ns()
        event = {"type": EVENT_TYPE, "subject": f"build-{number}", "payload": {"sentNs": began_ns}}
        try:
            sent = await self.clients.call(number, "event.emit", caller, **event)
        except RateLimited:
            self.refused.append((str(number), began_ns, monotonic_ns()))
        else:
            self.events.append((sent["id"], began_ns, monotonic_ns()))


async def _ignore_outage(operation: Coroutine[Any, Any, object]) -> None:
    with suppress(*OUTAGES):
        await operation


class Workers:
    """Workers that complete each task as soon as they have it."""

    def __init__(self, options: dict[str, Any]) -> None:
        self.clients = Clients(options["urls"])
        self.started: dict[str, list[Operation]] = {f"worker-{number}": [] for number in range(options["workers"])}
        self.completed: list[str] = []

    async def run(self) -> None:
        """Work until standard input is closed."""
        await asyncio.gather(*(self._register(number, name, boot=0) for number, name in enumerate(self.started)))
        _print_begin()
        workers = [asyncio.create_task(self._work(number, name)) for number, name in enumerate(self.started)]
        stopped = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
        ended, _ = await asyncio.wait((stopped, *workers), return_when=asyncio.FIRST_COMPLETED)
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
        for task in ended:
            task.result()  # raises the error of a worker that failed

    async def _register(self, number: int, name: str, boot: int) -> None:
        await self.clients.call(number, "system.register", name, instanceId=name, roles=[], bootId=str(boot))

    async def _work(self, number: int, name: str) -> None:
        """Claim and complete tasks until cancelled, registering again after an outage. `number` selects the server."""
        for boot in count():
            with suppress(*OUTAGES):  # another boot id releases the tasks whose replies were lost
                await self._register(number, name, boot)
                while True:
                    claim = await self.clients.call(number, "task.claim", name, instanceId=name, waitMs=WAIT_MS)
                    for task in claim["tasks"]:
                        created_ns = int(task["text"].split()[-1])  # written by `Agents.create_task`
                        self.started[name].append((task["id"], created_ns, monotonic_ns()))
                        done = {"id": task["id"], "instanceId": name, "epoch": task["epoch"]}
                        await self.clients.call(number, "task.complete", name, **done)
                        self.completed.append(task["id"])


async def run_load(role: str, options: dict[str, Any]) -> AgentResults | WorkerResults:
    """Run the agents or the workers and return their operations."""
    gc.disable()
    if role == "workers":
        workers = Workers(options)
        await workers.run()
        return WorkerResults(
            started=workers.started, completed=workers.completed, transferred=workers.clients.transferred
        )
    agents = Agents(options)
    await agents.run()
    await asyncio.to_thread(sys.stdin.read)
    return AgentResults(
        toolCalls=agents.tool_calls,
        tasks=agents.tasks,
        events=agents.events,
        refused=agents.refused,
        transferred=agents.clients.transferred,
    )


def _print_begin() -> int:
    """Print and return the start time of the load. The parent process waits for this line."""
    began_ns = monotonic_ns()
    sys.stdout.write(f"{began_ns}\n")
    sys.stdout.flush()
    return began_ns


def main(role: str, options: dict[str, Any]) -> None:
    result = uvloop.run(run_load(role, options))
    Path(options["result"]).write_text(json.dumps(result), encoding="utf-8")  # too long for a pipe


if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))
