"""Test ClaudeBench, and handlers written for it, against real servers.

async with serve(tmp_path) as server, server.client() as client:
    task = await client.call("task.create", text="write the docs")
    server.kill_store()
    await eventually(client.is_healthy)

`faults` has more faults to inject: a process can be killed or paused, a connection cut or slow, a disk full and a clock
wrong. `Store` is a store for several servers.

`ManualClock` and the helpers `exhaust_limit`, `reset_circuit` and `trip_circuit` are for testing functions that use
`resilient` and the other decorators.
"""

from claudebench.testing.client import RawClient
from claudebench.testing.conditions import eventually
from claudebench.testing.resilience import ManualClock, exhaust_limit, reset_circuit, trip_circuit
from claudebench.testing.server import Server, serve
from claudebench.testing.store import Store

__all__ = [
    "ManualClock",
    "RawClient",
    "Server",
    "Store",
    "eventually",
    "exhaust_limit",
    "reset_circuit",
    "serve",
    "trip_circuit",
]
