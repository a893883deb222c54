"""`claudebench work` with a script that gets a prompt and has conversations, as a coding agent does.

`PYTEST_CONSTANTS` is a JSON object that replaces constants, such as
`{"claudebench.work.runner.prompts.SLOW_CHECK_S": 0}`.
"""

from __future__ import annotations

import json
import os
import runpy
import secrets
from typing import TYPE_CHECKING
from unittest.mock import patch

from claudebench.work.programs.program import Program

if TYPE_CHECKING:
    from claudebench.client.worker.job import OutputText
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


if __name__ == "__main__":
    patch("claudebench.cli.commands.worker.wrap_command", ConversingProgram).start()
    for name, value in json.loads(os.environ["PYTEST_CONSTANTS"]).items():
        patch(name, value).start()
    runpy.run_module("claudebench", run_name="__main__")
