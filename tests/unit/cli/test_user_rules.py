"""Changes of the user's rules file by commands."""

from __future__ import annotations

import tomllib
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest

from claudebench.agents.guard.rules.rule_loader import RuleLoader
from claudebench.cli.guard.settings import change_user_rules, with_packs, with_value
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path

RULES = """# My rules

packs = [  # my work
  "aws",
]  # more follow

# Deploys go through the pipeline.
[[rule]]  # first
id = "no-deploy"
severity = "high"
action = "deny"
reason = "push a tag"
command = [{ program = ["fly"] }]
"""


@pytest.fixture
def rules_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The user's rules file, behind a symbolic link."""
    (tmp_path / "dotfiles").mkdir()
    (tmp_path / "dotfiles" / "rules.toml").write_text(RULES)
    (tmp_path / "rules.toml").symlink_to("dotfiles/rules.toml")
    monkeypatch.setenv("CLAUDEBENCH_RULES_FILE", str(tmp_path / "rules.toml"))
    return tmp_path / "rules.toml"


def test_a_change_keeps_everything_else(rules_file: Path) -> None:
    """Comments, other values and a symbolic link stay as they are."""
    change_user_rules(lambda text: with_value(text, "mode", "strict"))
    change_user_rules(lambda text: with_packs(text, ["kubernetes"], enabled=True))
    text = rules_file.read_text()
    change_user_rules(lambda text: with_value(text, "mode", "standard"))
    change_user_rules(lambda text: with_packs(text, ["kubernetes"], enabled=False))

    assert tomllib.loads(text)["packs"] == ["aws", "kubernetes"]
    assert rules_file.is_symlink()
    assert rules_file.read_text() == f'mode = "standard"\n{RULES}'


def test_changes_at_the_same_time_are_all_kept(rules_file: Path) -> None:
    """A command waits until another one has written the file."""
    comments = [f"# {number}\n" for number in range(16)]
    change_user_rules(str)  # msgspec can crash if several threads use a type for the first time
    with ThreadPoolExecutor(len(comments)) as pool:
        list(pool.map(lambda comment: change_user_rules(lambda text: text + comment), comments))

    assert sorted(rules_file.read_text().removeprefix(RULES).splitlines(keepends=True)) == sorted(comments)


def test_a_server_applies_a_change(rules_file: Path) -> None:
    """The rules of a running server have the new mode at their next check of the file."""
    loader = RuleLoader(rules_file, clock=iter(range(0, 100, 10)).__next__)
    before = loader.load_sync(None).rules.mode
    change_user_rules(lambda text: with_value(text, "mode", "strict"))

    assert (before, loader.load_sync(None).rules.mode) == ("standard", "strict")


@pytest.mark.parametrize("text", ["mode = 'strct'", "[[rule]]\nid = 'x'", "[[rule"])
def test_an_invalid_file_is_not_changed(rules_file: Path, text: str) -> None:
    """A rules file with an error stays as it is, and the error is reported."""
    rules_file.write_text(text)
    with pytest.raises(SettingsError, match=r"rules\.toml"):
        change_user_rules(lambda old: with_value(old, "mode", "strict"))

    assert rules_file.read_text() == text


def test_an_invalid_change_is_not_written(rules_file: Path) -> None:
    """A text that the guard could not load is refused before it is written."""
    with pytest.raises(SettingsError, match="unknown rule"):
        change_user_rules(lambda text: f'{text}\n[[override]]\nid = "x"\naction = "off"\n')

    assert rules_file.read_text() == RULES
