"""The user who runs a command, and the working directory's workspace."""

from __future__ import annotations

import getpass
import os
import re
from contextlib import suppress
from functools import cache
from pathlib import PurePath
from typing import TYPE_CHECKING

from claudebench.cli.output import format_cell, print_note
from claudebench.client.address import find_current_workspace
from claudebench.errors import SettingsError, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Sequence

    from psutil import Process

SUPERVISOR = "claudebench/work/programs/supervisor.py"  # the parent of everything that a worker runs
AGENT_VARIABLES = ("CLAUDE_CODE_SESSION_ID", "CODEX_THREAD_ID", "COPILOT_CLI", "GEMINI_CLI", "OPENCODE")
INTERPRETER = re.compile(r"node(js)?|bun|deno|(ba|da|z)?sh|[Pp]ython\d*")


@cache
def current_workspace() -> str:
    """Return the workspace of the repository in the working directory, '' outside one; print notes about it once."""
    name, notes = find_current_workspace()
    for note in notes:
        print_note(f"claudebench: {format_cell(note)}")
    return name


def default_workspace() -> str:
    """Return the workspace that commands use without `--workspace`. Outside a repository, it is the server default."""
    if name := os.environ.get("CLAUDEBENCH_WORKSPACE") or current_workspace():
        return name
    from claudebench.base.settings import load

    return load().workspace


def worktree_prefix(workspace: str, agent_names: Sequence[str]) -> str:
    """Return the prefix for worktree names: '' in the repository's own workspace, and otherwise `WORKSPACE-`.

    Task ids repeat between workspaces, so their worktrees would collide. Only plain programs can work for another
    workspace; with coding agents, this raises SettingsError.
    """
    if workspace == current_workspace():
        return ""
    if agent_names:  # their hooks and tools do not read CLAUDEBENCH_WORKSPACE
        hint = f"to change it, type: claudebench init --workspace {workspace}"
        raise SettingsError(f"agents report to the workspace of their repository; {hint}")
    return f"{workspace or 'default'}-"


def author_name() -> str:
    """Return the author name for a comment or message that is written outside an agent session."""
    return "worker" if is_run_by_worker() else current_user_name()


def is_run_by_worker() -> bool:
    """Return whether a worker's program, setup, commit hook or check has started this process."""
    import psutil

    if os.environ.get("CLAUDEBENCH_TASK"):
        return True
    for process in psutil.Process().parents():
        with suppress(psutil.Error, OSError):
            is_supervisor = any(word.endswith(SUPERVISOR) for word in process.cmdline())
            if is_supervisor and os.getsid(process.pid) == process.pid:  # `lock run` stays in the user's session
                return True
    return False


def require_user() -> None:
    """Raise `Unauthorized` under a worker. Its programs can read the user's files, so this only prevents mistakes."""
    if is_run_by_worker():
        raise Unauthorized("only the user can do this, and not a worker's program, setup or check; ask the user")


def is_run_by_agent() -> bool:
    """Guess from variables and process names whether a coding agent has started this process."""
    return any(map(os.environ.get, AGENT_VARIABLES)) or bool(find_agent_processes())


def find_agent_processes() -> list[Process]:
    """Return the ancestors of this process that have the name of a coding agent, nearest first."""
    import psutil

    from claudebench.base.known_agents import KNOWN_AGENTS

    agents = {agent.program for agent in KNOWN_AGENTS.values()}
    found = []
    for process in psutil.Process().parents():
        with suppress(psutil.Error, OSError):
            names = [PurePath(word).stem for word in process.cmdline()[:2]]
            if names and INTERPRETER.fullmatch(names[0]):  # but `su claude` is no agent
                del names[0]
            if names and names[0] in agents:
                found.append(process)
    return found


def current_user_name() -> str:
    """Return the user's login name, converted to a valid instance name."""
    from claudebench.base.identity import RESERVED_NAMES

    name = re.sub(r"[^a-z0-9]+", "-", getpass.getuser().lower()).strip("-")[:32]
    return name if name and name not in RESERVED_NAMES else "person"
