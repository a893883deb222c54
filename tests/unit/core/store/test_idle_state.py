"""When a server is idle, and what that means for the lag of its views."""

from __future__ import annotations

import asyncio
from functools import partial
from types import SimpleNamespace

import pytest

from claudebench.core.store import idle as module
from claudebench.core.store.idle import IDLE_AFTER_S, WRITE_COUNT, IdleState

INFO = {WRITE_COUNT: "7", "rdb_last_save_time": "1", "run_id": "a", "total_error_replies": "0"}


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The clock of the process, which a test moves by `now_s`."""
    clock = SimpleNamespace(now_s=1_000.0)
    monkeypatch.setattr(module, "monotonic", lambda: clock.now_s)
    return clock


def poll(state: IdleState, clock: SimpleNamespace, after_s: float, info: dict[str, str] = INFO) -> bool:
    """Let time pass, apply a reply of the store, and return whether the server is idle."""
    clock.now_s += after_s
    state.observe([{"server_time_usec": str(int(clock.now_s * 1e6)), **info}], clock.now_s)
    return state.is_idle


@pytest.mark.parametrize("field", [*INFO, "server_time_usec"])
def test_any_sign_of_a_change_ends_the_idle_state(clock: SimpleNamespace, field: str) -> None:
    """A write, a snapshot, a restart, an error reply and a jump of the clock each wake the server."""
    state = IdleState()
    assert not poll(state, clock, 0)
    assert poll(state, clock, IDLE_AFTER_S)
    assert not poll(state, clock, 1, {**INFO, field: "8"})


@pytest.mark.parametrize("doubt", ["", "connected_clients", "total_connections_received", "other change", "late"])
def test_writes_are_routine_only_if_nothing_else_can_have_caused_them(clock: SimpleNamespace, doubt: str) -> None:
    """Tool calls hide neither another client, even one that has left, nor another change, nor a later write."""
    state = IdleState()
    state.own_clients = 3
    info = {**INFO, "connected_clients": "3", "total_connections_received": "3"}
    poll(state, clock, 0, info)
    state.has_routine_changes = True
    assert poll(state, clock, IDLE_AFTER_S, info)

    state.has_other_changes = doubt == "other change"
    is_idle = poll(state, clock, 60 if doubt == "late" else 1, {**info, WRITE_COUNT: "8", doubt: "4"})

    assert is_idle == (not doubt)


def test_loops_that_began_at_different_times_wake_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pause ends at the next multiple of its length. A timer that fires early does not run its loop twice."""
    for now_s, end_s in ((7.0, 7.5), (7.3, 7.5), (7.499, 8.0)):
        with monkeypatch.context() as patch:
            patch.setattr(asyncio, "get_running_loop", partial(SimpleNamespace, time=partial(float, now_s)))
            assert now_s + module.align_pause(0.5) == pytest.approx(end_s)


def test_a_server_is_not_idle_before_its_loops_have_visited_all_workspaces(clock: SimpleNamespace) -> None:
    """A write without a notification is found by the rotation, which must be complete."""
    state = IdleState()
    state.rotation_s = 20
    poll(state, clock, 0)
    assert not poll(state, clock, 20)
    assert poll(state, clock, IDLE_AFTER_S)


def test_a_store_without_a_count_of_writes_is_never_idle(clock: SimpleNamespace) -> None:
    """Some hosted stores leave out parts of INFO."""
    state = IdleState()
    assert not any(poll(state, clock, 60, {}) for _ in range(3))


def test_a_view_does_not_age_while_the_store_is_known_to_be_unchanged(clock: SimpleNamespace) -> None:
    """Only a read after the last write stays current, and only until the last poll that found no change."""
    state = IdleState()
    poll(state, clock, 0)
    before_s = clock.now_s - 1
    after_s = clock.now_s + 1
    poll(state, clock, 60)
    assert (state.lag_s(before_s), state.lag_s(after_s)) == (61, 0)

    poll(state, clock, 1, {**INFO, WRITE_COUNT: "8"})
    assert state.lag_s(after_s) == 1
