"""Claude Code 2.1 in a worker."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.agents.adapters.claude_code.settings_check import HOOKS_ON
from claudebench.client.worker.job import OutputText
from claudebench.work.presets.preset import TOO_MANY_REQUESTS, Json, Preset, describe_call, record_retry

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.program import Assignment, Ending, Launch


class ClaudeCodePreset(Preset):
    """Runs `claude --print`, and reads its stream of JSON events."""

    usual_options = (
        "--print --verbose --input-format=stream-json --output-format=stream-json "
        # The mode bypassPermissions is refused for root. With `none`, any other call is denied at once.
        "--permission-mode=acceptEdits --allowedTools=Bash,Skill,WebFetch,WebSearch --permission-prompts=none "
        + HOOKS_ON
    )
    resume_option = "--resume"
    ends_at_report = True
    switches = (
        r"--(bare|safe-mode|restricted)\b|--setting-sources[= ](?!\S*user)|disableAllHooks\W+true"
        r"|CLAUDE_CODE_(SIMPLE|SAFE_MODE|PERSONAL_HOOKS_OFF)=(?!0|false)\S+"
    )

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Return how to start a run, with the prompt as a JSON message on standard input."""
        # With `client_composed`, neither @path nor /command is expanded.
        message = {"type": "user", "client_composed": True, "message": {"role": "user", "content": assignment.prompt}}
        return super().launch(command, assignment._replace(prompt=json.dumps(message) + "\n"))

    def interactive_arguments(self, program: str, conversation: str, model: str) -> list[str]:
        return [HOOKS_ON, *super().interactive_arguments(program, conversation, model)]

    def read(self, event: Json, ending: Ending) -> Iterator[OutputText]:
        """Record one output event in `ending`, the run's result. Yield the texts to show for it."""
        match event:
            case {"type": "system", "subtype": "init"}:
                ending.conversation = event["session_id"]
            case {"type": "system", "subtype": "api_retry", "error": "rate_limit"}:
                yield record_retry(ending, event["retry_delay_ms"] / 1000)
            case {"type": "rate_limit_event", "rate_limit_info": {"status": "rejected", "resetsAt": reset}}:
                ending.announced_reset = float(reset)  # the run can continue with paid usage or another model
            case {"type": "assistant"}:
                if event.get("error") == "billing_error":
                    ending.limit_resets_at = 0  # a limit whose end is unknown
                yield from map(_describe, event["message"]["content"])
            case {"type": "result", "is_error": True}:  # its subtype can be `success`
                ending.error = event.get("result") or "; ".join(event.get("errors", ())) or event["subtype"]
                if event.get("api_error_status") == TOO_MANY_REQUESTS:
                    ending.limit_resets_at = ending.announced_reset
                if not event.get("result"):
                    yield OutputText("log", ending.error)
            case {"type": "result"}:
                ending.has_stopped = event.get("terminal_reason") == "hook_stopped"  # after others, turns can follow
                ending.error = ""
                ending.answer = event["result"]


def _describe(block: Json) -> OutputText:
    if block["type"] == "tool_use":
        return describe_call(block["name"], block["input"])
    return OutputText("message", block.get("text", ""))


PRESET = ClaudeCodePreset()
