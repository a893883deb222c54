"""Applies the user's answer about the sandbox, or the default, before any of a repository's programs starts."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.machine.project import (
    SandboxNetwork,
    load,
    load_sandbox_settings,
    projects_file,
    remember_sandbox,
)
from claudebench.errors import SettingsError
from claudebench.work.git.command import GitError
from claudebench.work.programs.sandbox.allowed_hosts import require_valid_hosts
from claudebench.work.programs.sandbox.bubblewrap import find_sandbox_problem
from claudebench.work.programs.sandbox.default import keep_default, with_default
from claudebench.work.programs.sandbox.user_paths import read_user_mounts
from claudebench.work.worktrees.checkout import open_checkout

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.base.machine.project import SandboxSettings
    from claudebench.work.runner.project.dialogue import ProjectDialogue

SANDBOX_OFF = "sandbox off: programs run with all your files and rights"
HOW_TO_LEAVE = "to work without the sandbox, with all your files and rights, type: claudebench work --no-sandbox"
WITHOUT_SANDBOX = (
    "Without the sandbox, agents and what they have written run with all your files and rights, and reach every host. "
    "They share your ports, so a check can test your development server instead of the change. "
    "A yes is saved until you pass --sandbox."
)
LEAVE = "Continue without the sandbox?"


def choose_sandbox(
    main_checkout: Path, dialogue: ProjectDialogue, *, option: bool | None, takes_issues: bool = False
) -> SandboxSettings:
    """Save what `--sandbox`, `--no-sandbox`, `--issues` or the default decides, and return the settings for this run.

    Raises:
        SettingsError: the sandbox is on, and cannot start.
    """
    saved = load_sandbox_settings(main_checkout)
    if option is None and takes_issues and saved.sandbox is not False and _is_linux():
        option = True  # strangers' text reaches the agents, and stays in the backlog
    if option is not None:
        if option:
            require_sandbox(saved, main_checkout)
        if option != saved.sandbox or saved.sandbox_by_default:
            remember_sandbox(main_checkout, is_on=option)
    elif saved.sandbox:
        if problem := find_sandbox_problem():
            leave_sandbox(main_checkout, dialogue, f"the sandbox cannot start: {problem}")
        else:
            _require_valid_lists(saved, main_checkout)
    elif with_default(saved).sandbox:
        _require_valid_lists(saved, main_checkout)
        keep_default(main_checkout)
    settings = load_sandbox_settings(main_checkout)
    if takes_issues and settings.sandbox_network is None:  # `NetworkChoice` saves this before any agent starts
        return replace(settings, sandbox_network=SandboxNetwork.LISTED)
    return settings


def may_offer_to_leave(main_checkout: Path, dialogue: ProjectDialogue) -> bool:
    """Return whether the sandbox is on only by default, and somebody can answer a question."""
    return dialogue.is_interactive and load_sandbox_settings(main_checkout).sandbox_by_default


def leave_sandbox(main_checkout: Path, dialogue: ProjectDialogue, problem: str) -> None:
    """Switch the sandbox off because of a problem that exists only inside it, if the user agrees.

    Raises:
        SettingsError: the user has asked for the sandbox, keeps it, or has no terminal.
    """
    if not may_offer_to_leave(main_checkout, dialogue):
        raise SettingsError(f"{problem} · {HOW_TO_LEAVE}")
    dialogue.show(problem)
    offer_to_leave(main_checkout, dialogue)


def offer_to_leave(main_checkout: Path, dialogue: ProjectDialogue) -> None:
    """Ask whether to switch the sandbox off, and save a yes. A no raises `SettingsError`."""
    dialogue.show(WITHOUT_SANDBOX)
    if not dialogue.confirm(LEAVE, default=False):
        raise SettingsError("the sandbox stays on. Remove the cause, and start again")
    remember_sandbox(main_checkout, is_on=False)


async def is_work_sandboxed(directory: Path) -> bool:
    """Return whether a directory is in a repository where `claudebench work` has run, and uses the sandbox."""
    if not projects_file().exists():
        return False
    try:
        checkout = await open_checkout(directory)
    except (SettingsError, GitError):
        return False
    project = load(checkout.main)
    settings = with_default(project) if project else load_sandbox_settings(checkout.main)
    return bool(settings.sandbox)


def require_sandbox(settings: SandboxSettings, main_checkout: Path, advice: str = HOW_TO_LEAVE) -> None:
    """Raise `SettingsError` with the remedy, unless a sandbox can start with these settings."""
    if problem := find_sandbox_problem():
        raise SettingsError(f"the sandbox cannot start: {problem} · {advice}")
    _require_valid_lists(settings, main_checkout)


def describe_sandbox(settings: SandboxSettings) -> str:
    """Return the line that states whether a run is sandboxed, and otherwise how to get the sandbox."""
    if settings.sandbox:
        hosts = "only the listed hosts" if settings.sandbox_network is SandboxNetwork.LISTED else "every public host"
        return f"sandbox on: programs can write only their worktree · own ports · {hosts}"
    if not _is_linux():
        return SANDBOX_OFF
    problem = find_sandbox_problem() if settings.sandbox is None else None
    return f"{SANDBOX_OFF} · {problem or 'switch it on with --sandbox'}"


def _require_valid_lists(settings: SandboxSettings, main_checkout: Path) -> None:
    read_user_mounts(settings, main_checkout)
    require_valid_hosts(settings)


def _is_linux() -> bool:
    return os.uname().sysname == "Linux"
