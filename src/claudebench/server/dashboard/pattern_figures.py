"""The measurements of the page of patterns: `pattern-figures.json` in the data directory.

`claudebench bench patterns` writes this file, and each run replaces it. A figure that was not measured is absent.
Before the first run, the page shows the file of this name in the package, which `scripts/measurements.py` writes.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Meta

FILE_NAME = "pattern-figures.json"
SHIPPED_DIR = Path(__file__).parent
FILE_BYTES_MAX = 1_048_576
PATTERNS = ("centralized", "distributed", "hybrid")
"""The order of the columns: A, B and C."""
Amount = Annotated[float, Meta(ge=0)]
Figure = Amount | None


class StrategyFigures(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """What one strategy did under the workload.

    Args:
        latency_ms: p50, p95 and p99 of the time from the request to its effect.
        per_second: the finished operations of each second, for up to 10 minutes.
        recovery_s: time from the end of a server until the former rate was reached again.
        lost: operations that never had an effect.
        repeated: operations that had their effect twice.
        cpu_ms: CPU time of all servers and the store for 1,000 operations, while all components use this pattern.
        imbalance: operations of the busiest worker, divided by the operations of the least busy one.
        excess: calls that were admitted above the limit, as a share of the limit.
        store_calls: round trips to the store for each operation, while all components use this pattern.
    """

    latency_ms: tuple[Amount, Amount, Amount] | None = None
    per_second: Annotated[list[Annotated[float, Meta(ge=0)]], Meta(max_length=600)] = []
    recovery_s: Figure = None
    lost: Figure = None
    repeated: Figure = None
    cpu_ms: Figure = None
    imbalance: Figure = None
    excess: Figure = None
    store_calls: Figure = None


class PatternFigures(msgspec.Struct, rename="camel"):
    """One run: the same workload for each strategy of each component, at `rate` operations a second.

    `components` has the figures by component, such as `events`, and by strategy, such as `hybrid`.
    After `server_killed_s` seconds, one of the `servers` is killed.
    """

    measured_at: Annotated[datetime, Meta(tz=True)]
    rate: Annotated[float, Meta(gt=0)]
    seconds: Annotated[float, Meta(gt=0)]
    servers: Annotated[int, Meta(ge=1)]
    components: dict[str, dict[str, StrategyFigures]]
    server_killed_s: Figure = None
    machine: str = ""


_decode = msgspec.json.Decoder(PatternFigures).decode


def load_figures(data_dir: Path) -> PatternFigures | None:
    """Return the last measurements, or None without a valid file."""
    try:
        with (data_dir / FILE_NAME).open("rb") as file:
            return _decode(file.read(FILE_BYTES_MAX))
    except (OSError, msgspec.DecodeError):
        return None
