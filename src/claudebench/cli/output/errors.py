"""Error messages and exit codes of the command line. An error is one line on stderr."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from claudebench.base.machine.membership import find_membership
from claudebench.base.retry import format_wait
from claudebench.cli.output import with_workspace
from claudebench.errors import (
    ClaudeBenchError,
    Conflict,
    ErrorSubject,
    Internal,
    InvalidParams,
    NotFound,
    RateLimited,
    SettingsError,
    Stale,
    TimedOut,
    Unauthorized,
    Unavailable,
    UnknownCommand,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


FAILED = 1
USAGE = 2
UNREACHABLE = 3
NOT_FOUND = 4
CONFLICT = 5
EXIT_CODES = {InvalidParams: USAGE, NotFound: NOT_FOUND, UnknownCommand: NOT_FOUND, Conflict: CONFLICT, Stale: CONFLICT}
TOKEN_HINTS: dict[ErrorSubject, str] = {
    "token": "pass a token with --token-file or CLAUDEBENCH_TOKEN; the operator token is in {}",
    "operator_token": "pass it with --token-file {}",
}
# The MCP tools that server messages mention, and the equivalent commands.
TOOL_COMMANDS = {
    "next_task": "task next", "finish_task": "task finish", "comment_task": "task comment", "list_tasks": "task list",
    "add_tasks": "task create",
}  # fmt: skip
_TOOL = re.compile(rf"\b(call )?({'|'.join(TOOL_COMMANDS)})\b")
NUMBER_MESSAGES = {
    r"'.*' is not a valid (integer|float)( range)?": "use a number",
    r"\S+ is not in the range (\S+)<=x<=(\S+?)\.$": r"use a number from \1 to \2",
    r"\S+ is not in the range x>=": "it must be at least ",
}
"""Patterns of click's error messages, and plainer replacements."""
OTHER_NAMES = {
    "start": "up --detach", "serve": "up", "update": "restart", "upgrade": "restart", "down": "stop",
    "log": "logs", "version": "--version", "setup": "init", "install": "init", "settings": "config show",
    "dashboard": "open", "ui": "open", "pause": "halt", "rules": "guard rules list", "explain": "guard explain",
    "agents": "agent list", "sessions": "agent list", "ps": "agent list", "workers": "fleet instance list",
    "approve": "approval allow", "deny": "approval deny", "events": "event list", "ballot": "coordinate vote",
    "list": "task list", "ls": "task list", "tasks": "task list", "add": "task create", "create": "task create",
    "next": "task next", "agent ls": "agent list", "agent halt": "halt", "agent stop": "halt", "agent pause": "halt",
    "agent resume": "resume", "task ls": "task list", "task add": "task create", "task new": "task create",
    "task show": "task get", "task remove": "task delete", "task rm": "task delete",
    "task note": "task comment", "task done": "task finish completed", "task logs": "task output",
    "task take": "task next --id ID", "task start": "task next --id ID", "task status": "task get",
    "task comments": "task get", "cancel": "task cancel", "retry": "task retry", "comment": "task comment",
    "message": "agent message", "agent send": "agent message", "task message": "agent message", "watch": "event tail",
    "schedule delete": "schedule remove", "event webhook delete": "event webhook remove",
}  # fmt: skip
"""Names that new users guess, and the command to suggest. They are not aliases, so the guard need not know them."""
REGISTER_HINT = "for example: claudebench command call system.register instanceId={} 'roles=[]'"
HINTS: dict[ErrorSubject, str] = {
    "workspace": "to see the name of one, run in its repository: claudebench config workspace",
    "schedule": "list schedules with: claudebench schedule list",
    "batch": "a batch is deleted a day after its end",
    "circuit": "a circuit has the name of its command; see: claudebench command list",
    "command": "list commands with: claudebench command list",
    "agent": "list agents with: claudebench agent list",
    "task": "each repository has its own tasks; list them with: claudebench task list",
    "webhook": "list webhooks with: claudebench event webhook list",
    "store_address": "start it, or correct redis_url (see: claudebench config show)",
}
"""The hint for each value of an error's `about`, which names the thing that is missing."""


def exit_code(error: ClaudeBenchError) -> int:
    """Return an error's exit code. The reason `server` means that the client got no reply from the server itself."""
    if isinstance(error, SettingsError):
        return USAGE
    if isinstance(error, Unavailable | TimedOut) and error.data.get("reason") == "server":
        return UNREACHABLE
    return EXIT_CODES.get(type(error), FAILED)


def format_error(error: ClaudeBenchError) -> str:
    """Return an error and its hints on one line. Suggested commands get this command line's `--workspace`."""
    return _join(map(with_workspace, _error_parts(error)))


def format_os_error(error: OSError) -> str:
    if isinstance(error, FileNotFoundError) and not _has_working_directory():
        return "the working directory was deleted; change to another one"
    reason = error.strerror or str(error)
    return f"{error.filename}: {reason}" if error.filename else reason


def _has_working_directory() -> bool:
    try:
        return bool(Path.cwd())
    except FileNotFoundError:
        return False


def format_usage_error(error: click.ClickException) -> str:
    """Return a usage error on one line. Multi-line help texts are returned unchanged."""
    message = error.format_message()
    context = getattr(error, "ctx", None)
    if "\n" in message or context is None:
        return message
    if isinstance(error, click.NoSuchCommand):
        typed = " ".join((*context.command_path.split()[1:], error.command_name))
        if name := OTHER_NAMES.get(typed) or _find_subcommand(context, error.command_name):
            return f"claudebench: No such command {typed!r}; did you mean: claudebench {name}"
    for pattern, text in NUMBER_MESSAGES.items():
        message = re.sub(f"(?<=: ){pattern}", text, message)
    return f"claudebench: {_join((message.rstrip('.'), f'see: {context.command_path} --help'))}"


def _find_subcommand(context: click.Context, name: str) -> str | None:
    """Return the full name of a command that was typed without its group, such as `data backup` for `backup`."""
    if context.parent or not isinstance(context.command, click.Group):
        return None
    matches = []
    for group_name in context.command.list_commands(context):
        _, group, _ = context.command.resolve_command(context, [group_name])
        if isinstance(group, click.Group) and name in group.commands:
            matches.append(f"{group_name} {name}")
    return matches[0] if len(matches) == 1 else None


def _join(parts: Iterable[str]) -> str:
    """Join the parts of a message into one line, separated by semicolons."""
    return "; ".join(" ".join(part.split()) for part in parts).replace("?; ", "? ")


def _error_parts(error: ClaudeBenchError) -> Iterator[str]:
    """Yield an error's message, followed by any suggestions and hints."""
    issues: Any = error.data.get("errors") if isinstance(error, InvalidParams) else None
    if issues:
        yield from map(format_issue, issues)
    else:
        yield replace_tool_names(error.message)
    if nearest := error.data.get("nearest"):
        yield f"did you mean {nearest}?"
    if hint := _find_hint(error, error.data):
        yield hint
    if error.trace_id and isinstance(error, Internal | TimedOut):
        yield f"see what happened: claudebench server trace {error.trace_id[:12]}"
    if error.outcome == "unknown":
        yield "the result is not known: check whether the command was executed before you repeat it"


def replace_tool_names(text: str) -> str:
    """Replace MCP tool names with commands: "call next_task" becomes "run `claudebench task next`"."""

    def as_command(match: re.Match[str]) -> str:
        verb, tool = match.groups()
        command = f"`claudebench {TOOL_COMMANDS[tool]}`"
        return f"run {command}" if verb else command

    return _TOOL.sub(as_command, text)


def _find_hint(error: ClaudeBenchError, data: dict[str, Any]) -> str:
    """Return advice that follows from an error's type and data, or ''."""
    about = cast("ErrorSubject", str(data.get("about")))  # a newer server may know more
    hint = HINTS.get(about, "")
    match error:
        case NotFound() if "instanceId" in data:
            hint = REGISTER_HINT.format(data["instanceId"])
        case UnknownCommand():
            hint = HINTS["command"]
        case Stale() if "current" in data and "holder" not in data:  # the term of a lock is of no use here
            hint = f"the current {'version' if about == 'state' else 'epoch'} is {data['current']}"
        case Conflict() if "status" in data or "assignedTo" in data:
            hint = "show the task with: claudebench task get ID"
        case Unauthorized() if not find_membership():  # a member has no other token
            hint = TOKEN_HINTS.get(about, "").format(_find_token_file())
        # The messages of the next two errors state when to retry.
        case RateLimited() if data.get("reason") == "rate":
            hint = "the limits are in: claudebench server limit list"
        case Unavailable() if data.get("reason") == "circuit":
            hint = "see: claudebench server circuit list"
        case _ if "retryAfterMs" in data:
            hint = f"try again in {format_wait(data['retryAfterMs'] / 1000)}"
    return hint


def format_issue(issue: dict[str, str]) -> str:
    """Format one validation error as `path: message`, with a spelling suggestion if there is one."""
    path = f"{issue['path']}: " if issue["path"] else ""
    suggestion = f" (did you mean {issue['nearest']}?)" if "nearest" in issue else ""
    return f"{path}{issue['message']}{suggestion}"


def _find_token_file() -> Path:
    from claudebench.base.settings import load

    return load().data_dir / "token"
