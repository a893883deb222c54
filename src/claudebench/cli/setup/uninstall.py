"""`claudebench uninstall`: restores the settings of the agents."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles
from claudebench.agents.supported import AGENTS, select_agents, settings_files
from claudebench.cli import output
from claudebench.cli.setup import user_service
from claudebench.cli.setup.init import show_changes
from claudebench.core.store.datadir import DataDir
from claudebench.domains.hooks.config_change import permit_hook_removal
from claudebench.machine.repository import find_root
from claudebench.settings import load

if TYPE_CHECKING:
    from claudebench.agents.setup.server_link import Scope


def uninstall(names: tuple[str, ...], scope: Scope, *, dry_run: bool, json: bool) -> None:
    """Remove the hooks and tools of claudebench from the agents with these names, by default from all.

    Raises:
        SettingsError: a settings file cannot be changed. Then no file was changed.
    """
    home, data_dir = Path.home(), load().data_dir
    agents = select_agents(names, home) if names else list(AGENTS.values())
    repository = find_root(Path.cwd()) if scope == "project" else None
    files = settings_files(agents, ServerLink(scope=scope), home, repository)
    service = user_service.service_file(home, data_dir)
    if scope == "user" and not names and service.path.exists():
        files.append(service)
    backups = SettingsFiles(data_dir / BACKUPS)
    if dry_run:
        show_changes(backups.plan_removals(files), json=json)
        return
    DataDir(data_dir).create()
    with backups.locked():
        changes = backups.plan_removals(files)
        if changes:
            permit_hook_removal(data_dir)
        if service in files:
            user_service.disable()
        backups.write(changes)
    paths = [str(change.path) for change in changes]
    if json:
        output.print_json({"restored": paths})
    elif paths:
        output.print_text(f"  restored {', '.join(paths)}")
        if DataDir(data_dir).find_holder():
            output.print_text("  the server keeps running (stop it: claudebench stop)")
        else:
            output.print_text("  restart open sessions of Claude Code: they still have the hooks, which need a server")
    else:
        output.print_text("  nothing to restore")
