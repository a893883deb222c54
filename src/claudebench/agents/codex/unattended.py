"""Codex 0.177 in a worker. Only its transcript has the cause of an error in a field."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import tomli

from claudebench.agents.codex.settings import AGENT, CONFIG, HOOKS_TRUSTED
from claudebench.agents.preset import Preset, describe_call
from claudebench.agents.setup.settings_files import decode, user_folder
from claudebench.worker.programs.program import Launch

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.preset import Json
    from claudebench.worker.programs.program import Assignment, Ending

UNCONFINED = "danger-full-access"
TAIL_BYTES = 65_536
MENTIONS_MAX = 500
USED_UP = 100  # percent
_MENTION = re.compile(r"\$([\w:-]{1,100})", re.ASCII)
_SESSION = re.compile(r"(?m)^session id: ([\w-]+)$")  # without --json


class CodexPreset(Preset):
    switches = r"(-c|--config)[= ]\S*(hooks|claudebench)|--disable[= ]\S*hooks|--ignore-user-config"

    def options(self, program: str) -> list[str]:  # noqa: ARG002 - part of the interface
        """Keep the sandbox, unless the user has switched it off. Tests need the network and the caches of tools."""
        cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
        sandbox = ["--sandbox=workspace-write", "--config=sandbox_workspace_write.network_access=true"]
        sandbox.append(f"--add-dir={cache}")
        with suppress(OSError, ValueError):
            config = tomli.loads(decode((user_folder(AGENT, Path.home()) / CONFIG).read_bytes()))
            sandbox = [] if config.get("sandbox_mode") == UNCONFINED else sandbox
        return ["exec", "--json", "--skip-git-repo-check", "--config=approval_policy=never", HOOKS_TRUSTED, *sandbox]

    def launch(self, command: Sequence[str], assignment: Assignment) -> Launch:
        resume = ["resume", "--", assignment.conversation] if assignment.conversation else []
        return Launch([*command, *_without_skills(assignment.prompt), *resume, "-"], assignment.prompt.encode(), {})

    def launch_own(self, launch: Launch, command: Sequence[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        words = list(launch.command)
        if start := next((index + 1 for index, word in enumerate(command) if word in ("exec", "e")), 0):
            words[start:start] = _without_skills(launch.stdin.decode())
        return launch._replace(command=words)

    def read(self, event: Json, ending: Ending) -> str | None:
        match event["type"], event.get("item"):
            case "thread.started", _:
                ending.conversation = event["thread_id"]
            case "turn.failed", _:
                ending.error = event["error"]["message"]
                return ending.error
            case "item.completed", {"type": "agent_message", "text": str(text)}:
                ending.answer = text
                return text
            case "item.started", {"type": "command_execution"} as item:
                return describe_call("shell", item)
            case "item.started", {"type": "mcp_tool_call"} as item:
                return describe_call(item["tool"], item["arguments"])
            case "item.completed", {"type": "file_change"} as item:
                return describe_call("edit", " ".join(each["path"] for each in item["changes"]))
        return None

    def finish(self, ending: Ending) -> None:
        thread = ending.conversation or next(iter(_SESSION.findall(ending.output)), "")
        if not thread or not ending.code:
            return
        reset = 0.0
        for line in _read_transcript(thread):
            with suppress(ValueError, LookupError, TypeError):
                match json.loads(line)["payload"]:
                    case {"type": "task_started"}:  # what precedes it belongs to an earlier run
                        ending.limit_resets_at, reset = None, 0
                    case {"type": "token_count", "rate_limits": dict(limits)}:
                        windows = filter(None, (limits["primary"], limits["secondary"]))
                        reset = max((w["resets_at"] or 0 for w in windows if w["used_percent"] >= USED_UP), default=0)
                    case {"type": "task_complete", "error": {"codex_error_info": cause}}:
                        is_limit = re.search(r"(usage|rate)_limit|'http_status_code': 429", str(cause))
                        ending.limit_resets_at = reset if is_limit else None


def _without_skills(text: str) -> list[str]:
    """Return the option that keeps `$name` in a text from loading the skill of that name. There is no escape."""
    names = list(dict.fromkeys(_MENTION.findall(text)))[:MENTIONS_MAX]
    skills = ",".join(f'{{name="{name}",enabled=false}}' for name in names)
    return [f"--config=skills.config=[{skills}]"] if names else []


def _read_transcript(thread: str) -> list[bytes]:
    for path in user_folder(AGENT, Path.home()).glob(f"sessions/*/*/*/rollout-*-{thread}.jsonl"):
        with suppress(OSError), path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - TAIL_BYTES))
            return file.readlines()
    return []


PRESET = CodexPreset()
