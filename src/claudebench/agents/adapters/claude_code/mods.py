"""Finds the mods that can overrule the guard. A mod is a plugin with code that runs inside Claude Code.

Claude Code lists its plugins and the events that their code handles, without running that code. Measured with 2.1.358:
a handler of `tool.check` or `classic.PreToolUse` turns a denial into a permission, and a handler of `tool.call` can
carry out the call itself.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path

TIMEOUT_S = 30
_DECIDING_HANDLER = re.compile(r'"pattern":\s*"(tool\.(check|call|\*)|classic\.(PreToolUse|PermissionRequest|\*)|[*!])')
_MAY_NAME_CODE = {"hooks/hooks.json": b'"modules"', ".claude-plugin/plugin.json": b'"hooks"'}
"""A plugin can have code only if one of these files contains its key."""


def find_overruling_mods(program: str) -> list[str]:
    """Return the ids of the mods that are enabled in the working directory and can overrule the guard.

    Raises:
        OSError, ValueError: the client does not list its plugins.
    """
    plugins = json.loads(run_claude(program, "plugin", "list", "--json"))
    folders = {}
    for plugin in plugins:
        if plugin["enabled"]:
            # A plugin of a local marketplace is loaded from there, not from its installed copy.
            folders[plugin["id"]] = plugin.get("readFromFolder") or plugin.get("installPath")
    return [name for name, folder in folders.items() if folder and _can_overrule(program, Path(folder))]


def _can_overrule(program: str, folder: Path) -> bool:
    """Whether the plugin in `folder` handles an event that decides on tool calls."""
    may_have_code = any(
        (folder / name).is_file() and key in (folder / name).read_bytes() for name, key in _MAY_NAME_CODE.items()
    )
    if not may_have_code:
        return False  # saves a start of the client for most plugins
    manifest = folder / ".claude-plugin/plugin.json"  # the folder can also be a marketplace
    report = run_claude(program, "plugin", "validate", str(manifest if manifest.exists() else folder), "--json")
    return _DECIDING_HANDLER.search(report) is not None


def run_claude(*command: str) -> str:
    """Return the output of a subcommand of Claude Code. Raises OSError if it does not start or end."""
    environment = {**os.environ, "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
    try:
        process = subprocess.run(  # noqa: S603 - the user's own program
            command, env=environment, input="", capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"`{' '.join(command)}` did not end within {TIMEOUT_S} s") from None
    return process.stdout
