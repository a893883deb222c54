"""The setup and the check are remembered in a file of the user."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.base.machine.project import Project, load, projects_file, remember
from claudebench.errors import SettingsError


@pytest.fixture(autouse=True)
def _own_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


def test_writers_keep_the_entries_and_comments_of_others(tmp_path: Path) -> None:
    """Choices that are saved at the same time are all remembered, beside what a user wrote."""
    assert load(tmp_path) is None
    projects_file().parent.mkdir(parents=True)
    projects_file().write_text('# mine\n["/srv/shop"]\ntarget = "main"\n')
    chosen = {tmp_path / f'a "{n}".b': Project(target="main", check=f"make {n}") for n in range(8)}

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(remember, chosen, chosen.values()))

    assert {path: load(path) for path in chosen} == chosen
    assert projects_file().read_text().startswith('# mine\n["/srv/shop"]')


@pytest.mark.parametrize("text", ["[", '["/srv/shop"]\ntarget = "main"\nchek = "make"'])
def test_a_damaged_file_is_named_and_kept(text: str) -> None:
    """A typing error neither switches the check off nor is overwritten."""
    projects_file().parent.mkdir(parents=True)
    projects_file().write_text(text)

    with pytest.raises(SettingsError, match=r"projects\.toml cannot be used"):
        load(Path("/srv/shop"))
    with pytest.raises(SettingsError):
        remember(Path("/srv/shop"), Project(target="main"))
    assert projects_file().read_text() == text


@pytest.mark.parametrize("folder", ["/Users/ada/.config", "/Users/ada/Library/Application Support"])
def test_an_agent_cannot_change_the_file(folder: str) -> None:
    """The guard denies a change by a tool or a command, which would let an agent choose its own check."""
    path = f"{folder}/claudebench/{projects_file().name}"
    calls = [("Write", {"file_path": path, "content": ""}), ("Bash", {"command": f"sed -i s/a/b/ '{path}'"})]

    decisions = [
        Guard(builtin_rules()).decide(ToolCall(*each, cwd="/srv/shop", home="/Users/ada")).decision for each in calls
    ]

    assert decisions == ["deny", "deny"]
