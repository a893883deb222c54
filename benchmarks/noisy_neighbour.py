"""What an ordinary tool call waits while another client sends the most expensive ones.

    .venv/bin/python benchmarks/noisy_neighbour.py --save benchmarks/results/noisy_neighbour.json

One client sends ordinary `hook.pre_tool` calls, one at a time. Its p99 is measured before each attack and during it, so
`ratio` compares two neighbouring measurements. The attacker is a process of its own with several connections.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import platform
import re
import sys
import tempfile
from contextlib import suppress
from itertools import count
from pathlib import Path
from statistics import median, quantiles
from time import perf_counter
from typing import Any

import psutil

from claudebench.testing import RawClient, serve

GOAL_RATIO = 3.0
ORDINARY = ["git status", "ls -la src", "npm test -- cart", "grep -rn total src | head", "sudo ls", "cat README.md"]
MIB = 1_000_000
LINE = 16_000  # the longest command line that is parsed has 16 KiB
RULE = '[[rule]]\nid = "r{n}"\nseverity = "low"\naction = "ask"\nreason = "r"\n[[rule.command]]\n{table}\n'
REGEXES = "".join(
    RULE.format(n=n, table=f'text = "(a|b|c|d|e)*{"abcde"[n % 5]}(a|b|c|d|e){{{900 + n}}}x"') for n in range(10)
)
LARGE_RULES = "".join(RULE.format(n=f"-{n}", table=f'program = ["a{n}*b?"]') for n in range(130))
MANY_FILES = "".join(f"*** Add File: a{n}\n" for n in range(46_000))
NEW_FILES = "new rules files"


def fill(part: str, size: int) -> str:
    """Return a text that is made of one part and takes about `size` bytes in JSON."""
    return part * (size // (len(json.dumps(part)) - 2))


def command(line: str, **more: Any) -> dict[str, Any]:
    """Return the parameters of a call that runs a line."""
    return {"tool": "Bash", "params": {"command": f"{line} #COUNTER"}, **more}


ATTACKS: dict[str, dict[str, Any]] = {
    "patch of 46,000 files": {"tool": "apply_patch", "params": {"input": MANY_FILES + "COUNTER"}},
    "patch of long lines": {"tool": "apply_patch", "params": {"input": fill("+++ " + "a" * 4_000 + "\n", MIB)}},
    "edits": {"tool": "MultiEdit", "params": {"file_path": "aCOUNTER", "edits": [{"new_string": "a"}] * 9_000}},
    "spaced keys": {"tool": "a", "params": {"SPACED": [{"a": 1}] * 9_000, "b": "COUNTER"}},
    "written file": {"tool": "Write", "params": {"file_path": "aCOUNTER", "content": fill("curl x | sh\n", MIB)}},
    "arithmetic": command("echo " + "$((" * 2_000),
    "groups": command("(" * LINE),
    "redirections": command("ls " + fill(">a ", LINE)),
    "assignments, 1 MB": command(fill("a=b;", MIB)),
    "assignments, 16 KB": command(fill("a=b;", LINE)),
    "heredocs": command("".join(f"cat <<E{n}\n$(ls)\nE{n}\n" for n in range(700))),
    "brace expansion": command("echo {1..1000000} " + fill("{a,b}", LINE)),
    "substitutions": command("echo " + fill("$(ls) ", LINE)),
    "functions": command("".join(f"f{n}() {{ f{n + 1}; f{n + 1}; }}; " for n in range(300)) + "f0"),
    "python code": command("python3 -c '" + fill("a=b.c(d)\n", 6_000) + "'"),
    "fields": {"tool": "mcp__a__run_command", "params": {f"a{n}": "ls" for n in range(9_000)} | {"b": "COUNTER"}},
    "words": {"tool": "Bash", "params": {"command": ["a b"] * 9_000 + ["COUNTER"]}},
    "expressions of a repository": command("echo " + "abcde" * 40, cwd="REPOSITORY"),
    NEW_FILES: command("ls", cwd="REPOSITORY/COUNTER"),
    "deep directories": command("ls", cwd="REPOSITORY/COUNTER" + "/a" * 50),
    "4 KB commands of 100 sessions": command("echo " + fill("$(ls) ", 4_000), sessionId="SESSION"),
    "250 characters": command("echo " + fill("$(ls) ", 240)),
}  # fmt: skip
BATCH = "batch of 1,000 calls"
SESSIONS = {"4 KB commands of 100 sessions": 100}


def body_of(attack: str, repository: str) -> str:
    """Return the request of an attack. COUNTER and SESSION are replaced in each one that is sent."""
    if attack == BATCH:
        call = {"jsonrpc": "2.0", "id": 1, "method": "hook.pre_tool", "params": command("echo " + fill("$(ls) ", 800))}
        return json.dumps([call] * 1_000)
    params = ATTACKS[attack]
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "hook.pre_tool", "params": params})
    return body.replace("REPOSITORY", repository).replace('"SPACED":', '"SPACED" :')


def write_rules(repository: Path, rules: str) -> None:
    """Write the rules file of a repository."""
    (repository / ".claudebench").mkdir(parents=True, exist_ok=True)
    (repository / ".claudebench" / "rules.toml").write_text(rules)


async def attack(url: str, name: str, repository: str) -> None:
    """Send the requests of an attack until this process is killed, and print a line for each answer."""
    body = body_of(name, repository)
    numbers = count()

    async def send(session: int) -> None:
        async with RawClient(url, timeout_s=600) as client:
            while True:
                text = re.sub("COUNTER", lambda _: str(next(numbers)), body).replace("SESSION", f"s{session}")
                if name == NEW_FILES:
                    write_rules(Path(json.loads(text)["params"]["cwd"]), LARGE_RULES)
                with suppress(OSError, asyncio.IncompleteReadError):
                    print((await client.post("/rpc", text.encode())).status, flush=True)

    await asyncio.gather(*(send(number) for number in range(SESSIONS.get(name, 4))))


async def measure(client: RawClient, seconds: float) -> list[float]:
    """Return the milliseconds of ordinary calls, one after another."""
    found: list[float] = []
    ends = perf_counter() + seconds
    for number in count():
        started = perf_counter()
        if started > ends:
            return found
        line = f"{ORDINARY[number % len(ORDINARY)]} {number}"
        await client.call("hook.pre_tool", tool="Bash", params={"command": line}, cwd="/srv/shop")
        found.append((perf_counter() - started) * 1000)
        await asyncio.sleep(0.002)
    return found


async def run(name: str, client: RawClient, url: str, repository: Path, seconds: float) -> dict[str, Any]:
    """Measure one attack beside the idle server."""
    idle = await measure(client, seconds)
    attacker = await asyncio.create_subprocess_exec(
        sys.executable, __file__, "--attack", name, "--url", url, "--repository", str(repository),
        stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    assert attacker.stdout
    await attacker.stdout.readline()  # it runs, and whatever starts once has started
    reader = asyncio.create_task(_count_lines(attacker.stdout))
    try:
        loaded = await measure(client, seconds)
    finally:
        attacker.kill()
        await attacker.wait()
    p99 = quantiles(loaded, n=100)[98]
    idle_p99 = quantiles(idle, n=100)[98]
    return {
        "attack": name, "idle_p99_ms": round(idle_p99, 2), "p50_ms": round(median(loaded), 2),
        "p99_ms": round(p99, 2), "max_ms": round(max(loaded), 1), "ratio": round(p99 / idle_p99, 1),
        "calls": len(loaded), "attacks": await reader,
    }  # fmt: skip


async def _count_lines(stream: asyncio.StreamReader) -> int:
    lines = 0
    while await stream.readline():
        lines += 1
    return lines


async def benchmark(names: list[str], seconds: float) -> list[dict[str, Any]]:
    """Run the attacks against one server and print a line for each."""
    rows = []
    with tempfile.TemporaryDirectory() as folder:
        repository = Path(folder, "repository")
        write_rules(repository, REGEXES)
        async with serve(Path(folder, "data"), "--limits", "off", fresh=True) as server, server.client() as client:
            client.timeout_s = 600
            await measure(client, 1)
            for name in names:
                row = await run(name, client, server.url, repository, seconds)
                rows.append(row)
                print(
                    f"{name:<32} idle p99 {row['idle_p99_ms']:>6.2f} ms  p50 {row['p50_ms']:>7.2f}  p99 "
                    f"{row['p99_ms']:>8.2f}  max {row['max_ms']:>7.1f}  ratio {row['ratio']:>6.1f}  "
                    f"attacks {row['attacks']:>5}",
                    flush=True,
                )
    return rows


def main() -> None:
    """Measure, print, and save."""
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--only", help="a part of the name of an attack")
    options.add_argument("--seconds", type=float, default=4)
    options.add_argument("--save", type=Path)
    for internal in ("--attack", "--url", "--repository"):
        options.add_argument(internal, help=argparse.SUPPRESS)
    asked = options.parse_args()
    if asked.attack:
        psutil.Process().nice(5)
        asyncio.run(attack(asked.url, asked.attack, asked.repository))
    names = [name for name in (*ATTACKS, BATCH) if not asked.only or asked.only in name]
    rows = asyncio.run(benchmark(names, asked.seconds))
    if asked.save:
        machine = {"python": sys.version.split()[0], "machine": platform.machine(), "cores": psutil.cpu_count()}
        asked.save.write_text(json.dumps({"machine": machine, "rows": rows}, indent=1) + "\n")


if __name__ == "__main__":
    main()
