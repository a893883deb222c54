"""Makes Claude Code report the changes that others make to the files of its session.

Claude Code watches the files that the replies to SessionStart and FileChanged name. A session therefore watches one
file of the server: the list of its edited files. When this list grows, Claude Code sends FileChanged, and the server's
reply names all the files to watch.
"""

from __future__ import annotations

import hashlib
from threading import Lock
from time import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.agents.protocol.adapter import Json

EVENTS = frozenset({"SessionStart", "FileChanged", "SessionEnd"})
EDITING_TOOLS = {"Edit": "file_path", "Write": "file_path", "NotebookEdit": "notebook_path"}
FILES_MAX = 1_000  # in one session's list
LISTED_MAX = 10_000  # entries in the cache of listed files
KEPT_S = 7 * 86_400  # after this time, the list of a killed session is deleted


class FileWatches:
    """The lists of edited files, one for each session on this machine. They are stored in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._writing = Lock()
        self._listed: set[tuple[str, str]] = set()  # a cache of the (session, path) pairs that are already on disk

    def concerns(self, event: Json) -> bool:
        """Whether an event can read or change a list. Most tool calls do not, and need no access to the disk."""
        if event["hook_event_name"] != "PostToolUse":
            return event["hook_event_name"] in EVENTS
        path = _edited_file(event)
        return path != "" and (str(event.get("session_id")), path) not in self._listed

    def add_watched_files(self, event: Json, reply: Json) -> Json:
        """Return the reply to an event with the files to watch. Blocks while it reads and writes the list."""
        try:
            return self._add_watched_files(event, reply)
        except (OSError, UnicodeError):  # such as a full disk; Claude Code then reports fewer changes
            return reply

    def _add_watched_files(self, event: Json, reply: Json) -> Json:
        """Create, extend or delete the session's list as the event requires, and return the reply."""
        name = event["hook_event_name"]
        file = self._list_of(event)
        if name in {"SessionStart", "SessionEnd"} or len(self._listed) >= LISTED_MAX:  # lists are emptied
            self._listed.clear()
        if name == "SessionStart":
            self._delete_old()
            self._folder.mkdir(mode=0o700, exist_ok=True)
            file.touch()  # Claude Code does not notice a list in a folder that it has not seen
            return _watch(name, [str(file)], reply)
        if name == "FileChanged" and event.get("file_path") == str(file):
            return _watch(name, [str(file), *_read(file)], reply)
        if name == "SessionEnd":
            file.unlink(missing_ok=True)
        elif path := _edited_file(event):
            self._add(file, path)
            self._listed.add((str(event.get("session_id")), path))
        return reply

    def _list_of(self, event: Json) -> Path:
        """Return the file that lists the paths which the event's session has edited."""
        return self._folder / hashlib.sha256(str(event.get("session_id")).encode()).hexdigest()[:32]

    def _add(self, file: Path, path: str) -> None:
        with self._writing:
            paths = _read(file)
            if path not in paths and len(paths) < FILES_MAX:
                file.write_text("\n".join([*paths, path]), encoding="utf-8")

    def _delete_old(self) -> None:
        for file in self._folder.glob("*"):
            if file.stat().st_mtime < time() - KEPT_S:
                file.unlink(missing_ok=True)


def _edited_file(event: Json) -> str:
    """Return the path that a tool call has edited, or '' if there is none that fits into a list."""
    field = EDITING_TOOLS.get(str(event.get("tool_name")))
    fields = event.get("tool_input")
    path = fields.get(field) if field and isinstance(fields, dict) else None
    return path if isinstance(path, str) and "\n" not in path else ""


def _read(file: Path) -> list[str]:
    text = file.read_text(encoding="utf-8") if file.exists() else ""
    return text.split("\n") if text else []


def _watch(name: str, paths: list[str], reply: Json) -> Json:
    """Return the reply to the hook event `name`, with the paths that Claude Code should watch."""
    output = reply.get("hookSpecificOutput", {"hookEventName": name})
    return {**reply, "hookSpecificOutput": {**output, "watchPaths": paths}}
