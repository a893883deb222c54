"""`claudebench fleet` and `claudebench fleet instance`: the servers that share a store, and registered instances."""

from __future__ import annotations

from collections import Counter
from itertools import islice
from typing import TYPE_CHECKING, Any

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import example, json_option, with_client
from claudebench.cli.parsing.request_options import PAGE_SIZE, RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.cli.screen.pages import name_instance
from claudebench.errors import NotFound, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from claudebench.cli.client import CommandReply, TerminalClient
    from claudebench.client.generated.commands import BlockingCommands
    from claudebench.client.generated.types import (
        FleetNode,
        Instance,
        InstanceHealth,
        Instances,
        PartitionState,
        Task,
        TaskPage,
    )

INSTANCES_MAX = 1_000
COLUMNS = ("server", "name", "reached by others", "not reached by")
REACHED = {"reachable": "yes", "disputed": "partly", "unreachable": "no"}

fleet_group = create_group("fleet", "claudebench fleet show")

FINISHED_STATES = ("completed", "failed", "cancelled")


@fleet_group.command(epilog=example("claudebench fleet show"))
@with_client
@json_option
def show(client: TerminalClient, json: bool) -> None:
    """Show the servers, the leader, the instances and lost connections."""
    reply = client.fetch(lambda server: server.fleet.get())
    leader = client.fleet.get_leader().leader
    instances = client.instance.list(limit=INSTANCES_MAX).instances
    states = Counter(instance.state for instance in instances)
    if json:
        output.print_json({**reply.json, "leader": leader, "instanceStates": states})
        return
    fleet = reply.result
    urls = {server.id: server.url or server.id for server in fleet.servers}
    output.print_table(COLUMNS, (_server_row(server, urls) for server in fleet.servers))
    output.print_fields(
        {
            "leader": urls.get(leader, leader) if leader else "none; no work needs one",
            "instances": ", ".join(f"{count} {state}" for state, count in sorted(states.items())) or "none",
            "partitions": [_describe_partition(partition, urls) for partition in fleet.partitions],
        }
    )
    unknown = [urls[server.id] for server in fleet.servers if server.status == "unknown"]
    if unknown and len(urls) > 1:
        output.print_note(
            f"no other server has reached {', '.join(unknown)} yet; if this stays so, start it with --advertise and "
            "a URL that works on the other machines"
        )


def _server_row(server: FleetNode, urls: Mapping[str, str]) -> tuple[Any, ...]:
    unreachable_from = _join_urls(server.unreachable_from, urls)
    return server.url, server.id, REACHED.get(server.status), unreachable_from


def _describe_partition(partition: PartitionState, urls: Mapping[str, str]) -> str:
    """Describe a network partition by the servers on each side: `since TIME: http://a, http://b | http://c`."""
    return f"since {partition.since}: {' | '.join(_join_urls(side, urls) for side in partition.sides)}"


def _join_urls(names: Iterable[str], urls: Mapping[str, str]) -> str:
    return ", ".join(urls.get(name, name) for name in names)


def print_instances(answer: Instances) -> None:
    output.print_table(
        ("id", "state", "holds", "capacity", "incarnation", "roles"), map(_instance_row, answer.instances)
    )


def _instance_row(instance: Instance) -> tuple[Any, ...]:
    registration = instance.registration
    counts = (instance.held, registration["capacity"], instance.incarnation)
    return name_instance(instance), instance.state, *counts, registration["roles"]


def print_health(answer: InstanceHealth) -> None:
    """Print each listed instance's health, and the tasks that were taken from it."""
    names_by_state = {"failed": answer.failed, "suspect": answer.suspect, "healthy": answer.healthy}
    rows = [(name, state, answer.released.get(name)) for state, names in names_by_state.items() for name in names]
    output.print_table(("id", "state", "lost tasks"), rows)
    if answer.unlisted:
        output.print_note(f"{answer.unlisted} more are healthy")
    if answer.overdue:
        output.print_note(f"{answer.overdue} instances are silent for too long; their tasks are free in a moment")


instance_group = create_group(
    "instance", "claudebench fleet instance list", "List registered workers, servers and agent sessions."
)

add_commands(
    instance_group,
    RequestCommand(
        name="list",
        command="instance.list",
        request_type="claudebench.core.domains.instances.model:ListInstances",
        result_type=lambda: results.Instances,
        help="List instances, including those that went offline in the last day.",
        example="claudebench fleet instance list",
        hidden=("metadata",),
        changes=False,
        show=print_instances,
    ),
    RequestCommand(
        name="health",
        command="instance.check_health",
        request_type="claudebench.core.domains.instances.health:CheckHealthRequest",
        result_type=lambda: results.InstanceHealth,
        help="Show which instances are alive, and the tasks of dead ones.",
        example="claudebench fleet instance health",
        changes=False,
        show=print_health,
    ),
)


@instance_group.command("show", epilog=example("claudebench fleet instance show worker-1"))
@click.argument("instance_id", metavar="ID", help="Id of the instance.")
@with_client
@json_option
def show_instance(client: TerminalClient, instance_id: str, json: bool) -> None:
    """Show an instance and the tasks that it holds."""
    listed = client.fetch(lambda server: server.instance.list(limit=PAGE_SIZE)).items(lambda result: result.instances)
    instances = {instance.result.instance_id: instance for instance in listed}
    if instance_id not in instances:
        raise NotFound(
            f"there is no instance {instance_id!r}; list them with: claudebench fleet instance list",
            nearest=nearest(instance_id, instances),
        )
    instance = instances[instance_id]
    # Stop once all held tasks are found, instead of paging through every task that the instance has finished.
    held = list(islice(_held_tasks(client, instance_id), instance.result.held))
    if json:
        output.print_json({**instance.json, "tasks": [task.json for task in held]})
        return
    output.print_fields({**instance.json, "tasks": [task.result.id for task in held]})


def _held_tasks(client: TerminalClient, instance_id: str) -> Iterator[CommandReply[Task]]:
    """Yield the unfinished tasks that are assigned to an instance, fetching pages only as they are needed."""
    cursor = None

    def list_page(server: BlockingCommands) -> TaskPage:
        return server.task.list(assigned_to=instance_id, order_by="updatedAt", limit=PAGE_SIZE, cursor=cursor)

    while True:
        page = client.fetch(list_page)
        yield from (task for task in page.items(lambda page: page.tasks) if task.result.status not in FINISHED_STATES)
        if not page.result.has_more:
            return
        cursor = page.result.next_cursor


fleet_group.add_command(instance_group)
fleet_group.add_command(lazy("drill", "commands.drill", "Break parts of a test fleet, and check that no work is lost."))
