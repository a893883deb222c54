"""Lets a server read many task numbers at once. `PYTEST_PLANTED` makes it load this module.

A store that lost data skips 100,000 numbers. The usual chunks need seconds to copy or verify them.
"""

from __future__ import annotations

import pytest

from claudebench.domains.tasks import projection


def plant() -> None:
    """Change the size of a chunk."""
    pytest.MonkeyPatch().setattr(projection, "TASKS_PER_READ", 10_000)
