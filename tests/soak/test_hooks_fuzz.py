"""Fuzz test of the hook endpoint, for `SOAK_S` seconds (one hour by default)."""

from __future__ import annotations

import asyncio
import json
import os
import random
import sys
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.soak

SOAK_S = float(os.environ.get("SOAK_S", "3600"))
CLIENTS = 8
ANSWERED_WITHIN_S = 300.0  # generous, because the server itself measures the decisions
ENDPOINT = "/hooks/claude-code"
FIXTURES = Path(__file__).parent.parent / "fixtures" / "claude_code_hooks.json"
PIECES = [
    *(
        "rm -rf /",
        "ls",
        "echo",
        "a b",
        "'",
        '"',
        "`",
        "$(",
        ")",
        "((",
        "${",
        "}",
        "{",
        "<<EOF",
        "\n",
        "EOF",
        "|",
        "&&",
        ";",
    ),
    *("\\", "$x", "~", "/etc", "sudo ", "bash -c ", "eval ", "xargs ", "find . -exec ", "{a,b}", "$'\\x41'", "<(", ">"),
    *("!", "time ", "coproc ", "function f ", "f() { f|f& };", "python3 -c ", "node -e ", "docker exec x ", "ssh h "),
    *(
        "\t",
        "é",
        "\u202e",
        "\ufeff",
        "[[ a == b ]]",
        "case x in x)",
        "esac",
        "for i in a; do",
        "done",
        "if :; then",
        "fi",
    ),
    *("#", "=", "A=1 "),
]
VALUES: list[Any] = [None, True, 0, -1, 1e300, 2**70, "", "x" * 300, [], {}, [[]], {"a": {"b": []}}, "\0", "PreToolUse"]
TOOLS = ["Bash", "Write", "Edit", "WebFetch", "X"]


def line(rng: random.Random) -> str:
    """Return a random shell command line, which may be invalid."""
    text = "".join(rng.choice(PIECES) + rng.choice(["", " "]) for _ in range(rng.randint(1, 40)))
    return text * rng.choice([1, 1, 1, 1, 30, 300])


def body(rng: random.Random, known: list[dict[str, Any]]) -> bytes:
    """Return a random request body: a hook event with a random command or other changes, or with damaged bytes."""
    event = json.loads(json.dumps(rng.choice(known)))
    kind = rng.randrange(4)
    if kind:
        event |= {
            "hook_event_name": "PreToolUse",
            "tool_name": rng.choice(["Bash", "Write", "Edit", "WebFetch", "X"]),
        }
        event["tool_input"] = {rng.choice(["command", "file_path", "url", "content"]): line(rng)}
    for _ in range(rng.choice([0, 0, 1, 3])):
        event[rng.choice([*event, "more"])] = rng.choice(VALUES)
    raw = bytearray(json.dumps(event).encode())
    if kind == 0:
        for _ in range(rng.randint(1, 5)):
            raw[rng.randrange(len(raw))] = rng.randrange(256)
    return bytes(raw)


async def post_bodies(server: Server, seed: int, deadline: float) -> int:
    """Post random bodies until a deadline and check that each reply is valid."""
    rng = random.Random(seed)
    count = 0
    known = list(json.loads(FIXTURES.read_text())["preToolUse"].values())
    async with server.client(timeout_s=ANSWERED_WITHIN_S) as client:
        while monotonic() < deadline:
            sent = body(rng, known)
            try:
                answer = await client.post(ENDPOINT, sent)
            except BaseException as error:
                error.add_note(f"seed {seed}, body {count}: {sent!r}")
                raise
            assert answer.status == 200, (answer, sent)
            assert set(answer.json) <= {"hookSpecificOutput"}, (answer, sent)
            count += 1
    return count


async def test_no_body_breaks_the_endpoint(server: Server) -> None:
    """Every request gets a valid reply, and the server stays healthy."""
    deadline = monotonic() + SOAK_S
    counts = await asyncio.gather(*(post_bodies(server, 1_000 + at, deadline) for at in range(CLIENTS)))
    async with server.client() as client:
        assert await client.is_healthy()
        worst = await _slowest(client)
    summary = f"{sum(counts)} bodies, the slowest decisions: {worst}; server at {server.resident_mb:.0f} MB"
    sys.stderr.write(f"\n{summary}\n")
    assert "the guard failed" not in server.log_path.read_text()
    assert "Traceback" not in server.log_path.read_text()


async def _slowest(client: RawClient) -> list[tuple[int, str]]:
    """Return the five slowest decisions in microseconds, with their command lines."""
    found: list[tuple[int, str]] = []
    after = ""
    more = True
    while more:
        page = await client.call("event.list", after=after, types=["hook.decided"], limit=1000)
        decisions = [event["payload"] for event in page["events"]]
        found = sorted(
            [*found, *((each["tookUs"], str(each.get("command"))[:200]) for each in decisions)], reverse=True
        )[:5]
        after = page["nextAfter"]
        more = page["hasMore"]
    return found
