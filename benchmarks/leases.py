"""The time that path leases add to the check of an edit.

    .venv/bin/python benchmarks/leases.py --sessions 50 --files 10000

All sessions work in one checkout and have leased the files. One of them asks to edit files, one call after another: a
temporary file, which needs no lease, beside files that do. The kinds of edits take turns.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import tempfile
from pathlib import Path
from time import perf_counter
from typing import TYPE_CHECKING

from claudebench.testing import RawClient, serve

if TYPE_CHECKING:
    from collections.abc import Callable

ROUNDS = 500
WARM_UP = 50
FILES_OF_A_CALL = 100


async def send_hook(client: RawClient, session: str, event: str, cwd: Path, **fields: object) -> str:
    """Send a hook of Claude Code, and return the decision."""
    body = {"hook_event_name": event, "session_id": session, "cwd": str(cwd), **fields}
    answer = await client.post(client.path.replace("/rpc", "/hooks/claude-code"), json.dumps(body).encode())
    return str(answer.json.get("hookSpecificOutput", {}).get("permissionDecision", "allow"))


async def edit(client: RawClient, session: str, shop: Path, path: str) -> str:
    """Ask to write a file."""
    tool_input = {"file_path": str(shop / path), "content": "x"}
    return await send_hook(client, session, "PreToolUse", shop, tool_name="Write", tool_input=tool_input)


async def lease_files(client: RawClient, session: str, shop: Path, count: int) -> None:
    """Lease `count` files to a session, with as few calls as possible."""
    for start in range(0, count, FILES_OF_A_CALL):
        names = " ".join(f"{session}-{n}.py" for n in range(start, min(start + FILES_OF_A_CALL, count)))
        command = {"command": f"touch x; tee {names}"}
        assert await send_hook(client, session, "PreToolUse", shop, tool_name="Bash", tool_input=command) == "allow"


def show(name: str, times: list[float], without: list[float]) -> None:
    """Print one line. The added time is the difference of the same percentiles."""
    shown = []
    for share in (0.5, 0.99):
        value, base = (sorted(each)[int(len(each) * share)] * 1000 for each in (times, without))
        shown.append(f"p{share * 100:.0f} {value:5.2f} ms ({value - base:+.2f})")
    print(f"{name:34} {'   '.join(shown)}")


async def main(sessions: int, files: int) -> None:
    """Measure on a new server."""
    with tempfile.TemporaryDirectory(prefix="claudebench-leases-") as folder:
        shop = Path(folder) / "shop"
        (shop / ".git").mkdir(parents=True)
        (shop / ".git" / "HEAD").write_text("ref: refs/heads/main\n")
        async with serve(Path(folder) / "data", "--limits", "off") as server, server.client() as client:
            for number in range(sessions):
                await send_hook(client, f"s{number}", "UserPromptSubmit", shop, prompt="go")
                await lease_files(client, f"s{number}", shop, files // sessions)
            print(f"{sessions} sessions, {files} files leased")
            kinds: dict[str, Callable[[int], str]] = {
                "a temporary file, without a lease": lambda n: f"/tmp/claudebench-{n}.py",
                "a file that the session has": lambda n: f"s0-{n % (files // sessions)}.py",
                "a new file": lambda n: f"new-{n}.py",
                "a file of another session": lambda n: f"s1-{n % (files // sessions)}.py",
            }
            times: dict[str, list[float]] = {name: [] for name in kinds}
            for number in range(ROUNDS + WARM_UP):
                for name, path in kinds.items():
                    began = perf_counter()
                    decision = await edit(client, "s0", shop, path(number))
                    times[name].append(perf_counter() - began)
                    assert (decision == "deny") == (name == "a file of another session"), name
            without, *_ = times.values()
            for name, each in times.items():
                show(name, each[WARM_UP:], without[WARM_UP:])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="the time that path leases add to an edit")
    parser.add_argument("--sessions", type=int, default=50)
    parser.add_argument("--files", type=int, default=10_000)
    arguments = parser.parse_args()
    asyncio.run(main(arguments.sessions, arguments.files))
