"""ClaudeBench."""

import asyncio
import sys

from benchmarks.queues.apps.task import STORE_URL, WORKERS, produce_async, work_async

from claudebench import Job, Worker

worker = Worker("benchmark", concurrency=WORKERS, url=STORE_URL)


@worker.task("work")
async def work(_job: Job, number: int, seconds: float) -> int:
    """Do the task."""
    return await work_async(number, seconds)


if __name__ == "__main__":
    if sys.argv[1:] == ["worker"]:
        worker.run()
    else:
        asyncio.run(produce_async(work.enqueue_async))
