"""A command with a rate limit, a timeout and a circuit breaker. It imports tickets from an unreliable tracker.

Try it:         python examples/circuit_breaker.py
On your server: claudebench stop; claudebench up --detach --app examples/circuit_breaker.py
                claudebench command call ticket.import key=SHOP-1
"""

import msgspec

from claudebench import Breaker, Context, Policy, RateLimit, handler

POLICY = Policy(rate=RateLimit(5, per_s=3600), timeout_s=5, breaker=Breaker(failures=2, open_s=30))


class Ticket(msgspec.Struct, forbid_unknown_fields=True):
    key: str


@handler("ticket.import", policy=POLICY)
async def import_ticket(ticket: Ticket, context: Context) -> str:
    """Create a task from a ticket, and return the task's id."""
    task = await context.call("task.create", text=await fetch_title(ticket.key))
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
            for number in range(1, 7):
                key = f"SHOP-{number}"
                try:
                    print(f"{key}: created", await client.call("ticket.import", key=key))
                except ClaudeBenchError as error:
                    print(f"{key}: {type(error).__name__}: {error.message}")

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data")))
