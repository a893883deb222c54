"""Tests of role leases: one holder per term, terms that only grow, and stale terms that are refused."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, SECOND

from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS
from claudebench.core.store.lease import RoleLease, RoleLeases
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import Stale
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.scripts.script_ledger import Ledger

    from claudebench.core.store.address import StoreAddress

ROLE = "leader"
TAKERS = 50
CONNECTIONS = 5
TERMS = 200
ACT = LuaScript.from_source(
    "test",
    LuaSource(
        "act",
        "-- act: something that only the holder may do.\n-- uses  term\n-- KEYS  own\n-- ARGV  role owner term\n"
        "-- Returns how often it was done.\n"
        "local holds, refusal = holds_term(role, owner, term)\nif not holds then return refusal end\n"
        "return redis.call('ZINCRBY', k_own('acts'), 1, 1)\n",
        KEYS,
    ),
)


class WorkspaceRoles:
    """The role leases of a test's workspace, on the clock of its ledger."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.leases = RoleLeases(ledger.connection, lambda: str(ledger.now_ms))

    async def take(self, owner: str, lease_ms: int = 10 * SECOND) -> RoleLease | None:
        """Try to take the role."""
        return await self.leases.acquire(self.ledger.workspace, ROLE, owner, lease_ms)

    async def must_take(self, owner: str, lease_ms: int = 10 * SECOND) -> RoleLease:
        """Take the role, or fail."""
        held = await self.take(owner, lease_ms)
        assert held, "somebody else holds it"
        return held

    async def show(self) -> tuple[str, int, int]:
        """Return the owner, the term and the time left."""
        return await self.leases.show(self.ledger.workspace, ROLE)


@pytest.fixture
def roles(ledger: Ledger) -> WorkspaceRoles:
    return WorkspaceRoles(ledger)


@pytest.fixture
async def connections(store_socket: str, connection: Connection) -> AsyncIterator[list[Connection]]:
    """Separate connections, like those of several processes."""
    address: StoreAddress = connection.address
    assert address.socket == store_socket
    opened = [Connection(address, SCRIPTS) for _ in range(CONNECTIONS)]
    await asyncio.gather(*(each.open() for each in opened))
    yield opened
    await asyncio.gather(*(each.close() for each in opened))


async def test_a_lease_holds_until_it_ends(roles: WorkspaceRoles) -> None:
    """Another owner gets the role when the lease ends by the store's clock, and not a millisecond earlier."""
    await roles.must_take("a")
    roles.ledger.now_ms += 10 * SECOND - 1
    assert await roles.take("b") is None
    assert await roles.show() == ("a", 1, 1)

    roles.ledger.now_ms += 1

    assert (await roles.must_take("b")).term == 2
    assert await roles.show() == ("b", 2, 10 * SECOND)


async def test_the_same_owner_keeps_its_term(roles: WorkspaceRoles) -> None:
    """Taking the role again extends the lease, even after its end if no other owner took it."""
    first = await roles.must_take("a")
    roles.ledger.now_ms += 9 * SECOND
    assert await roles.must_take("a") == first
    roles.ledger.now_ms += 9 * SECOND
    assert await roles.take("b") is None
    roles.ledger.now_ms += HOUR

    assert (await roles.must_take("a")).term == 1


async def test_terms_only_grow(roles: WorkspaceRoles) -> None:
    """Each change of owner raises the term by one, also after a release or a long pause."""
    terms = []
    for owner in "abab":
        held = await roles.must_take(owner)
        terms.append(held.term)
        await roles.leases.release(held)
        roles.ledger.now_ms += 365 * 24 * HOUR
    terms.append((await roles.must_take("b")).term)

    assert terms == [1, 2, 3, 4, 5]


async def test_a_released_role_is_free_at_once(roles: WorkspaceRoles) -> None:
    """A released role can be taken at once, and its former owner cannot renew it."""
    held = await roles.must_take("a")
    await roles.leases.release(held)
    assert await roles.show() == ("", 1, 0)
    assert (await roles.must_take("b")).term == 2

    await roles.leases.release(held)

    assert not await roles.leases.renew(held)
    assert await roles.show() == ("b", 2, 10 * SECOND)


async def test_renewing_extends_a_lease(roles: WorkspaceRoles) -> None:
    """A renewal succeeds until another owner has taken the role, even if it is late."""
    held = await roles.must_take("a")
    for _ in range(5):
        roles.ledger.now_ms += 9 * SECOND
        assert await roles.leases.renew(held)
        assert await roles.take("b") is None
    roles.ledger.now_ms += HOUR
    assert await roles.leases.renew(held)
    roles.ledger.now_ms += HOUR
    await roles.must_take("b")

    assert not await roles.leases.renew(held)


async def test_a_stale_term_is_refused(roles: WorkspaceRoles) -> None:
    """An action under a former term is refused with the current term."""
    workspace = roles.ledger.workspace
    run = roles.ledger.connection.run
    old = await roles.must_take("a")
    await run(ACT, workspace, ROLE, old.owner, old.term)
    roles.ledger.now_ms += HOUR
    await run(ACT, workspace, ROLE, old.owner, old.term)
    new = await roles.must_take("b")

    for owner, term in ((old.owner, old.term), (old.owner, new.term), (new.owner, old.term), ("", 0)):
        with pytest.raises(Stale) as caught:
            await run(ACT, workspace, ROLE, owner, term)
        assert caught.value.data["current"] == 2
    assert await run(ACT, workspace, ROLE, new.owner, new.term) == b"3"
    await roles.ledger.connection.command("DEL", f"cb:{{{workspace}}}:own:acts")


async def test_a_clock_that_ran_backwards_does_not_extend_a_lease(roles: WorkspaceRoles) -> None:
    """After the clock ran backwards, a lease lasts at most its own length from the next attempt to take it."""
    await roles.must_take("a")
    roles.ledger.now_ms -= HOUR
    assert await roles.take("b") is None
    roles.ledger.now_ms += 10 * SECOND

    assert (await roles.must_take("b")).term == 2


async def test_each_workspace_has_its_own_roles(roles: WorkspaceRoles) -> None:
    """The same role in two workspaces has two independent leases."""
    await roles.must_take("a")
    other = await roles.leases.acquire("_", f"{ROLE}-{roles.ledger.workspace}", "b", SECOND)

    assert other
    assert other.term == 1


async def test_one_holder_per_term(connections: list[Connection], ledger: Ledger) -> None:
    """With fifty concurrent takers, each term has one owner and no term is skipped."""
    owners: dict[int, set[str]] = defaultdict(set)

    async def take_repeatedly(number: int) -> None:
        leases = RoleLeases(connections[number % CONNECTIONS])
        while len(owners) < TERMS:
            if held := await leases.acquire(ledger.workspace, ROLE, f"owner-{number}", 2):
                owners[held.term].add(held.owner)
                assert owners[held.term] == {held.owner}, "two hold the role at one term"
                if held.term % 3 == 0:
                    await leases.release(held)

    async with asyncio.TaskGroup() as takers:
        for number in range(TAKERS):
            takers.create_task(take_repeatedly(number))

    assert sorted(owners) == list(range(1, max(owners) + 1))
    assert len(set.union(*owners.values())) > 1


async def test_the_lease_of_a_lone_owner_counts_from_the_first_competitor(roles: WorkspaceRoles) -> None:
    """A lease that was renewed with `is_alone` ends one duration after another process first tries to take it."""
    held = await roles.must_take("a")
    assert await roles.leases.renew(held, is_alone=True)
    roles.ledger.now_ms += HOUR
    assert await roles.show() == ("a", 1, 10 * SECOND)
    assert await roles.take("b") is None

    roles.ledger.now_ms += 10 * SECOND

    assert (await roles.must_take("b")).term == 2
    assert not await roles.leases.renew(held, is_alone=True)
