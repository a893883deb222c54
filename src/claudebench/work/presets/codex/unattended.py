"""Runs Codex in a worker. Its output has no error codes, so the kind of a failure is read from its transcript."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any

import tomli

from claudebench.agents.adapters.codex.settings import AGENT, CONFIG, HOOKS_ON, HOOKS_TRUSTED
from claudebench.agents.setup.json_settings import NAME
from claudebench.agents.setup.settings_files import decode, user_folder
from claudebench.base.machine.files import open_regular
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.codex import account
from claudebench.work.presets.preset import Json, Preset, describe_call
from claudebench.work.presets.sandbox.needs import SERVER_VARIABLES
from claudebench.work.presets.sandbox.storage import create_conversation_folder
from claudebench.work.programs.failure import FailureKind, RunFailure, classify_status

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.activity import AgentActivity
    from claudebench.work.programs.program import Assignment, Ending, Launch

SANDBOX = "--sandbox=workspace-write --config=sandbox_workspace_write.network_access=true"
UNCONFINED = "danger-full-access"
# A login shell resets PATH in /etc/profile, and a sandbox lacks the user's profile, which would extend it again.
NO_LOGIN_SHELL = "--config=allow_login_shell=false"
TAIL_BYTES = 65_536
MENTIONS_MAX = 500
USED_UP = 100  # percent
_MENTION = re.compile(r"\$([\w:-]{1,100})", re.ASCII)
_SESSION = re.compile(r"(?m)^session id: ([\w-]+)$")  # without --json
_UNKNOWN_CAUSE = "other"
_KIND_BY_CAUSE = {
    "bad_request": FailureKind.CONVERSATION_UNUSABLE,
    "context_window_exceeded": FailureKind.CONVERSATION_UNUSABLE,
    "unauthorized": FailureKind.LOGIN_REFUSED,
    "model_not_found": FailureKind.WRONG_MODEL,
    "rate_limit_exceeded": FailureKind.USAGE_LIMIT,
    "usage_limit_exceeded": FailureKind.USAGE_LIMIT,
    "api_key_spend_limit_exceeded": FailureKind.USAGE_LIMIT,
    "organization_spend_limit_exceeded": FailureKind.USAGE_LIMIT,
    "project_spend_limit_exceeded": FailureKind.USAGE_LIMIT,
    "internal_server_error": FailureKind.UNREACHABLE,
    "server_overloaded": FailureKind.UNREACHABLE,
}
"""By the values of `codex_error_info` that have no HTTP status."""


class CodexPreset(Preset):
    """Runs `codex exec`, and reads its JSON events and its transcript."""

    usual_options = f"exec --json --skip-git-repo-check --config=approval_policy=never {HOOKS_ON} {HOOKS_TRUSTED}"
    login_arguments = "login"
    switches = r"(-c|--config)[= ]\S*(hooks|mcp_servers\.claudebench)|--disable[= ]\S*hooks|--ignore-user-config"

    def options(self, program: str) -> list[str]:
        """Return options that keep the sandbox on, unless the user has switched it off.

        The sandbox allows the network and the cache folder, because tests need them.
        """
        cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
        sandbox = [] if _read_config().get("sandbox_mode") == UNCONFINED else [*SANDBOX.split(), f"--add-dir={cache}"]
        return [*super().options(program), *sandbox]

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Return how to start a run. The argument `-` makes Codex read the prompt from standard input.

        Codex resumes with a subcommand, so the conversation is hidden from the base class, which would add an option.
        """
        resume = ["resume", "--", assignment.conversation] if assignment.conversation else []
        if assignment.sandbox:  # Codex's own would refuse the private home and the paths in `sandbox_write`
            command = [word for word in command if not word.startswith(("--sandbox=", "--add-dir="))]
            command += [f"--sandbox={UNCONFINED}", NO_LOGIN_SHELL]
        command = [*command, *_overrides(assignment.prompt), *resume, "-"]
        return super().launch(command, assignment._replace(conversation=""))

    def launch_custom(self, launch: Launch, command: list[str], assignment: Assignment) -> Launch:  # noqa: ARG002
        """Insert options after `exec` in the user's command. They pin our MCP server, and disable mentioned skills."""
        words = list(launch.command)
        for index, word in enumerate(command):
            if word in ("exec", "e"):
                words[index + 1 : index + 1] = _overrides(launch.stdin.decode())
                break
        return launch._replace(command=words)

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:  # noqa: ARG002
        return ["resume", HOOKS_ON, HOOKS_TRUSTED, *_overrides(""), *self.model_arguments(model), "--", conversation]

    def describe_account(self, program: str) -> str | None:  # noqa: ARG002
        return account.describe_account()

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        _follow_activity(event, ending.activity)
        match event["type"], event.get("item", {}):
            case "thread.started", _:
                ending.conversation = event["thread_id"]
            case "turn.failed", _:
                # Codex names no cause for a dropped connection, but it retries only errors that it considers temporary.
                was_retried = ending.activity.failed_requests > 1
                kind = FailureKind.UNREACHABLE if was_retried else FailureKind.TASK
                ending.failure = RunFailure(kind, event["error"]["message"])
            case "error", _:  # a retry, or the error that `turn.failed` repeats
                yield OutputText("log", event["message"])
            case "item.completed", {"type": "agent_message", "text": str(text)}:
                ending.answer = text
                yield OutputText("message", text)
            case "item.started", {"type": "command_execution"} as item:
                yield describe_call("shell", item)
            case "item.started", {"type": "mcp_tool_call"} as item:
                yield describe_call(item["tool"], item["arguments"])
            case "item.completed", {"type": "file_change"} as item:
                yield describe_call("edit", " ".join(change["path"] for change in item["changes"]))

    def finish(self, ending: Ending, assignment: Assignment) -> None:
        """After a failed run, read from the transcript what has caused it, and when a usage limit resets."""
        thread = ending.conversation or next(iter(_SESSION.findall(ending.output)), "")
        if not thread or not ending.code:
            return
        reset = 0.0
        cause = None
        for line in _read_transcript(thread, assignment):
            with suppress(ValueError, LookupError, TypeError):
                match json.loads(line)["payload"]:
                    case {"type": "task_started"}:  # what precedes it belongs to an earlier run
                        cause = None
                        reset = 0
                    case {"type": "token_count", "rate_limits": dict(limits)}:
                        windows = filter(None, (limits["primary"], limits["secondary"]))
                        exhausted = [window for window in windows if window["used_percent"] >= USED_UP]
                        reset = max((window["resets_at"] or 0 for window in exhausted), default=0)
                    case {"type": "task_complete", "error": error}:
                        cause = error["codex_error_info"]
        if cause and cause != _UNKNOWN_CAUSE:
            message = ending.failure.message if ending.failure else ""
            ending.failure = RunFailure(_classify(cause), message, reset)


def _follow_activity(event: Json, activity: AgentActivity) -> None:
    match event["type"], event.get("item", {}):
        case "turn.started", _:
            activity.is_in_turn = True
        case "turn.completed" | "turn.failed", _:
            activity.is_in_turn = False
            activity.has_open_request = False
            activity.open_calls.clear()  # such as a development server
        case "error", _:
            activity.has_open_request = True
            activity.failed_requests += 1
        case _, {"type": "error"}:  # a warning of the client
            pass
        case _, {"type": "todo_list"}:  # it stays open for the whole turn
            activity.record_output()
        case "item.started", {"id": call_id}:
            activity.open_call(call_id)
        case "item.completed", {"id": call_id} if call_id in activity.open_calls:
            activity.close_call(call_id)
        case "item.completed", _:
            activity.record_output()


def _classify(cause: Any) -> FailureKind:
    """Return the kind of a `codex_error_info`. That is a name, or an object that has a name as its only key."""
    if not isinstance(cause, dict):
        return _KIND_BY_CAUSE.get(str(cause), FailureKind.TASK)
    match list(cause.values()):
        case [{"http_status_code": int(status)}] if status >= HTTPStatus.BAD_REQUEST:
            return classify_status(status)
        case [{"http_status_code": _}]:  # the connection has failed, or has broken during the response
            return FailureKind.UNREACHABLE
    return FailureKind.TASK


def _read_config() -> Json:
    try:
        return tomli.loads(decode((user_folder(AGENT, Path.home()) / CONFIG).read_bytes()))
    except (OSError, ValueError):  # `find_guard_problem` reports an unreadable file before each run
        return {}


def _overrides(text: str) -> list[str]:
    """Return the options that keep a repository from replacing our server, and `$name` from loading a skill."""
    server = _read_config().get("mcp_servers", {}).get(NAME, {})  # the hooks are calls of this server
    if "env_vars" in server:
        server["env_vars"] = list(dict.fromkeys([*server["env_vars"], *SERVER_VARIABLES]))
    pinned = (key for key in ("command", "args", "env_vars", "required") if key in server)
    values = {f"mcp_servers.{NAME}.{key}": json.dumps(server[key], ensure_ascii=False) for key in pinned}
    # `$name` cannot be escaped, so disable every skill that the text mentions.
    names = list(dict.fromkeys(_MENTION.findall(text)))[:MENTIONS_MAX]
    if names:
        values["skills.config"] = "[" + ",".join(f'{{name="{name}",enabled=false}}' for name in names) + "]"
    return [f"--config={key}={value}" for key, value in values.items()]


def _read_transcript(thread: str, assignment: Assignment) -> list[bytes]:
    """Return the last lines of a thread's transcript, or no lines if it cannot be read. No link is followed."""
    sessions = user_folder(AGENT, Path.home()) / "sessions"
    if assignment.sandbox:
        sessions = create_conversation_folder(AGENT, assignment.task, assignment.sandbox.worktree)
    with suppress(OSError, RecursionError):
        paths = (f"{folder}/{name}" for folder, _, names in os.walk(sessions) for name in names)
        if transcript := next((path for path in paths if path.endswith(f"-{thread}.jsonl")), None):
            with open(transcript, "rb", opener=open_regular) as file:
                file.seek(max(0, os.fstat(file.fileno()).st_size - TAIL_BYTES))
                return file.readlines()
    return []


PRESET = CodexPreset()
