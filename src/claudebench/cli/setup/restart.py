"""`claudebench restart`: restarts the server with the installed build, and updates the agents' settings.

The new server backs up the data itself (`server/backup/before_update.py`), so an automatic start makes a backup too.
"""

from __future__ import annotations

import time
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

import click
import msgspec

from claudebench.agents.doctor.checks import check_clients
from claudebench.agents.doctor.supported import AGENTS, settings_files
from claudebench.agents.programs.light_http import post
from claudebench.agents.programs.mcp_stdio import remember_tools
from claudebench.agents.programs.server_start import LOG_FILE, ServerStarter
from claudebench.agents.setup.server_link import ServerLink, check_installation
from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles
from claudebench.base.machine.build import running_build
from claudebench.base.machine.membership import find_membership
from claudebench.base.machine.repository import find_root
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.output import errors
from claudebench.cli.parsing.options import data_dir_option, example, json_option
from claudebench.cli.setup import background, user_service
from claudebench.client.address import on_loopback, read_token_file
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError
from claudebench.work.background_runs import STOP_COMMAND, list_runs

if TYPE_CHECKING:
    from claudebench.agents.doctor.supported import Agent
    from claudebench.agents.setup.settings_files import SettingsOutcome

SETUPS = "setups.json"
"""A file in the data directory that maps "AGENT REPOSITORY" to a `SavedSetup`. Only `--project` names a repository."""


class SavedSetup(TypedDict):
    """How `init` connected one agent to a server."""

    link: dict[str, Any]  # the fields of `ServerLink` in the version that wrote the file
    isOwn: bool  # whether the link points to this data directory's server


@click.command(epilog=example("claudebench restart"))
@data_dir_option
@json_option
def restart(data_dir: str | None, json: bool) -> int:
    """Restart the server on this machine, and finish an update.

    After an update, the data is copied first, and stays as it is if the new version does not start. The hooks and tools
    of the agents that `claudebench init` has set up are renewed.
    """
    from claudebench.server.backup.before_update import list_backups

    check_installation()
    membership = find_membership() if data_dir is None else None
    if membership:
        raise SettingsError(f"you use the server {membership.url}; to finish an update here, run: claudebench init")
    path = load(data_dir=data_dir).data_dir
    if data_dir is None and not DataDir(path).find_holder():
        # No local server runs. Fail if commands use another one, which cannot be restarted from here.
        background.refuse_other_server()
    # A restart after an update makes a backup. Find it by comparing the lists before and after.
    old_backups = list_backups(path)
    url = restart_server(path).url
    new_backups = [backup for backup in list_backups(path) if backup not in old_backups]
    backup = str(new_backups[0]) if new_backups else None
    with SettingsFiles(path / BACKUPS).locked():
        outcome = renew_settings(path, url)
    # Refresh the cached MCP tool list, which agents get while the server is down.
    remember_tools(url)
    if json:
        changed = {"changed": [str(change.path) for change in outcome.changes], "failed": outcome.failures}
        output.print_json({"url": url, "build": running_build(), "backup": backup, **changed})
    else:
        lines = [f"ready at {url} · build {running_build()}"]
        if backup:
            lines.append(f"the data from before the update is in {backup}")
        lines += describe_renewal(outcome)
        output.print_text("\n  ".join(lines))
    for run in list_runs(path):
        if not run.has_ended and run.build != running_build():
            output.print_note(
                f"the background run in {run.repository} still has the former version; "
                f"type `{STOP_COMMAND}` there, and start it again"
            )
    return errors.FAILED if outcome.failures else 0


def restart_server(data_dir: Path) -> background.Started:
    """Stop the server if it runs, and start it in the same way: by the login service, or in the background.

    Raises:
        SettingsError: it runs in the foreground, with options that are not remembered.
        Exit: it did not start. It has printed the reason.
    """
    directory = DataDir(data_dir)
    directory.create()
    with ServerStarter(data_dir).lock():
        holder = directory.find_holder()
        pid = holder.pid if holder else None
        is_service = bool(pid) and pid == user_service.find_pid()
        if pid and not is_service and _runs_in_foreground(pid):
            raise SettingsError(
                f"server {pid} runs in a terminal; restart it there, or run: claudebench stop && claudebench restart"
            )
        background.stop_server(data_dir)
        if is_service:
            user_service.start()
            deadline = time.monotonic() + background.URL_WITHIN_S
            while not directory.find_holder() and user_service.find_pid() and time.monotonic() < deadline:
                time.sleep(background.POLL_S)
        # This waits for a service that is starting. If the service has failed, a direct start prints the reason.
        return background.start_locked(data_dir)._replace(is_new=True)


def _runs_in_foreground(pid: int) -> bool:
    import psutil

    return psutil.pid_exists(pid) and "--detached" not in psutil.Process(pid).cmdline()


def remember_setup(data_dir: Path, agents: list[Agent], link: ServerLink, *, is_own: bool) -> None:
    """Save how the agents were connected, without the token, so that `renew_settings` can repeat it after an update.

    `is_own` means that the link points to this data directory's server, whose URL may change.
    """
    starter = ServerStarter(data_dir)
    repository = str(find_root(Path.cwd())) if link.scope == "project" else ""
    fields = msgspec.to_builtins(link._replace(token="")._asdict(), enc_hook=str)
    added = {f"{agent.name} {repository}": SavedSetup(link=fields, isOwn=is_own) for agent in agents}
    starter.write(SETUPS, starter.read(SETUPS) | added)


def link_own_server(link: ServerLink, url: str, data_dir: Path) -> ServerLink:
    """Return the link to the user's running server. It has the hook token if the server refuses calls without one."""
    url = on_loopback(url)
    with suppress(OSError):
        status, *_ = post(f"{url}/mcp", b"{}", headers={}, timeout_s=background.URL_WITHIN_S)
        if status == HTTPStatus.UNAUTHORIZED:
            file = data_dir / "hook-token"
            return link._replace(url=url, token=read_token_file(file), token_file=file)
    return link._replace(url=url, token="", token_file=None)


def renew_settings(data_dir: Path, url: str) -> SettingsOutcome:
    """Update the hooks and tools in the settings files that `init` wrote, unless the user has removed them since.

    The caller holds `SettingsFiles.locked`.
    """
    backups = SettingsFiles(data_dir / BACKUPS)
    home = Path.home()
    setups: dict[str, SavedSetup] = ServerStarter(data_dir).read(SETUPS)
    files = [user_service.service_file(home, data_dir / LOG_FILE)] if setups else []
    for key, setup in setups.items():
        # Another version may have saved fields that this one does not have.
        link = ServerLink(**{name: value for name, value in setup["link"].items() if name in ServerLink._fields})
        if setup["isOwn"]:
            link = link_own_server(link, url, data_dir)
        if link.token_file and not Path(link.token_file).exists():
            continue
        link = link._replace(token=read_token_file(link.token_file) if link.token_file else "")
        name, _, repository = key.partition(" ")
        agents = [AGENTS[name]] if name in AGENTS else []
        files += settings_files(agents, link, home, Path(repository) if repository else None)
    return backups.add(backups.find_installed(files))


def describe_renewal(outcome: SettingsOutcome) -> list[str]:
    """Return a line for each settings file that was updated, and for each agent where the update failed."""
    notes = [f"renewed {change.path}" for change in outcome.changes]
    # Codex ignores a changed hook until the user trusts it again, so report its state.
    if any(change.path.name == "hooks.json" for change in outcome.changes):
        notes += [f"codex: {check.message}" for check in check_clients([AGENTS["codex"]], Path.home())]
    return notes + [f"{agent}: not renewed: {reason}" for agent, reason in outcome.failures.items()]
