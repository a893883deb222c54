"""The worker of test_worker_values.py whose functions run in processes."""

from __future__ import annotations

from decimal import Decimal  # noqa: TC003 - the worker evaluates annotations
from functools import partial

from claudebench import Job, Worker

worker = Worker("tester")


def multiply(_job: Job, price: Decimal, count: int) -> Decimal:
    """Stay a plain function under this name."""
    return price * count


triple = worker.task("triple", process=True)(partial(multiply, count=3))


@worker.task(process=True)
async def reverse(_job: Job, data: bytes) -> bytes:
    """Need an event loop in the process."""
    return data[::-1]


if __name__ == "__main__":
    worker.run()
