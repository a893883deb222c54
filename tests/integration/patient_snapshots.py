"""Lets a tool call wait a minute for its snapshot. `PYTEST_PLANTED` makes a server load this module.

On a busy machine, the process of the snapshots can need more than two seconds to start.
`test_a_stopped_and_then_killed_process` checks the real wait.
"""

from __future__ import annotations

import pytest

from claudebench.domains.hooks import saving
from claudebench.undo import snapshots

ENVIRONMENT = {"PYTEST_PLANTED": __name__}


def plant() -> None:
    """Change the wait of the server, which passes its deadline to the process."""
    for module in (saving, snapshots):
        pytest.MonkeyPatch().setattr(module, "WAIT_S", 60.0)
