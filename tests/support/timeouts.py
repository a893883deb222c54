"""Timeouts for the servers of tests, as in `serve(folder, env=PATIENT_STORE)`."""

from __future__ import annotations

import msgspec

from claudebench.base.timeouts import Timeouts


def timeouts_env(**seconds: float) -> dict[str, str]:
    """Return the environment that gives a server these fields of `Timeouts`."""
    return {"CLAUDEBENCH_TIMEOUTS": msgspec.json.encode(Timeouts(**seconds)).decode()}


PATIENT_STORE = timeouts_env(store_reply_s=3600, store_silence_s=3600)
"""A call that returns while the store is paused has not waited for the store, however slow the machine is."""

PATIENT_SNAPSHOTS = timeouts_env(snapshot_s=60)
"""The snapshot process starts slowly on a busy machine. `test_a_stopped_and_then_killed_process` has the real wait."""

PATIENT_BUDGETS = timeouts_env(budget_check_s=60, usage_count_s=50)
"""A budget waits for its counts, also on a busy machine."""

PATIENT_LIMITS = timeouts_env(admission_s=60, quota_owner_s=60, unused_strategy_s=3600)
"""No server decides alone, replaces the quota owner or restarts its strategy. Each of these can exceed a rate limit.

`test_each_server_applies_a_limit_alone_while_the_store_hangs` and `test_centralized_limits.py` have the real timeouts.
"""
