"""The load of the tour: keeps tasks waiting until the file `stop` exists, and prints the id of each one."""

from __future__ import annotations

from itertools import count
from pathlib import Path
from time import sleep

from claudebench import Client

WAITING_TASKS = 10
PAUSE_S = 0.05

if __name__ == "__main__":
    order_numbers = count(1)  # the server refuses a stream of equal tasks as an agent in a loop
    with Client() as client:
        while not Path("stop").exists():
            if client.task.count().pending < WAITING_TASKS:
                task = client.task.create(f"Pack order {next(order_numbers)}")
                print(task.id, flush=True)  # noqa: T201
            else:
                sleep(PAUSE_S)
