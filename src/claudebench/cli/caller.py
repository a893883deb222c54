"""Who runs a command, and where: the agent session or the person, and the workspace of the working directory."""

from __future__ import annotations

import getpass
import os
import re
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from claudebench.cli.output import format_cell, print_note
from claudebench.client.address import find_current_workspace
from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from claudebench.cli.client import Client

SESSION_VARIABLE = "CLAUDE_CODE_SESSION_ID"
PIDS_MAX = 8


@cache
def current_workspace() -> str:
    """Return the workspace of the repository in the working directory, '' outside one; print notes about it once."""
    name, notes = find_current_workspace()
    for note in notes:
        print_note(f"claudebench: {format_cell(note)}")
    return name


def default_workspace() -> str:
    """Return the workspace of commands without `--workspace`: outside a repository, the default of the server."""
    if name := os.environ.get("CLAUDEBENCH_WORKSPACE") or current_workspace():
        return name
    from claudebench.settings import load

    return load().workspace


def call_in_session(client: Client, method: str, metadata: dict[str, str], params: dict[str, Any]) -> Any:
    """Run a command for the agent session around this process. Without one, the person gets a session of their own."""
    client.add_headers(_agent_headers())
    try:
        return client.call(method, metadata, **params)
    except InvalidParams as error:
        if error.data.get("reason") != "session":
            raise
    client.add_headers(_person_headers(client.workspace))
    return client.call(method, metadata, **params)


def _agent_headers() -> dict[str, str]:
    import psutil

    ancestors = psutil.Process().parents()[:PIDS_MAX]
    headers = {"Claudebench-Pids": " ".join(str(each.pid) for each in ancestors), "Claudebench-Cwd": _directory()}
    if session := os.environ.get(SESSION_VARIABLE):
        headers |= {"Claudebench-Session": quote(session), "Claudebench-Agent": "claude-code"}
    return headers


def person_name() -> str:
    """Return the name of the user, in a form that an instance can have."""
    return re.sub(r"[^a-z0-9]+", "-", getpass.getuser().lower()).strip("-")[:32] or "person"


def _person_headers(workspace: str) -> dict[str, str]:
    # A session belongs to one workspace, but a person works in several.
    return {
        "Claudebench-Session": quote(f"{getpass.getuser()}@{os.uname().nodename} {workspace}".rstrip()),
        "Claudebench-Agent": person_name(),
        "Claudebench-Pids": "",
    }


def _directory() -> str:
    try:
        return quote(str(Path.cwd()))
    except FileNotFoundError:  # the working directory was deleted
        return ""
