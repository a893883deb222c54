"""Chooses the kind of connection for an address: a plain `Connection`, or a `ShardRouter` for a Cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.core.store.connection import Connection

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.store.address import StoreAddress
    from claudebench.core.store.script import LuaScript


def create_connection(address: StoreAddress, scripts: Sequence[LuaScript] = (), **options: Any) -> Connection:
    """Return a connection for any kind of address. The options are passed to `Connection`."""
    if address.kind != "cluster":
        return Connection(address, scripts, **options)
    from claudebench.core.store.shards import ShardRouter  # noqa: PLC0415 - few servers need it

    return ShardRouter(address, scripts, **options)
