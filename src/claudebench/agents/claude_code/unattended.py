"""Claude Code 2.1 in a worker."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.agents.claude_code.settings_check import HOOKS_ON
from claudebench.agents.preset import TOO_MANY_REQUESTS, Json, Preset, describe_call, record_retry

if TYPE_CHECKING:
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
    switches = (
        r"--(bare|safe-mode|restricted)\b|--setting-sources[= ](?!\S*user)|disableAllHooks\W+true"
        r"|CLAUDE_CODE_(SIMPLE|SAFE_MODE|PERSONAL_HOOKS_OFF)=(?!0|false)\S+"
    )

    def launch(self, command: list[str], assignment: Assignment) -> Launch:
        """Return how to start a run, with the prompt as a JSON message on standard input."""
        # With `client_composed`, neither @path nor /command is expanded.
        message = {"type": "user", "client_composed": True, "message": {"role": "user", "content": assignment.prompt}}
        return super().launch(command, assignment._replace(prompt=json.dumps(message) + "\n"))

    def read(self, event: Json, ending: Ending) -> str | None:
        """Record one output event in `ending`, the run's result. Return the text to show for it, if any."""
        match event:
            case {"type": "system", "subtype": "init"}:
                ending.conversation = event["session_id"]
            case {"type": "system", "subtype": "api_retry", "error": "rate_limit"}:
                return record_retry(ending, event["retry_delay_ms"] / 1000)
            case {"type": "rate_limit_event", "rate_limit_info": {"status": "rejected", "resetsAt": reset}}:
                ending.announced_reset = float(reset)  # the run can continue with paid usage or another model
            case {"type": "assistant"}:
                if event.get("error") == "billing_error":
                    ending.limit_resets_at = 0  # a limit whose end is unknown
                return "\n".join(filter(None, map(_describe, event["message"]["content"])))
            case {"type": "result", "is_error": True}:  # its subtype can be `success`
                ending.error = event.get("result") or "; ".join(event.get("errors", ())) or event["subtype"]
                if event.get("api_error_status") == TOO_MANY_REQUESTS:
                    ending.limit_resets_at = ending.announced_reset
                return None if event.get("result") else ending.error
            case {"type": "result"}:
                ending.answer = event["result"]
                ending.error = ""
        return None


def _describe(block: Json) -> str | None:
    return describe_call(block["name"], block["input"]) if block["type"] == "tool_use" else block.get("text")


PRESET = ClaudeCodePreset()
