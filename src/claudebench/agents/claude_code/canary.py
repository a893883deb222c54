"""The session in which `claudebench doctor` tests the guard in Claude Code."""

from __future__ import annotations

import json
from pathlib import Path

from claudebench.agents.canary import CanarySession
from claudebench.agents.claude_code.settings import user_servers, user_settings
from claudebench.agents.setup.json_settings import our_entries, read_object
from claudebench.agents.setup.settings_files import decode, read_setting

SWITCHES = ("disableAllHooks", "allowedHttpHookUrls")


def session(home: Path, model_url: str) -> CanarySession:
    hooks, servers = (read_object(decode(file.read_bytes())) for file in (user_settings(home), user_servers(home)))
    files = (Path(".claude/settings.local.json"), Path(".claude/settings.json"), user_settings(home))
    # Only its effect on the hooks is tried. Commands stay outside, where no rule for files can fail them.
    sandbox = {"enabled": read_setting(files, "sandbox", "enabled") is True, "excludedCommands": ["touch *"]}
    sandbox["network"] = read_setting(files[-1:], "sandbox", "network") or {}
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
