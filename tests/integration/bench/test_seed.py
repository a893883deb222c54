"""The commands that fill a store for a benchmark fit the server's scripts."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.bench import seed

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server


async def test_the_server_reads_what_was_seeded(server: Server, client: RawClient) -> None:
    """A seeded instance holds the task that it was given, and cannot claim the task that it was denied."""
    with seed.StorePipeline(json.loads((server.data_dir / "lock").read_text())["store"]["socket"]) as store:
        held, denied = seed.fill_store(store, seed.task_create_commands("default", 2))
        store.call(*seed.instance_register_command("default", "w1", capacity=2))
        store.call(*seed.task_status_command("default", held, "in_progress", "w1"))
        list(store.run(seed.task_denial_commands("default", [denied], "w1")))

    assert (await client.call("task.get", id=f"t-{held}"))["assignedTo"] == "w1"
    assert not (await client.call("task.claim", instanceId="w1"))["claimed"]
