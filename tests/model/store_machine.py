"""Runs state machines of Hypothesis on a real store."""

from __future__ import annotations

import asyncio
from typing import Any

from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import RuleBasedStateMachine, run_state_machine_as_test

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.server.app import SCRIPTS

BUG_SEARCH: dict[str, Any] = {"phases": [Phase.generate], "derandomize": True}
"""Settings to search for a planted bug. The seed is fixed, also in `soak` runs, because a random search can miss."""


def run_machine(machine: type[RuleBasedStateMachine], examples: int, length: int, **more: Any) -> None:
    """Run a state machine with `examples` sequences of up to `length` steps."""
    bounds = settings(
        max_examples=examples,
        stateful_step_count=length,
        database=None,
        suppress_health_check=list(HealthCheck),
        **more,
    )
    run_state_machine_as_test(machine, settings=bounds)


def run_on_store(
    machine: type[RuleBasedStateMachine], socket: str, examples: int, length: int = 20, **more: Any
) -> None:
    """Run a state machine whose class gets a `connection` to the store at a socket, and the `runner` of its loop."""
    with asyncio.Runner() as runner:
        connection = Connection(StoreAddress(socket=socket), SCRIPTS)
        runner.run(connection.open())
        try:
            run_machine(
                type("Machine", (machine,), {"connection": connection, "runner": runner}), examples, length, **more
            )
        finally:
            runner.run(connection.close())
