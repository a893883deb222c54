"""Runs the tests of the leader, locks, votes and shared state on both engines of `--consensus`.

`BOTH_ENGINES` gives the fixture `consensus` its two values: '' for the store, and the URL of an etcd. The shared server
and `Decisions` follow it. The variant with etcd runs with `-m fleet`.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

from claudebench.core.cluster.leadership import LeaderElection, StoreElection
from claudebench.core.domains.coordination.etcd_locks import EtcdLocks
from claudebench.core.domains.coordination.etcd_state import EtcdState
from claudebench.core.domains.coordination.etcd_votes import EtcdVotes
from claudebench.core.domains.coordination.locks import LockTable, StoreLocks
from claudebench.core.domains.coordination.state import SharedState, StoreState
from claudebench.core.domains.coordination.votes import StoreVotes, VoteTable
from claudebench.core.etcd.client import Etcd
from claudebench.core.etcd.documents import Documents
from claudebench.core.etcd.election import EtcdElection

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.connection import Connection

ETCD = pytest.param("etcd", marks=pytest.mark.fleet)
BOTH_ENGINES = pytest.mark.parametrize("consensus", ["store", ETCD], indirect=True)
ONLY_ETCD = pytest.mark.parametrize("consensus", [ETCD], indirect=True)
PUTS_AT_ONCE = 100  # a transaction has at most 128


class Decisions:
    """The four interfaces on one engine, in this process. In etcd, each object has keys of its own."""

    def __init__(self, connection: Connection, consensus: str, given_ms: Callable[[], str]) -> None:
        store = StoreElection(connection, given_ms)
        self.election: LeaderElection = store
        self.locks: LockTable = StoreLocks(connection)
        self.votes: VoteTable = StoreVotes(connection)
        self.state: SharedState = StoreState(connection)
        self.etcd = Etcd(f"{consensus}/{uuid4().hex}") if consensus else None
        if self.etcd:
            documents = Documents(self.etcd, connection, given_ms)
            self.election = EtcdElection(documents, store)
            self.locks = EtcdLocks(documents)
            self.votes = EtcdVotes(documents)
            self.state = EtcdState(documents)

    async def close(self) -> None:
        """Close the sockets to etcd."""
        if self.etcd:
            self.etcd.close()
            await asyncio.sleep(0)  # they close in the next turn of the loop

    async def fill_etcd(self, workspace: str, kind: str, size: int) -> None:
        """Add `size` empty documents."""
        assert self.etcd
        puts = [self.etcd.put(f"documents/{workspace}/{kind}/full{n}", {}) for n in range(size)]
        for start in range(0, size, PUTS_AT_ONCE):
            await self.etcd.commit({}, *puts[start : start + PUTS_AT_ONCE])
