"""Remembers the shell scripts that agents have written, so that the guard can judge the calls that run them.

Scripts belong to a machine rather than a session, because a subagent or the next session can run them. They are kept
only in memory: they can contain secrets, and a tool call must not cost another store command.
"""

from __future__ import annotations

import re
from collections import Counter
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from claudebench.agents.guard.facts.tools import kind_of, lines_of, paths_of
from claudebench.base.shell import LINE_BYTES_MAX
from claudebench.base.shell.bash.task_files import TASK_RUNNERS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.guard.model import ToolCall, WrittenScript
    from claudebench.core.rpc.context import Caller

KEPT_S = 12 * 3600  # after its last change; then a script counts as the project's own
PENDING_S = 5  # a write that has not reached the disk by then has failed or was refused
MACHINES_MAX = 64
SCRIPTS_MAX = 256  # of one machine
CHARS_MAX = 1024 * 1024  # of one machine's scripts
_NAME = re.compile(r"[\w.+-]+")
_LAUNCHERS = TASK_RUNNERS | {"sh", "bash", "zsh"}  # can run a script that the line does not name
_SUFFIXES = (".sh", ".bash")


class ScriptMachine(NamedTuple):
    """A key that callers share only if they have the same files. Each task's sandbox has its own."""

    member: str
    host: str
    task: str


class RememberedScript(NamedTuple):
    """A script, the last word of its name, and the time of its last change."""

    script: WrittenScript
    name: str
    written_s: float

    def as_of(self, now_s: float) -> WrittenScript:
        """Return the script, marked as pending only shortly after its write."""
        return self.script if now_s < self.written_s + PENDING_S else replace(self.script, outdated_version="")


class RecentScripts:
    """The scripts of each machine by path. Machines and scripts are in the order of their last change."""

    def __init__(self) -> None:
        self._by_machine: dict[ScriptMachine, dict[str, RememberedScript]] = {}

    def attach(self, call: ToolCall, caller: Caller) -> ToolCall:
        """Return the call with its machine's scripts if it names one of them, or a program that may run one."""
        remembered = self._by_machine and self._by_machine.get(_machine_of(caller))
        if not remembered:
            return call
        texts = paths_of(call) if kind_of(call.tool, call.params) == "write" else lines_of(call.params)
        names = set(_NAME.findall(" ".join(map(str, texts))[:LINE_BYTES_MAX]))
        now_s = monotonic()
        recent = [entry for entry in remembered.values() if entry.written_s > now_s - KEPT_S]
        may_launch = not names.isdisjoint(_LAUNCHERS) or any(name.endswith(_SUFFIXES) for name in names)
        if not may_launch and names.isdisjoint([entry.name for entry in recent]):
            return call
        return replace(call, scripts=tuple([entry.as_of(now_s) for entry in recent]))

    def remember(self, scripts: Iterable[WrittenScript], caller: Caller) -> None:
        """Keep the scripts that a call writes, and forget the oldest ones beyond the limits."""
        machine = _machine_of(caller)
        remembered = self._by_machine.pop(machine, {})
        self._by_machine[machine] = remembered
        for script in scripts:
            words = _NAME.findall(script.path) or [""]
            remembered.pop(script.path, None)
            remembered[script.path] = RememberedScript(script, words[-1], monotonic())
        chars = sum(map(_size_of, remembered.values()))
        while len(remembered) > SCRIPTS_MAX or chars > CHARS_MAX:
            chars -= _size_of(remembered.pop(next(iter(remembered))))
        if len(self._by_machine) > MACHINES_MAX:
            self._forget_machine()

    def _forget_machine(self) -> None:
        """Forget the oldest machine of the largest group, so that no member and no sandboxes displace the others."""
        groups = {machine: (machine.member, bool(machine.task)) for machine in self._by_machine}
        sizes = Counter(groups.values())
        del self._by_machine[max(groups, key=lambda machine: sizes[groups[machine]])]


def _machine_of(caller: Caller) -> ScriptMachine:
    return ScriptMachine(caller.identity.member, caller.host if not caller.is_local else "", caller.identity.task)


def _size_of(entry: RememberedScript) -> int:
    return len(entry.script.path) + len(entry.script.text) + len(entry.script.original)
