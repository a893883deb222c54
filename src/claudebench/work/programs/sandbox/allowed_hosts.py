"""Checks and saves the entries with which the user opens hosts and ports to a repository's sandboxes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.base.machine.project import SandboxList, add_sandbox_entries, projects_file
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.network.destinations import (
    Destination,
    list_spellings,
    parse_entry,
    resolve_host,
)
from claudebench.work.programs.sandbox.server_route import list_closed_addresses

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from claudebench.base.machine.project import SandboxSettings


def allow_hosts(main_checkout: Path, entries: Iterable[str]) -> list[str]:
    """Add entries to a repository's `sandbox_hosts`, and return them as they are saved.

    Raises:
        SettingsError: one of them is invalid or cannot be opened. Then none is saved.
    """
    try:
        saved = [str(_parse_open_entry(entry)) for entry in entries]
    except ValueError as error:
        raise SettingsError(str(error)) from None
    add_sandbox_entries(main_checkout, SandboxList.HOSTS, saved)
    return saved


def require_valid_hosts(settings: SandboxSettings) -> None:
    """Raise `SettingsError` if the user has written an entry that `allow_hosts` would refuse."""
    try:
        for entry in settings.sandbox_hosts:
            _parse_open_entry(entry)
    except ValueError as error:
        raise SettingsError(f"sandbox_hosts in {projects_file()} cannot be used: {error}") from None


def can_be_opened(entry: Destination) -> bool:
    """Return False for the store's address, and for the port at which a server takes its user's requests."""
    closed = list_closed_addresses()
    if not any(address.port in entry.ports for address in closed):  # most entries need no lookup
        return True
    return closed.isdisjoint(list_spellings(entry, resolve_host(entry.host) or ()))


def _parse_open_entry(text: str) -> Destination:
    entry = parse_entry(text)
    if not can_be_opened(entry):
        raise ValueError(
            f"{entry} is the address of ClaudeBench's store or server, through which a program could leave the "
            "sandbox. Give your tests a service on another port"
        )
    return entry
