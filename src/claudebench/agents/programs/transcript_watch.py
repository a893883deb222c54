"""Reports the model requests that Codex makes between its hooks.

Codex waits for a long command by polling it. Each poll is a request with the whole conversation, and runs no hook.
"""

from __future__ import annotations

import os
from time import sleep

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

USAGE_EVENT = "Usage"  # our own hook event, which only makes the server count
CHECK_EVERY_S = 2.0
TOOL_EVENTS = ("PreToolUse", "PermissionRequest", "PostToolUse")
SESSION_FIELDS = ("session_id", "agent_id", "cwd", "transcript_path")


class TranscriptWatch:
    """Calls `send` with a usage event whenever the transcript has grown during a turn, and no hook has run."""

    def __init__(self, send: Callable[[dict[str, object]], object]) -> None:
        self._send = send
        self._session: dict[str, object] = {}  # empty outside a turn; each hook replaces the object

    def note_hook(self, event: dict[str, object]) -> None:
        is_in_turn = event.get("hook_event_name") in TOOL_EVENTS
        self._session = {name: event[name] for name in SESSION_FIELDS if is_in_turn and name in event}

    def run(self) -> None:
        """Watch until the process ends."""
        reported_size = 0
        while True:
            session = self._session
            sleep(CHECK_EVERY_S)
            has_hook_run = session is not self._session
            if has_hook_run or not session:
                continue
            size = _read_size(str(session.get("transcript_path")))
            if size != reported_size:
                reported_size = size
                self._send({"hook_event_name": USAGE_EVENT, **session})


def _read_size(path: str) -> int:
    try:
        return os.path.getsize(path)  # noqa: PTH202 - pathlib is slow to import
    except (OSError, ValueError):
        return 0
