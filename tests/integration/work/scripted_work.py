"""`claudebench work` with a script that gets a prompt and has conversations, as a coding agent does.

`PYTEST_CONSTANTS` is a JSON object that replaces constants, such as
`{"claudebench.work.runner.prompts.SLOW_CHECK_S": 0}`. With `PYTEST_AS_CLAUDE`, the script prints Claude Code's events.
With `PYTEST_SILENCE_TRIGGER`, a path, silence counts only once that file exists, and only for one run.
"""

from __future__ import annotations

import asyncio
import json
import os
import runpy
import secrets
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

from claudebench.cli.caller import worktree_prefix
from claudebench.work.presets.unattended import AgentProgram
from claudebench.work.programs.activity import wait_for_silence
from claudebench.work.programs.program import Program

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.client.worker.job import OutputText
    from claudebench.work.programs.activity import AgentActivity
    from claudebench.work.programs.failure import RunFailure
    from claudebench.work.programs.program import Assignment, Ending, Launch


class ConversingProgram(Program):
    """A program that receives `$PROMPT` and `$CONVERSATION`, and prints `conversation ID` as its first line."""

    reads_prompt = True

    def launch(self, assignment: Assignment) -> Launch:
        """Resume the conversation, or begin one."""
        variables = {"PROMPT": assignment.prompt, "CONVERSATION": assignment.conversation or secrets.token_hex(4)}
        return super().launch(assignment)._replace(variables=variables)

    def read(self, line: str, ending: Ending) -> list[OutputText]:
        """Record the conversation's id, and pass other lines on."""
        if not line.startswith("conversation "):
            return super().read(line, ending)
        ending.conversation = line.split()[1]
        return []


class ScriptedClaude(AgentProgram):
    """A script whose output the preset of Claude Code reads. It receives `$PROMPT` and `$RESUMED`, and has no hooks."""

    def __init__(self, command: Sequence[str]) -> None:
        super().__init__("claude-code", "claude", command)
        self.has_hooks = False

    def launch(self, assignment: Assignment) -> Launch:
        """Start the script as a command of the user."""
        variables = {"PROMPT": assignment.prompt, "RESUMED": assignment.conversation}
        return Program.launch(self, assignment)._replace(variables=variables)


async def wait_for_silence_after_trigger(
    activity: AgentActivity, waits_for_approval: Callable[[], Awaitable[bool]]
) -> RunFailure:
    """Leave out the start of a client, which on a busy machine can take longer than a shortened limit."""
    trigger = Path(os.environ["PYTEST_SILENCE_TRIGGER"])
    while not await asyncio.to_thread(trigger.exists):  # noqa: ASYNC110 - another process creates it
        await asyncio.sleep(0.1)
    await asyncio.to_thread(trigger.unlink)
    return await wait_for_silence(activity, waits_for_approval)


if __name__ == "__main__":
    if "PYTEST_SILENCE_TRIGGER" in os.environ:
        patch("claudebench.work.programs.runner.wait_for_silence", wait_for_silence_after_trigger).start()
    if "PYTEST_AS_CLAUDE" in os.environ:
        patch("claudebench.cli.commands.worker.wrap_command", ScriptedClaude).start()
        patch("claudebench.cli.commands.worker.require_guard").start()
        # The script has no hooks, so it can work for the test's workspace, as any other program can.
        patch("claudebench.cli.commands.worker.worktree_prefix", lambda name, _: worktree_prefix(name, ())).start()
    else:
        patch("claudebench.cli.commands.worker.wrap_command", ConversingProgram).start()
    for name, value in json.loads(os.environ["PYTEST_CONSTANTS"]).items():
        patch(name, value).start()
    runpy.run_module("claudebench", run_name="__main__")
