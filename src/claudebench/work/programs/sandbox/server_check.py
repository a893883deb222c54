"""Proves from inside a sandbox that the worker's server is no way out of it."""

from __future__ import annotations

import os
import subprocess
import sys
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import unquote, urlsplit

from claudebench.base.settings import load
from claudebench.client.address import find_own_server, parse_url
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.bubblewrap import PROBE_TIMEOUT_S, confine, python_environment
from claudebench.work.programs.sandbox.ports import reserve_ports
from claudebench.work.programs.sandbox.user_paths import hide_data_dir

PROBE = Path(__file__).resolve().with_name("server_probe.py")
NO_RESPONSE = "the server at {} does not respond; type: claudebench doctor"
PROBLEMS = {
    "open": (
        "accepts requests from the sandbox without a token, so a program could leave the sandbox through it. "
        "If it is an older version, type: claudebench restart\n"
        "If you reach it through a tunnel or in a container, set CLAUDEBENCH_TOKEN for the server and for this command"
    ),
    "open store": (
        "uses a store on TCP without a password, so a program in the sandbox could change all tasks. "
        "Set a password in the store and in redis_url, or let the store listen only on a Unix socket"
    ),
}


def require_closed_server(url: str) -> None:
    """Raise `SettingsError` with the remedy, unless the server refuses a sandbox's requests without a token.

    This also reserves the server's port, and the port to which the user's other programs connect by default. It
    hides the data directories of both.
    """
    reserve_ports(parse_url(server).port for server in (url, find_own_server()))
    hide_data_dir(load().data_dir)
    command = (os.path.realpath(sys.executable), "-P", "-S", str(PROBE), url)
    with confine(command, mount_everything(), Path("/"), python_environment()) as confined:
        try:
            probe = subprocess.run(  # noqa: S603
                confined.arguments,
                env=confined.environment,
                pass_fds=confined.descriptors,
                input="",
                text=True,
                capture_output=True,
                timeout=PROBE_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise SettingsError(NO_RESPONSE.format(url)) from None
    if probe.stdout != "closed":
        reason = probe.stderr.strip().rpartition("\n")[2]
        unreachable = f"is not available ({reason}); if it does not run, type: claudebench up --detach"
        raise SettingsError(f"the server at {url} {PROBLEMS.get(probe.stdout, unreachable)}")
    if data_dir := _ask_for_data_dir(url):
        hide_data_dir(Path(data_dir))


def _ask_for_data_dir(url: str) -> str:
    """Return the data directory of a server that this user runs on this machine, or ''."""
    parts = urlsplit(url)
    if parts.scheme != "http":
        return ""
    connection = HTTPConnection(parts.netloc.rpartition("@")[2], timeout=PROBE_TIMEOUT_S)
    try:
        connection.request("GET", f"{parts.path}/health?live")
        with connection.getresponse() as response:
            return unquote(response.getheader("claudebench-data-dir", ""))
    except (OSError, HTTPException):
        raise SettingsError(NO_RESPONSE.format(url)) from None
    finally:
        connection.close()


def mount_everything() -> list[str]:
    """Return options that make all files readable. Only our own code runs with them."""
    options = []
    for path in Path("/").iterdir():
        if path.name not in {"dev", "proc"} and os.access(path, os.X_OK):
            options += ["--ro-bind-try", str(path), str(path)]
    if PROBE.is_relative_to("/dev") or sys.base_prefix.startswith("/dev/"):
        options += ["--ro-bind", "/dev/shm", "/dev/shm"]  # noqa: S108 - an installation there
    return options
