"""Under load, simultaneous calls pass through the server in stages: access, then validation, then the handler.

The code for a whole request is too large for the CPU's caches and branch predictor. If each stage runs for many calls
in a row, the event loop needs a tenth less time. A call waits only for work that is ready to run, never for a timer.
"""

from __future__ import annotations

from types import coroutine
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Generator

STAGED_CALLS_MIN = 8  # for fewer calls, further turns of the event loop are not worth their cost


@coroutine
def next_stage() -> Generator[None, None, None]:
    """Let the other calls finish the current stage. It has the effect of `asyncio.sleep(0)`, with one call less."""
    yield
