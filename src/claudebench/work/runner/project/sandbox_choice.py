"""Decides whether a repository's programs run in the sandbox, before any of them starts."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from claudebench.base.machine.project import load_sandbox_settings, projects_file, remember_sandbox
from claudebench.errors import SettingsError
from claudebench.work.git.command import GitError
from claudebench.work.programs.sandbox.bubblewrap import find_sandbox_problem
from claudebench.work.programs.sandbox.user_paths import read_user_mounts
from claudebench.work.worktrees.checkout import open_checkout

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.base.machine.project import SandboxSettings
    from claudebench.work.runner.project.dialogue import ProjectDialogue

OFFER = (
    "Run the setup, the agents and the check in a sandbox? "
    "They can then change only their worktree, and cannot read your keys."
)
SANDBOX_ON = "sandbox on: programs can write only their worktree · the network stays open"
SANDBOX_OFF = "sandbox off: programs run with all your files and rights"


def choose_sandbox(main_checkout: Path, dialogue: ProjectDialogue, *, option: bool | None) -> bool | None:
    """Return whether to use the sandbox, and save a new choice. None means that the user could not be asked.

    Raises:
        SettingsError: the sandbox is chosen, and cannot start.
    """
    settings = load_sandbox_settings(main_checkout)
    is_on = settings.sandbox if option is None else option
    if is_on is None:
        if not dialogue.is_interactive or find_sandbox_problem():
            return None
        is_on = dialogue.confirm(OFFER, default=True)
    if is_on:
        require_sandbox(settings, main_checkout)
    if is_on != settings.sandbox:
        remember_sandbox(main_checkout, is_on=is_on)
    return is_on


async def is_sandbox_chosen(directory: Path) -> bool:
    """Return whether a directory is in a repository for which the user has switched the sandbox on."""
    if not projects_file().exists():
        return False
    try:
        checkout = await open_checkout(directory)
    except (SettingsError, GitError):
        return False
    return bool(load_sandbox_settings(checkout.main).sandbox)


def require_sandbox(settings: SandboxSettings, main_checkout: Path) -> None:
    """Raise `SettingsError` with the remedy, unless a sandbox can start with these settings."""
    if problem := find_sandbox_problem():
        raise SettingsError(f"the sandbox cannot start (`claudebench work --no-sandbox` switches it off): {problem}")
    read_user_mounts(settings, main_checkout)


def describe_sandbox(*, is_on: bool) -> str:
    """Return the line that says whether a run is sandboxed."""
    if is_on:
        return SANDBOX_ON
    if os.uname().sysname != "Linux":
        return SANDBOX_OFF
    return f"{SANDBOX_OFF} · switch it on with --sandbox"
