"""Tests that delivery matches its model and keeps its guarantees, with any delay of any process."""

from __future__ import annotations

import os

import pytest
from hypothesis import Phase
from hypothesis.errors import Flaky
from tests.model.delivery_machine import EFFECT, run
from tests.model.planted_bugs import PlantedBug
from tests.model.store_machine import BUG_SEARCH

ROUND = 200

# The script of each bug ("" for all that have the text), the text that it replaces, and the new text.
BUGS = {
    "a stale fence counts": ("", "tonumber(current_fence) == tonumber(fence)", "true"),
    "another's fence counts": ("", "current_holder == holder and", "current_holder and"),
    "a position goes back": ("cursor_commit", "if is_processed(group, partition, position) then return end", ""),
    "an epoch that is over counts": ("", "if is_outdated('events', lease_epoch) then return", "if false then return"),
    "an epoch that is over takes": ("cursor_take", "if is_outdated('events', epoch) then", "if false then"),
    "what an epoch left is not free": ("cursor_take", "is_old = is_outdated('events', lease_epoch)", "is_old = false"),
    "what ends does not count": ("", "= oldest_valid - 1", "= oldest_valid"),
    "no jump where nobody released": ("cursor_take", "if cursor.was_live then", "if false then"),
    "a jump where somebody released": ("cursor_release", "'untilMs', 0, 'live', 0)", "'untilMs', 0)"),
    "a jump to the beginning": (
        "cursor_take",
        "redis.call('XREVRANGE', (K .. 'ev'), '+', '-',",
        "redis.call('XRANGE', (K .. 'ev'), '-', '+',",
    ),
    "switched before all have stopped": ("component_switch", " or not_all(desired, 'stopped')", ""),
    "undone before all have stopped": ("component_undo", " or not_all(desired, 'stopped')", ""),
    "who was passed over comes back": ("", "  expire_participants()\n  desired.epoch", "  desired.epoch"),
    "completed before all run": ("component_complete", " or not_all(desired, 'running')", ""),
    "a former leader takes steps": ("", "and tonumber(current_term) == tonumber(term)", ""),
    "a step happens twice": ("", " or desired.epoch ~= tonumber(epoch)", ""),
    "an epoch is had twice": ("component_give_up", "enter_phase(desired, 1)", "enter_phase(desired, 0)"),
    "a retry is never processed": (
        "",
        "then return not redis.call('ZSCORE'",
        "then return false and redis.call('ZSCORE'",
    ),
    "a death is not marked": ("dead_write", "  mark_processed(group, partition, position)\nend", "end"),
}


def test_delivery_matches_its_model(store_socket: str) -> None:
    """Delivery matches its model and keeps its guarantees, after any sequence of steps."""
    run(store_socket, 8, 60, phases=[Phase.generate])


@pytest.mark.soak
def test_delivery_matches_its_model_for_long(store_socket: str) -> None:
    """Delivery matches its model in thousands of random sequences, in rounds that limit Hypothesis's memory."""
    for _ in range(0, int(os.environ.get("SOAK_RUNS", "2000")), ROUND):
        run(store_socket, ROUND, 100)


@pytest.mark.soak
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(store_socket: str, monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    """The state machine finds each planted bug."""
    PlantedBug(*BUGS[bug]).plant(monkeypatch, EFFECT)
    with pytest.raises((AssertionError, Flaky)):  # when a bug shows depends on the ids that the store assigns
        run(store_socket, 500, 100, **BUG_SEARCH)
