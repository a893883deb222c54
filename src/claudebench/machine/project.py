"""A repository's merge queue settings: the target branch, and the setup and check commands.

The user's choices are in `projects.toml`, beside the user's settings, where the guard protects them from agents.
"""

from __future__ import annotations

import fcntl
from typing import TYPE_CHECKING, Annotated

import msgspec
import tomli

from claudebench.errors import SettingsError
from claudebench.machine.spelling import stored_path
from claudebench.machine.workspace import names_file

if TYPE_CHECKING:
    from pathlib import Path


class Project(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The user's settings for one repository.

    Args:
        target: the branch for which the work is meant, such as `main`.
        setup: the shell command that prepares a new worktree, or ''.
        check: the shell command that a change must pass, or ''.
        directory: the monorepo folder in which both commands run, such as `backend`; '' for the top directory.
        remote: the Git remote on which workers of several machines share the landing branch, or ''.
        timeout_s: the time limit for the setup command, and separately for the check.
        verified: whether the commands have passed, or the user chose to have no check. Earlier versions saved guesses.
        team_digest: identifies the commands in `claudebench.toml` that the user last confirmed or declined.
        sandbox: whether setup, agents, hooks and check run in a sandbox; None if the user has not been asked.
        sandbox_read: further paths that programs in the sandbox can read. Each is absolute, or starts with `~`.
        sandbox_write: further paths that they can read and write.
        sandbox_variables: the names of variables that they get although these hold secrets.
    """

    target: str
    setup: str = ""
    check: str = ""
    directory: str = ""
    remote: str = ""
    timeout_s: Annotated[float, msgspec.Meta(gt=0)] = 1800
    verified: bool = False
    team_digest: str = ""
    sandbox: bool | None = None
    sandbox_read: tuple[str, ...] = ()
    sandbox_write: tuple[str, ...] = ()
    sandbox_variables: tuple[str, ...] = ()


def projects_file() -> Path:
    """Return the path of `projects.toml`, which has a table for each main checkout."""
    return names_file().with_name("projects.toml")


def load(main_checkout: Path) -> Project | None:
    """Return what the user chose for a repository. Raises `SettingsError` if the file is damaged."""
    path = projects_file()
    try:
        table = tomli.loads(path.read_text(encoding="utf-8")).get(stored_path(str(main_checkout)))
        return msgspec.convert(table, Project | None)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError) as error:
        raise SettingsError(f"{path} cannot be used: {error}. Correct the file, or delete it") from None


def remember(main_checkout: Path, project: Project) -> None:
    """Save the choices for a repository, and keep the rest of the file with its comments. Raises `SettingsError`."""
    import tomlkit  # noqa: PLC0415 - slow to import

    chosen = {key: value for key, value in msgspec.structs.asdict(project).items() if value not in (None, ())}
    path = projects_file().resolve()  # it may be a link into a repository of dotfiles
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with projects_file().with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            load(main_checkout)  # refuses a damaged file
            document = tomlkit.parse(path.read_text(encoding="utf-8") if path.exists() else "")
            document.setdefault(stored_path(str(main_checkout)), {}).update(chosen)
            temporary = path.with_suffix(".new")
            temporary.write_text(document.as_string(), encoding="utf-8")
            temporary.replace(path)
    except OSError as error:
        raise SettingsError(f"{path} cannot be written: {error.strerror}. Check its permissions") from None
