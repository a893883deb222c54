"""A command with a rate limit, a timeout and a circuit breaker. It imports tickets from an unreliable tracker.

Try it:         python examples/circuit_breaker.py
On your server: claudebench stop; claudebench up --detach --app examples/circuit_breaker.py
                claudebench command call ticket.import key=SHOP-1
"""

import msgspec

from claudebench import Breaker, Context, Policy, RateLimit, handler

POLICY = Policy(rate=RateLimit(100, per_s=60), timeout_s=5, breaker=Breaker(failures=10, open_s=30))


class Ticket(msgspec.Struct, forbid_unknown_fields=True):
    key: str


@handler("ticket.import", policy=POLICY)
async def import_ticket(ticket: Ticket, context: Context) -> str:
    """Create a task from a ticket, and return the task's id."""
    task = await context.commands.task.create(text=await fetch_title(ticket.key))
    return str(task.id)


async def fetch_title(key: str) -> str:
    if key != "SHOP-1":  # call your own tracker here
        raise ConnectionError("the tracker does not respond")
    return "Fix the login"


if __name__ == "__main__":  # a demonstration on a temporary server
    import asyncio
    from pathlib import Path
    from tempfile import TemporaryDirectory

    from claudebench import ClaudeBenchError
    from claudebench.testing import serve

    async def demonstrate(data_dir: Path) -> None:
        async with serve(data_dir, "--app", __file__) as server, server.client() as client:
            print("SHOP-1: created", await client.call("ticket.import", key="SHOP-1"))
            seen = set()
            for number in range(2, 200):
                try:
                    await client.call("ticket.import", key=f"SHOP-{number}")
                except ClaudeBenchError as error:
                    if error.code not in seen:  # print the first error of each kind
                        print(f"SHOP-{number}: {type(error).__name__}: {error.message}")
                    seen.add(error.code)

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data")))
