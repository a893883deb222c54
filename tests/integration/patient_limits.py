"""Lets servers wait a minute for each decision about a rate limit. `PYTEST_PLANTED` makes a server load this module.

A server that has no decision after a second decides alone, and the limit can then be exceeded. This happens on a busy
machine. `test_each_server_applies_a_limit_alone_while_the_store_hangs` checks that exception with the real time.

An owner is not replaced either. The next one would count the calls again that the slow one has decided about.
`test_centralized_limits.py` checks the replacement with the real time.

The strategy of a workspace also keeps running between its tests. While it starts again, each server counts alone.
"""

from __future__ import annotations

import pytest

from claudebench.core.resilience import centralized, distributed, resilience_service, shared_circuits, store_decision


def plant() -> None:
    """Change the times in all strategies."""
    for strategy in (centralized, distributed, store_decision):
        pytest.MonkeyPatch().setattr(strategy, "DECIDED_WITHIN_S", 60.0)
    pytest.MonkeyPatch().setattr(centralized, "SILENT_S", 60.0)
    pytest.MonkeyPatch().setattr(shared_circuits, "ADMIT_WITHIN_S", 60.0)
    pytest.MonkeyPatch().setattr(resilience_service, "CHECK_EVERY_S", 3600.0)
