"""Fills a store quickly: runs the scripts of ClaudeBench in a pipeline on the socket of the store.

The scripts are the server's own, so all indexes and events are as usual. Only the queue limit, an argument, differs.
"""

from __future__ import annotations

import socket
from itertools import islice
from typing import TYPE_CHECKING, Any, Self, cast

import hiredis
import msgspec

from claudebench.core.domains.instances.instances import REGISTER
from claudebench.core.domains.tasks.model import TaskCreateRequest
from claudebench.core.domains.tasks.store import ASSIGN, CREATE, UNASSIGN, UPDATE, TaskChanges
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.store.keys import prefix

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from claudebench.core.store.resp import Argument
    from claudebench.core.store.script import LuaScript

StoreCommand = tuple["Argument", ...]
NO_QUEUE_LIMIT = 1_000_000_000
PIPELINE_MAX = 500
REPLY_TIMEOUT_S = 60.0
_pack = msgspec.msgpack.Encoder().encode


def script_command(script: LuaScript, workspace: str, *arguments: Argument, actor: str = "") -> StoreCommand:
    """Return the command that runs a script, with FCALL or EVALSHA as the server would."""
    script.check_arity(3 + len(arguments))  # each script begins with `given_ms actor meta`
    call = ("FCALL", script.plain.function.name) if script.plain.function else ("EVALSHA", script.sha)
    return (*call, 1, prefix(workspace), "", actor, "", *arguments)


def task_create_command(workspace: str, n: int = 0, priority: int = 50, role: str = "", text: str = "") -> StoreCommand:
    """Return the command that creates a task without a queue limit. `role` is the role that the task requires."""
    text = text or f"Fix issue {n} of connection 0 in the parser module"
    task = task_to_create(TaskCreateRequest(text=text, priority=priority, requires=[role] if role else []))
    priority_aging = 1
    return script_command(CREATE, workspace, NO_QUEUE_LIMIT, priority_aging, _pack(task))


def task_status_command(workspace: str, n: int, status: str, instance: str = "") -> StoreCommand:
    """Return the command that changes the status of a task. A task in progress belongs to `instance`."""
    changes = TaskChanges('"changed":[],"patch":{}', is_person=False, status=status)
    return script_command(UPDATE, workspace, n, instance, "", _pack(changes))


def pack_command(command: StoreCommand) -> bytes:
    """Return a command encoded in the Redis protocol."""
    return cast("bytes", hiredis.pack_command(command))  # type: ignore[arg-type]


class StorePipeline:
    """A blocking connection to the socket of a store that sends many commands at once.

    It loads the scripts of this module, so that commands can name them.
    """

    def __init__(self, path: str | Path, password: str = "") -> None:
        """Connect to the store's Unix socket, log in, and load the Lua scripts that seeding calls."""
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.settimeout(REPLY_TIMEOUT_S)
        self._socket.connect(str(path))
        self._reader = hiredis.Reader()
        if password:
            self.call("AUTH", password)
        for script in (CREATE, UPDATE, ASSIGN, UNASSIGN, REGISTER):
            if script.plain.function:
                self.call(*script.plain.function.load_command())
            else:
                self.call("SCRIPT", "LOAD", script.plain.text)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def call(self, *command: Argument) -> Any:
        return next(self.run([command]))

    def run(self, commands: Iterable[StoreCommand]) -> Iterator[Any]:
        """Send commands in chunks and yield the replies in order.

        Raises:
            RuntimeError: the store or a script returned an error.
        """
        remaining = iter(commands)
        while chunk := list(islice(remaining, PIPELINE_MAX)):
            self._socket.sendall(b"".join(map(pack_command, chunk)))
            for command in chunk:
                yield self._read_reply(command)

    def used_memory(self) -> int:
        info = self.call("INFO", "memory").decode()
        fields = dict(line.split(":", 1) for line in info.split() if ":" in line)
        return int(fields["used_memory"])

    def _read_reply(self, command: StoreCommand) -> Any:
        while (reply := self._reader.gets()) is False:  # False: no complete reply yet
            data = self._socket.recv(1 << 16)
            if not data:
                raise ConnectionResetError("the store closed the connection")
            self._reader.feed(data)
        # Our scripts report an error as a list that begins with a negative code.
        is_error = type(reply) is list and reply and type(reply[0]) is int and reply[0] < 0
        if is_error or isinstance(reply, hiredis.ReplyError):
            raise RuntimeError(f"{command[:4]!r} failed: {reply!r}")
        return reply


def fill_store(
    pipeline: StorePipeline, commands: Iterable[StoreCommand], report_progress: Callable[[int], None] = lambda _: None
) -> list[Any]:
    """Run commands and return the second element of each reply, such as the number of a new task.

    `report_progress` is called with 1,000 after each thousand commands.
    """
    results = []
    for count, reply in enumerate(pipeline.run(commands), 1):
        results.append(reply[1])
        if count % 1000 == 0:
            report_progress(1000)
    return results


def task_create_commands(workspace: str, count: int, priority: int = 50, role: str = "") -> Iterator[StoreCommand]:
    return (task_create_command(workspace, n, priority, role) for n in range(count))


def instance_register_command(workspace: str, instance: str, capacity: int = 1) -> StoreCommand:
    """Return the command that registers an instance without roles for an hour."""
    return script_command(
        REGISTER,
        workspace,
        b"{}",  # doc
        ",",  # roles
        capacity,
        3_600_000,  # dead_after_ms
        3_600_000,  # heartbeat_timeout_ms
        "",  # boot_id
        "",  # member
        b"{}",  # policies
        actor=instance,
    )


def task_denial_commands(workspace: str, numbers: Iterable[int], instance: str) -> Iterator[StoreCommand]:
    """Return commands that assign tasks to an instance and take them away, so that it cannot claim them again."""
    for n in numbers:
        yield script_command(ASSIGN, workspace, n, instance)
        yield script_command(UNASSIGN, workspace, n, "", 1)  # 1: deny it to its holder
