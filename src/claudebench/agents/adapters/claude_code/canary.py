"""The session in which `claudebench doctor` tests the guard in Claude Code."""

from __future__ import annotations

import json
from pathlib import Path

from claudebench.agents.adapters.claude_code.settings import user_servers, user_settings
from claudebench.agents.setup.canary import CanarySession
from claudebench.agents.setup.json_settings import our_entries, read_object
from claudebench.agents.setup.settings_files import decode, read_setting

SWITCHES = ("disableAllHooks", "allowedHttpHookUrls")


def session(home: Path, model_url: str) -> CanarySession:
    """Return a test session that has our hooks and MCP server from the user's `home`, and the model at `model_url`.

    It also copies the settings that can block hooks, so that the test fails if they would block a real session's.
    """
    hooks = read_object(decode(user_settings(home).read_bytes()))
    servers = read_object(decode(user_servers(home).read_bytes()))
    files = (Path(".claude/settings.local.json"), Path(".claude/settings.json"), user_settings(home))
    # Only the sandbox's effect on the hooks is tested. The commands run outside it, so that no file rule fails them.
    sandbox = {
        "enabled": read_setting(files, "sandbox", "enabled") is True,
        "excludedCommands": ["touch *"],
        "network": read_setting([user_settings(home)], "sandbox", "network") or {},
    }
    return CanarySession(
        settings={
            ".claude/settings.json": json.dumps({**our_entries(hooks, *SWITCHES), "sandbox": sandbox}),
            ".claude.json": json.dumps({**our_entries(servers), "hasCompletedOnboarding": True}),
        },
        files={},
        arguments=["-p", "check", "--max-turns", "5", "--allowedTools", "Bash"],
        variables={
            "ANTHROPIC_BASE_URL": model_url,
            "ANTHROPIC_API_KEY": "none",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "CLAUDE_CODE_MAX_RETRIES": "0",
            "DISABLE_AUTOUPDATER": "1",
            "DISABLE_TELEMETRY": "1",
        },
        shell_tool=("Bash", "command"),
        list_tasks="mcp__claudebench__list_tasks",
    )
