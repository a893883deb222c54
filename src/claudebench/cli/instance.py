"""`claudebench instance`: registered workers, servers and agent sessions."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Annotated, Any

import typer

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import OWN_SERVER, Json, TokenFile, Url, Workspace, example
from claudebench.cli.parsing.request_options import PAGE_SIZE, RequestCommand, add_commands
from claudebench.errors import NotFound, nearest

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import Client

HEALTH_STATES = ("failed", "suspect", "healthy")
FINISHED_STATES = ("completed", "failed")


def print_instances(answer: dict[str, Any]) -> None:
    output.print_table(
        ("id", "state", "holds", "capacity", "incarnation", "roles"), map(_instance_row, answer["instances"])
    )


def _instance_row(instance: dict[str, Any]) -> tuple[Any, ...]:
    registration = instance["registration"]
    counts = (instance["held"], registration["capacity"], instance["incarnation"])
    return instance["instanceId"], instance["state"], *counts, registration["roles"]


def print_health(answer: dict[str, Any]) -> None:
    rows = [(name, state, answer["released"].get(name)) for state in HEALTH_STATES for name in answer[state]]
    output.print_table(("id", "state", "lost tasks"), rows)
    if answer["unlisted"]:
        output.print_note(f"{answer['unlisted']} more are healthy")
    if answer["overdue"]:
        output.print_note(f"{answer['overdue']} instances are silent for too long; their tasks are free in a moment")


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="list",
        command="instance.list",
        request_type="claudebench.domains.instances.model:ListInstances",
        help="List instances, including those that went offline in the last day.",
        example="claudebench instance list",
        hidden=("metadata",),
        changes=False,
        show=print_instances,
    ),
    RequestCommand(
        name="health",
        command="system.check_health",
        request_type="claudebench.domains.instances.health:CheckHealthRequest",
        help="Show which instances are alive, and the tasks of dead ones.",
        example="claudebench instance health",
        changes=False,
        show=print_health,
    ),
)


@app.command(epilog=example("claudebench instance show worker-1"))
def show(
    instance_id: Annotated[str, typer.Argument(metavar="ID", help="Id of the instance.")],
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Show an instance and the tasks that it holds."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    instances = {each["instanceId"]: each for each in client.call("instance.list", limit=PAGE_SIZE)["instances"]}
    if instance_id not in instances:
        raise NotFound(
            f"there is no instance {instance_id!r}; list them with: claudebench instance list",
            nearest=nearest(instance_id, instances),
        )
    held = list(islice(_held_tasks(client, instance_id), instances[instance_id]["held"]))
    if json:
        output.print_json({**instances[instance_id], "tasks": held})
        return
    output.print_fields({**instances[instance_id], "tasks": [task["id"] for task in held]})


def _held_tasks(client: Client, instance_id: str) -> Iterator[dict[str, Any]]:
    params: dict[str, Any] = {"assignedTo": instance_id, "orderBy": "updatedAt", "limit": PAGE_SIZE}
    while True:
        page = client.call("task.list", **params)
        yield from (task for task in page["tasks"] if task["status"] not in FINISHED_STATES)
        if not page["hasMore"]:
            return
        params["cursor"] = page["nextCursor"]
