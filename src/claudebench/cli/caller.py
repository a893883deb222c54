"""The person who runs a command, and the workspace of the working directory."""

from __future__ import annotations

import getpass
import os
import re
from functools import cache

from claudebench.cli.output import format_cell, print_note
from claudebench.client.address import find_current_workspace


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


def author_name() -> str:
    """Return who writes a text outside an agent session. The program of a worker must not pass for the person."""
    return "worker" if os.environ.get("CLAUDEBENCH_TASK") else person_name()


def person_name() -> str:
    """Return the name of the user, in a form that an instance can have."""
    from claudebench.identity import RESERVED_NAMES

    name = re.sub(r"[^a-z0-9]+", "-", getpass.getuser().lower()).strip("-")[:32]
    return name if name and name not in RESERVED_NAMES else "person"
