"""Sends one hook event from standard input to the server and prints its reply.

    python -I -S .../agents/programs/hook_command.py --agent gemini [--url URL] [--token-file FILE] [--wait SECONDS]

It is for agents without http hooks, and for Claude Code's SessionStart. While the server is away, tools that only read
can run, and all others are denied. With `--wait`, the server can hold the reply for so long, because a person may have
to approve the call. The program imports little, because it starts once for each event.
"""

from __future__ import annotations

import sys

if __name__ == "__main__":  # -I and -S leave only the standard library
    sys.path.append(__file__.rpartition("/claudebench/")[0])

from claudebench.agents.programs.light_http import DEFAULT_URL, EVENT_BYTES_MAX, post, session_headers, workspace_header
from claudebench.agents.programs.light_json import decode
from claudebench.known_agents import KNOWN_AGENTS

TIMEOUT_S = 10.0
STDIN_BYTES_MAX = 64 * EVENT_BYTES_MAX
OK = 200
REPLY_FIELDS = frozenset(
    {"continue", "decision", "reason", "systemMessage", "hookSpecificOutput", "additionalContext", "metaToUse"}
) | {"deny", "args", "context"}  # for the plugin of OpenCode
BLOCKED = 2  # the exit code that denies a call in every agent


def main(arguments: list[str]) -> int:
    options = dict(zip(arguments[::2], arguments[1::2], strict=False))
    agent, url = options.get("--agent", ""), options.get("--url", DEFAULT_URL).rstrip("/")
    event = sys.stdin.buffer.read(STDIN_BYTES_MAX)
    if len(event) > EVENT_BYTES_MAX:
        return _decide_alone(agent, event, "This call is too large to be checked. Split it into smaller ones.")
    try:
        reply = _ask_server(event, agent, url, options.get("--token-file", ""), int(options.get("--wait", 0)))
    except Exception as error:  # noqa: BLE001 - Gemini runs the call after every exit code but BLOCKED
        problem = f"No ClaudeBench server answers at {url} ({error}), so nothing checks this call."
        return _decide_alone(agent, event, f"{problem} Ask the user to type: claudebench up --detach")
    sys.stdout.buffer.write(reply)
    return 0


def _ask_server(event: bytes, agent: str, url: str, token_file: str, wait_s: int) -> bytes:
    """Return the reply of the server.

    Raises:
        ValueError: it is no reply to a hook. Another program may have the port.
    """
    headers = session_headers(agent) | {"claudebench-wait": str(wait_s)}
    if b'"SessionStart"' in event:  # the server remembers the workspace for the session
        headers |= workspace_header(url)
    path = f"{url}/hooks/{agent}{_ability(agent, headers['claudebench-pids'], event)}"
    status, reply = post(path, event, headers, TIMEOUT_S + wait_s, token_file)
    fields = decode(reply)
    if status != OK or not isinstance(fields, dict) or not fields.keys() <= REPLY_FIELDS:
        raise ValueError(f"a reply with the status {status} is none to a hook")
    return reply


def _ability(agent: str, pids: str, event: bytes) -> str:
    if agent not in ("gemini", "copilot") or (b'"BeforeTool"' not in event and b'"PreToolUse"' not in event):
        return ""
    from claudebench.agents.programs.agent_terminal import can_ask  # noqa: PLC0415 - only these need it

    return "?can-ask=yes" if can_ask(pids.split()) else ""


def _decide_alone(agent: str, event: bytes, problem: str) -> int:
    import json  # noqa: PLC0415 - takes 13 ms

    try:
        fields = json.loads(event)
        is_harmless = fields["hook_event_name"] not in ("BeforeTool", "PreToolUse")
        is_harmless = is_harmless or fields.get("tool_name") in KNOWN_AGENTS[agent].reading_tools
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        is_harmless = False
    if is_harmless:
        sys.stdout.write("{}")
        return 0
    if agent == "copilot":  # it shows no stderr
        sys.stdout.write(json.dumps({"permissionDecision": "deny", "permissionDecisionReason": problem}))
    sys.stderr.write(f"{problem}\n")
    return BLOCKED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
