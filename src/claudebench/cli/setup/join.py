"""`claudebench join`: a member uses a shared server for their agents and all commands."""

from __future__ import annotations

import os
import platform
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.programs.server_start import ServerStarter
from claudebench.agents.setup.server_link import check_installation
from claudebench.agents.setup.settings_files import OWNER_ONLY, replace_file
from claudebench.base.machine import membership
from claudebench.base.machine.member_token import name_machine, parse_token
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.client import TerminalClient
from claudebench.cli.parsing.options import EXISTING_FILE, example, json_option
from claudebench.cli.setup.init import init
from claudebench.cli.setup.team import NO_TLS
from claudebench.client.address import TOKEN_CHARS_MAX, parse_url
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.base.machine.member_token import MemberToken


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
    address = parse_url(url)
    token = _read_token()
    if ca_file:
        os.environ["SSL_CERT_FILE"] = str(ca_file.absolute())  # nothing is saved before the server has accepted
    identity = TerminalClient(address.url, token=str(token)).member.get_own()
    _save_membership(address.url, token, ca_file)
    notes = [f"joined {address.url} as {identity.member} ({identity.role}); to leave: claudebench uninstall"]
    if own_server := DataDir(load().data_dir).find_holder():
        notes.append(f"your own server keeps its tasks; commands reach it with --url {own_server.url}")
    if not address.is_encrypted:
        notes.append(NO_TLS)
    may_run_agents = identity.role != "viewer"
    has_agents = may_run_agents and any(agent.is_installed(Path.home()) for agent in AGENTS.values())
    if may_run_agents:
        ServerStarter(load().data_dir).disable()
        notes.append("each prompt and tool call of your agents goes to that server, from all your repositories")
        notes.append(
            "restart open sessions of agents" if has_agents else "after you install an agent: claudebench init"
        )
    print_line = output.print_note if json else output.print_text  # keep stdout for the JSON
    for note in notes:
        print_line(f"  {note}")
    if has_agents:
        return int(context.invoke(init, no_check=no_check, json=json))
    if json:
        output.print_json({"agents": []})
    return 0


def _read_token() -> MemberToken:
    """Read a member's token from a prompt or from stdin, and add this machine's name to it."""
    text = click.prompt("Token", hide_input=True, err=True) if sys.stdin.isatty() else sys.stdin.read(TOKEN_CHARS_MAX)
    token = parse_token(text.strip())
    if not token or token.is_agent:
        raise SettingsError("this is not the token of a member; run the whole command of `claudebench member add`")
    return token._replace(machine=name_machine(platform.node()))


def _save_membership(url: str, token: MemberToken, ca_file: Path | None) -> None:
    """Save the server's URL, the member's two tokens and any CA certificate in files that only the user can read."""
    folder = membership.membership_folder()
    is_same_server = bool(membership.find_membership(url))
    contents = {membership.USER_FILE: str(token), membership.AGENTS_FILE: str(token.for_agents())}
    if ca_file:
        contents[membership.CA_FILE] = ca_file.read_text(encoding="utf-8")
    contents[membership.URL_FILE] = url
    DataDir(folder.parent).create()
    folder.mkdir(mode=0o700, exist_ok=True)
    # The old URL goes first and the new one is written last, so the new token is never sent to the previous server.
    if not is_same_server:
        (folder / membership.URL_FILE).unlink(missing_ok=True)
        (folder / membership.CA_FILE).unlink(missing_ok=True)
    for name, text in contents.items():
        replace_file(folder / name, f"{text}\n".encode(), OWNER_ONLY)
