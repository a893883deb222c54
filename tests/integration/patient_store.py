"""Lets a server wait an hour for each reply of its store. `PYTEST_PLANTED` makes it load this module.

A call that returns while the store is paused has then not waited for the store, however slow the machine is.
"""

from __future__ import annotations

from claudebench.core.store.connection import Connection

ENVIRONMENT = {"PYTEST_PLANTED": __name__}


def plant() -> None:
    """Change the default time limits of connections."""
    defaults = Connection.__init__.__kwdefaults__
    assert defaults
    defaults.update(timeout_s=3600.0, silence_max_s=3600.0)
