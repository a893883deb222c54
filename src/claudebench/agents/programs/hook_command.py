"""Sends one hook event from standard input to the server and prints its reply.

    python -I -S .../agents/programs/hook_command.py --agent gemini [--url URL] [--token-file FILE] [--wait SECONDS]
        [--data-dir DIR]

It is for agents without http hooks, for a server on another machine, and for the events at which Claude Code starts the
server of `--data-dir`. If the server stays down, `outage.py` decides the call. With `--wait`, the server can hold the
reply for that many seconds, because a user may have to approve the call. The program imports little, because it starts
once for each event.
"""

from __future__ import annotations

import os
import sys
from time import monotonic

if __name__ == "__main__":  # -I and -S leave only the standard library
    sys.path.append(__file__.rpartition("/claudebench/")[0])

from claudebench.agents.programs.light_http import (
    DEFAULT_URL,
    EVENT_BYTES_MAX,
    PROXY_FAILURES,
    SANDBOX_VARIABLE,
    post,
    post_event,
    session_headers,
    workspace_header,
)
from claudebench.agents.programs.light_json import decode, encode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import NoReturn

TIMEOUT_S = 10.0
STDIN_BYTES_MAX = 64 * EVENT_BYTES_MAX
OK = 200
REPLY_FIELDS = frozenset({
    "continue", "decision", "reason", "systemMessage", "hookSpecificOutput", "additionalContext", "metaToUse",
    "stopReason", "deny", "args", "context", "answer", "message",
})  # fmt: skip
OWN_FIELDS = frozenset({"continue", "hookSpecificOutput", "systemMessage", "deny"})
"""Fields that mark a reply as ours. A reply with a field outside `REPLY_FIELDS` is accepted only with one of these."""
FIRST_EVENTS = (b'"SessionStart"', b'"UserPromptSubmit"', b'"BeforeAgent"')  # the server can have missed the start
BLOCKED = 2  # the exit code that denies a call in every agent


class ProxyFailure(ValueError):
    """A response that a proxy has sent in place of the server."""


def main(arguments: list[str]) -> NoReturn:
    """Handle the hook event on standard input, and exit."""
    code = _handle_event(arguments)
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)  # the agent waits, and the interpreter's cleanup would take a tenth of this program's time


def _handle_event(arguments: list[str]) -> int:
    """Handle the hook event on standard input, and return the exit code."""
    options = dict(zip(arguments[::2], arguments[1::2], strict=False))
    agent = options.get("--agent", "")
    url = options.get("--url", DEFAULT_URL).rstrip("/")
    event = sys.stdin.buffer.read(STDIN_BYTES_MAX)
    if agent == "copilot" and event.startswith(b'{"'):
        event = _extend_copilot_event(event)
    until_s = monotonic() + int(options.get("--wait", 0))

    def forward() -> int:
        wait_s = max(round(until_s - monotonic()), 0)
        sys.stdout.buffer.write(_send_event(event, agent, url, options.get("--token-file", ""), wait_s))
        return 0

    try:
        if SANDBOX_VARIABLE in os.environ:
            _count_last_requests(event, agent, url)
        try:
            return forward()
        except (OSError, ValueError) as error:
            return _handle_failure(agent, event, url, options, retry=forward, error=error)
    except Exception as error:  # noqa: BLE001 - Gemini runs the call after every exit code but BLOCKED
        return _deny(agent, f"ClaudeBench cannot check this call ({error}); run: claudebench doctor")


def _extend_copilot_event(event: bytes) -> bytes:
    """Add Copilot's folder, in which the server finds the transcript, and after its tool `sql` the session's todos."""
    home = os.environ.get("COPILOT_HOME") or f"{os.environ.get('HOME')}/.copilot"
    added: dict[str, object] = {"copilot_home": home}
    fields = _decode_or_empty(event) if b'"sql"' in event else {}
    if fields.get("hook_event_name") == "PostToolUse" and fields.get("tool_name") == "sql":
        from claudebench.agents.programs.copilot_todos import read_todos  # noqa: PLC0415 - sqlite3 is slow to import

        todos = read_todos(f"{home}/session-state/{fields.get('session_id')}/session.db")
        if todos is not None:
            added["claudebench_todos"] = todos
    return b"%s,%s" % (encode(added)[:-1], event[1:])


def _count_last_requests(event: bytes, agent: str, url: str) -> None:
    """At a sandboxed session's end, arrange for a last reading of its transcript, which no server can read."""
    from claudebench.agents.programs import remote_usage  # noqa: PLC0415 - takes 30 ms

    fields = _decode_or_empty(event)
    if fields.get("hook_event_name") == "SessionEnd":
        remote_usage.repeat_after_exit(agent, url, fields, lambda: _send_event(event, agent, url, "", wait_s=0))


def _send_event(event: bytes, agent: str, url: str, token_file: str, wait_s: int) -> bytes:
    """Send an event to the server, and return its reply.

    Raises:
        ValueError: the event is too large, or the response is not a hook reply. Another program may have the port.
    """
    if len(event) > EVENT_BYTES_MAX:
        raise ValueError("the event is too large")
    headers = session_headers(agent) | {"claudebench-wait": str(wait_s)}
    if any(name in event for name in FIRST_EVENTS):  # the server remembers the workspace for the session
        headers |= workspace_header(url, token_file)
    path = f"{url}/hooks/{agent}{_can_ask_query(agent, headers['claudebench-pids'], event)}"
    within_s = TIMEOUT_S + wait_s
    status, reply = post_event(
        agent, url, token_file, event, lambda body: post(path, body, headers, within_s, token_file)
    )
    if status in PROXY_FAILURES:
        raise ProxyFailure(f"a proxy has replied with status {status}")
    fields = decode(reply)
    if status == OK and isinstance(fields, dict):
        unknown_fields = fields.keys() - REPLY_FIELDS
        if not unknown_fields or fields.keys() & OWN_FIELDS:
            return reply
    raise ValueError(f"the response with status {status} is not a hook reply")


def _can_ask_query(agent: str, pids: str, event: bytes) -> str:
    """Return the URL query that marks a tool call of Gemini or Copilot as able to show a dialog, or ''."""
    if agent not in ("gemini", "copilot") or (b'"BeforeTool"' not in event and b'"PreToolUse"' not in event):
        return ""
    from claudebench.agents.programs.agent_terminal import can_ask  # noqa: PLC0415 - only these need it

    return "?can-ask=yes" if can_ask(pids.split()) else ""


def _handle_failure(
    agent: str, event: bytes, url: str, options: dict[str, str], *, retry: Callable[[], int], error: Exception
) -> int:
    """Handle an event that could not be sent: start the server and `retry`, or decide locally. Return the exit code."""
    from claudebench.agents.programs import outage, server_start  # noqa: PLC0415 - not needed while the server runs

    fields = _decode_or_empty(event)
    name = fields.get("hook_event_name")
    starter = server_start.ServerStarter(options.get("--data-dir", ""))
    is_too_large = len(event) > EVENT_BYTES_MAX
    if is_too_large and name in outage.CALL_EVENTS and not outage.is_reading(agent, fields):
        return _deny(agent, outage.TOO_LARGE)
    if name == "SessionEnd" and os.environ.get("CLAUDE_CODE_ENTRYPOINT") == "sdk-cli":
        # `claude -p` shows a hook's message only if the hook fails at the end of the session.
        problem = starter.find_obstacle(url) or starter.last_failure()
        if problem:
            sys.stderr.write(f"{outage.Outage(starter, url, problem).describe()}\n")
            return 1
    if name == "SessionEnd" or is_too_large:  # not worth starting a server
        sys.stdout.write("{}")
        return 0

    problem = ""
    if starter.may_help(error):
        problem = starter.ensure_running(url)
        if not problem:
            try:
                return retry()
            except (OSError, ValueError):
                pass
    if isinstance(error, ProxyFailure) or starter.is_cut_off(url, options.get("--token-file", ""), error):
        problem = server_start.CUT_OFF
    fallback = outage.Outage(starter, url, problem)
    if reason := fallback.denial(agent, fields):
        return _deny(agent, reason)
    sys.stdout.buffer.write(encode(fallback.reply(agent, fields)))
    return 0


def _decode_or_empty(event: bytes) -> dict[str, object]:
    try:
        return dict(decode(event))
    except (ValueError, TypeError, RecursionError):
        return {}


def _deny(agent: str, reason: str) -> int:
    """Print the reason for a denial where the agent reads it, and return the exit code that blocks the call."""
    if agent == "copilot":  # it shows no stderr
        sys.stdout.buffer.write(encode({"permissionDecision": "deny", "permissionDecisionReason": reason}))
    sys.stderr.write(f"{reason}\n")
    return BLOCKED


if __name__ == "__main__":
    main(sys.argv[1:])
