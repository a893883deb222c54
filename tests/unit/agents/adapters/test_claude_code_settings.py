"""Which settings of Claude Code still send every tool call to the server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.agents.adapters.claude_code.settings import add_guard
from claudebench.agents.adapters.claude_code.settings_check import find_problem
from claudebench.agents.setup.json_settings import remove_all
from claudebench.agents.setup.server_link import ServerLink

if TYPE_CHECKING:
    from pathlib import Path

Json = dict[str, Any]
SERVER = "127.0.0.1:7420"
READING = "Read|Grep|Glob|ToolSearch"


def hook(matcher: str = "", **more: Any) -> Json:
    """Return an entry as `claudebench init` writes it."""
    url = f"http://{SERVER}/hooks/claude-code?by=user&if-down=retry-once-then-ask-the-user-to-run-claudebench-up"
    return {"matcher": matcher, "hooks": [{"type": "http", "url": url, "timeout": 5, **more}]}


def settings(*tool_hooks: Json) -> Json:
    """Return settings with these entries for tool calls, and all others that must exist."""
    block = hook(onFailure="block")
    return {"hooks": {"PreToolUse": list(tool_hooks), "PreSkillShellCommand": [block], "ConfigChange": [block]}}


def problem(folder: Path, content: Json, query: str = "") -> str | None:
    """Return the problem with a file that has this content."""
    file = folder / "settings.json"
    file.write_text(json.dumps(content))
    return find_problem([str(file)], f"{SERVER}{query}")


def test_reading_tools_can_have_their_own_hook(tmp_path: Path) -> None:
    """One hook for reading tools and one for all others are complete together, but neither is alone."""
    reading = hook(READING)
    others = hook(f"^(?!({READING})$)", onFailure="block")

    assert problem(tmp_path, settings(reading, others)) is None
    assert "PreToolUse" in (problem(tmp_path, settings(reading)) or "")
    assert "PreToolUse" in (problem(tmp_path, settings(others)) or "")
    assert "PreToolUse" in (problem(tmp_path, settings(hook("Read"), others)) or "")


@pytest.mark.parametrize("origin", ["plugin", "settings"])
def test_hooks_outside_of_the_files_cannot_be_removed_there(tmp_path: Path, origin: str) -> None:
    """The files need no hooks that come from a plugin or an argument, but they can switch these off."""
    query = f"?by={origin}&if-down=x"

    assert problem(tmp_path, {"model": "opus"}, query) is None
    assert problem(tmp_path, {"allowedHttpHookUrls": [f"http://{SERVER}/*"]}, query) is None
    assert problem(tmp_path, {"model": "opus"}, "?by=user")
    assert "disables all hooks" in (problem(tmp_path, {"disableAllHooks": True}, query) or "")
    assert "do not allow" in (problem(tmp_path, {"allowedHttpHookUrls": []}, query) or "")
    assert "disables the plugin" in (problem(tmp_path, {"enabledPlugins": {"claudebench@shop": False}}, query) or "")


@pytest.mark.parametrize(
    ("data", "has_problem"),
    [
        (b"", False),
        (b'{"disableAllHooks": true} // a comment', False),
        ('{"disableAllHooks": true}'.encode("utf-16"), True),
        ('{"disableAllHooks": true}'.encode("utf-16") + b"x", True),
        (b'\xef\xbb\xbf{"a": "\xe9", "disableAllHooks": true}', True),
        (rb'{"a": "\ud83d", "disableAllHooks": true}', True),
    ],
)
def test_another_file_counts_if_claude_code_reads_it(tmp_path: Path, data: bytes, *, has_problem: bool) -> None:
    """A file that Claude Code ignores is no problem; one that it reads can switch the hooks off."""
    ours = tmp_path / "settings.json"
    other = tmp_path / "settings.local.json"
    ours.write_text(json.dumps(settings(hook())))
    other.write_bytes(data)

    assert bool(find_problem([str(ours), str(other)], SERVER)) == has_problem


@pytest.mark.parametrize("start", ["\xa0{", "{ // mine\n", '{"a": NaN, '])
def test_hooks_in_an_ignored_file_do_not_count(tmp_path: Path, start: str) -> None:
    """If Claude Code cannot read the file with the hooks, the problem names it."""
    file = tmp_path / "settings.json"
    file.write_text(start + json.dumps(settings(hook()))[1:])

    assert find_problem([str(file)], SERVER) == f"{file} cannot be read as settings"


def test_the_sandbox_has_entries_for_the_present_server_only(tmp_path: Path) -> None:
    """The sandbox allows one port and hides the token. It is not switched on, and the user's own entries stay."""
    local = ServerLink(data_dir=tmp_path)
    remote = ServerLink("https://bench.example")
    ours = {"network": {"allowedDomains": [SERVER]}, "filesystem": {"denyRead": [f"{tmp_path}/./token"]}}
    own = {"enabled": True, "network": {"allowedDomains": ["pypi.org"]}, "filesystem": {"denyRead": ["~/hub/token"]}}
    assert json.loads(add_guard("", local))["sandbox"] == ours
    assert json.loads(remove_all(add_guard("", local))) == {}
    assert "sandbox" not in add_guard("", local._replace(scope="project"))

    text = add_guard(json.dumps({"sandbox": own}), local)
    moved = json.loads(add_guard(text, remote))["sandbox"]

    assert add_guard(text, local) == text
    assert moved == own | {"network": {"allowedDomains": ["pypi.org", "bench.example:443"]}}
    assert json.loads(remove_all(text)) == {"sandbox": own}


@pytest.mark.parametrize("url", ["https://bench.example", "http://10.0.0.5:7420", "http://[fd00::5]:7420"])
def test_a_server_on_another_machine_has_command_hooks(tmp_path: Path, url: str) -> None:
    """Claude Code refuses http hooks to private addresses. The commands count as the guard, and contain no token."""
    file = tmp_path / "settings.json"
    file.write_text(text := add_guard("", ServerLink(url, "made-up-token", tmp_path / "agent-token")))

    assert '"http"' not in text
    assert "made-up-token" not in text
    assert find_problem([str(file)], url.partition("//")[2]) is None
    assert find_problem([str(file)], SERVER)
    assert json.loads(text)["sandbox"]["filesystem"] == {"denyRead": [f"{tmp_path}/./token"]}
    assert json.loads(remove_all(text)) == {}
