"""Requests and replies of `circuit.*` and `limit.*`."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.resilience.circuit import CircuitState
from claudebench.core.resilience.enforcement import STORE

CIRCUIT_CAUSES = {
    "failures": "too many calls failed in a row",
    "probe": "a probe failed",
    "flapping": "calls failed again within a minute after it had closed",
    "operator": "the operator opened it",
    STORE: "the store does not reply, so each server decides by itself",
}
"""Why a circuit is not closed, by the reason in its events."""
CommandName = Annotated[str, Meta(max_length=100, description="The command, such as task.create")]
Rate = Annotated[
    str,
    Meta(
        pattern=r"^([1-9][0-9]{0,6}/([1-9][0-9]{0,3})?[smh]|off|default)$(?!\n)",
        description="The limit: calls per second, minute or hour; `off` for none; `default` for the declared limit",
        extra={"form": "a rate such as 50/s, 100/m or 1000/h, or off or default"},
    ),
]


class LimitSet(msgspec.Struct, forbid_unknown_fields=True):
    """A request to set a command's rate limit."""

    command: CommandName
    rate: Rate
    burst: Annotated[
        Annotated[int, Meta(ge=1, le=10_000_000)] | None,
        Meta(description="How many calls can come at once after a pause; default: the calls of the rate"),
    ] = None
    shared: Annotated[
        bool, Meta(description="All callers in the workspace share the limit; default: each caller has its own")
    ] = False


class LimitList(msgspec.Struct, forbid_unknown_fields=True):
    """A request for the rate limits of one command, or of all."""

    command: CommandName | None = None


class LimitRule(msgspec.Struct):
    """A rate limit: `rate` calls on average, and `burst` at once. `key` is `caller` if it applies to each caller."""

    rate: str
    burst: int
    key: str


class CommandLimits(msgspec.Struct, rename="camel"):
    """The rate limits of a command. `limits` is empty if it has none.

    `source` is `operator` if they were set with `limit.set`. `refused` contains the ten callers that were refused most,
    each with its number of refused calls since this server started.
    """

    command: str
    limits: list[LimitRule]
    source: str
    refused: dict[str, int]


class LimitPage(msgspec.Struct):
    """The rate limits of commands. `enabled` is false if this server runs with `--limits off` and applies none."""

    enabled: bool
    commands: list[CommandLimits]


CircuitName = Annotated[
    str, Meta(min_length=1, max_length=200, description="The circuit: a command, or a name that several commands share")
]


class CircuitList(msgspec.Struct, forbid_unknown_fields=True):
    """A request to list circuits."""


class CircuitTrip(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A request to open a circuit."""

    circuit: CircuitName
    for_ms: Annotated[
        int, Meta(ge=1_000, le=86_400_000, description="Refuse all calls for this time, in milliseconds")
    ] = 300_000


class CircuitReset(msgspec.Struct, forbid_unknown_fields=True):
    """A request to close a circuit."""

    circuit: CircuitName


class CircuitInfo(msgspec.Struct, rename="camel", omit_defaults=True):
    """A circuit breaker.

    An `open` circuit refuses all calls for `probeInMs`. Then it is `half_open`: it admits a few calls as probes, and
    closes if they succeed. `failures` counts consecutive failures. `cause` states why the circuit is not closed.
    """

    circuit: str
    state: CircuitState
    failures: int = 0
    probe_in_ms: int | UnsetType = UNSET
    cause: str = ""


class CircuitPage(msgspec.Struct):
    """The circuits that are not closed or have failures, and always `store`, the connection to the store.

    While the store is unavailable, the list contains only `store`.
    """

    circuits: list[CircuitInfo]
