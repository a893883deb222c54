"""`limit.*`: rate limits that the operator has set, instead of the declared ones.

Each server keeps these limits in memory, so that no call needs to read them from the store. The server checks for
changes twice a second, and less often while it is idle.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.core.background import every
from claudebench.core.domains.resilience import model
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNITS_S, UNLIMITED, RateLimit
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.errors import (
    Conflict,
    InvalidParams,
    LimitReached,
    NotFound,
    nearest,
)

if TYPE_CHECKING:
    from claudebench.core.resilience.enforcement import PolicyEnforcer
    from claudebench.core.store.connection import Connection

SET = LuaScript(__package__, "limit_set")
READ = LuaScript(__package__, "limits")
SCRIPTS = (SET, READ)
READ_EVERY_S = 0.5
OFF = "off"
DEFAULT = "default"
_RATE = re.compile(r"(\d+)/(\d*)([smh])")
CALLERS_SHOWN = 10


def parse_rate(text: str) -> tuple[int, float]:
    """Return the calls and the seconds of a rate such as `100/m`."""
    match = _RATE.fullmatch(text)
    assert match
    calls, count, unit = match.groups()
    return int(calls), float(count or 1) * UNITS_S[unit]


@dataclass(slots=True)
class LimitOverrides:
    """The limits that operators have set in all workspaces."""

    connection: Connection
    service: ResilienceService
    read_at_s: float = field(default_factory=monotonic)  # when the last successful poll began
    _version: str = ""  # of the applied limits; the store changes it whenever a limit is set
    _read_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def set(self, workspace: str, command: str, rate: str, burst: int = 0, *, shared: bool = False) -> None:
        """Replace the rate limits of a command in a workspace. `rate` is a text such as `100/m`, or `off` or `default`.

        With `shared`, it applies to all callers together. This server applies it at its next `refresh`.

        Raises:
            LimitReached: 10,000 limits are set.
        """
        key = "command" if shared else ""
        limit = "" if rate == DEFAULT else f"{rate} {burst} {key}"
        await self.connection.run(SET, NO_WORKSPACE, f"{workspace} {command}", limit)

    async def refresh(self) -> None:
        """Read the limits from the store if they have changed, and apply them. Do nothing with `--limits off`."""
        if not self.service.has_limits:
            return
        async with self._read_lock:  # an earlier reply must not be applied after a later one
            version, stored = await self.connection.run(READ, NO_WORKSPACE, self._version)
            if version.decode() != self._version:
                self._apply(stored)
                self._version = version.decode()

    def _apply(self, stored: list[bytes]) -> None:
        """Replace the overrides of all commands. In `stored`, "workspace command" alternates with its limit."""
        overrides: defaultdict[str, dict[str, tuple[RateLimit, ...]]] = defaultdict(dict)
        for name, limit in zip(stored[::2], stored[1::2], strict=True):
            workspace, _, command = name.decode().partition(" ")
            if command in self.service.enforcers:
                overrides[command][workspace] = self._parse(command, limit.decode())
        for command, enforcer in self.service.enforcers.items():
            enforcer.demands.overrides = overrides[command]

    def _parse(self, command: str, limit: str) -> tuple[RateLimit, ...]:
        """Parse a stored limit, "rate burst key". Without a key, calls are grouped as in the declared limit."""
        rate, burst, key = limit.split(" ")
        if rate == OFF:
            return ()
        declared = self.service.enforcers[command].policy.rates
        default_key = declared[0].key if declared else "caller"
        return (RateLimit(*parse_rate(rate), int(burst), key or default_key),)

    async def follow(self) -> None:
        """Apply changes that were made on any server, until cancelled."""
        await every(READ_EVERY_S, self._poll, self.connection.idle.sleep)

    async def _poll(self) -> None:
        """Refresh the limits, and record the time, from which the health check sees how stale they may be."""
        began_s = monotonic()
        await self.refresh()
        self.read_at_s = began_s


@handler("limit.list", right="read", consistency=Consistency.DERIVED, changes=False, policy=UNLIMITED)
async def list_limits(request: model.LimitList, context: Context, service: ResilienceService) -> model.LimitPage:
    """Return the rate limits of the commands in the workspace, and the callers that this server refused most.

    The commands that refused most calls come first, then those whose limit was set by the operator.
    """
    names = [_check_command(request.command, service)] if request.command else sorted(service.enforcers)
    commands = [_command_limits(service.enforcers[name], context.workspace) for name in names]
    commands.sort(key=lambda command: (-sum(command.refused.values()), command.source != "operator"))
    return model.LimitPage(service.has_limits, commands)


def _check_command(name: str, service: ResilienceService) -> str:
    if name not in service.enforcers:
        raise NotFound(f"there is no command {name!r}", nearest=nearest(name, service.enforcers), about="command")
    return name


def _command_limits(enforcer: PolicyEnforcer, workspace: str) -> model.CommandLimits:
    """Return the rate limits in force for one command in a workspace, and its most refused callers there."""
    is_set = workspace in enforcer.demands.overrides
    refused = [
        (caller, count) for (name, caller), count in enforcer.refusals.callers.most_common() if name == workspace
    ]
    return model.CommandLimits(
        command=enforcer.name,
        limits=[
            model.LimitRule(limit.rate, limit.burst, limit.key if isinstance(limit.key, str) else "key")
            for limit in enforcer.demands.overrides.get(workspace, enforcer.policy.rates)
        ],
        source="operator" if is_set else "default",
        refused=dict(refused[:CALLERS_SHOWN]),
    )


@handler("limit.set", consistency=Consistency.DERIVED, right="operator", idempotent=True, policy=UNLIMITED)
async def set_limit(
    request: model.LimitSet, context: Context, service: ResilienceService, overrides: LimitOverrides
) -> model.CommandLimits:
    """Set the rate limit of a command in the workspace. All servers apply it within a second."""
    command = _check_command(request.command, service)
    if not service.has_limits:
        raise Conflict("this server runs with --limits off, so it enforces no limit; restart it without this option")
    if (request.burst or request.shared) and request.rate in {OFF, DEFAULT}:
        raise InvalidParams(f"burst and shared need a rate such as 50/s, not {request.rate!r}")
    await overrides.set(context.workspace, command, request.rate, request.burst or 0, shared=request.shared)
    context.has_changed = True
    await overrides.refresh()
    return _command_limits(service.enforcers[command], context.workspace)


COMMANDS = (list_limits, set_limit)

_DECLARED = {
    "command": "task.create",
    "limits": [{"rate": "20000/s", "burst": 100000, "key": "caller"}],
    "source": "default",
    "refused": {},
}
_SLOWER = {"command": "task.create", "rate": "50/s", "burst": 500}
_SET = {
    "command": "task.create",
    "limits": [{"rate": "50/s", "burst": 500, "key": "caller"}],
    "source": "operator",
    "refused": {},
}

EXAMPLES = {
    "limit.list": CommandDocs(
        (
            Example(
                "the declared limit of a command",
                {"command": "task.create"},
                {"enabled": True, "commands": [_DECLARED]},
            ),
        ),
        errors=(NotFound,),
    ),
    "limit.set": CommandDocs(
        (
            Example("50 calls per second, and 500 at once after a pause", _SLOWER, _SET),
            Example("no limit", {"command": "task.create", "rate": "off"}, {**_SET, "limits": []}),
            Example(
                "the declared limit again",
                {"command": "task.create", "rate": "default"},
                _DECLARED,
                (("limit.set", _SLOWER),),
            ),
        ),
        errors=(NotFound, Conflict, LimitReached),
    ),
}
