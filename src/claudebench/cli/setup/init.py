"""`claudebench init` guards the agents and gives them the shared task list. `claudebench uninstall` undoes this."""

from __future__ import annotations

import difflib
import shlex
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.exceptions import Exit

from claudebench.agents.doctor.checks import check_clients
from claudebench.agents.doctor.supported import AGENTS, select_agents, settings_files
from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.agents.programs.mcp_stdio import remember_tools
from claudebench.agents.programs.server_start import LOG_FILE, ServerStarter
from claudebench.agents.setup.server_link import Scope, ServerLink, check_installation
from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles, decode
from claudebench.base.identity import ROLES
from claudebench.base.machine.lock_file import describe_old_server
from claudebench.base.machine.member_token import parse_token
from claudebench.base.machine.membership import find_membership, membership_folder
from claudebench.base.machine.project import list_worktree_folders
from claudebench.base.machine.repository import find_root
from claudebench.base.machine.workspace import (
    EXACT,
    expand_workspace,
    find_suggested_workspace,
    find_workspace,
    join_workspace,
    read_names,
)
from claudebench.base.settings import load, user_file
from claudebench.cli import output
from claudebench.cli.client import connect
from claudebench.cli.output import errors
from claudebench.cli.parsing.options import PATH, example, json_option
from claudebench.cli.setup import background, restart, user_service
from claudebench.client.address import find_own_server, read_token_file
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError, TimedOut, Unauthorized, Unavailable, UnknownCommand
from claudebench.work.background_runs import stop_runs

if TYPE_CHECKING:
    from claudebench.agents.doctor.checks import AgentCheck
    from claudebench.agents.doctor.supported import Agent
    from claudebench.agents.setup.settings_files import SettingsChange, SettingsFile, SettingsOutcome

ROLE_WITHIN_S = 5.0


class InitOptions(NamedTuple):
    """The options of `claudebench init`."""

    agents: tuple[str, ...] = ()
    scope: Scope = "user"
    server: str | None = None
    token_file: Path | None = None
    workspace: str | None = None
    service: bool = False
    check: bool = True


class Setup(NamedTuple):
    """The result of `init`. `agents` were set up, and `failures` maps each other agent to the reason why not."""

    agents: list[Agent]
    server: background.Started | None
    changes: list[SettingsChange]
    notes: list[str]
    failures: dict[str, str]


_agent_option = click.option(
    "--agent", metavar="NAME", multiple=True, help="Only this agent, such as claude-code. Can be repeated."
)
_dry_run_option = click.option("--dry-run", is_flag=True, help="Only print what would change.")
_project_option = click.option("--project", is_flag=True, help="Use the files of this repository instead of your own.")
_managed_option = click.option(
    "--managed", is_flag=True, help="Use the settings of all users, which no repository can switch off. Needs root."
)


@click.command(epilog=example("claudebench init"))
@_agent_option
@_project_option
@_managed_option
@click.option("--server", metavar="URL", help="Use a server on another machine.")
@click.option("--token-file", type=PATH, metavar="FILE", help="File with the token for --server.")
@click.option("--workspace", metavar="NAME", help="Also let this repository share the tasks of a workspace.")
@click.option("--service", is_flag=True, help="Start the server at each login.")
@click.option("--no-check", is_flag=True, help="Do not test the server and the real agent.")
@_dry_run_option
@json_option
def init(
    agent: tuple[str, ...], project: bool, managed: bool, no_check: bool, dry_run: bool, json: bool, **values: Any
) -> int:
    """Guard your coding agents and give them the shared task list.

    Adds hooks and tools to the settings of each installed agent, starts the server and checks the result. Run it again
    after an update. `claudebench uninstall` restores the settings.
    """
    # `values` holds the remaining command-line options, which are fields of `InitOptions`.
    options = InitOptions(agent, _scope(project=project, managed=managed), check=not no_check, **values)
    options = _with_joined_server(options)
    if options.scope == "user" or options.service:  # other settings contain no path
        check_installation()
    home = Path.home()
    data_dir = load().data_dir
    agents = _agents_to_set_up(options, home)
    if dry_run:
        url = find_own_server() if options.scope == "user" else DEFAULT_URL
        link = _server_link(options, url)._replace(token="***" if options.token_file else "")
        files = _files_to_write(options, agents, link, home, data_dir)
        return show_changes(SettingsFiles(data_dir / BACKUPS).add(files, dry_run=True), json=json)
    notes = [_join_workspace(options.workspace, options)] if options.workspace else []
    setup = _set_up(options, agents, home, data_dir)
    setup.notes.extend(notes)
    has_failed_entirely = bool(setup.failures) and not setup.agents and not setup.changes
    if not json and not has_failed_entirely:
        _print_setup(setup, options.scope)  # before the checks, which take seconds
    checks = []
    if options.check and options.scope == "user":
        checks = _check_agents(setup.agents, home, json=json)
    if json:
        _print_json(setup, checks)
    elif setup.server:
        output.print_text("  dashboard: claudebench open")
    _print_failures(setup.failures, "not set up")
    if has_failed_entirely:
        return errors.USAGE
    return errors.FAILED if setup.failures or any(check.level == "error" for check in checks) else 0


def _scope(*, project: bool, managed: bool) -> Scope:
    if managed:
        return "managed"
    return "project" if project else "user"


def _with_joined_server(options: InitOptions) -> InitOptions:
    """Point the options at the shared server that the user has joined, unless --server or --project is given."""
    if options.server or options.scope == "project":
        return options
    if membership := find_membership():
        return options._replace(server=membership.url, token_file=membership.agent_token_file)
    return options


def _agents_to_set_up(options: InitOptions, home: Path) -> list[Agent]:
    """Return the agents that the user named, or else all installed ones."""
    if options.scope == "managed":  # there is one managed file, whichever agents are installed
        return []
    may_have_no_agent = options.service and not options.agents  # a machine that only runs the server
    if may_have_no_agent and not any(agent.is_installed(home) for agent in AGENTS.values()):
        return []
    return select_agents(options.agents, home)


def _expand_workspace(name: str, options: InitOptions) -> str:
    """Return the full name of a workspace, as the server or else this machine knows it."""
    try:
        return connect(options.server or find_own_server(), name, options.token_file, may_create=True).workspace
    except (Unavailable, Unauthorized, UnknownCommand):  # the server is set up later
        return expand_workspace(name, read_names().owners)


def _join_workspace(name: str, options: InitOptions) -> str:
    """Make the current repository use another workspace. Return a note that describes the change."""
    previous = find_workspace(Path.cwd())
    if name.endswith(EXACT) or name == find_suggested_workspace(Path.cwd()):
        name = name.removesuffix(EXACT)
    else:
        full_name = _expand_workspace(name, options)
        if full_name not in {name, previous}:  # any clone can have this short name
            raise SettingsError(
                f"{name} is short for another repository's workspace; to share its tasks, use --workspace {full_name}, "
                f"or for a separate workspace, use --workspace {name}{EXACT} (with the dot)"
            )
        name = full_name
    join_workspace(Path.cwd(), name)
    earlier = f"; earlier ones stay in {previous}" if previous != name else ""
    return f"this repository uses the tasks of the workspace {name}{earlier}"


def _check_token_for_agents(server: str, token_file: Path) -> None:
    """Raise SettingsError if the file holds a personal token, which every agent could then read in its settings."""
    # Guess the role from the token's form, in case the server cannot report it.
    token = parse_token(read_token_file(token_file))
    role = "member" if token and not token.is_agent else "agent"
    with suppress(Unavailable, TimedOut, Unauthorized, UnknownCommand):  # the hook token runs no commands
        role = connect(server, token_file=token_file, timeout_s=ROLE_WITHIN_S).member.get_own().role
    if role == "viewer":
        raise SettingsError("you are a viewer of this server, so your agents could not work; ask for the role member")
    if role in ROLES["person"]:
        raise SettingsError(
            f"{token_file} has a user's token, with which agents could approve their own calls; "
            "ask the operator to run: claudebench member add NAME"
        )


def _set_up(options: InitOptions, agents: list[Agent], home: Path, data_dir: Path) -> Setup:
    """Start the local server if one is needed, and write the agents' settings so that they use the server.

    Nothing is started if a dry run fails for every agent. A server from before an update is restarted, and the settings
    of earlier runs are renewed. With `--service`, the login service is enabled too.
    """
    if options.server and options.token_file:
        _check_token_for_agents(options.server, options.token_file)
    if options.server and options.check:
        connect(options.server, token_file=options.token_file).task.list(limit=1)  # raises if it refuses
    DataDir(data_dir).create()
    backups = SettingsFiles(data_dir / BACKUPS)
    with backups.locked():
        # Find out which agents' settings can be changed. The real URL is not known until the server runs.
        files = _files_to_write(options, agents, _server_link(options, DEFAULT_URL), home, data_dir)
        failures = backups.add(files, dry_run=True).failures
        if all(file.agent in failures for file in files):  # nobody would use the server
            return Setup(agents=[], server=None, changes=[], notes=[], failures=failures)
        # Managed settings are written by root, but the server belongs to the user.
        is_elsewhere = options.server or options.scope == "managed"
        # An update is pending if the local server is from before the installed version.
        is_update = not is_elsewhere and bool(describe_old_server(data_dir))
        # Existing hooks, a repository's hooks and the login service all expect the configured port.
        may_move = options.scope == "user" and not options.service and not backups.find_installed(files)
        spare_port = background.choose_spare_port(data_dir) if may_move and not is_elsewhere else 0
        server = None if is_elsewhere else _start_server(data_dir, spare_port, is_update=is_update)
        # The link holds the URL and credentials that go into the agents' settings.
        link = _server_link(options, server.url if server else DEFAULT_URL)
        if server and options.scope == "user":
            # Add the hook token if the server refuses calls without one.
            link = restart.link_own_server(link, server.url, data_dir)
        # Write the hooks and tools into the settings files, with backups for `uninstall`.
        changes, failures = backups.add(_files_to_write(options, agents, link, home, data_dir))
        agents = [agent for agent in agents if agent.name not in failures]
        # Save how the agents were connected, so that a later update can renew their settings.
        restart.remember_setup(data_dir, agents, link, is_own=bool(server) and options.scope == "user")
        notes = restart.describe_renewal(restart.renew_settings(data_dir, server.url)) if server and is_update else []
    if server:
        # Cache the MCP tool list, so that an agent finds the tools even if the server is down when it starts.
        remember_tools(server.url)
    if spare_port:
        notes.append(f"port {load().port} is in use, so your server has port {spare_port}, also at later starts")
    if is_update:
        notes.append("server restarted after the update")
    setup = Setup(agents, server, changes, notes, failures)
    setup.notes.extend(_advice_after_setup(setup, options, link, data_dir))
    if options.service and "service" not in failures:
        problem = user_service.enable()
        setup.notes.append(
            f"the server will not start at login: {problem}" if problem else "the server starts at each login"
        )
    return setup


def _advice_after_setup(setup: Setup, options: InitOptions, link: ServerLink, data_dir: Path) -> list[str]:
    """Return what the user must still do or know: files to commit, what undo copies, and shell variables to set."""
    notes = []
    if options.scope == "project":
        notes += [f"commit {change.path}" for change in setup.changes]
    if options.server:
        notes.append("there is no undo with a server on another machine")
    elif setup.server and setup.agents and load().undo == "on":
        notes.append(f"for `claudebench undo`, your checkouts are copied to {data_dir}/undo, unencrypted and with .env")
        notes.append(f'to switch this off, write undo = "off" into {user_file()}, and type: claudebench restart')
    if options.server and options.scope == "user" and not find_membership(link.url):
        notes.append(f"for your own commands, add to the profile of your shell: {_shell_variables(link)}")
    return notes


def _shell_variables(link: ServerLink) -> str:
    """Return the line that makes the command line use this server."""
    token = f" CLAUDEBENCH_TOKEN_FILE={shlex.quote(str(link.token_file))}" if link.token_file else ""
    return f"export CLAUDEBENCH_URL={shlex.quote(link.url)}{token}"


def _start_server(data_dir: Path, spare_port: int, *, is_update: bool) -> background.Started:
    """Start the user's server, or with `is_update` replace the running one, which has an older build."""
    options = {"port": str(spare_port)} if spare_port else None
    try:
        return restart.restart_server(data_dir) if is_update else background.start(data_dir, options)
    except Exit:  # the server has printed why
        output.print_note("no settings were changed; correct this, then run this command again")
        raise


def _files_to_write(
    options: InitOptions, agents: list[Agent], link: ServerLink, home: Path, data_dir: Path
) -> list[SettingsFile]:
    """Return the agents' settings files to change, and with --service the file that starts the server at login."""
    repository = find_root(Path.cwd()) if options.scope == "project" else None
    files = settings_files(agents, link, home, repository)
    if options.service:
        files.append(user_service.service_file(home, data_dir / LOG_FILE))
    return files


def _server_link(options: InitOptions, url: str) -> ServerLink:
    """Return how the agents reach the server.

    Raises:
        SettingsError: the options contradict each other.
    """
    if not options.server:
        if options.token_file:
            raise SettingsError("--token-file is for a server on another machine; add --server URL")
        if options.scope == "project":  # these files are committed, so they cannot contain this user's port
            url = DEFAULT_URL
        return ServerLink(url, scope=options.scope, data_dir=load().data_dir)
    if options.token_file and options.scope == "project":
        raise SettingsError("a repository must not contain a token; leave out --project or --token-file")
    if options.service:
        raise SettingsError("--service is for a server on this machine; leave out --server")
    token_file = options.token_file.expanduser().absolute() if options.token_file else None
    token = read_token_file(token_file) if token_file else ""
    return ServerLink(options.server.rstrip("/"), token, token_file, options.scope)


def show_changes(outcome: SettingsOutcome, *, json: bool) -> int:
    """Print the changes of a dry run as a diff. Return the exit code."""
    if json:
        paths = [{"path": str(change.path), "exists": change.before is not None} for change in outcome.changes]
        output.print_json({"changes": paths, "failed": outcome.failures})
    elif not outcome.changes and not outcome.failures:
        output.print_text("nothing to change")
    else:
        for change in outcome.changes:
            before = decode(change.before or b"", "replace").splitlines()
            after = decode(change.after or b"", "replace").splitlines()
            lines = difflib.unified_diff(before, after, str(change.path), str(change.path), n=1, lineterm="")
            output.print_text("\n".join(lines))
    _print_failures(outcome.failures, "would fail")
    return errors.FAILED if outcome.failures else 0


def _print_failures(failures: dict[str, str], state: str) -> None:
    for agent, reason in failures.items():
        output.print_note(f"  {agent}: {state}: {reason}")


def _print_setup(setup: Setup, scope: Scope) -> None:
    """Print one line about the agents, the server and the hooks, followed by the notes."""
    if scope == "managed":
        agents = "Claude Code"
        hooks = "guarded for all users of this machine"
    elif setup.agents or setup.failures:
        agents = f"found {', '.join(agent.program for agent in setup.agents)}"
        hooks = "hooks and tools added" if setup.changes else "hooks and tools are up to date"
    else:
        agents = "found no agent"
        hooks = ""
    parts = [agents]
    if setup.server:
        parts.append("server started" if setup.server.is_new else "server running")
    if hooks:
        option = "" if scope == "user" else f" --{scope}"
        hint = f" (to remove them: claudebench uninstall{option})" if setup.changes else ""
        parts.append(f"{hooks}{hint}")
    output.print_text(f"  {' · '.join(parts)}")
    for note in setup.notes:
        output.print_text(f"  {note}")


def _check_agents(agents: list[Agent], home: Path, *, json: bool) -> list[AgentCheck]:
    """Test the guard in each agent. Unless the output is JSON, print each result as soon as it is known."""
    checks = []
    for check in check_clients(agents, home):
        if not json:
            output.print_text(f"  {check.agent}: {check.message}")
        checks.append(check)
    return checks


def _print_json(setup: Setup, checks: list[AgentCheck]) -> None:
    output.print_json({
        "agents": [agent.name for agent in setup.agents],
        "server": {"url": setup.server.url, "started": setup.server.is_new} if setup.server else None,
        "changed": [str(change.path) for change in setup.changes],
        "failed": setup.failures,
        "notes": setup.notes,
        "checks": [check._asdict() for check in checks],
    })  # fmt: skip


@click.command(epilog=example("claudebench uninstall"))
@_agent_option
@_project_option
@_managed_option
@_dry_run_option
@json_option
def uninstall(agent: tuple[str, ...], project: bool, managed: bool, dry_run: bool, json: bool) -> int:
    """Restore your agents' settings, and leave a shared server. Your own server and its data stay."""
    from claudebench.agents.domains.hooks.config_change import permit_hook_removal

    scope = _scope(project=project, managed=managed)
    home = Path.home()
    data_dir = load().data_dir
    agents = select_agents(agent, home) if agent else list(AGENTS.values())
    repository = find_root(Path.cwd()) if scope == "project" else None
    files = settings_files(agents, ServerLink(scope=scope), home, repository)
    service = user_service.service_file(home, data_dir)
    is_full_uninstall = scope == "user" and not agent
    if is_full_uninstall and service.path.exists():
        files.append(service)
    backups = SettingsFiles(data_dir / BACKUPS)
    if dry_run:
        return show_changes(backups.remove(files, dry_run=True), json=json)
    DataDir(data_dir).create()
    if is_full_uninstall:  # their agents would lose the guard
        stop_runs(data_dir, output.print_note)
    with backups.locked():
        installed = {file.agent for file in backups.find_installed(files)}
        if backups.remove(files, dry_run=True).changes:
            permit_hook_removal(data_dir)  # otherwise the guard makes running sessions reject the change
        if service in files:
            user_service.disable()
        changes, failures = backups.remove(files)
        if not backups.has_backups():  # no agent needs the server any more
            ServerStarter(data_dir).disable()
    paths = sorted(str(change.path) for change in changes)
    if is_full_uninstall and not failures:
        _leave_shared_server()
    worktree_folders = list_worktree_folders() if is_full_uninstall else []
    if json:
        output.print_json({"restored": paths, "failed": failures})
    else:
        restored = installed - failures.keys()
        programs = [selected.program for selected in agents if selected.name in restored]
        _print_restored(paths, programs, data_dir, has_failed=bool(failures))
        _print_worktrees(worktree_folders)
    _print_failures(failures, "not restored")
    return errors.FAILED if failures else 0


def _leave_shared_server() -> None:
    """Delete the URL and tokens that `claudebench join` saved, if any. The server keeps the member."""
    if membership := find_membership():
        shutil.rmtree(membership_folder())
        output.print_note(f"  left {membership.url}; for a server of your own: claudebench init")


def _print_worktrees(folders: list[Path]) -> None:
    for folder in folders:
        output.print_text(f"  worktrees remain in {folder}")
    if folders:
        output.print_text(
            "  they can hold unmerged work; after deleting them, type in the repository: git worktree prune"
        )


def _print_restored(paths: list[str], programs: list[str], data_dir: Path, *, has_failed: bool) -> None:
    """Print the files that `uninstall` restored, and what the user must still stop, delete or restart."""
    if not paths:
        if not has_failed:
            output.print_text("  nothing to restore")
        return
    output.print_text(f"  restored {', '.join(paths)}")
    if DataDir(data_dir).find_holder():
        output.print_text("  the server keeps running (stop it: claudebench stop)")
    if (data_dir / "undo").exists():
        output.print_text(f"  copies of your checkouts remain in {data_dir}/undo; stop the server, and delete them")
    if programs:
        output.print_text(f"  restart open sessions of {', '.join(programs)}: they can still have the hooks")
