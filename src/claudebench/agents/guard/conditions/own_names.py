"""Finds commands that use an instance or workspace other than their session's.

The server cannot distinguish one user's processes, so it accepts any such name from them.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.agents.guard.conditions.budget import SEARCH_SHIFT
from claudebench.base.machine.repository import find_repository
from claudebench.base.machine.workspace import EXACT, without_hash

if TYPE_CHECKING:
    from claudebench.agents.guard.conditions.rule_tables import CommandMatch
    from claudebench.agents.guard.conditions.script_context import ScriptContext
    from claudebench.base.shell import ShellCommand

DISK_STEPS = 200  # the cost of looking up two repositories
# These search a text with one word per line, so `^` does not match an option quoted inside a task's text.
_WORKSPACE = re.compile(
    r"""(?:^--workspace[=\n]|^CLAUDEBENCH_WORKSPACE=|:\d+/w/|\bworkspace=["']|claudebench-workspace: ?)([^\s/"']+)""",
    re.IGNORECASE | re.MULTILINE,
)
_INSTANCE = re.compile(
    r"""(?:^--instance-id[=\n]|^instanceId=|"instanceId" ?: ?"|claudebench-instance: ?"""
    r"""|^lock\nrelease\n.*\n|^task\nclaim\n(?!-))([^\s"']+)""",
    re.IGNORECASE | re.MULTILINE,
)


def names_other(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a command names an instance or workspace other than its session's.

    Running `claudebench` in another repository counts too, because it takes its workspace from the directory.
    """
    variables = (f"{name}={value}" for name, value in context.variables(command))
    text = "\n".join((*variables, *command.words, command.stdin or ""))
    context.budget.spend(len(text) >> SEARCH_SHIFT)
    call = context.paths.read_call()
    if match.names_other == "instance":
        short_name = call.own_instance.rpartition("/")[2]
        return not {call.own_instance, short_name}.issuperset(_INSTANCE.findall(text))
    if workspaces := {name.removesuffix(EXACT) for name in _WORKSPACE.findall(text)}:
        return not workspaces <= {call.own_workspace, without_hash(call.own_workspace)}
    # No workspace is named, so the directory decides.
    directory = context.paths.absolute(".", command.directory)
    if "claudebench" not in (command.program, *command.words[1:3]) or directory == call.cwd:
        return False
    context.budget.spend(DISK_STEPS)
    session_repository = find_repository(call.cwd or "")
    command_repository = find_repository(directory)
    return bool(session_repository and command_repository and command_repository.id != session_repository.id)
