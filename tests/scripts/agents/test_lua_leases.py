"""The scripts of path leases: a file has one holder, who is active."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.agents.domains.leases.store import LeaseStore, TakenLeases
from claudebench.agents.domains.sessions.store import Presence, Session, SessionSpec, SessionStore
from claudebench.agents.repository.checkouts import FileLocation
from claudebench.bench.drill.invariants import one_file_holder
from claudebench.errors import Stale

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.scripts.script_ledger import Ledger

    from claudebench.agents.domains.leases.store import HeldFile

SHOP = ("shop", "host:/shop")
WORKTREE = ("shop", "host:/shop-2")
NO_OTHERS = TakenLeases(0, [], [], [])


def locate(path: str, place: tuple[str, str]) -> FileLocation:
    """Return the location of a file in a checkout."""
    return FileLocation(place[0], path, place[1])


class Sessions:
    """Agent sessions in a ledger."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.leases = LeaseStore(ledger.connection, lambda: str(ledger.now_ms))
        self._sessions = SessionStore(ledger.connection, lambda: str(ledger.now_ms))

    async def open(self, id_: str, subagent: str = "", parent: str = "") -> str:
        """Register a session or a subagent, and return its instance."""
        return await self._sessions.open(SessionSpec(self.ledger.workspace, "claude", id_, subagent, parent))

    async def close(self, session: str) -> None:
        """End a session."""
        await self._sessions.close(self.ledger.origin(session), session, "logout", None)

    async def observe(self, session: str, *, is_calling: bool = False, place: tuple[str, str] = SHOP) -> None:
        """Store that a session has sent a hook."""
        known = Session(self.ledger.workspace, session, "", "claude")
        await self._sessions.observe(known, None, Presence(is_calling, place))

    async def take(self, session: str, *paths: str, place: tuple[str, str] = SHOP, checked: str = "") -> TakenLeases:
        """Take leases for files, after checking a further one."""
        files, only_checked = ([locate(path, place) for path in each] for each in (paths, filter(None, [checked])))
        change = await self.leases.take(self.ledger.origin(session), files, only_checked, place, [place[1]])
        return change.result

    async def holders(self) -> dict[str, str]:
        """Return the holder of each leased file."""
        _, held = await self.leases.list(self.ledger.workspace, "", 2000)
        return {each.location.path: each.holder for each in held}


def holders_of(held: Iterable[HeldFile]) -> list[tuple[str, str]]:
    """Return path and holder of files."""
    return [(each.location.path, each.holder) for each in held]


@pytest.fixture
def sessions(ledger: Ledger) -> Sessions:
    """The sessions of a new workspace."""
    return Sessions(ledger)


async def test_all_files_of_a_call_or_none_are_leased(sessions: Sessions) -> None:
    """If another session has one of the files, the call leases none of them."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    assert await sessions.take(first, "x", "y") == NO_OTHERS
    taken = await sessions.take(second, "w", "y")

    assert (taken.others, holders_of(taken.denied)) == ([first], [("y", first)])
    assert await sessions.holders() == {"x": first, "y": first}


async def test_a_subagent_acts_for_its_session(sessions: Sessions) -> None:
    """A session and its subagents can change the same files, which stay with the session when a subagent ends."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    subagent = await sessions.open("a", "sub", first)
    await sessions.take(subagent, "x")
    assert not (await sessions.take(first, "x")).denied
    await sessions.close(subagent)
    assert await sessions.holders() == {"x": first}
    assert (await sessions.take(second, "x")).denied


async def test_a_file_in_another_worktree_is_no_conflict(sessions: Sessions) -> None:
    """Two sessions can change the same file in two worktrees; the second one learns of the first."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    await sessions.take(first, "x")
    taken = await sessions.take(second, "x", place=WORKTREE)

    assert (taken.others, taken.denied, holders_of(taken.elsewhere)) == ([], [], [("x", first)])
    assert not (await sessions.take(second, "x", place=WORKTREE)).elsewhere, "it has the file already"


async def test_warnings_never_hide_a_conflict(sessions: Sessions) -> None:
    """A call is denied even if many of its files are also changed in another worktree."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    others = [f"f{n}" for n in range(50)]
    await sessions.take(first, *others, place=WORKTREE)
    await sessions.take(first, "x")
    taken = await sessions.take(second, *others, "x")
    assert holders_of(taken.denied) == [("x", first)]


@pytest.mark.parametrize("is_calling", [False, True])
async def test_an_inactive_session_loses_a_file_to_the_next_editor(sessions: Sessions, *, is_calling: bool) -> None:
    """A file is free ten minutes after the last hook of its holder, or an hour after the begin of a call."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    await sessions.take(first, "x")
    await sessions.observe(first, is_calling=is_calling)
    limit_ms = HOUR if is_calling else 10 * MINUTE
    sessions.ledger.now_ms += limit_ms - SECOND
    taken = await sessions.take(second, "x")
    assert (taken.others, len(taken.denied)) == ([first], 1)
    sessions.ledger.now_ms += SECOND

    assert await sessions.take(second, "x") == NO_OTHERS
    assert (await sessions.take(first, "x")).denied


async def test_a_session_leaves_a_checkout_ten_minutes_after_it_works_elsewhere(sessions: Sessions) -> None:
    """A session whose directory changes during a call does not count as active in the former one for an hour."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    await sessions.observe(first, is_calling=True)
    await sessions.observe(first, place=WORKTREE)
    assert (await sessions.take(second)).others == [first]
    sessions.ledger.now_ms += 9 * MINUTE
    await sessions.observe(first, place=WORKTREE)
    sessions.ledger.now_ms += 2 * MINUTE
    assert (await sessions.take(second)).others == []
    assert (await sessions.take(second, place=WORKTREE)).others == [first]


async def test_a_change_by_somebody_else_is_reported_to_the_holder(sessions: Sessions) -> None:
    """A file that changes while its holder runs no call was changed by somebody else."""
    first = await sessions.open("a")
    await sessions.take(first, "x")

    async def is_reported(path: str) -> bool:
        return bool((await sessions.leases.report_change(sessions.ledger.origin(first), locate(path, SHOP))).position)

    assert not await is_reported("x"), "its call still runs"
    await sessions.observe(first)
    assert not await is_reported("x"), "its call has just ended"
    sessions.ledger.now_ms += 10 * SECOND
    assert await is_reported("x")
    assert not await is_reported("y"), "it does not have the file"


async def test_an_ended_session_cannot_lease(sessions: Sessions) -> None:
    """A call that arrives after the end of its session leases nothing."""
    first = await sessions.open("a")
    await sessions.close(first)
    with pytest.raises(Stale, match="repeat the call"):
        await sessions.take(first, "x")
    assert await sessions.open("a") == first
    await sessions.take(first, "x")


async def test_a_session_has_at_most_1000_files(sessions: Sessions) -> None:
    """Files above the limit of the session or of the call are checked, but not leased."""
    first = await sessions.open("a")
    second = await sessions.open("b")
    for hundred in range(10):
        await sessions.take(first, *(f"f{hundred}-{n}" for n in range(100 if hundred else 98)))
    assert (await sessions.take(first, "x", "y", "z")).unleased == 1
    assert (await sessions.take(second, "v", checked="w")).unleased == 0

    held = await sessions.holders()
    assert (len(held), held["y"], held["v"]) == (1001, first, second)
    assert not held.keys() & {"z", "w"}


async def test_no_file_ever_has_two_holders(sessions: Sessions) -> None:
    """Whatever sessions do, and however long they pause, the log shows at most one holder of each file."""
    choose = random.Random(7)
    names = {id_: await sessions.open(id_) for id_ in "abcd"}
    for _ in range(300):
        id_ = choose.choice("abcd")
        match choose.randrange(8):
            case 0:
                await sessions.close(names[id_])
            case 1:
                sessions.ledger.now_ms += choose.choice([SECOND, 6 * MINUTE, HOUR])
            case 2:
                await sessions.observe(names[id_])
            case _:
                await sessions.open(id_)
                files = choose.sample(["x", "y", "z", "v", "w"], 2)
                await sessions.take(names[id_], *files, place=choose.choice([SHOP, WORKTREE]))
    found = await sessions.ledger.check()
    assert found.of_type("path.conflict")
    assert {event.payload["reason"] for event in found.of_type("path.released")} == {"session ended", "inactive"}
    assert not [message for holds, message in one_file_holder(found) if not holds]  # type: ignore[arg-type]
