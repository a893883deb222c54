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
    """Return '' for a file of claudebench, so that it is deleted."""
    return "" if any(mark in text for mark in MARKS) else text


def systemd_unit(command: Sequence[str]) -> str:
    return _UNIT_TEXT.format(command=" ".join(map(_quote, command)))


def launchd_agent(command: Sequence[str], log: Path) -> str:
    """Return a property list. Errors of the start go to the same log."""
    facts = {
        "Label": LABEL,
        "ProgramArguments": list(command),
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "StandardErrorPath": str(log),
    }
    return plistlib.dumps(facts).decode()


def enable() -> str:
    """Start the server at each login from now on. Return why this is not possible, or ''."""
    if sys.platform == "darwin":  # a login starts all agents whose files exist
        return ""
    return _run(*SYSTEMCTL, "daemon-reload") or _run(*SYSTEMCTL, "enable", UNIT)


def disable() -> None:
    """No longer start the server at login. Call this before the file is removed."""
    if sys.platform != "darwin":
        _run(*SYSTEMCTL, "disable", UNIT)


def find_pid() -> int | None:
    """Return the process that the service runs now."""
    query = ("launchctl", "list", LABEL) if sys.platform == "darwin" else (*SYSTEMCTL, "show", "-p", "MainPID", UNIT)
    with suppress(OSError, subprocess.TimeoutExpired):
        done = subprocess.run(query, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)  # noqa: S603
        if found := re.search(r'PID"? ?= ?([1-9]\d*)', done.stdout):
            return int(found[1])
    return None


def start() -> None:
    """Start the service now; the server is ready later."""
    if sys.platform == "darwin":
        _run("launchctl", "kickstart", "-k", f"gui/{os.getuid()}/{LABEL}")
    else:
        _run(*SYSTEMCTL, "restart", UNIT)  # `start` does nothing while the former process ends


def _run(*command: str) -> str:
    """Return the last line of the errors of a command, '' if it succeeded."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)  # noqa: S603
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    return (done.stderr.strip().splitlines() or ["it failed"])[-1] if done.returncode else ""


def _quote(word: str) -> str:
    """Quote a word for systemd, which replaces `%x` even in quotes. The colon before the command keeps `$x`."""
    if re.fullmatch(r"[\w/.=+-]+", word):
        return word
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'
