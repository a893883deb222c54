"""A worker that runs a Python function as a task.

Try it:         python examples/worker.py
On your server: replace the demonstration with `worker.run()`, and call `resize.enqueue(width=640)` in any program.
"""

from claudebench import Job, Worker

worker = Worker("resizer", concurrency=4)


@worker.task("image.resize", timeout_s=300, retries=5)
async def resize(job: Job, width: int) -> dict[str, int]:
    job.log(f"resizing to {width} pixels")
    return {"width": width}


if __name__ == "__main__":  # a demonstration on a temporary server
    import asyncio
    import os
    from pathlib import Path
    from tempfile import TemporaryDirectory

    from claudebench.testing import serve

    async def demonstrate(data_dir: Path) -> None:
        async with serve(data_dir) as server, asyncio.TaskGroup() as group:
            # A worker reads its connection from these variables, which may be set for your own server.
            os.environ.update(CLAUDEBENCH_URL=server.url, CLAUDEBENCH_WORKSPACE="example")
            os.environ.update(CLAUDEBENCH_TOKEN="", CLAUDEBENCH_TOKEN_FILE="")
            running = group.create_task(worker.run_async())

            tasks = [await resize.enqueue_async(width=width) for width in (320, 640, 1280)]
            for task in tasks:
                print(task.id, "returned", await task.result_async(timeout_s=30))
            running.cancel()

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data")))
