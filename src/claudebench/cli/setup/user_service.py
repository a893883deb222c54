"""Starts the server when the user logs in: a systemd user unit on Linux, a launchd agent on macOS."""

from __future__ import annotations

import os
import plistlib
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.setup.server_link import lasting_python
from claudebench.agents.setup.settings_files import SettingsFile

if TYPE_CHECKING:
    from collections.abc import Sequence

UNIT = "claudebench.service"
LABEL = "io.claudebench.server"
SYSTEMCTL = ("systemctl", "--user")
TIMEOUT_S = 30.0
# Text that identifies a service file as one that ClaudeBench wrote. Installed files have it, so do not reword it.
MARKS = ("Description=ClaudeBench, the server of the coding agents\n", f"<string>{LABEL}</string>")
_UNIT_TEXT = """\
[Unit]
Description=ClaudeBench, the server of the coding agents

[Service]
ExecStart=:{command}
Restart=on-failure

[Install]
WantedBy=default.target
"""


def service_file(home: Path, log: Path) -> SettingsFile:
    """Return the file that describes the service."""
    command = (lasting_python(), "-P", "-m", "claudebench", "up", "--log-file", str(log))
    if sys.platform == "darwin":
        text = launchd_agent(command, log)
        path = home / "Library" / "LaunchAgents" / f"{LABEL}.plist"
    else:
        text = systemd_unit(command)
        path = Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config") / "systemd" / "user" / UNIT
    return SettingsFile(path, add=lambda _: text, remove=_remove)


def _remove(text: str) -> str:
    """Return a service file's content after uninstalling: '' (which deletes it) if ClaudeBench wrote it."""
    return "" if any(mark in text for mark in MARKS) else text


def systemd_unit(command: Sequence[str]) -> str:
    return _UNIT_TEXT.format(command=" ".join(map(_quote, command)))


def launchd_agent(command: Sequence[str], log: Path) -> str:
    """Return the property list of a launchd agent that runs `command` at login and sends its stderr to `log`."""
    properties = {
        "Label": LABEL,
        "ProgramArguments": list(command),
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "StandardErrorPath": str(log),
    }
    return plistlib.dumps(properties).decode()


def enable() -> str:
    """Start the server at each login from now on. Return why this is not possible, or ''."""
    if sys.platform == "darwin":  # a login starts all agents whose files exist
        return ""
    if problem := _run(*SYSTEMCTL, "daemon-reload"):
        return problem
    return _run(*SYSTEMCTL, "enable", UNIT)


def disable() -> None:
    """No longer start the server at login. Call this before the file is removed."""
    if sys.platform != "darwin":
        _run(*SYSTEMCTL, "disable", UNIT)


def find_pid() -> int | None:
    """Return the id of the service's process, or None if it is not running."""
    query = ("launchctl", "list", LABEL) if sys.platform == "darwin" else (*SYSTEMCTL, "show", "-p", "MainPID", UNIT)
    with suppress(OSError, subprocess.TimeoutExpired):
        result = subprocess.run(query, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)  # noqa: S603
        if match := re.search(r'PID"? ?= ?([1-9]\d*)', result.stdout):
            return int(match[1])
    return None


def start() -> None:
    """Start the service now; the server is ready later."""
    if sys.platform == "darwin":
        _run("launchctl", "kickstart", "-k", f"gui/{os.getuid()}/{LABEL}")
    else:
        _run(*SYSTEMCTL, "restart", UNIT)  # `start` does nothing while the former process ends


def _run(*command: str) -> str:
    """Run a command. Return '' if it succeeds, or else the last line of its error output."""
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)  # noqa: S603
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if result.returncode == 0:
        return ""
    error_lines = result.stderr.strip().splitlines()
    return error_lines[-1] if error_lines else "it failed"


def _quote(word: str) -> str:
    """Quote a word for systemd, which replaces `%x` even in quotes. The colon before the command keeps `$x`."""
    if re.fullmatch(r"[\w/.=+-]+", word):
        return word
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'
