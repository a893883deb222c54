"""The workload of `python -m benchmarks.compare`: blocks of equal commands, whose replies are checked.

Each of 16 connections sends a command, all replies are read, and this repeats. So both servers receive the same
requests in the same groups, however fast they and the machine are.
"""

from __future__ import annotations

import json
import socket
from collections import deque
from itertools import count
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from claudebench.bench.scenarios import SAFE_COMMANDS, RequestEncoder, WrongAnswer

if TYPE_CHECKING:
    from collections.abc import Callable

CONNECTIONS = 16
REPEATS = 4  # a worker may hold ten tasks
STORED_TASKS = 200
REPLY_TIMEOUT_S = 30.0
WORKSPACE = "compare"
COMMANDS = (
    "task.create",
    "task.claim",
    "task.complete",
    "task.list",
    "hook.pre_tool",
    "system.heartbeat",
    "event.list",
)


class HttpConnection:
    """A blocking connection, on which requests are sent and replies read by separate calls."""

    def __init__(self, host: str, port: int) -> None:
        self._socket = socket.create_connection((host, port), timeout=REPLY_TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = self._socket.makefile("rb")

    def send(self, request: bytes) -> None:
        self._socket.sendall(request)

    def receive(self) -> Any:
        """Return the result of the next reply.

        Raises:
            WrongAnswer: the reply is an error, or the server closed the connection.
        """
        length = 0
        while (line := self._reader.readline()) != b"\r\n":
            if not line:
                raise WrongAnswer("the server closed a connection")
            name, _, value = line.partition(b":")
            length = int(value) if name.lower() == b"content-length" else length
        reply = json.loads(self._reader.read(length))
        if "result" not in reply:
            raise WrongAnswer(str(reply)[:300])
        return reply["result"]

    def close(self) -> None:
        self._reader.close()
        self._socket.close()


class Workload:
    """Workers with a connection each to one server."""

    def __init__(self, url: str) -> None:
        address = urlsplit(url)
        self._encoder = RequestEncoder(address.netloc)
        self._connections = [HttpConnection(address.hostname or "", address.port or 0) for _ in range(CONNECTIONS)]
        self._numbers = count(1)
        self._claimed: deque[dict[str, Any]] = deque()

    def prepare(self) -> None:
        """Register the workers, store some tasks, and try each command.

        Raises:
            WrongAnswer: the server has no such command, or its reply was incorrect.
        """
        self._call("system.register", lambda name: {"instanceId": name, "roles": ["worker"], "deadAfterMs": 60_000})
        for command in COMMANDS:
            self.send_group(command)
        for _ in range(STORED_TASKS // CONNECTIONS):
            self._call("task.create", self._parameters("task.create"))

    def send_group(self, command: str) -> None:
        """Send a command on each connection, and read the replies.

        Raises:
            WrongAnswer: a reply was incorrect.
        """
        results = self._call(command, self._parameters(command))
        if command == "task.claim":
            self._claimed.extend(result["tasks"][0] for result in results)
        if command == "hook.pre_tool" and not all(result["allow"] for result in results):
            raise WrongAnswer(f"the guard denied a harmless command: {results}")

    def close(self) -> None:
        for connection in self._connections:
            connection.close()

    def _call(self, command: str, parameters: Callable[[str], dict[str, Any]]) -> list[Any]:
        for index, connection in enumerate(self._connections):
            connection.send(self._encoder.rpc(WORKSPACE, command, parameters(f"worker-{index}"), 1))
        return [connection.receive() for connection in self._connections]

    def _parameters(self, command: str) -> Callable[[str], dict[str, Any]]:
        match command:
            case "task.create":
                return lambda _: {"text": f"Fix issue {next(self._numbers)} in the parser module"}
            case "task.claim" | "system.heartbeat":
                return lambda name: {"instanceId": name}
            case "task.complete":
                return self._completion
            case "hook.pre_tool":
                return self._tool_call
            case _:
                return lambda _: {"limit": 20}

    def _completion(self, name: str) -> dict[str, Any]:
        task = self._claimed.popleft()
        return {"id": task["id"], "epoch": task["epoch"], "instanceId": name, "result": {"ok": True}}

    def _tool_call(self, name: str) -> dict[str, Any]:
        number = next(self._numbers)
        command = SAFE_COMMANDS[number % len(SAFE_COMMANDS)].replace("%d", str(number))
        return {"tool": "Bash", "params": {"command": command}, "sessionId": f"s-{name}", "cwd": "/work/project"}
