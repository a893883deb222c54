"""`claudebench coordinate lock`: locks with a lease, for programs on any machine."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results

if TYPE_CHECKING:
    from claudebench.client.generated.types import LockList

MODEL = "claudebench.core.domains.coordination.locks"


def print_locks(answer: LockList) -> None:
    rows = ((lock.name, lock.holder, f"{lock.lease_ms / 1000:.0f} s") for lock in answer.locks)
    output.print_table(("lock", "holder", "lease ends in"), rows)
    if answer.total > len(answer.locks):
        output.print_note(f"{answer.total} locks are held; these are {len(answer.locks)} of them")


app = create_group("lock", "claudebench coordinate lock run deploy -- ./deploy.sh")

add_commands(
    app,
    RequestCommand(
        name="list",
        command="lock.list",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        result_type=lambda: results.LockList,
        help="Show the held locks and their holders.",
        example="claudebench coordinate lock list",
        changes=False,
        show=print_locks,
    ),
    RequestCommand(
        name="release",
        command="lock.release",
        request_type=f"{MODEL}:LockRequest",
        result_type=lambda: results.LockState,
        help="Release a lock on behalf of its holder. The holder's command is stopped.",
        example="claudebench coordinate lock release deploy build-1-4711",
        arguments=("name", "instanceId"),
        hidden=("term",),
        show=lambda _: output.print_text("released"),
    ),
)


app.add_command(lazy("run", "commands.lock_run", "Run a program while no other one, on any machine, has the lock."))
