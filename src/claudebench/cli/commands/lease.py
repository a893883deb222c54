"""`claudebench agent lease`: the files that agents are changing."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from click import get_current_context

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results

if TYPE_CHECKING:
    from claudebench.client.generated.types import LeaseList, PathLease, ReleasedLeases

MODEL = "claudebench.agents.domains.leases.model"


def print_leases(answer: LeaseList) -> None:
    all_workspaces = get_current_context().params["allworkspaces"]
    show_full_path = all_workspaces or len({lease.checkout for lease in answer.leases}) > 1
    output.print_table(
        ("file", "held by", "since", "task"), (_lease_row(lease, show_full_path) for lease in answer.leases)
    )
    if not answer.leases:
        where = "" if all_workspaces else " here; for all repositories: add --all-workspaces"
        output.print_note(f"no agent is changing files{where}")


def _lease_row(lease: PathLease, show_full_path: bool) -> tuple[str, ...]:
    from claudebench.core.telemetry.timestamps import format_duration

    task = lease.task
    title = f"{task.id} {task.text}" if task else ""
    path = lease.path
    if show_full_path:
        _machine, _, checkout_dir = lease.checkout.partition(":")
        path = str(Path(checkout_dir, path))
    return path, lease.instance_id, format_duration(lease.since_ms), title


def print_released(answer: ReleasedLeases) -> None:
    for lease in answer.released:
        output.print_text(f"released {lease.path} from {lease.instance_id}")
    if not answer.released:
        output.print_text("no agent is changing this file; see claudebench agent lease list --all-workspaces")


app = create_group("lease", "claudebench agent lease list")

add_commands(
    app,
    RequestCommand(
        name="list",
        command="lease.list",
        request_type=f"{MODEL}:ListLeases",
        result_type=lambda: results.LeaseList,
        help="Show the files that agents are changing.",
        example="claudebench agent lease list",
        changes=False,
        show=print_leases,
    ),
    RequestCommand(
        name="release",
        command="lease.release",
        request_type=f"{MODEL}:ReleaseLeases",
        result_type=lambda: results.ReleasedLeases,
        help="Let other agents change a file that one agent still holds. Needs the operator token.",
        example="claudebench agent lease release src/auth.py",
        arguments=("path",),
        show=print_released,
        is_failure=lambda answer: not answer.released,
    ),
)
