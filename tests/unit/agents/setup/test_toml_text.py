"""Tests of changes in TOML texts."""

from __future__ import annotations

import pytest
import tomli

from claudebench.agents.adapters.codex.config_text import add_entry, remove_entry

ENTRY = {"command": "/a b/python", "args": ["-I", 'x"y'], "env_vars": ["A"]}
TEXTS = (
    "",
    'model = "x" # mine\r\n',
    '# first\n[mcp_servers.other]\ncommand = "y"\n\n\n[projects."/home/me"]\ntrust_level = "trusted"\n',
    'note = """\n[mcp_servers.claudebench]\n"""\n',
    'mcp_servers.other.command = "y"\n',
    '[mcp_servers]\nother = {command = "y"}\n',
)
REWRITTEN = {
    "table": (
        ' [ mcp_servers."claudebench" ]\ncommand = "old"\n# note\n\nargs = [\n  "a",\n]\ntimeout = 9\n\n# mine\n[a]\n',
        "# note\n\n# mine\n[a]\n",
    ),
    "moved subtable": (
        (
            '[mcp_servers.claudebench]\ncommand = "old"\ntimeout = 9\n[[a]]\n[mcp_servers.b]\n'
            '[mcp_servers.claudebench.tools.next_task]\napproval_mode = "approve"\n[[a]]\n'
        ),
        "[[a]]\n[mcp_servers.b]\n[[a]]\n",
    ),
    "dotted": ('mcp_servers.claudebench.command = "old"\na = 1\nmcp_servers.claudebench.timeout = 9\n', "a = 1\n"),
    "inline entry": (
        '[mcp_servers]\nclaudebench = {command = "old", timeout = 9}\nb = {}\n',
        "[mcp_servers]\nb = {}\n",
    ),
    "inline servers": (
        'mcp_servers = {b = {}, claudebench = {command = "old", timeout = 9}}\n',
        "mcp_servers = {b = {} }\n",
    ),
}


@pytest.mark.parametrize("text", TEXTS)
def test_the_entry_is_added_and_removed(text: str) -> None:
    """The entry is added once, the rest keeps its text, and removing it returns the old text."""
    added = add_entry(text, ENTRY)

    assert tomli.loads(added)["mcp_servers"]["claudebench"] == ENTRY
    assert added.startswith(text)
    assert add_entry(added, ENTRY) == added
    assert remove_entry(added) == text


@pytest.mark.parametrize(("text", "rest"), REWRITTEN.values(), ids=REWRITTEN)
def test_a_rewritten_entry_is_renewed_and_removed(text: str, rest: str) -> None:
    """In each form, the entry keeps its other options when it is renewed, and removing it keeps all other lines."""
    expected = tomli.loads(text)
    expected["mcp_servers"]["claudebench"] |= ENTRY

    assert tomli.loads(add_entry(text, ENTRY)) == expected
    assert remove_entry(text) == rest


def test_variables_of_the_user_stay() -> None:
    """A variable that the user passes to the server stays in the list."""
    text = add_entry("", ENTRY).replace('["A"]', '["MINE"]')

    assert tomli.loads(add_entry(text, ENTRY))["mcp_servers"]["claudebench"]["env_vars"] == ["MINE", "A"]


@pytest.mark.parametrize("text", ["x = ", "mcp_servers = 1", "[[mcp_servers.claudebench]]"])
def test_an_invalid_file_is_refused(text: str) -> None:
    """A text that Codex does not accept is an error."""
    with pytest.raises(ValueError, match=r"."):
        add_entry(text, ENTRY)
