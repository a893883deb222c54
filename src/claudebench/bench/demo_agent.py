"""A simulated coding agent: `python -m claudebench.bench.demo_agent URL NAME [--hang]`.

It claims and completes tasks until none is left, and prints one JSON line for each. With --hang it claims one task and
waits to be killed.
"""

from __future__ import annotations

import json
import signal
import sys
import threading
from contextlib import suppress
from time import perf_counter, sleep
from uuid import uuid4

from claudebench.client.client import Client
from claudebench.errors import ClaudeBenchError, Unavailable

DEAD_AFTER_MS = 1000
HEARTBEAT_S = 0.2
IDLE_CLAIMS_MAX = 200
IDLE_S = 0.02


def run_agent(url: str, name: str, *, hang: bool) -> None:
    client = Client(url, workspace="", retries=False, instance_id=name)
    client.call("system.register", instanceId=name, roles=["worker"], bootId=str(uuid4()), deadAfterMs=DEAD_AFTER_MS)
    threading.Thread(target=_send_heartbeats, args=(url, name), daemon=True).start()
    idle = 0
    while idle < IDLE_CLAIMS_MAX:
        began = perf_counter()
        claim = client.call("task.claim", instanceId=name)
        if not claim["claimed"]:
            idle += 1
            sleep(IDLE_S)
            continue
        if hang:
            _hang(name, claim["taskId"])
        idle = 0
        _complete_task(client, name, claim["task"], began)
    client.call("instance.unregister", instanceId=name)


def _send_heartbeats(url: str, name: str) -> None:
    client = Client(url, workspace="", retries=False, instance_id=name)
    while True:
        with suppress(ClaudeBenchError):
            client.call("system.heartbeat", instanceId=name)
        sleep(HEARTBEAT_S)


def _complete_task(client: Client, name: str, task: dict[str, object], began: float) -> None:
    params = {"command": f"echo working on {task['id']}"}
    allowed = client.call("hook.pre_tool", tool="Bash", params=params)["allow"]
    client.call("task.complete", id=task["id"], instanceId=name, epoch=task["epoch"], result={"by": name})
    print(json.dumps({"id": task["id"], "ms": (perf_counter() - began) * 1000, "allowed": allowed}), flush=True)


def _hang(name: str, task_id: str) -> None:
    print(json.dumps({"hanging": name, "id": task_id}), flush=True)
    signal.pause()


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        run_agent(sys.argv[1], sys.argv[2], hang="--hang" in sys.argv)
    except Unavailable as error:
        sys.exit(error.message)
