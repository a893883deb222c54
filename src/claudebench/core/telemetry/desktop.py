"""Shows a notification on this machine's desktop."""

from __future__ import annotations

import asyncio
import html
import sys
from asyncio.subprocess import DEVNULL, PIPE

from claudebench.core.telemetry.throttled_log import ThrottledLog

SHOWN_WITHIN_S = 10.0
ERROR_SHOWN = 300  # characters
APPLE_SCRIPT = (
    "on run argv",
    "display notification (item 2 of argv) with title (item 1 of argv)",
    "end run",
)
_warn = ThrottledLog.to_log("warning")


async def show_notification(title: str, text: str) -> None:
    """Show a notification on the desktop. If this fails, log how to correct it."""
    if sys.platform == "darwin":
        script = (part for line in APPLE_SCRIPT for part in ("-e", line))
        command = ("osascript", *script, title, text)
    else:
        command = ("notify-send", "--app-name=ClaudeBench", "--", title, html.escape(text, quote=False))
    try:
        process = await asyncio.create_subprocess_exec(*command, stdin=DEVNULL, stdout=DEVNULL, stderr=PIPE)
        async with asyncio.timeout(SHOWN_WITHIN_S):
            _, errors = await process.communicate()
    except TimeoutError:
        process.kill()
        _warn("cannot show notifications: the desktop does not reply")
    except OSError:
        _warn(f"cannot show notifications: install {command[0]}, or set notify to off")
    else:
        if process.returncode:
            _warn("cannot show notifications", error=errors.decode(errors="replace").strip()[:ERROR_SHOWN])
