"""`claudebench fleet`: the servers of a store, and whether they reach each other."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import OWN_SERVER, Json, TokenFile, Url, Workspace, example

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

INSTANCES_MAX = 1_000
COLUMNS = ("server", "name", "reached by others", "not reached by")
REACHED = {"reachable": "yes", "disputed": "partly", "unreachable": "no"}

app = create_app()


@app.command(epilog=example("claudebench fleet show"))
def show(url: Url = OWN_SERVER, workspace: Workspace = None, token_file: TokenFile = None, json: Json = False) -> None:
    """Show the servers, the leader, the instances and lost connections."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    fleet = client.call("system.gossip.view")
    leader = client.call("system.leader.get").get("leader")
    states = Counter(each["state"] for each in client.call("instance.list", limit=INSTANCES_MAX)["instances"])
    if json:
        output.print_json({**fleet, "leader": leader, "instanceStates": states})
        return
    urls = {each["id"]: each["url"] for each in fleet["servers"]}
    output.print_table(COLUMNS, (_server_row(each, urls) for each in fleet["servers"]))
    output.print_fields(
        {
            "leader": urls.get(leader, leader) if leader else "none; no work needs one",
            "instances": ", ".join(f"{count} {state}" for state, count in sorted(states.items())) or "none",
            "partitions": [_describe_partition(each, urls) for each in fleet["partitions"]],
        }
    )
    unknown = [each["url"] for each in fleet["servers"] if each["status"] == "unknown"]
    if unknown and len(urls) > 1:
        output.print_note(
            f"no other server has reached {', '.join(unknown)} yet; if this stays so, start it with --advertise and "
            "a URL that works on the other machines"
        )


def _server_row(server: dict[str, Any], urls: Mapping[str, str]) -> tuple[Any, ...]:
    unreachable_from = _join(server.get("unreachableFrom", ()), urls)
    return server["url"], server["id"], REACHED.get(server["status"]), unreachable_from


def _describe_partition(partition: dict[str, Any], urls: Mapping[str, str]) -> str:
    """Return `since TIME: http://a, http://b | http://c`."""
    return f"since {partition['since']}: {' | '.join(_join(side, urls) for side in partition['sides'])}"


def _join(names: Iterable[str], urls: Mapping[str, str]) -> str:
    return ", ".join(urls.get(name, name) for name in names)
