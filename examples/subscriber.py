"""A subscriber that creates a follow-up task whenever a task fails.

Try it:         python examples/subscriber.py
On your server: claudebench stop; claudebench up --detach --app examples/subscriber.py
"""

from claudebench import Context, Event, on


@on("task.failed", group="follow-up", retries=3)
async def follow_up(event: Event, context: Context) -> None:
    await context.commands.task.create(text=f"Find out why {event.subject} failed")


if __name__ == "__main__":  # a demonstration on a temporary server
    import asyncio
    from pathlib import Path
    from tempfile import TemporaryDirectory

    from claudebench.testing import eventually, serve

    async def demonstrate(data_dir: Path) -> None:
        async with serve(data_dir, "--app", __file__) as server, server.client() as client:
            await client.call("system.register", instanceId="ada", roles=[])
            task = await client.call("task.create", text="Send the invoices")
            await client.call("task.claim", instanceId="ada")
            await client.call("task.fail", id=task["id"], instanceId="ada", error="no mail server", retryable=False)
            print(f"{task['id']} failed: {task['text']}")

            async def list_pending() -> list[dict[str, str]]:
                page = await client.call("task.list", status="pending")
                return list(page["tasks"])

            for task in await eventually(list_pending):  # subscribers run in the background
                print(f"{task['id']} was created: {task['text']}")

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data")))
