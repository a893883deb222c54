"""Runs the checks and prints their findings. A check that raises an error is reported, and the others still run."""

from __future__ import annotations

import logging
import sys
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
import structlog

from claudebench.agents.doctor.checks import check_installed, check_sandbox
from claudebench.agents.doctor.supported import AGENTS
from claudebench.base.machine.membership import find_membership
from claudebench.cli import output
from claudebench.cli.parsing.options import example, json_option, token_file_option, url_option
from claudebench.cli.setup.doctor import local_checks as local
from claudebench.cli.setup.doctor import server_checks as server
from claudebench.cli.setup.doctor.installation import Installation
from claudebench.core.store.disk_reserve import MARGIN_BYTES
from claudebench.errors import ClaudeBenchError, SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.cli.setup.doctor.finding import Finding, Level

LEVELS = ("error", "unchecked", "warning", "ok")
# Name, function, and why the result matters.
INSTALLATION_CHECKS: tuple[tuple[str, Callable[[Installation], Finding], str], ...] = (
    ("settings", local.check_settings, "a server started here uses them"),
    ("rules", local.check_rules, "it has your own rules for the tool calls of agents"),
    ("data dir", local.check_data_dir, "it contains the store, the lock and the operator token"),
    ("token", local.check_token, "it authenticates the operator; a server does not start without a valid one"),
    ("data", local.check_data, "a server does not start on damaged data"),
    ("lock", local.check_lock, "only one server may use a data directory"),
    ("disk", local.check_disk, f"below {MARGIN_BYTES // local.MB} MB of free space the server rejects writes"),
    ("sizes", local.check_sizes, "the data directory must not fill the disk"),
    ("port", local.check_port, "the server listens on it"),
    ("notify", local.check_notices, "agents wait for you while you look elsewhere"),
    ("server", server.check_server, "agents and the command line connect to it"),
    ("halts", server.check_halts, "every tool call of a halted agent is denied"),
    ("tasks", server.check_tasks, "tasks that nobody can take wait forever"),
    ("undo", server.check_undo, "only what was saved before a tool call can be restored"),
    ("usage", server.check_usage, "what is unknown counts for no budget"),
    ("store", server.check_store, "it stores all data; version 7.0 or later is required"),
    ("durability", server.check_durability, "it determines how much data a power loss or a failover can destroy"),
    ("clock", server.check_clock, "leases and heartbeats expire by the clock of the store"),
)
MEMBER_CHECKS = ("server", "halts", "tasks", "undo", "usage")  # the others apply only on the server's machine
MACHINE_CHECKS: tuple[tuple[str, Callable[[], Finding], str], ...] = (
    ("python", local.check_python, "version 3.11 or later is required"),
    ("packages", local.check_packages, "older versions lack features that the server uses"),
    ("bubblewrap", local.check_bubblewrap, "it keeps the programs of `claudebench work` in their worktree"),
    ("open files", local.check_open_files, "each connection needs an open file"),
    ("memory", local.check_memory, "the store keeps all data in memory, about 0.55 KB for each task"),
)


@dataclass(frozen=True, slots=True)
class DoctorCheck:
    """One row of the report: a check's result, why the check matters, and the command that fixes the problem."""

    level: Level
    name: str
    message: str
    why: str
    fix: str = ""


@click.command(epilog=example("claudebench doctor"))
@url_option
@token_file_option
@json_option
def doctor(url: str, token_file: Path | None, json: bool) -> int:
    """Check the installation and suggest fixes.

    Checks settings, data, disk, port, server, store, clock and packages, and tries the guard in each installed agent.
    Shows their own sandboxes. Changes nothing. Exits with 1 if a check fails, or if an agent could not be checked.
    """
    logging.disable(logging.CRITICAL)
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())  # the findings report the store's problems
    if not json and sys.stdout.isatty():
        output.print_note("checking, also with each installed agent; this takes some seconds")
    results = run_checks(url, token_file)
    failed = any(result.level in {"error", "unchecked"} for result in results)
    if json:
        output.print_json({"ok": not failed, "checks": [asdict(result) for result in results]})
    else:
        _print_results(sorted(results, key=lambda result: LEVELS.index(result.level)))
    return 1 if failed else 0


def _print_results(results: list[DoctorCheck]) -> None:
    """Print the checks' results: on a terminal the problems first and in detail, otherwise as one table."""
    if not sys.stdout.isatty():
        rows = ((result.level, result.name, result.message, result.why, result.fix) for result in results)
        output.print_table(("level", "check", "message", "why it matters", "fix"), rows)
        return
    passed = [(result.name, result.message) for result in results if result.level == "ok"]
    problems = [result for result in results if result.level != "ok"]
    for result in problems:
        fix = f"  to fix it: {result.fix}\n" if result.fix else ""
        output.print_text(f"{result.level}: {result.name}: {result.message}\n  why it matters: {result.why}\n{fix}")
    output.print_text(f"{len(passed)} of {len(results)} checks passed.\n")
    output.print_table(("check", "result"), passed, fold=2)


def run_checks(url: str, token_file: Path | None) -> list[DoctorCheck]:
    """Run all checks, or only those that need no settings if the settings are invalid."""
    machine_results = [_run_check(name, check, why) for name, check, why in MACHINE_CHECKS]
    try:
        installation = Installation(url, token_file)
    except SettingsError as error:
        why = "no server starts with invalid settings, and most checks need them"
        return [
            DoctorCheck("error", "settings", error.message, why, "correct or remove this setting"),
            *machine_results,
        ]
    agent_results = _check_agents()
    is_shared_server = bool(find_membership(installation.url))
    installation_results = []
    for name, check, why in INSTALLATION_CHECKS:
        if name in MEMBER_CHECKS or not is_shared_server:
            installation_results.append(_run_check(name, partial(check, installation), why))
    return [*installation_results, *agent_results, *machine_results]


def _check_agents() -> list[DoctorCheck]:
    """Test the guard in each installed agent, and report on the agents' own sandboxes."""
    why = "it shows what the guard enforces in this agent"
    results = [
        DoctorCheck(check.level, check.agent, check.message, why, check.fix) for check in check_installed(Path.home())
    ]
    for agent in AGENTS.values():
        sandbox = check_sandbox(agent, Path.home())
        if sandbox:
            results.append(DoctorCheck(sandbox.level, sandbox.agent, sandbox.message, "it covers what no rule can"))
    return results


def _run_check(name: str, check: Callable[[], Finding], why: str) -> DoctorCheck:
    """Run a check, and report an exception as its failure. `why` is the default text for why it matters."""
    try:
        finding = check()
    except (ClaudeBenchError, OSError, ValueError, KeyError) as error:
        message = error.message if isinstance(error, ClaudeBenchError) else str(error)
        return DoctorCheck("error", name, message, "the check could not be completed")
    return DoctorCheck(finding.level, name, finding.message, finding.why or why, finding.fix)
