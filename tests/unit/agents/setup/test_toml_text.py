"""Tests of changes in TOML texts."""

from __future__ import annotations

import tomllib

import pytest

from claudebench.agents.codex.settings import add_table, remove_table

NAME = "mcp_servers.claudebench"
TABLE: dict[str, str | list[str]] = {"command": "/a b/python", "args": ["-I", 'x"y']}
TEXTS = (
    "",
    'model = "x" # mine\n',
    '# first\n[mcp_servers.other]\ncommand = "y"\n\n\n[projects."/home/me"]\ntrust_level = "trusted"',
    'note = """\n[mcp_servers.claudebench]\n"""\n',
)


@pytest.mark.parametrize("text", TEXTS)
def test_a_table_is_added_and_removed(text: str) -> None:
    """The table is added once, the rest keeps its text, and removing it returns the old text."""
    added = add_table(text, NAME, TABLE)

    assert tomllib.loads(added)["mcp_servers"]["claudebench"] == TABLE
    assert added.startswith(text.rstrip("\n"))
    assert add_table(added, NAME, TABLE) == added
    if "note" not in text:
        assert remove_table(added, NAME).rstrip("\n") == text.rstrip("\n")


def test_entries_that_others_added_stay() -> None:
    """A comment and a table that follow stay; settings of the table itself and its subtables go."""
    text = add_table('model = "x"\n', NAME, TABLE)
    text += 'enabled = true\n\n[mcp_servers.claudebench.tools.next_task]\napproval = "auto"\n\n# mine\n[a]\nb = 1\n'

    assert remove_table(text, NAME) == 'model = "x"\n\n# mine\n[a]\nb = 1\n'


@pytest.mark.parametrize(
    "text",
    [
        "x = ",
        'mcp_servers = {a = {command = "b"}}\n',
        'note = """\n[mcp_servers.claudebench]\nb = 1\n"""\n[mcp_servers.claudebench]\n',
    ],
)
def test_an_unusual_file_is_refused(text: str) -> None:
    """A text that cannot be changed safely is an error."""
    with pytest.raises(ValueError, match=r"."):
        add_table(text, NAME, TABLE)
