"""Finds the services on this machine that the user's variables name, such as a test database."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.allowed_hosts import can_be_opened
from claudebench.work.programs.sandbox.configured_hosts import find_configured_access
from claudebench.work.programs.sandbox.network.destinations import USUAL_PORTS, entry_of_url, is_loopback_host
from claudebench.work.programs.sandbox.network.rules import parse_valid_entries
from claudebench.work.programs.sandbox.server_route import current_route
from claudebench.work.programs.sandbox.variables import drop_secrets

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.base.machine.project import SandboxSettings

WORKER_VARIABLES = ("CLAUDEBENCH_", "GITEA_URL", "GH_HOST")  # they name services for the worker, which runs outside


def find_variable_ports(
    environment: Mapping[str, str], settings: SandboxSettings, agent_hosts: Sequence[str]
) -> dict[str, str]:
    """Return the loopback entries that are closed and that the user can open, each with a variable that names it."""
    variables = drop_secrets(environment, settings.sandbox_variables)
    registries = find_configured_access(environment, ()).hosts
    open_entries = parse_valid_entries([*settings.sandbox_hosts, *registries, *agent_hosts])
    route = current_route()
    closed = route.closed if route else ()
    ports: dict[str, str] = {}
    for name in sorted(variables):
        if name.startswith(WORKER_VARIABLES) or name.lower().endswith("_proxy"):
            continue
        for address in parse_valid_entries([_read_address(name, variables)]):
            is_open = any(entry.covers(address) for entry in open_entries)
            if is_loopback_host(address.host) and not is_open and address not in closed and can_be_opened(address):
                ports.setdefault(str(address), name)
    return ports


def _read_address(name: str, variables: Mapping[str, str]) -> str:
    """Return what may be an entry: a URL's server, a pair such as `PGHOST` and `PGPORT`, or the value itself."""
    value = variables[name]
    if "://" in value:
        return entry_of_url(value)
    # `HOST` and `PORT` alone are where the project's own server listens.
    if name.endswith("HOST") and name != "HOST":
        usual_port = USUAL_PORTS["postgres"] if name == "PGHOST" else None
        if port := variables.get(name.removesuffix("HOST") + "PORT", usual_port):
            return f"{value}:{port}"
    return value
