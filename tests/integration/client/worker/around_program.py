"""A worker with functions around its tasks, and with Django. Each kind of function does the same."""

from __future__ import annotations

import logging
from contextlib import suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, connections

from claudebench import Job, Worker

if TYPE_CHECKING:
    from collections.abc import Iterator

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "database"}})
django.setup()
worker = Worker()
log = logging.getLogger("shop")
current: ContextVar[str] = ContextVar("current")
used: list[Any] = []


@worker.around_task
def outer(job: Job) -> Iterator[None]:
    current.set(job.id)
    job.log(f"before {job.type}")
    try:
        yield
    except ValueError as error:
        job.log(f"saw {error}")  # without `raise`


@worker.around_task
def inner(_job: Job) -> suppress:
    return suppress(ValueError)


def act(action: str) -> Any:
    if action == "query":
        still_open = sum(each.connection is not None for each in used)
        connection.ensure_connection()
        used.append(connections["default"])
        return still_open
    log.info("below the level")
    log.warning("%s uses password=%s", current.get(), "hunter2")
    raise ValueError("no stock")


@worker.task()
def in_thread(_job: Job, action: str) -> Any:
    return act(action)


@worker.task()
async def in_loop(_job: Job, action: str) -> Any:
    return await sync_to_async(act)(action)


@worker.task(process=True)
def in_process(_job: Job, action: str) -> Any:
    return act(action)


@worker.task(process=True)
async def in_loop_of_process(_job: Job, action: str) -> Any:
    return await sync_to_async(act)(action)


if __name__ == "__main__":
    worker.run()
