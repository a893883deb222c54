"""The parts of the undo domain."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from claudebench.agents.domains.undo import undo
from claudebench.agents.undo.model import UndoLimits
from claudebench.agents.undo.snapshots import Snapshots
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.protection import ProtectionGaps
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services

FIRST_EXPIRY_S = 600.0
EXPIRE_EVERY_S = 86_400.0


def _services(server: Services) -> Iterable[object]:
    settings = server.settings
    limits = UndoLimits(settings.undo_days, settings.undo_max_mb * 2**20)
    events = undo.UndoEvents(server.connection, server.given_ms, list_cache={})
    folder = settings.data_dir.resolve() / "undo"
    snapshots = Snapshots(folder, limits, events, is_on=settings.undo == "on", wait_s=settings.timeouts.snapshot_s)
    server[ProtectionGaps].add_source(snapshots.gaps.find)
    return snapshots, events


async def _expire(snapshots: Snapshots) -> None:
    """Remove old snapshots once a day, even if no agent is working or undo is switched off."""
    await asyncio.sleep(FIRST_EXPIRY_S)
    while True:
        with suppress(ClaudeBenchError):
            if snapshots.folder.exists():
                await snapshots.request("expire")
        await asyncio.sleep(EXPIRE_EVERY_S)


DOMAIN = Domain(
    name="undo",
    pattern=Pattern.CENTRALIZED,
    modules=(undo,),
    services=_services,
    background=lambda server: {
        "snapshots": server[Snapshots].run,
        "old snapshots": partial(_expire, server[Snapshots]),
    },
)
