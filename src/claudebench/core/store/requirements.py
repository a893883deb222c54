"""What an external store must provide, and what a set-up can lose. It is read without `CONFIG`, which many forbid."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claudebench.core.store.connection import count_replicas, parse_info
from claudebench.errors import Internal, Unavailable

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.settings import Settings

EMBEDDED: Final = {
    "everysec": "everysec: a power loss can destroy the last 2 s of changes",
    "always": "always: a power loss destroys nothing",
}
NO_EVICTION: Final = "set maxmemory-policy to noeviction"
NO_AOF: Final = "without an append-only file, a restart destroys all changes since the last snapshot"
FEW_REPLICAS: Final = "No change succeeds, because fewer replicas are connected than --confirm-replicas"
LATE_STREAMS: Final = "the store refuses CLIENT ID, so a new event stream can start 0.2 s late"
TRIALS: Final = {
    "PUBLISH cb:{_}:trial 1": ("the store refuses PUBLISH, so servers cannot reach each other", "&cb:* +@pubsub"),
    "CLIENT ID": (LATE_STREAMS, "+client|id"),
    "WAIT 0 1": ("the store refuses WAIT, which --confirm-replicas needs", "+wait"),
}


async def read_infos(connection: Connection) -> list[dict[str, str]]:
    command = ("INFO", "server", "memory", "persistence", "stats", "replication")
    return [parse_info(await each.command(*command)) for each in connection.primaries]


async def find_flaws(connection: Connection, settings: Settings) -> dict[str, str]:
    """Return the problems of all primaries with their remedies. A server starts with none but `LATE_STREAMS`."""
    flaws = {problem: NO_EVICTION} if (problem := find_eviction(await read_infos(connection))) else {}
    is_needed = {"CLIENT ID": not connection.is_cluster, "WAIT 0 1": settings.confirm_replicas > 0}
    for command, (problem, rules) in TRIALS.items():
        try:
            for primary in connection.primaries if is_needed.get(command, True) else ():
                await primary.command(*command.split())
        except (Internal, Unavailable) as error:
            if error.data.get("reason") not in {None, "login"}:  # an unknown command, or a missing permission
                raise
            flaws[problem] = f"grant {rules} to the user in redis_url"
    return flaws


def find_eviction(infos: list[dict[str, str]]) -> str:
    """Return the problem of a primary that evicts keys, or ''. `volatile-*` evicts unread messages to agents."""
    for info in infos:
        if (policy := info.get("maxmemory_policy", "noeviction")) != "noeviction" and info.get("maxmemory") != "0":
            return f"the store has maxmemory-policy {policy}, so it silently deletes data when its memory is full"
    return ""


def describe_loss(settings: Settings, infos: list[dict[str, str]]) -> str:
    """Return what a restart and a failover can destroy on the weakest primary."""
    etcd = "; locks, votes and shared state are safe in etcd" if settings.uses_etcd else ""
    if not settings.redis_url:
        return EMBEDDED[settings.durability] + etcd
    has_aof = all(each.get("aof_enabled") == "1" for each in infos)
    restart = "a power loss can destroy the changes that are not yet on disk (appendfsync)" if has_aof else NO_AOF
    counts = list(map(count_replicas, infos))
    confirming = settings.confirm_replicas
    if confirming > min(counts):
        failover = f"{FEW_REPLICAS} {confirming}"
    elif not min(counts):
        failover = f"{'A shard' if len(counts) > 1 else 'The store'} has no replica to fail over to"
    elif confirming < max(counts):
        failover = f"Even a planned failover can lose changes, unless --confirm-replicas is {max(counts)}"
    else:
        failover = "A failover loses no acknowledged change of tasks, locks, votes, state, halts or approvals"
        failover += ", if all servers have this --confirm-replicas"
    kind = settings.redis_url.partition("://")[0].partition("+")[2].title() or "external"
    return f"{kind}: {restart}. {failover}{etcd}"
