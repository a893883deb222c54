"""`claudebench member` shares this server with other people, and `claudebench join` is what they run."""

from __future__ import annotations

import os
import platform
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from claudebench.agents.programs.light_http import is_local
from claudebench.agents.programs.server_start import ServerStarter
from claudebench.agents.setup.server_link import check_installation
from claudebench.agents.setup.settings_files import OWNER_ONLY, replace_file
from claudebench.agents.supported import AGENTS
from claudebench.cli import output
from claudebench.cli.caller import current_workspace
from claudebench.cli.client import TerminalClient
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import EXISTING_FILE, example, json_option, with_global_client
from claudebench.cli.setup.init import init
from claudebench.client.address import TOKEN_CHARS_MAX, on_loopback, parse_url
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError
from claudebench.machine import membership
from claudebench.machine.member_token import name_machine, parse_token
from claudebench.machine.workspace import EXACT, expand_workspace, read_names
from claudebench.settings import load

if TYPE_CHECKING:
    from claudebench.machine.member_token import MemberToken

NO_TLS = "without TLS, tokens and tool calls travel in clear text; see docs/how-to/access.md for a proxy"
member_group = create_group("member", "claudebench member add alice --public-url https://bench.example.com")
_name_argument = click.argument("name", help="Name of the person, in lowercase.")


@member_group.command(epilog=example("claudebench member add alice --public-url https://bench.example.com"))
@_name_argument
@click.option(
    "--role", type=click.Choice(("viewer", "member", "operator")), default="member", show_default=True,
    help="A viewer reads. A member also runs agents and tasks of their own. An operator can do everything.",
)  # fmt: skip
@click.option("--workspace", metavar="NAME", multiple=True, help="Only this workspace. Can be repeated.")
@click.option("--public-url", metavar="URL", help="URL at which they reach this server [default: that of the others].")
@json_option
@with_global_client
def add(client: TerminalClient, workspace: tuple[str, ...], public_url: str | None, json: bool, **member: Any) -> None:
    """Add a member, and print the command with which they join."""
    current_workspace()  # saves the name of this repository, which the server may not know yet
    own = read_names().owners
    names = [full + EXACT if (full := expand_workspace(each, own)) in own else each for each in workspace]
    _print_change(client.call("member.add", **member, url=(public_url or "").rstrip("/"), workspaces=names), json=json)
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
    found = client.call("member.list")
    rows = ((each["name"], each["role"], each["workspaces"] or "all") for each in found["members"])
    output.print_json(found) if json else output.print_table(("name", "role", "workspaces"), rows)


@member_group.command(epilog=example("claudebench member rotate alice"))
@_name_argument
@json_option
@with_global_client
def rotate(client: TerminalClient, name: str, json: bool) -> None:
    """Replace the token of a member, who must then join again."""
    _print_change(client.call("member.rotate", name=name), json=json)


@member_group.command(epilog=example("claudebench member remove alice"))
@_name_argument
@json_option
@with_global_client
def remove(client: TerminalClient, name: str, json: bool) -> None:
    """Remove a member. Their tasks stay."""
    _print_change(client.call("member.remove", name=name), json=json)


def _print_change(change: dict[str, Any], *, json: bool) -> None:
    name, token, url = change["member"]["name"], parse_token(change["token"]), on_loopback(change["url"])
    # `echo` is part of the shell, so `ps` does not show the token. Many shells keep no history of an indented line.
    command = token and f"echo {token} | claudebench join {shlex.quote(url)}"
    if json:
        output.print_json(change | {"command": command, "agentToken": token and str(token.for_agents())})
    elif token:
        output.print_text(f"Send this command to {name} privately. Its token is not shown again.\n\n  {command}\n")
    else:
        output.print_text(f"removed {name}; their tasks stay")
    if token and is_local(url):
        output.print_note(f"other machines do not reach this URL; remove {name}, and add them with --public-url URL")
    for server in change["unconfirmed"]:
        output.print_note(f"the server {server} did not reply; it applies the change when it reaches the store")


@click.command(epilog=example("claudebench join https://bench.example.com"))
@click.argument("url", help="URL of the server.")
@click.option("--ca-file", type=EXISTING_FILE, metavar="FILE", help="Certificate of the server's private authority.")
@click.option("--no-check", is_flag=True, help="Do not test the real agents.")
@json_option
@click.pass_context
def join(context: click.Context, url: str, ca_file: Path | None, no_check: bool, json: bool) -> int:
    """Use a shared server for your agents and all commands.

    Reads the token of `claudebench member add` from standard input, or asks for it. To leave: `claudebench uninstall`
    """
    check_installation()
    address, token = parse_url(url), _read_token()
    if ca_file:
        os.environ["SSL_CERT_FILE"] = str(ca_file.absolute())  # nothing is saved before the server has accepted
    own = TerminalClient(address.url, token=str(token)).call("member.get_own")
    _save_membership(address.url, token, ca_file)
    notes = [f"joined {address.url} as {own['member']} ({own['role']}); to leave: claudebench uninstall"]
    if former := DataDir(load().data_dir).find_holder():
        notes.append(f"your own server keeps its tasks; commands reach it with --url {former.url}")
    notes += [] if address.is_encrypted else [NO_TLS]
    has_agents = own["role"] != "viewer" and any(each.is_installed(Path.home()) for each in AGENTS.values())
    if own["role"] != "viewer":
        ServerStarter(load().data_dir).disable()
        notes.append("each prompt and tool call of your agents goes to that server, from all your repositories")
        notes.append(
            "restart open sessions of agents" if has_agents else "after you install an agent: claudebench init"
        )
    for note in notes:
        (output.print_note if json else output.print_text)(f"  {note}")
    if has_agents:
        return int(context.invoke(init, no_check=no_check, json=json))
    if json:
        output.print_json({"agents": []})
    return 0


def _read_token() -> MemberToken:
    text = click.prompt("Token", hide_input=True, err=True) if sys.stdin.isatty() else sys.stdin.read(TOKEN_CHARS_MAX)
    token = parse_token(text.strip())
    if not token or token.is_agent:
        raise SettingsError("this is not the token of a member; run the whole command of `claudebench member add`")
    return token._replace(machine=name_machine(platform.node()))


def _save_membership(url: str, token: MemberToken, ca_file: Path | None) -> None:
    folder, is_again = membership.membership_folder(), membership.find_membership(url)
    authority = {membership.CA_FILE: ca_file.read_text(encoding="utf-8")} if ca_file else {}
    DataDir(folder.parent).create()
    folder.mkdir(mode=0o700, exist_ok=True)
    for name in () if is_again else (membership.URL_FILE, membership.CA_FILE):  # another server gets no new token
        (folder / name).unlink(missing_ok=True)
    tokens = {membership.PERSON_FILE: token, membership.AGENTS_FILE: token.for_agents()}
    for name, text in {**tokens, **authority, membership.URL_FILE: url}.items():
        replace_file(folder / name, f"{text}\n".encode(), OWNER_ONLY)
