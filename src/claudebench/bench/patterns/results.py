"""What `claudebench bench patterns` measured, as it is saved."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

import msgspec

from claudebench.bench.machine import Machine
from claudebench.server.dashboard.pattern_figures import StrategyFigures

if TYPE_CHECKING:
    from pathlib import Path

Percentiles = tuple[float, float, float]
"""p50, p95 and p99 in milliseconds."""


class RoleUsage(msgspec.Struct, rename="camel"):
    """What all processes of a role used under the fixed rate. `cpu_percent` is 100 for one core."""

    cpu_percent: float
    memory_mb: float
    network_kb_per_s: float


class PatternRun(msgspec.Struct, rename="camel"):
    """The figures of one pattern.

    Args:
        pattern: `centralized`, `distributed` or `hybrid`, the strategy of all components.
        servers: the number of servers.
        latency_ms: time from the request for an operation to its effect, at the fixed rate.
        operations_per_s: the throughput when callers wait for nothing but replies.
        cpu_ms: CPU time of the servers and the store for 1,000 operations, at this throughput.
        roles: usage of `servers`, `store`, `workers` and `agents`.
        components: figures of `events`, `scheduler` and `resilience`.
    """

    pattern: str
    servers: int
    latency_ms: Percentiles
    operations_per_s: float
    cpu_ms: float
    roles: dict[str, RoleUsage]
    components: dict[str, StrategyFigures]


class PatternReport(msgspec.Struct, rename="camel"):
    """A run of the benchmark. At the fixed rate, `rate` operations of each of the three kinds began each second."""

    measured_at: datetime
    machine: Machine
    rate: float
    callers: int
    seconds: float
    server_killed_s: float
    runs: list[PatternRun]
    calls: dict[str, dict[str, float]]  # the figures of the single calls that `calls.py` measures


def load_report(path: Path) -> PatternReport:
    """Read a saved report. Raises `OSError` or `msgspec.DecodeError` if there is none."""
    return msgspec.json.decode(path.read_bytes(), type=PatternReport)
