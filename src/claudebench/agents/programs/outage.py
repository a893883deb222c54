"""The rule for all agents while no server checks their calls: they can only read, and during a halt not even that.

With each prompt, the user and the agent get the same one-sentence notice. The agent also gets it with each denied call.
"""

# ruff: noqa: PLC0415, PTH109, PTH120 - pathlib and shlex are slow to import

from __future__ import annotations

import os
import sys

from claudebench.agents.programs.light_http import SANDBOX_VARIABLE
from claudebench.agents.programs.server_start import CUT_OFF, ELSEWHERE, MOVED, SILENT, ServerStarter, describe_problem
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.data_dir import default_data_dir

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

CALL_EVENTS = ("PreToolUse", "BeforeTool", "PreSkillShellCommand", None)
PROMPT_EVENTS = ("UserPromptSubmit", "BeforeAgent")
CONTEXT_FIELDS = {"opencode": "context", "copilot": "additionalContext"}  # these show the user only denials
TOO_LARGE = "This call is too large to be checked. Split it into smaller ones."
IN_SANDBOX = "ClaudeBench cannot be reached, so this call did not run. Repeat it. If that keeps failing, end your turn."
REPEAT = "A proxy ended this call before it was decided. Repeat exactly this call; its approval request stays open."


class Outage:
    """Decides on hook events while the server is unavailable, and explains the outage to the user.

    `problem` is the result of `ServerStarter.ensure_running`.
    """

    def __init__(self, starter: ServerStarter, url: str, problem: str) -> None:
        self._starter = starter
        self._url = url
        self._problem = problem or starter.last_failure() or SILENT
        self._is_own_server = starter.serves(url)
        self._halt_reason = self._find_halt() if self._is_own_server else ""

    def describe(self) -> str:
        """Return one sentence for the user: what is wrong, and which command fixes it."""
        start = self._command("up --detach")
        if self._problem in {SILENT, CUT_OFF, ELSEWHERE}:
            start = self._command("restart" if self._is_own_server else "doctor")
        elif self._problem == MOVED:
            start = self._command("init")
        state = f"ClaudeBench {describe_problem(self._problem)}" + ("" if self._is_own_server else f" at {self._url}")
        if self._halt_reason:
            resume = self._command("resume")
            fix = f"to continue, run in a terminal: {start} && {resume}"
            return f"All tools are halted ({self._halt_reason}) and {state}; {fix}"
        return f"{state}, so agents can only read; run in a terminal: {start}"

    def denial(self, agent: str, event: dict[str, Any]) -> str:
        """Return why the call in an event must not run, or ''."""
        if event.get("hook_event_name") not in CALL_EVENTS:
            return ""
        if SANDBOX_VARIABLE in os.environ and self._problem != CUT_OFF:  # a halt cannot be seen from there
            return IN_SANDBOX
        if is_reading(agent, event) and not self._halt_reason:
            return ""
        if self._problem == CUT_OFF:
            return f"{REPEAT} If that fails at once, tell the user to run: {self._command('doctor')}"
        return f"Tell the user, and do not run this command yourself: {self.describe()}"

    def reply(self, agent: str, event: dict[str, Any]) -> dict[str, Any]:
        """Return the reply to an event that is not denied: a notice of the outage for a prompt, and {} for others."""
        name = event.get("hook_event_name")
        text = self.describe()
        if name not in PROMPT_EVENTS:
            return {}
        if self._halt_reason and agent == "claude-code":  # its http hooks let the reading tools run without a server
            return {"decision": "block", "reason": text}
        context = f"Tell the user if you need another tool: {text}"
        if field := CONTEXT_FIELDS.get(agent):
            return {field: context}
        return {"systemMessage": text, "hookSpecificOutput": {"hookEventName": name, "additionalContext": context}}

    def _find_halt(self) -> str:
        """Return the reason for the halt that applies in the working directory, or ''."""
        stored = self._starter.read("halts.json")  # written by `core/cluster/halts.py`
        # The keys are workspaces, or '' for all of them. Members' halts have a slash and do not apply here.
        halts = {name: reason for name, reason in stored.items() if "/" not in name}
        if not halts:
            return ""
        if "" in halts:
            return str(halts[""])
        try:
            from claudebench.base.machine.workspace import find_workspace

            return str(halts.get(find_workspace(os.getcwd()) or "default", ""))
        except (OSError, ImportError):  # the workspace is unknown, so assume that it is halted
            return str(min(halts.values()))

    def _command(self, words: str) -> str:
        """Return `claudebench WORDS`, with the program's path and the data directory if a new terminal needs them."""
        from shlex import quote

        program = f"{os.path.dirname(sys.executable)}/claudebench"
        in_path = (os.path.realpath(f"{folder}/claudebench") for folder in os.get_exec_path())
        program = "claudebench" if os.path.realpath(program) in in_path else quote(program)
        if os.path.realpath(self._starter.path) == os.path.realpath(default_data_dir()):
            return f"{program} {words}"
        return f"CLAUDEBENCH_DATA_DIR={quote(self._starter.path)} {program} {words}"


def is_reading(agent: str, event: dict[str, Any]) -> bool:
    """Whether the tool in an event is one of the agent's read-only tools."""
    return agent in KNOWN_AGENTS and event.get("tool_name") in KNOWN_AGENTS[agent].reading_tools
