"""The product calls its own commands through typed methods, so that mypy sees a renamed field."""

from __future__ import annotations

import ast
from pathlib import Path

import claudebench
from claudebench.server.app import COMMANDS

SOURCE = Path(claudebench.__file__).parent
CALLERS = {"call", "build_call", "dispatch", "read", "read_all", "read_each"}
PASS_JSON_ON = {
    # They translate an agent's unchecked JSON, which only the command validates.
    "agents/adapters/claude_code/adapter.py",
    "agents/domains/usage/counter.py",
    "agents/protocol/hook_events.py",
    # They measure the server, so they send and compare raw JSON.
    "bench/patterns/load.py",
    "bench/patterns/scenarios.py",
    "bench/scenarios.py",
    # It sends the JSON of the public method `request`.
    "client/worker/task_function.py",
    # They return another handler's result as their own.
    "core/domains/system/system.py",
    "core/domains/tasks/tasks.py",
    "server/app.py",
}


def calls_by_name(path: Path) -> bool:
    """Return whether a module passes a command's name to a function that runs it."""
    names = {command.name for command in COMMANDS}
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in CALLERS:
            constants = {argument.value for argument in node.args if isinstance(argument, ast.Constant)}
            if constants & names:
                return True
    return False


def test_only_modules_that_pass_json_on_call_by_name() -> None:
    """Every other module uses `client.task.get(...)`, `context.commands` or `prepare`."""
    found = {str(path.relative_to(SOURCE)) for path in SOURCE.rglob("*.py") if calls_by_name(path)}
    assert found == PASS_JSON_ON
