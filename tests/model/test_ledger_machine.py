"""Tests that the ledger matches its model under any sequence of commands, deaths, expired leases and clock jumps."""

from __future__ import annotations

import os

import pytest
from hypothesis import Phase
from tests.model.ledger_machine import EXPECTED_ERRORS, run
from tests.model.planted_bugs import PlantedBug
from tests.model.store_machine import BUG_SEARCH

from claudebench.errors import ClaudeBenchError, NotFound

# The script of each bug ("" for all that have the text), the text that it replaces, and the new text.
BUGS = {
    "epoch not raised on return": ("", "t.owner = ''\n  t.epoch = next_epoch(t)", "t.owner = ''\n  t.epoch = t.epoch"),
    "denied not honoured": ("claim", "local high = redis.call('ZCARD', denied)", "local high = 0"),
    "freed by a failure": ("", "if status == 'completed' then", "if status == 'completed' or status == 'failed' then"),
    "lease not removed on complete": ("complete", "if t.lease_ms > 0 or t.options.limit_ms then", "if false then"),
    "capacity off by one": ("", "< limits.capacity", "<= limits.capacity"),
    "stale epoch not refused": ("", "tonumber(epoch) ~= t.epoch end", "false end"),
    "attempt kept on release": ("release", "t.attempts = t.attempts - 1", "t.attempts = t.attempts"),
    "no grace after an absence": ("", "if gap_ms > math.max(SWEEP_GAP_MS, 2 * last_gap_ms) or", "if"),
    "key not honoured": ("", "local is_over = until_ms and until_ms <= now_ms", "local is_over = true"),
    "least urgent first": ("claim", "other.rank < head.rank", "other.rank > head.rank"),
    "least urgent of many first": ("claim", "ranks[a] < ranks[b]", "ranks[a] > ranks[b]"),
    "one claim too many": ("claim", "count, limits.capacity -", "count, limits.capacity + 1 -"),
}


def test_the_ledger_matches_its_model(store_socket: str) -> None:
    """Every reply, stored field and event of the ledger matches its model, after any sequence of steps."""
    run(store_socket, 10, 100, phases=[Phase.generate])


@pytest.mark.soak
def test_the_ledger_matches_its_model_for_long(store_socket: str) -> None:
    """The ledger matches its model in many long random sequences."""
    run(store_socket, int(os.environ.get("SOAK_RUNS", "200")), 200)


@pytest.mark.soak
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(store_socket: str, monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    """The state machine finds each planted bug."""
    PlantedBug(*BUGS[bug]).plant(monkeypatch)
    with pytest.raises((AssertionError, NotFound)):  # the comparison with the record can miss a task that was deleted
        run(store_socket, 300, 80, **BUG_SEARCH)


def test_expected_errors_are_claudebench_errors() -> None:
    """The errors that the state machine expects exclude failures of the store."""
    assert all(issubclass(error, ClaudeBenchError) for error in EXPECTED_ERRORS)
