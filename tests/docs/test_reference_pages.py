"""Tests that the reference pages match the code."""

from __future__ import annotations

import runpy
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from tests.support.tables import for_each_row

from claudebench import errors
from claudebench.base.settings import FIELDS, INTERNAL_NAMES
from claudebench.cli.main import app
from claudebench.core.store.keys import KEYS
from claudebench.server.app import CATALOGUE, COMMANDS, SCRIPTS

ROOT = Path(__file__).parents[2]


def _command_lines(command: Any, name: str) -> list[str]:
    subcommands = getattr(command, "commands", None)
    return (
        [name]
        if subcommands is None
        else [line for verb, subcommand in subcommands.items() for line in _command_lines(subcommand, f"{name} {verb}")]
    )


PAGES = {
    "cli": _command_lines(app.load_all(), "claudebench"),
    "commands": [command.name for command in COMMANDS],
    "errors": [error.__name__ for error in errors.API_ERRORS],
    "events": list(CATALOGUE.types),
    "keys": list(KEYS),
    "scripts": [script.title for script in SCRIPTS],
    "settings": [name for name in FIELDS if name not in INTERNAL_NAMES],
}


def test_settings_page() -> None:
    """The settings page has each option of `up`, and no path of the machine that generated it."""
    text = (ROOT / "docs" / "reference" / "settings.md").read_text(encoding="utf-8")
    options = {each.opts[0] for each in app.load_all().commands["up"].params} - {
        "--json",
        "--detach",
        "--detached",
        "--child",
    }

    assert [each for each in options if f"| `{each}` |" not in text] == []
    assert "`/" not in text


@cache
def _reference() -> dict[str, Any]:
    return runpy.run_path(str(ROOT / "scripts" / "reference.py"))


def test_every_event_written_is_in_the_catalogue() -> None:
    """Each event type that a script or handler writes is declared."""
    undeclared = {name: files for name, files in _reference()["writers"]().items() if not CATALOGUE.admits(name)}
    assert not undeclared


def test_every_event_of_the_catalogue_is_written() -> None:
    """Each declared event type is written by a script or handler."""
    assert not CATALOGUE.types.keys() - _reference()["writers"]().keys()


@for_each_row("name", CATALOGUE.types)
def test_every_event_has_a_payload_type(name: str) -> None:
    """Each event has a payload type that refuses unknown fields."""
    payload = CATALOGUE.types[name].payload
    assert payload
    assert payload.__struct_config__.forbid_unknown_fields


@pytest.mark.parametrize(
    ("name", "payload"),
    [("task.vanished", b"{}"), ("task.deleted", b'{"id":"t-1","by":"w"}'), ("task.deleted", b"{}"), ("x.a", b"{")],
)
def test_an_undeclared_event_is_refused(name: str, payload: bytes) -> None:
    """The catalogue refuses unknown types, unknown or missing fields, and malformed JSON."""
    with pytest.raises(ValueError, match=r"declared|unknown field|missing required|malformed|truncated"):
        CATALOGUE.check(name, payload)


@pytest.mark.parametrize("page", PAGES)
def test_every_declaration_is_on_its_page(page: str) -> None:
    """Each command, error, event, key, script and setting is on its reference page."""
    text = (ROOT / "docs" / "reference" / f"{page}.md").read_text(encoding="utf-8")
    absent = [name for name in PAGES[page] if f"`{name}`" not in text and f"## {name}\n" not in text]
    assert not absent


def test_the_reference_is_up_to_date() -> None:
    """The reference pages are up to date."""
    assert _reference()["main"](["--check"]) == 0, "run `python scripts/reference.py`"
