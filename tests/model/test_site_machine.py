"""Tests that no write is lost while sites write one key apart and exchange their values in any order."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar, cast

import pytest
from hypothesis import Phase
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from msgspec import Raw, json
from tests.model.store_machine import BUG_SEARCH, run_on_store

from claudebench.core.domains.coordination import state
from claudebench.core.domains.coordination.state import StoreState
from claudebench.core.rpc.context import Caller, CommandRunner, Context
from claudebench.errors import Stale

if TYPE_CHECKING:
    from claudebench.core.domains.coordination.siblings import SiteValue
    from claudebench.core.store.connection import Connection

KEY = "k"
SITES = ("berlin", "oslo", "rome")
SITE = st.sampled_from(SITES)


class ProductionClock:
    """The part of a dispatcher that `Context.origin` needs."""

    def given_ms(self) -> str:
        """Use the clock of the store."""
        return ""


class SiteMachine(RuleBasedStateMachine):
    """Each site has a workspace of its own. A value is the list of all writes that it contains."""

    connection: ClassVar[Connection]
    runner: ClassVar[asyncio.Runner]

    def run(self, call: Any) -> Any:
        """Wait for a call to the store."""
        return self.runner.get_loop().run_until_complete(asyncio.wait_for(call, 10))

    @initialize()
    def begin(self) -> None:
        """Start without values."""
        self.run(self.connection.command("FLUSHDB"))
        self.shared = StoreState(self.connection)
        runner = cast("CommandRunner", ProductionClock())
        self.contexts = {site: Context(runner, Caller(site)) for site in SITES}
        self.known: dict[str, set[int]] = {site: set() for site in SITES}
        self.writes = 0

    def read(self, site: str) -> tuple[int, list[SiteValue]]:
        """Return the version and the values of a site."""
        stored = self.run(self.shared.read(site, "", KEY))
        return stored.version, stored.values

    @rule(site=SITE)
    def write(self, site: str) -> None:
        """Replace what a site has by a value that contains it."""
        self.writes += 1
        self.known[site].add(self.writes)
        version, _ = self.read(site)
        data = Raw(json.encode(sorted(self.known[site])))
        self.run(state.replace_value(self.shared, self.contexts[site], KEY, version, data, site=site))

    @rule(sender=SITE, receiver=SITE, index=st.integers(0, 2))
    def copy(self, sender: str, receiver: str, index: int) -> None:
        """Send one value to another site, maybe again, or after the site has got a later one."""
        _, values = self.read(sender)
        if index < len(values):
            self.known[receiver].update(json.decode(values[index].data))
            with suppress(Stale):  # the receiver has a value that contains this one
                self.run(state.combine_values(self.shared, self.contexts[receiver], KEY, values[index], None))

    @rule(site=SITE)
    def merge(self, site: str) -> None:
        """Make one value of the siblings of a site."""
        self.run(state.combine_values(self.shared, self.contexts[site], KEY, None, "union"))

    @invariant()
    def no_write_is_lost(self) -> None:
        """The values of a site contain each write that reached it."""
        for site in SITES:
            _, values = self.read(site)
            assert {write for each in values for write in json.decode(each.data)} == self.known[site]

    def teardown(self) -> None:
        """When all sites have exchanged and merged their values, they have the same value."""
        for _ in SITES:
            for sender in SITES:
                for receiver in SITES:
                    self.copy(sender, receiver, 0)
                    self.merge(receiver)
        values = [self.read(site)[1] for site in SITES]
        assert values[0] == values[1] == values[2]


def test_no_write_is_lost_between_sites(store_socket: str) -> None:
    """Sites keep each write until a value contains it, and end with the same value."""
    run_on_store(SiteMachine, store_socket, 6, phases=[Phase.generate])


def test_the_site_machine_finds_the_last_writer_wins(store_socket: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The test fails if a new value replaces all others."""
    monkeypatch.setattr(state, "add_value", lambda _, new: [new])
    with pytest.raises(AssertionError):
        run_on_store(SiteMachine, store_socket, 500, **BUG_SEARCH)


@pytest.mark.soak
def test_no_write_is_lost_between_sites_for_long(store_socket: str) -> None:
    """The same holds for many long random sequences."""
    run_on_store(SiteMachine, store_socket, int(os.environ.get("SOAK_RUNS", "500")), 60)
