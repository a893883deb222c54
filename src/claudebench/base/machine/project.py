"""A repository's merge queue settings: the target branch, and the setup, check and run commands.

The user's choices are in `projects.toml`, beside the user's settings, where the guard protects them from agents.
A command with several lines is a script. It has a file of its own there, which a key such as `check_script` names.
"""

from __future__ import annotations

import re
import secrets
import shlex
from contextlib import contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import tomli

from claudebench.base.machine.clone_id import read_clone_id
from claudebench.base.machine.file_locks import open_locked
from claudebench.base.machine.repository import find_git_directory
from claudebench.base.machine.spelling import stored_path
from claudebench.base.machine.workspace import change_names, find_workspace, names_file, read_names
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Iterator, MutableMapping, Sequence

UNCONFIRMED = (
    "an agent has derived the commands without a terminal, so they run only in the sandbox. "
    "To confirm them, start `claudebench work` on a terminal"
)


class CommandRole(StrEnum):
    """The commands of a project. The value is the command's key in `projects.toml`."""

    SETUP = "setup"
    CHECK = "check"
    RUN = "run"

    @property
    def script_key(self) -> str:
        """The key in `projects.toml` that has the path of its script."""
        return f"{self}_script"

    def name_command(self, command: str) -> str:
        """Return a command as messages name it. A script is named after its role, as in `check.sh`."""
        return f"{self}.sh" if is_script(command) else command


class SandboxNetwork(StrEnum):
    """Which hosts a sandbox reaches, besides the entries of `sandbox_hosts`."""

    PUBLIC = "public"  # every public host
    LISTED = "listed"  # none


class SandboxList(StrEnum):
    """The settings that list what programs get from the user's machine."""

    READ = "sandbox_read"
    WRITE = "sandbox_write"
    VARIABLES = "sandbox_variables"
    HOSTS = "sandbox_hosts"


class SandboxSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The user's sandbox settings for one repository. They can exist before any commands are saved.

    Args:
        sandbox: whether setup, agents, hooks and check run in a sandbox; None if nothing has decided that yet.
        sandbox_by_default: whether it is on without the user having asked for it. `work` may then offer to leave it.
        sandbox_read: further paths that programs in the sandbox can read. Each is absolute, or starts with `~`.
            A relative one also holds without the sandbox: worktrees get an ignored file such as `.env`, or a
            neighbouring folder such as `../shared`. A folder of the checkout only lets `.worktreeinclude` copy from it.
        sandbox_write: further paths that they can read and write.
        sandbox_variables: the names of variables that they get although these hold secrets.
        sandbox_network: which hosts they reach; None if the user has not chosen, which counts as `PUBLIC`.
        sandbox_hosts: further hosts and ports that they reach, such as `example.com` or `localhost:5432`.
    """

    sandbox: bool | None = None
    sandbox_by_default: bool = False
    sandbox_read: tuple[str, ...] = ()
    sandbox_write: tuple[str, ...] = ()
    sandbox_variables: tuple[str, ...] = ()
    sandbox_network: SandboxNetwork | None = None
    sandbox_hosts: tuple[str, ...] = ()


class Project(SandboxSettings, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The user's settings for one repository.

    Args:
        target: the branch for which the work is meant, such as `main`.
        setup: the shell command or script that prepares a new worktree, or ''.
        check: the shell command or script that a change must pass, or ''.
        run: the shell command or script that starts the application for a preview, or ''.
        directory: the monorepo folder in which the commands run, such as `backend`; '' for the top directory.
        remote: the Git remote on which workers of several machines share the landing branch, or ''.
        timeout_s: the time limit for the setup command, and separately for the check.
        parallel_checks: how many checks may run at once; 0 if a trial decides that.
        verified: whether the commands have passed, or the user chose to have no check.
        team_digest: identifies the commands in `claudebench.toml` that the user last confirmed or declined.
        unconfirmed: whether an agent has derived the commands without a terminal. Until the user confirms them,
            they run only in the sandbox.
    """

    target: str
    setup: str = ""
    check: str = ""
    run: str = ""
    directory: str = ""
    remote: str = ""
    timeout_s: Annotated[float, msgspec.Meta(gt=0)] = 1800
    parallel_checks: Annotated[int, msgspec.Meta(ge=0)] = 0
    verified: bool = False
    team_digest: str = ""
    unconfirmed: bool = False

    @property
    def check_name(self) -> str:
        """The check as messages and results name it."""
        return CommandRole.CHECK.name_command(self.check)

    @property
    def setup_name(self) -> str:
        """The setup as messages and results name it."""
        return CommandRole.SETUP.name_command(self.setup)


def is_script(command: str) -> bool:
    """Return whether a command is a script, which ends at its first failing line."""
    return "\n" in command


def to_script(command: str) -> str:
    """Return a command as a script, even if it has only one line."""
    return command if is_script(command) else f"set -e\n{command}"


def describe_missing_target(name: str) -> str:
    """Return the message for a target, such as `main` or `origin/main`, that does not exist."""
    return f"The target branch {name} does not exist. Create it, or add `--target BRANCH` to `claudebench work`"


def projects_file() -> Path:
    """Return the path of `projects.toml`, which has a table for each main checkout."""
    return names_file().with_name("projects.toml")


def load(main_checkout: Path) -> Project | None:
    """Return what the user chose for a repository, once its commands are saved. Raises `SettingsError`."""
    settings = load_sandbox_settings(main_checkout)
    return settings if isinstance(settings, Project) else None


def load_sandbox_settings(main_checkout: Path) -> SandboxSettings:
    """Return a repository's table, as a `Project` if it is complete. Raises `SettingsError` if the file is damaged."""
    path = projects_file()
    try:
        table = tomli.loads(path.read_text(encoding="utf-8")).get(stored_path(str(main_checkout)), {})
        has_only_sandbox_keys = isinstance(table, dict) and all(key.startswith("sandbox") for key in table)
        if has_only_sandbox_keys:
            return msgspec.convert(table, SandboxSettings)
        return msgspec.convert(_with_scripts(table) if isinstance(table, dict) else table, Project)
    except (FileNotFoundError, NotADirectoryError):
        return SandboxSettings()
    except (OSError, ValueError) as error:
        raise SettingsError(f"{path} cannot be used: {error}. Correct the file") from None


def find_script(main_checkout: Path, role: CommandRole) -> Path | None:
    """Return the file of a repository's saved command, or None if that is no script."""
    with suppress(OSError, ValueError, LookupError, TypeError, RuntimeError):
        tables = tomli.loads(projects_file().read_text(encoding="utf-8"))
        return Path(tables[stored_path(str(main_checkout))][role.script_key]).expanduser()
    return None


def list_worktree_folders() -> list[Path]:
    """Return the folders in which `claudebench work` has left worktrees, such as `shop.worktrees`."""
    with suppress(OSError, ValueError):
        folders = [Path(f"{path}.worktrees") for path in tomli.loads(projects_file().read_text(encoding="utf-8"))]
        return [folder for folder in folders if any(folder.glob("*/.git"))]
    return []


def _with_scripts(table: dict[str, Any]) -> dict[str, Any]:
    """Replace the paths of scripts with their text."""
    for role in CommandRole:
        if role.script_key in table:
            if role in table:
                raise ValueError(f"a project has both {role} and {role.script_key}")
            table[role.value] = _read_script(str(table.pop(role.script_key)))
    return table


def _read_script(path: str) -> str:
    """Return a script's text. Without one, return a command that fails, because '' would let work land unchecked."""
    with suppress(OSError, ValueError, RuntimeError):
        if text := Path(path).expanduser().read_text(encoding="utf-8").strip():
            return to_script(text)
    problem = f"{path} is missing or empty. To choose the commands again, type: claudebench work --check ask"
    return f"echo {shlex.quote(problem)}\nexit 1"


def remember(main_checkout: Path, project: Project) -> None:
    """Save a project, except its sandbox settings, which the user may have edited since. Raises `SettingsError`."""
    with _editing_table(main_checkout) as table:
        for key, value in msgspec.structs.asdict(project).items():
            if key not in SandboxSettings.__struct_fields__:
                table[key] = value
        for role in CommandRole:
            _move_to_script(table, main_checkout, role)


def remember_run(main_checkout: Path, command: str) -> None:
    """Save the run command of a saved project. Raises `SettingsError`."""
    with _editing_table(main_checkout) as table:
        table[CommandRole.RUN.value] = command
        _move_to_script(table, main_checkout, CommandRole.RUN)


def _move_to_script(table: MutableMapping[str, Any], main_checkout: Path, role: CommandRole) -> None:
    """If a table's command is a script, write it to a file, and keep only its path."""
    command = str(table[role.value])
    if not is_script(command):
        table.pop(role.script_key, None)
        return
    del table[role.value]
    if role.script_key in table and _read_script(table[role.script_key]) == command:  # it may be the user's own file
        return
    # A new name, because the table of a moved repository may still name the old file. It also keeps the user's edits.
    name = re.sub(r"[^\w.-]", "_", main_checkout.name, flags=re.ASCII)
    path = projects_file().with_name("scripts") / f"{name}-{secrets.token_hex(3)}" / f"{role}.sh"
    path.parent.mkdir(parents=True)
    path.write_text(f"{command}\n", encoding="utf-8")
    table[role.script_key] = str(path)


def remember_sandbox(main_checkout: Path, *, is_on: bool, by_default: bool = False) -> None:
    """Save whether a repository uses the sandbox. Raises `SettingsError`."""
    with _editing_table(main_checkout) as table:
        table["sandbox"] = is_on
        if by_default:
            table["sandbox_by_default"] = True
        else:
            table.pop("sandbox_by_default", None)


def remember_sandbox_network(main_checkout: Path, network: SandboxNetwork) -> None:
    """Save which hosts a repository's sandboxes reach. Raises `SettingsError`."""
    with _editing_table(main_checkout) as table:
        table["sandbox_network"] = network.value


def add_sandbox_entries(main_checkout: Path, setting: SandboxList, entries: Sequence[str]) -> None:
    """Add entries to one of a repository's lists, unless it has them. Raises `SettingsError`."""
    with _editing_table(main_checkout) as table:
        saved = table.setdefault(setting.value, [])
        for entry in entries:
            if entry not in saved:
                saved.append(entry)


def follow_move(main_checkout: Path) -> None:
    """Give a repository whose folder was renamed or moved the table of its former path. Raises `SettingsError`."""
    find_workspace(main_checkout)  # this notices the move
    clone_id = read_clone_id(find_git_directory(str(main_checkout)))
    known = read_names().clones.get(clone_id)
    path = stored_path(str(main_checkout))
    if not known or not known.moved_from or known.path != path:
        return
    with _editing_file(main_checkout) as tables:
        if known.moved_from in tables and known.moved_from != path:
            tables[path] = tables[known.moved_from].unwrap()
            if not find_git_directory(known.moved_from):  # otherwise another clone may be using it
                del tables[known.moved_from]
    with change_names() as names:
        names.clones[clone_id] = known._replace(moved_from="")


@contextmanager
def _editing_table(main_checkout: Path) -> Iterator[MutableMapping[str, Any]]:
    """Yield a repository's table, and save it after the block."""
    with _editing_file(main_checkout) as tables:
        yield tables.setdefault(stored_path(str(main_checkout)), {})


@contextmanager
def _editing_file(main_checkout: Path) -> Iterator[MutableMapping[str, Any]]:
    """Yield all tables, and save them after the block. What is not edited stays, with its comments."""
    import tomlkit  # noqa: PLC0415 - slow to import

    path = projects_file().resolve()  # it may be a link into a repository of dotfiles
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with open_locked(projects_file().with_suffix(".lock")):
            load(main_checkout)  # refuses a damaged file
            document = tomlkit.parse(path.read_text(encoding="utf-8") if path.exists() else "")
            yield document
            temporary = path.with_suffix(".new")
            temporary.write_text(document.as_string(), encoding="utf-8")
            temporary.replace(path)
    except OSError as error:
        raise SettingsError(f"{path} cannot be written: {error.strerror}. Check its permissions") from None
