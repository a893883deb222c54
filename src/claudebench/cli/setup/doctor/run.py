"""Runs the checks and prints their findings. A check that raises an error is reported, and the others still run."""

from __future__ import annotations

import logging
import sys
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from claudebench.agents.checks import check_installed, check_sandbox
from claudebench.agents.supported import AGENTS
from claudebench.cli import output
from claudebench.cli.parsing.options import example, json_option, token_file_option, url_option
from claudebench.cli.setup.doctor import local_checks as local
from claudebench.cli.setup.doctor import server_checks as server
from claudebench.cli.setup.doctor.installation import Installation
from claudebench.core.store.disk_reserve import MARGIN_BYTES
from claudebench.errors import ClaudeBenchError, SettingsError
from claudebench.machine.membership import find_membership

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
    ("notices", local.check_notices, "agents wait for you while you look elsewhere"),
    ("server", server.check_server, "agents and the command line connect to it"),
    ("halts", server.check_halts, "every tool call of a halted agent is denied"),
    ("tasks", server.check_tasks, "tasks that nobody can take wait forever"),
    ("undo", server.check_undo, "only what was saved before a tool call can be restored"),
    ("usage", server.check_usage, "what is unknown counts for no budget"),
    ("store", server.check_store, "it stores all data; version 7.0 or later is required"),
    ("durability", server.check_durability, "it determines how much data a power loss or a failover can destroy"),
    ("clock", server.check_clock, "leases and heartbeats expire by the clock of the store"),
)
MEMBER_CHECKS = ("server", "halts", "tasks", "undo", "usage")  # the others are for the machine of the server
MACHINE_CHECKS: tuple[tuple[str, Callable[[], Finding], str], ...] = (
    ("python", local.check_python, "version 3.11 or later is required"),
    ("packages", local.check_packages, "older versions lack features that the server uses"),
    ("open files", local.check_open_files, "each connection needs an open file"),
    ("memory", local.check_memory, "the store keeps all data in memory, about 0.55 KB for each task"),
)


@dataclass(frozen=True, slots=True)
class DoctorCheck:
    """`why` states why the check matters; `fix` is the command that solves the problem."""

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
    if not json and sys.stdout.isatty():
        output.print_note("checking, also with each installed agent; this takes some seconds")
    results = run_checks(url, token_file)
    failed = any(each.level in {"error", "unchecked"} for each in results)
    if json:
        output.print_json({"ok": not failed, "checks": [asdict(each) for each in results]})
    else:
        _print_results(sorted(results, key=lambda each: LEVELS.index(each.level)))
    return 1 if failed else 0


def _print_results(results: list[DoctorCheck]) -> None:
    if not sys.stdout.isatty():
        rows = ((each.level, each.name, each.message, each.why, each.fix) for each in results)
        output.print_table(("level", "check", "message", "why it matters", "fix"), rows)
        return
    passed = [(each.name, each.message) for each in results if each.level == "ok"]
    for each in results[: len(results) - len(passed)]:
        fix = f"  to fix it: {each.fix}\n" if each.fix else ""
        output.print_text(f"{each.level}: {each.name}: {each.message}\n  why it matters: {each.why}\n{fix}")
    output.print_text(f"{len(passed)} of {len(results)} checks passed.\n")
    output.print_table(("check", "result"), passed, fold=2)


def run_checks(url: str, token_file: Path | None) -> list[DoctorCheck]:
    """Run all checks, or only those that need no settings if the settings are invalid."""
    of_machine = [_run_check(name, check, why) for name, check, why in MACHINE_CHECKS]
    try:
        installation = Installation(url, token_file)
    except SettingsError as error:
        why = "no server starts with invalid settings, and most checks need them"
        return [DoctorCheck("error", "settings", error.message, why, "correct or remove this setting"), *of_machine]
    agents = [
        DoctorCheck(each.level, each.agent, each.message, "it shows what the guard enforces in this agent", each.fix)
        for each in check_installed(Path.home())
    ]
    sandboxes = filter(None, (check_sandbox(agent, Path.home()) for agent in AGENTS.values()))
    agents += [DoctorCheck(each.level, each.agent, each.message, "it covers what no rule can") for each in sandboxes]
    checks = [each for each in INSTALLATION_CHECKS if each[0] in MEMBER_CHECKS or not find_membership(installation.url)]
    of_installation = [_run_check(name, partial(check, installation), why) for name, check, why in checks]
    return [*of_installation, *agents, *of_machine]


def _run_check(name: str, check: Callable[[], Finding], why: str) -> DoctorCheck:
    try:
        finding = check()
    except (ClaudeBenchError, OSError, ValueError, KeyError) as error:
        message = error.message if isinstance(error, ClaudeBenchError) else str(error)
        return DoctorCheck("error", name, message, "the check could not be completed")
    return DoctorCheck(finding.level, name, finding.message, finding.why or why, finding.fix)
