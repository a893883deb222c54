"""`claudebench member` shares this server with other people."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Literal, get_args

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, with_global_client

if TYPE_CHECKING:
    from claudebench.cli.client import CommandReply, TerminalClient
    from claudebench.client.generated.types import ChangedMember

MemberRole = Literal["viewer", "member", "operator"]
NO_TLS = "without TLS, tokens and tool calls travel in clear text; see docs/how-to/access.md for a proxy"
member_group = create_group("member", "claudebench member add alice --public-url https://bench.example.com")
_name_argument = click.argument("name", help="The member's name, in lowercase.")


@member_group.command(epilog=example("claudebench member add alice --public-url https://bench.example.com"))
@_name_argument
@click.option(
    "--role", type=click.Choice(get_args(MemberRole)), default="member", show_default=True,
    help="A viewer reads. A member also runs agents and tasks of their own. An operator can do everything.",
)  # fmt: skip
@click.option("--workspace", metavar="NAME", multiple=True, help="Only this workspace. Can be repeated.")
@click.option("--public-url", metavar="URL", help="URL at which they reach this server [default: the other members'].")
@json_option
@with_global_client
def add(
    client: TerminalClient, name: str, role: MemberRole, workspace: tuple[str, ...], public_url: str | None, json: bool
) -> None:
    """Add a member, and print the command with which they join."""
    from claudebench.base.machine.workspace import EXACT, expand_workspace, read_names
    from claudebench.cli.caller import current_workspace

    current_workspace()  # saves the name of this repository, which the server may not know yet
    local_workspaces = read_names().owners
    names = []
    for typed_name in workspace:
        # Expand the names of this machine's repositories here. The server expands all names without the suffix `EXACT`.
        full_name = expand_workspace(typed_name, local_workspaces)
        names.append(full_name + EXACT if full_name in local_workspaces else typed_name)
    url = (public_url or "").rstrip("/")
    _print_change(client.fetch(lambda server: server.member.add(name, role=role, url=url, workspaces=names)), json=json)
    if public_url and public_url.startswith("https:"):
        output.print_note(f"let a proxy pass {public_url} to {client.url}, with the headers Host and X-Forwarded-For")
        output.print_note("docs/how-to/access.md has the configuration of nginx")
    elif public_url:
        output.print_note(f"the server must listen on that address (claudebench up --host 0.0.0.0); {NO_TLS}")


@member_group.command("list", epilog=example("claudebench member list"))
@json_option
@with_global_client
def list_members(client: TerminalClient, json: bool) -> None:
    """List the members."""
    reply = client.fetch(lambda server: server.member.list())
    rows = ((member.name, member.role, member.workspaces or "all") for member in reply.result.members)
    if json:
        output.print_json(reply.json)
    else:
        output.print_table(("name", "role", "workspaces"), rows)


@member_group.command(epilog=example("claudebench member rotate alice"))
@_name_argument
@json_option
@with_global_client
def rotate(client: TerminalClient, name: str, json: bool) -> None:
    """Replace a member's token. They must then join again."""
    _print_change(client.fetch(lambda server: server.member.rotate(name)), json=json)


@member_group.command(epilog=example("claudebench member remove alice"))
@_name_argument
@json_option
@with_global_client
def remove(client: TerminalClient, name: str, json: bool) -> None:
    """Remove a member. Their tasks stay."""
    _print_change(client.fetch(lambda server: server.member.remove(name)), json=json)


def _print_change(reply: CommandReply[ChangedMember], *, json: bool) -> None:
    """Print the result of adding, rotating or removing a member. A new token is shown as a `join` command."""
    from claudebench.agents.programs.light_http import is_local
    from claudebench.base.machine.member_token import parse_token
    from claudebench.client.address import on_loopback

    change = reply.result
    name = change.member.name
    token = parse_token(change.token)
    url = on_loopback(change.url)
    # `echo` is part of the shell, so `ps` does not show the token. Many shells keep no history of an indented line.
    command = f"echo {token} | claudebench join {shlex.quote(url)}" if token else None
    if json:
        agent_token = str(token.for_agents()) if token else None
        output.print_json(reply.json | {"command": command, "agentToken": agent_token})
    elif token:
        output.print_text(f"Send this command to {name} privately. Its token is not shown again.\n\n  {command}\n")
    else:
        output.print_text(f"removed {name}; their tasks stay")
    if token and is_local(url):
        output.print_note(f"other machines do not reach this URL; remove {name}, and add them with --public-url URL")
    for server in change.unconfirmed:
        output.print_note(f"the server {server} did not reply; it applies the change when it reaches the store")
