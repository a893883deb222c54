"""Lets one task at a time repair a conflict in a file.

If all conflicting changes were repaired at once, the first to land would make the others conflict again, and N changes
would cost about N * N / 2 agent runs. In turns, they cost N.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from contextlib import AsyncExitStack, asynccontextmanager
from math import inf
from typing import TYPE_CHECKING

from claudebench.work.leased_lock import hold_advisory_lock
from claudebench.work.merge_queue.batches import ALL_PATHS, RepairHold

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.work.runner.attempt import CodingAttempt

THE_CHECK = "/check"  # takes the place of a path if changes clash only in the check, as migration numbers do
TURN_MAX_S = 900.0  # besides the time for checks; after it, an agent that hangs no longer blocks the others
CHECKS_PER_TURN = 3
LOCKED_PATHS_MAX = 8


@asynccontextmanager
async def take_repair_turn(attempt: CodingAttempt, hold: RepairHold, *, is_exclusive: bool) -> AsyncIterator[None]:
    """Wait until no other task repairs the files, and hold back this worker's changes to the same lines.

    With `is_exclusive`, hold back all its other changes, so that the repair cannot be overtaken again.
    """
    async with AsyncExitStack() as turn:
        for path in sorted(hold.paths)[:LOCKED_PATHS_MAX]:  # a fixed order prevents deadlocks
            digest = hashlib.sha256(os.fsencode(f"{attempt.series.name} {path}")).hexdigest()[:16]
            await turn.enter_async_context(hold_advisory_lock(attempt.programs.client, f"repair-{digest}", wait_s=inf))
        await turn.enter_async_context(attempt.lander.hold_back(RepairHold([ALL_PATHS]) if is_exclusive else hold))

        async def expire() -> None:
            await asyncio.sleep(TURN_MAX_S + CHECKS_PER_TURN * attempt.repository.checker.usual_s)
            await turn.pop_all().aclose()

        expiry = asyncio.create_task(expire())
        try:
            yield
        finally:
            expiry.cancel()
