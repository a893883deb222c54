"""Error messages of the command line."""

from __future__ import annotations

import re
from pathlib import Path
from typing import get_args

import claudebench
from claudebench.cli.output.errors import format_error
from claudebench.core.resilience.circuit import circuit_open
from claudebench.core.resilience.local import rate_limited
from claudebench.errors import ErrorSubject, Internal, Unavailable


def test_an_unreachable_store_has_a_next_step() -> None:
    """The error about a store that cannot be reached names the setting with its address."""
    error = Unavailable(
        "cannot connect to the store at 127.0.0.1:1/0: Connection refused", reason="store", about="store_address"
    )
    assert "redis_url" in format_error(error)


def test_refused_calls_have_a_next_step() -> None:
    """The error about a limit or a circuit states once when to retry, and names the command that shows the cause."""
    limited = format_error(rate_limited("task.create w-1", 0.5))
    refused = format_error(circuit_open("task.create", 30))

    assert limited.count("500 ms") == refused.count("30 s") == 1
    assert "claudebench server limit list" in limited
    assert "claudebench server circuit list" in refused


def test_an_unexpected_error_leads_to_its_trace() -> None:
    """Only a user at the server can read its log, but anybody can see what the failed call did."""
    error = Internal(reference="a1b2c3d4")
    error.trace_id = "4bf92f3577b34da6a3ce929d0e0e4736"

    assert "claudebench server trace 4bf92f3577b3" in format_error(error)


def test_scripts_name_only_known_subjects() -> None:
    """Each `about` of an error in a Lua script, which mypy cannot check, is a literal of `ErrorSubject`."""
    scripts = Path(claudebench.__file__).parent.rglob("*.lua")
    source = "\n".join(script.read_text(encoding="utf-8") for script in scripts)
    used = set(re.findall(r"'about',\s*([^\s,)]+)", source))

    assert "'task'" in used
    assert used <= {f"'{subject}'" for subject in get_args(ErrorSubject)}
