"""What an external store must provide, and what a setup can lose. Avoids `CONFIG`, which many providers forbid."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from claudebench.core.store.connection import count_replicas, parse_info
from claudebench.errors import Internal, Unavailable

if TYPE_CHECKING:
    from claudebench.base.settings import Settings
    from claudebench.core.store.connection import Connection

EMBEDDED: Final = {
    "everysec": "everysec: a power loss can destroy the last 2 s of changes",
    "always": "always: a power loss destroys nothing",
}
NO_EVICTION: Final = "set maxmemory-policy to noeviction"
UNSYNCED_AOF: Final = "a power loss can destroy the changes that are not yet on disk (appendfsync)"
NO_AOF: Final = "without an append-only file, a restart destroys all changes since the last snapshot"
FEW_REPLICAS: Final = "No change succeeds, because fewer replicas are connected than --confirm-replicas"
# Command to try -> the problem if the store refuses it, and the ACL rules that permit it.
TRIALS: Final = {
    "PUBLISH cb:{_}:trial 1": ("the store refuses PUBLISH, so servers cannot reach each other", "&cb:* +@pubsub"),
    "CLIENT ID": ("the store refuses CLIENT ID, so a new event stream can start 0.2 s late", "+client|id"),
    "WAIT 0 1": ("the store refuses WAIT, which --confirm-replicas needs", "+wait"),
}


class StoreFlaw(NamedTuple):
    """A problem in the configuration of an external store."""

    problem: str
    fix: str
    prevents_start: bool = True


class DurabilityFlaw(StrEnum):
    """A weakness of an external store that its operator should correct."""

    NO_AOF = "no_aof"
    FEW_REPLICAS = "few_replicas"


async def read_infos(connection: Connection) -> list[dict[str, str]]:
    command = ("INFO", "server", "clients", "memory", "persistence", "stats", "replication")
    return [parse_info(await primary.command(*command)) for primary in connection.primaries]


async def find_flaws(connection: Connection, settings: Settings) -> list[StoreFlaw]:
    """Return the problems of all primaries."""
    flaws = []
    if eviction := find_eviction(await read_infos(connection)):
        flaws.append(StoreFlaw(eviction, NO_EVICTION))
    is_needed = {"CLIENT ID": not connection.is_cluster, "WAIT 0 1": settings.confirm_replicas > 0}
    for command, (problem, rules) in TRIALS.items():
        if not is_needed.get(command, True):
            continue
        try:
            for primary in connection.primaries:
                await primary.command(*command.split())
        except (Internal, Unavailable) as error:
            if error.data.get("reason") not in {None, "login"}:  # an unknown command, or a missing permission
                raise
            fix = f"grant {rules} to the user in redis_url"
            flaws.append(StoreFlaw(problem, fix, prevents_start=command != "CLIENT ID"))
    return flaws


def find_eviction(infos: list[dict[str, str]]) -> str:
    """Return the problem of a primary that evicts keys, or ''. `volatile-*` evicts unread messages to agents."""
    for info in infos:
        policy = info.get("maxmemory_policy", "noeviction")
        if policy != "noeviction" and info.get("maxmemory") != "0":
            return f"the store has maxmemory-policy {policy}, so it silently deletes data when its memory is full"
    return ""


def has_aof(infos: list[dict[str, str]]) -> bool:
    """Return whether every primary writes an append-only file."""
    return all(info.get("aof_enabled") == "1" for info in infos)


def find_durability_flaw(settings: Settings, infos: list[dict[str, str]]) -> DurabilityFlaw | None:
    """Return the first weakness among those that `describe_loss` reports, or None."""
    if not settings.redis_url:
        return None
    if not has_aof(infos):
        return DurabilityFlaw.NO_AOF
    if settings.confirm_replicas > min(map(count_replicas, infos)):
        return DurabilityFlaw.FEW_REPLICAS
    return None


def describe_loss(settings: Settings, infos: list[dict[str, str]]) -> str:
    """Return what a restart and a failover can destroy on the weakest primary."""
    etcd = "; locks, votes and shared state are safe in etcd" if settings.uses_etcd else ""
    if not settings.redis_url:
        return EMBEDDED[settings.durability] + etcd
    restart = UNSYNCED_AOF if has_aof(infos) else NO_AOF
    replica_counts = list(map(count_replicas, infos))
    confirming = settings.confirm_replicas
    if confirming > min(replica_counts):
        failover = f"{FEW_REPLICAS} {confirming}"
    elif not min(replica_counts):
        failover = f"{'A shard' if len(replica_counts) > 1 else 'The store'} has no replica to fail over to"
    elif confirming < max(replica_counts):
        failover = f"Even a planned failover can lose changes, unless --confirm-replicas is {max(replica_counts)}"
    else:
        failover = "A failover loses no acknowledged change of tasks, locks, votes, state, halts or approvals"
        failover += ", if all servers have this --confirm-replicas"
    scheme, _, _ = settings.redis_url.partition("://")
    _, _, topology = scheme.partition("+")  # `sentinel`, `cluster` or ''
    kind = topology.title() or "external"
    return f"{kind}: {restart}. {failover}{etcd}"
