"""The command line of the benchmark, and the order of its sessions."""

from __future__ import annotations

import argparse
import asyncio
import ctypes
import json
import os
import signal
import subprocess
import sys
from contextlib import AsyncExitStack
from dataclasses import asdict
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from benchmarks.agents import real_clients
from benchmarks.agents.real_clients import session
from benchmarks.agents.real_clients.arms import BEFORE, LIMIT, NOW, WITHOUT, Arm, install
from benchmarks.agents.real_clients.report import LEGEND, ClientResults, compute_figures, format_table
from benchmarks.compare.commit import CommitNotRunnable, load_commit
from tests.clients.agents import AGENTS, MODULES

from claudebench.bench.machine import describe_machine

CALLS = {"claude-code": 30, "codex": 30}
SLOW_CLIENT_CALLS = 12
CALLS_MAX = 120  # one page of `undo.list` must hold a session
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000


def main() -> None:
    """Measure the clients, and print a table for each."""
    options = _parse_options()
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))  # so that the servers are stopped
    machine = describe_machine()
    print(machine)
    saved_clients = {}
    with TemporaryDirectory(prefix="clients-") as name:
        folder = Path(name)
        wanted = {BEFORE: options.before, NOW: None} if options.before else {NOW: None}
        commits = {arm: load_commit(commit, folder, _report) for arm, commit in wanted.items()}
        pythons = {arm: install(commit, folder / f"python-{arm}") for arm, commit in commits.items()}
        versions = {arm: str(commit) for arm, commit in commits.items()}
        print(*(f"{arm}: {version}" for arm, version in versions.items()), LEGEND, sep="\n", flush=True)
        _leave_network()
        for client in options.only or AGENTS:
            results = asyncio.run(_measure(client, folder / client, pythons, options))
            figures = compute_figures(client, results)
            print(f"\n{format_table(client, figures)}", flush=True)
            saved_clients[client] = [asdict(figure) for figure in figures]
            if options.save:
                saved = {"machine": str(machine), "commits": versions, "clients": saved_clients}
                options.save.write_text(json.dumps(saved, indent=1) + "\n")


async def _measure(client: str, folder: Path, pythons: dict[str, Path], options: argparse.Namespace) -> ClientResults:
    _report(f"{client}: setting up")
    arms = [Arm(name, folder, options.checkout.resolve()) for name in (WITHOUT, LIMIT, *pythons)]
    calls = options.calls or CALLS.get(client, SLOW_CLIENT_CALLS)
    results = ClientResults()
    async with AsyncExitStack() as stack:
        interactive = {}
        for arm in arms:
            await stack.enter_async_context(arm.set_up(pythons.get(arm.name)))
            interactive[arm.name] = await session.capture_request(arm, client)  # also fills the client's caches
        for number in range(1, options.rounds + 1):
            first = number % len(arms)  # the first client of a round tends to start more slowly
            sessions = await session.time_round(arms[first:] + arms[:first], client, number, calls)
            for name, times in sessions.items():
                results.sessions.setdefault(name, []).append(times)
            shell_ms = ", ".join(f"{arm.name} {median(sessions[arm.name].wall_ms['shell']):.1f}" for arm in arms)
            _report(f"{client}, round {number} of {options.rounds}, ms for a shell call: {shell_ms}")
        without, _, *guarded = arms
        unattended = {arm.name: await session.capture_unattended_request(arm, client) for arm in guarded}
        unattended[WITHOUT] = await session.capture_worktree_request(without, client)
    for kind, requests in (("interactive", interactive), ("unattended", unattended)):
        sizes = {arm: session.count_bytes(request) for arm, request in requests.items()}
        results.added_bytes[kind] = {arm: size - sizes[WITHOUT] for arm, size in sizes.items() if arm != WITHOUT}
    return results


def _leave_network() -> None:
    """Move this process into a network with only loopback, so that no client reaches its vendor."""
    maps = {"setgroups": "deny", "uid_map": f"0 {os.getuid()} 1", "gid_map": f"0 {os.getgid()} 1"}
    if ctypes.CDLL(None).unshare(CLONE_NEWUSER | CLONE_NEWNET):  # `os.unshare` needs Python 3.12
        sys.exit("the clients must run offline; allow user namespaces, so that `unshare --user --net true` works")
    for name, text in maps.items():
        Path("/proc/self", name).write_text(text)
    os.environ["PATH"] = f"{MODULES.parents[1]}/node/bin:{os.environ['PATH']}:/usr/sbin"
    subprocess.run(("ip", "link", "set", "lo", "up"), check=True)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=real_clients.__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", nargs="+", action="extend", choices=AGENTS, help="these clients [default: all]")
    parser.add_argument("--before", metavar="COMMIT", help="also measure this commit")
    parser.add_argument("--checkout", type=Path, default=Path(), help="the repository to copy [default: this one]")
    parser.add_argument("--rounds", type=int, default=5, help="0 measures only the requests [default: 5]")
    parser.add_argument("--calls", type=int, help="timed shell calls in a round [default: 30, or 12 for slow clients]")
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the figures of each round as JSON")
    options = parser.parse_args()
    if options.calls is not None and not 1 <= options.calls <= CALLS_MAX:
        parser.error(f"--calls must be between 1 and {CALLS_MAX}")
    if sys.platform != "linux" or not MODULES.exists():
        parser.error("this needs Linux and the clients; install them with: scripts/test -m clients -k benchmark")
    return options


def _report(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


if __name__ == "__main__":
    try:
        main()
    except (CommitNotRunnable, session.InvalidSession) as error:
        sys.exit(str(error))
