"""The index and the cheap tests before expensive ones change no decision."""

from __future__ import annotations

import os
import tomllib
from itertools import product
from pathlib import Path
from typing import cast

import pytest

from claudebench.agents.guard.conditions.command_conditions import conditions_of, matches_command, split_conditions
from claudebench.agents.guard.conditions.script_context import ScriptContext
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.rules.rule_index import CommandIndex
from claudebench.agents.guard.rules.rule_layers import builtin_file
from claudebench.base.shell import ShellCommand, ShellScript, parse

CORPUS = tomllib.loads((Path(__file__).parents[1] / "corpus.toml").read_text(encoding="utf-8"))
LINES = [case["line"] for cases in CORPUS.values() for case in cases][::5]
TABLES = [(rule, match, conditions_of(match)) for rule in builtin_file().rules for match in rule.command]
INDEX = CommandIndex((rule, match) for rule, match, _ in TABLES)

NAMES = (
    ".", "..", "../share", "src", "src/a.py", "./.env", "~", "~/.ssh/id_rsa", "~/.local", "~/.local/share",
    "/srv", "/srv/claude", "//srv//claude/./data", "/s*v/claude", "/home/dev/*/share",
    ".claude/settings.json", "a/../.git/hooks/x", "etc/passwd", "/etc/shadow", "spool/cron/root",
    "Library/Cookies", "claudebench/token", "share/claudebench", "data/key", "Jenkinsfile",
    "azure-pipelines.yml", "opencode.json", "~/.mozilla/x", "/proc/self/root/etc/shadow",
)  # fmt: skip
FOLDERS = (
    None,
    "/",
    "/var",
    "/srv",
    "/srv/claude",
    "/home/dev",
    "/home/dev/shop",
    "/home/dev/.config",
    "/srv/claude/data",
)


@pytest.mark.parametrize("step", [5, pytest.param(1, marks=pytest.mark.soak)])
def test_the_index_finds_every_rule_that_matches(step: int) -> None:
    """The result is that of a comparison with all tables, also if an argument had the same words before."""
    for line in LINES[::step]:
        script = parse(line)
        argument, indexed, complete = (
            ScriptContext(script, PathClassifier("/home/dev/shop", "/home/dev"), is_argument=is_argument)
            for is_argument in (True, False, False)
        )
        for command in script.commands:
            expected = [
                rule
                for rule, match, conditions in TABLES
                if match.fits_program(command.program) and matches_command(match, conditions, command, complete)
            ]
            INDEX.matching_rules(command, argument)
            assert INDEX.matching_rules(command, indexed) == expected, line


def test_conditions_on_the_words_need_nothing_else() -> None:
    """Their result is kept for the same words, variables and input. So they must not see the folder or the line."""
    for line in LINES[::15]:
        script = parse(line)
        context = ScriptContext(script, PathClassifier("/home/dev/shop", "/home/dev"))
        for command in script.commands:
            alone = ShellCommand(command.words, command.assignments, stdin=command.stdin)
            without_paths = ScriptContext(ShellScript((alone,)), cast("PathClassifier", None))
            for _, match, _ in TABLES:
                conditions, _ = split_conditions(match)
                if match.fits_program(command.program):
                    found = bool(matches_command(match, conditions, command, context))
                    assert found == matches_command(match, conditions, alone, without_paths), (line, match)


@pytest.mark.parametrize("folder", FOLDERS)
def test_a_name_with_a_class_is_always_looked_at(folder: str | None) -> None:
    """`may_name_class` is false only for texts without any path that has a class."""
    paths = PathClassifier(folder, "/home/dev", own_directories=("/srv/claude/data",))
    for name, text in product(NAMES, ("{}", "cat x {} y", "open('{}')", "--file={}")):
        if "/" in name and paths.classify_name(name):
            assert paths.may_name_class(text.format(name)), (folder, name)


def test_links_are_resolved_wherever_they_are(tmp_path: Path) -> None:
    """A link in the folder of a call, above it, or outside of it leads to the same path as for the system."""
    (tmp_path / "real/shop/src").mkdir(parents=True)
    (tmp_path / "above").symlink_to("real")
    (tmp_path / "real/shop/link").symlink_to("src")
    (tmp_path / "real/shop/broken").symlink_to("missing")
    for folder, name in product(
        ("real/shop", "above/shop"), (".", "src/a", "link/a", "broken", "none/link", "../shop/link", "../../above/x")
    ):
        path = str(tmp_path / folder)
        assert PathClassifier(path).real(name) == os.path.realpath(f"{path}/{name}")
