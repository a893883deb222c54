"""`claudebench join`: a member uses a shared server for their agents and all commands."""

from __future__ import annotations

import os
import platform
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from claudebench.agents.programs.server_start import ServerStarter
from claudebench.agents.setup.server_link import check_installation
from claudebench.agents.setup.settings_files import OWNER_ONLY, replace_file
from claudebench.agents.supported import AGENTS
from claudebench.cli import output
from claudebench.cli.client import TerminalClient
from claudebench.cli.parsing.options import EXISTING_FILE, example, json_option
from claudebench.cli.setup.init import init
from claudebench.cli.setup.team import NO_TLS
from claudebench.client.address import TOKEN_CHARS_MAX, parse_url
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError
from claudebench.machine import membership
from claudebench.machine.member_token import name_machine, parse_token
from claudebench.settings import load

if TYPE_CHECKING:
    from claudebench.machine.member_token import MemberToken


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
    folder = membership.membership_folder()
    is_again = membership.find_membership(url)
    authority = {membership.CA_FILE: ca_file.read_text(encoding="utf-8")} if ca_file else {}
    DataDir(folder.parent).create()
    folder.mkdir(mode=0o700, exist_ok=True)
    for name in () if is_again else (membership.URL_FILE, membership.CA_FILE):  # another server gets no new token
        (folder / name).unlink(missing_ok=True)
    tokens = {membership.PERSON_FILE: token, membership.AGENTS_FILE: token.for_agents()}
    for name, text in {**tokens, **authority, membership.URL_FILE: url}.items():
        replace_file(folder / name, f"{text}\n".encode(), OWNER_ONLY)
