"""What counting adds to a tool call whose transcript has 50 MB, without a budget and with one.

    python -m benchmarks.agents.usage [--calls 500] [--rounds 3]

Calls without a transcript alternate with calls whose transcript has grown by one request. The server has no budget in
the first half of each round, and one for the day and for each task in the second. Each request must be counted once.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from statistics import quantiles
from time import perf_counter
from uuid import uuid4

from claudebench.testing import RawClient, serve

REQUESTS, LINE_BYTES = 5_000, 5_000  # two lines for each request
PAUSE_S = 0.005  # for the work that follows a reply


def grow(transcript: Path, requests: int) -> None:
    """Append requests, each with the result of its tool call."""
    usage = {"input_tokens": 10, "output_tokens": 5}
    text = "x" * LINE_BYTES
    with transcript.open("a") as file:
        for _ in range(requests):
            message = {"id": uuid4().hex, "model": "claude-sonnet-4-5", "usage": usage, "content": text}
            reply = {"type": "assistant", "timestamp": datetime.now(UTC).isoformat(), "message": message}
            print(json.dumps(reply), json.dumps({"type": "user", "message": text}), sep="\n", file=file)


async def call(client: RawClient, transcript: Path | None) -> float:
    """Return the milliseconds of an allowed call."""
    event = {"hook_event_name": "PreToolUse", "tool_name": "Bash", "tool_input": {"command": "npm test"}, "cwd": "/"}
    session = {"session_id": transcript.stem, "transcript_path": str(transcript)} if transcript else {"session_id": "a"}
    body = json.dumps(event | session).encode()
    await asyncio.sleep(PAUSE_S)
    started = perf_counter()
    reply = await client.post("/hooks/claude-code", body)
    taken = (perf_counter() - started) * 1000
    assert reply.json == {}, reply.body
    return taken


async def wait_for(client: RawClient, requests: int) -> None:
    """Wait until the server has counted exactly so many requests."""
    async with asyncio.timeout(120):
        while (await client.call("usage.list", days=2, allWorkspaces=True))["total"]["requests"] != requests:  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def main() -> None:
    """Measure, and print a line for each round and budget."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    requests = 0
    print("ms; budget  first call  all counted  without: p50    p99  with 50 MB: p50    p99")
    with tempfile.TemporaryDirectory() as folder:
        async with serve(Path(folder) / "data") as server, server.client(token=server.operator_token) as client:
            await call(client, None)
            for budget in ("none", "9999usd") * options.rounds:
                await client.call("budget.set", day=budget, task=budget)
                grow(transcript := Path(folder) / f"{uuid4()}.jsonl", REQUESTS)
                started = perf_counter()
                first = await call(client, transcript)
                await wait_for(client, requests := requests + REQUESTS)
                counted = (perf_counter() - started) * 1000
                bare = []
                full = []
                for _ in range(options.calls):
                    bare.append(await call(client, None))
                    grow(transcript, 1)
                    full.append(await call(client, transcript))
                await wait_for(client, requests := requests + options.calls)
                a = quantiles(bare, n=100)
                b = quantiles(full, n=100)
                print(f"{budget:>10}{first:12.1f}{counted:13.0f}{a[49]:14.2f}{a[98]:7.2f}{b[49]:17.2f}{b[98]:7.2f}")
                transcript.unlink()


if __name__ == "__main__":
    asyncio.run(main())
