"""The task that every Python system runs, and the producer that enqueues it.

A task writes a line to the file `TASK_LOG` when it starts and one when it ends: event, number, nanoseconds, process.
A producer reads orders from standard input, one a line: the first number, how many tasks, from how many producers at
once, how many seconds each task takes, and after how many seconds to stop. It replies with the times of the first and
after the last request, and the number of tasks that it has enqueued.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

STORE_URL = os.environ["STORE_URL"]
WORKERS = int(os.environ["WORKERS"])
PRODUCERS_MAX = 16
_log = os.open(os.environ["TASK_LOG"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def _write(event: str, number: int) -> None:
    os.write(_log, f"{event} {number} {time.monotonic_ns()} {os.getpid()}\n".encode())


def work(number: int, seconds: float) -> int:
    """Do the task in a thread or a process."""
    _write("start", number)
    if seconds:
        time.sleep(seconds)
    _write("end", number)
    return number


async def work_async(number: int, seconds: float) -> int:
    """Do the task in an event loop."""
    _write("start", number)
    if seconds:
        await asyncio.sleep(seconds)
    _write("end", number)
    return number


class Order:
    """An order. Its producers take the numbers from one iterator, so there is no gap when they stop early."""

    def __init__(self, line: str) -> None:
        """Read the order, and start its clock."""
        first, count, producers, seconds, within_s = line.split()
        self.producers = int(producers)
        self.seconds = float(seconds)
        self._first = int(first)
        self._end = int(first) + int(count)
        self._numbers = iter(range(self._first, self._end))
        self._started_ns = time.monotonic_ns()
        self._deadline_s = time.monotonic() + float(within_s)

    def numbers(self) -> Iterator[int]:
        """Yield the numbers of the tasks of one producer."""
        while time.monotonic() < self._deadline_s and (number := next(self._numbers, None)) is not None:
            yield number

    def reply(self) -> None:
        """Report that the order is carried out."""
        print(self._started_ns, time.monotonic_ns(), next(self._numbers, self._end) - self._first, flush=True)


def produce(send: Callable[[int, float], Any]) -> None:
    """Carry out orders, with a thread for each producer."""

    def send_share(order: Order) -> None:
        for number in order.numbers():
            send(number, order.seconds)

    with ThreadPoolExecutor(PRODUCERS_MAX) as threads:
        print("ready", flush=True)
        for line in sys.stdin:
            order = Order(line)
            list(threads.map(send_share, [order] * order.producers))
            order.reply()


async def produce_async(send: Callable[[int, float], Awaitable[Any]]) -> None:
    """Carry out orders, with a coroutine for each producer."""

    async def send_share(order: Order) -> None:
        for number in order.numbers():
            await send(number, order.seconds)

    print("ready", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = Order(line)
        await asyncio.gather(*(send_share(order) for _ in range(order.producers)))
        order.reply()
