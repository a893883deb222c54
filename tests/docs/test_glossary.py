"""Tests of the glossary."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

from tests.support.tables import for_each_row

from claudebench.server.app import COMMANDS

DOCS = Path(__file__).parents[2] / "docs"
ROW = re.compile(r"^\| (?!Word )([a-z][a-z -]*) \| (.*) \|$", re.MULTILINE)
DROPPED = re.compile(r"(?i:ballot)|finish done")
"""Words that the glossary has replaced."""
SOURCES = DOCS.parent / "src" / "claudebench"
SYSTEM_COMMANDS = {"batch.process", "get_state", "health", "heartbeat", "metrics", "quorum.vote", "register"}


def rows() -> list[tuple[str, str]]:
    """Return each term with its meaning."""
    return ROW.findall((DOCS / "glossary.md").read_text(encoding="utf-8"))


def test_each_word_is_listed_once() -> None:
    """Each term is listed once."""
    assert [word for word, count in Counter(word for word, _ in rows()).items() if count > 1] == []


def test_no_existing_feature_is_called_missing() -> None:
    """A term that names a command or a page is not marked "not built yet"."""
    existing = {part for command in COMMANDS for part in command.name.split(".")}
    existing |= {page.stem.removesuffix("s") for page in DOCS.glob("*/*.md")}

    missing = {word for word, meaning in rows() if "not built yet" in meaning}
    assert missing & existing == set()


@for_each_row(
    "path",
    [
        *(DOCS / "reference" / f"{name}.md" for name in ("cli", "commands", "events", "keys", "metrics")),
        *SOURCES.glob("client/**/types.py"),
        *SOURCES.glob("server/dashboard/templates/*.html"),
    ],
)
def test_no_interface_has_a_dropped_word(path: Path) -> None:
    """Help, commands, tools, events and the dashboard use the words of the glossary."""
    text = re.sub(r'class="[^"]*"?', "", path.read_text(encoding="utf-8"))

    assert [line for line in text.splitlines() if DROPPED.search(line)] == []


def test_done_is_only_the_outcome_of_a_call() -> None:
    """No request or reply has the value `done`, except beside `not_done`."""
    types = (path.read_text(encoding="utf-8") for path in SOURCES.glob("client/**/*.py"))
    values = [each for text in types for each in re.findall(r"Literal\[[^]]*]", text)]

    assert values
    assert [each for each in values if '"done"' in each and '"not_done"' not in each] == []


def test_only_the_commands_of_2025_begin_with_system() -> None:
    """All other commands begin with their noun on the command line."""
    names = {command.name for command in COMMANDS if command.name.startswith("system.")}

    assert names == {f"system.{name}" for name in SYSTEM_COMMANDS}
