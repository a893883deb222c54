"""An app that turns off what a server measures, for `benchmarks/server/tracing.py`."""

from __future__ import annotations

import msgspec

from claudebench import handler
from claudebench.core.telemetry.histogram import Histogram
from claudebench.core.telemetry.instrument import Instrument


class Nothing(msgspec.Struct, forbid_unknown_fields=True):
    """A request without fields."""


@handler("benchmark.state")  # the server refuses an app that declares nothing
async def state(_request: Nothing) -> str:
    """Return whether this server measures its commands."""
    return "off"


def _ignore(*_: object, **__: object) -> None: ...


Histogram.record = _ignore  # type: ignore[method-assign]
Instrument.finish = _ignore  # type: ignore[method-assign]
