"""`claudebench coordinate lock run`: holds a lock while a program runs.

The lease is renewed after a third of its time. Without a renewal after two thirds, the program gets SIGTERM, and at the
end of the lease SIGKILL. So the program has ended before another holder can start, unless this machine was suspended.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any

import click

from claudebench.agents.protocol.arguments import require_program
from claudebench.cli import output
from claudebench.cli.client import start_own_server
from claudebench.cli.parsing.options import example, server_options
from claudebench.cli.parsing.values import parse_duration
from claudebench.client.async_client import AsyncClient
from claudebench.errors import ClaudeBenchError, SettingsError
from claudebench.work.leased_lock import LeasedLock
from claudebench.work.programs.process import run_attached

if TYPE_CHECKING:
    from collections.abc import Sequence

LEASE_MAX_S = 86_400


@click.command(
    context_settings={"allow_interspersed_args": False},
    epilog=example("claudebench coordinate lock run deploy -- ./deploy.sh"),
)
@click.argument("name", help="Name of the lock.")
@click.argument("command", metavar="PROGRAM...", nargs=-1, required=True, help="Program to run, with its arguments.")
@click.option("--wait", metavar="TIME", help="How long to wait for the lock, such as 10m or 0s [default: no limit].")
@click.option(
    "--lease",
    metavar="TIME",
    default="30s",
    show_default=True,
    help="How long the lock stays taken if this machine fails.",
)
@server_options
def run(name: str, command: tuple[str, ...], wait: str | None, lease: str, **server: Any) -> int:
    """Run a program while no other one, on any machine, has the lock.

    Exits like the program, or with 5 if the lock was not free in time. If the lock is lost, for example because the
    server cannot be reached for too long, the program is stopped before another one can start. It finds the
    fencing token of the lock in CLAUDEBENCH_LOCK_TERM.
    """
    # `server` holds the connection options, such as --url and --workspace.
    if command[0] == "--":
        command = command[1:]
    if not command or command[0].startswith("-"):
        raise SettingsError(
            "write the options before the name of the lock, and the program after it: "
            "claudebench coordinate lock run --wait 10m deploy -- ./deploy.sh"
        )
    lease_s = parse_duration(lease, "--lease").total_seconds()
    if not 1 <= lease_s <= LEASE_MAX_S:
        raise SettingsError(f"--lease cannot be {lease}; use 1s to 24h, such as 30s")
    wait_s = inf if wait is None else parse_duration(wait, "--wait").total_seconds()
    start_own_server(server["url"])
    return asyncio.run(_run([require_program(command[0]), *command[1:]], name, wait_s, lease_s, server))


async def _run(command: Sequence[str], name: str, wait_s: float, lease_s: float, connection: dict[str, Any]) -> int:
    """Run a program under the lock. Return its exit code, or 128 + N if signal N ended it or this process."""
    async with AsyncClient(**connection) as client:
        lock = LeasedLock(client, name, lease_s)
        await lock.acquire(wait_s, on_wait=output.print_note)
        code = await _run_program(command, lock)
        with suppress(ClaudeBenchError):  # the lock is free at the end of its lease
            await lock.release()
        return code


async def _run_program(command: Sequence[str], lock: LeasedLock) -> int:
    """Run a program while renewing the lock. If the lock is lost, stop the program and raise Stale."""
    received_signals: list[int] = []
    program = asyncio.create_task(run_attached(command, env={**os.environ, "CLAUDEBENCH_LOCK_TERM": str(lock.term)}))

    def stop(number: int) -> None:
        received_signals.append(number)
        program.cancel()

    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGINT, lambda: None)  # a terminal sends it to the program, too
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # `nohup` ignores SIGHUP
            loop.add_signal_handler(number, stop, number)
    renewals = asyncio.create_task(lock.keep())
    await asyncio.wait((program, renewals), return_when=asyncio.FIRST_COMPLETED)
    if program.done():
        renewals.cancel()
        return 128 + received_signals[0] if received_signals else program.result()
    program.cancel()  # the first cancellation sends SIGTERM
    await asyncio.wait((program,), timeout=max(0.0, lock.until_s - monotonic()))
    program.cancel()  # the second one sends SIGKILL
    await asyncio.wait((program,))
    return await renewals  # raises the error that ended the renewals
