"""Every agent of the table is complete. A failure names the missing step of "Add an agent" in CONTRIBUTING.md."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.protocol.adapter import Adapter
from claudebench.agents.setup.server_link import ServerLink
from claudebench.base import known_agents
from claudebench.base.known_agents import KNOWN_AGENTS

ROOT = Path(__file__).parents[3]
HOME = Path("/home/dev")
REPOSITORY = Path("/srv/shop")
WITHOUT_HOOKS = {".mcp.json", "mcp.json"}
"""Files that `claudebench init` writes and that cannot switch the guard off."""
RECORDED = json.loads((ROOT / "tests/fixtures/agent_events.json").read_text(encoding="utf-8"))
RECORDED["opencode"] = {"PreToolUse": {"hook_event_name": "PreToolUse"}}  # our own plugin makes its events
for_each_agent = for_each_row("name", KNOWN_AGENTS)


@pytest.fixture(autouse=True)
def _default_folders(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in (name for agent in KNOWN_AGENTS.values() for name in agent.folder_variables):
        monkeypatch.delenv(variable, raising=False)


def is_stopped(tool: str, **params: str) -> bool:
    """Return whether the built-in rules deny a call or ask about it."""
    call = ToolCall(tool, params, cwd=str(REPOSITORY), home=str(HOME), root=str(REPOSITORY))
    return Guard(builtin_rules()).decide(call).decision in ("ask", "deny")


def test_settings_at_usual_other_places_are_protected() -> None:
    """The guard asks before a change of settings in the folders that people put into the agents' variables."""
    moved = (".claude-work/settings.json", ".config/claude/settings.json", ".config/codex/hooks.json")

    for name in (*moved, "opencode-work/plugins/claudebench.js"):
        assert is_stopped("Write", file_path=str(HOME / name), content=""), name


def test_the_table_imports_nothing() -> None:
    """The hook program loads the table for each event, so it must load no other module."""
    code = "import sys; a = {*sys.modules}; exec(open(sys.argv[1]).read()); print(*{*sys.modules} - a)"
    command = [sys.executable, "-I", "-S", "-c", code, known_agents.__file__]

    assert subprocess.check_output(command, text=True).split() == []


def test_every_package_is_in_the_table() -> None:
    """Each adapter belongs to a row of the table."""
    found = {path.parent.name for path in (ROOT / "src/claudebench/agents/adapters").glob("*/adapter.py")}

    assert found == {agent.package.rpartition(".")[2] for agent in KNOWN_AGENTS.values()}


@for_each_agent
def test_the_adapter_is_complete(name: str) -> None:
    """The adapter has the whole interface, and reports its own agent."""
    adapter = import_module(f"{KNOWN_AGENTS[name].package}.adapter")
    missing = [each for each in vars(Adapter) if not each.startswith("_") and not hasattr(adapter, each)]

    assert not missing, f"adapter.py lacks {missing}"
    assert adapter.identify({"session_id": "1"}).agent == name, "set AGENT in adapter.py"


@for_each_agent
def test_the_agent_has_a_preset(name: str) -> None:
    """`claudebench work` can run each agent that `claudebench init` supports."""
    module = f"{KNOWN_AGENTS[name].preset_package}.unattended"

    assert find_spec(module), "add unattended.py with a subclass of Preset"
    assert type(import_module(module).PRESET).__module__ == module, "set PRESET in unattended.py"


@for_each_agent
def test_the_settings_can_be_added_and_removed(name: str) -> None:
    """`claudebench init` connects the agent under its own name, and `claudebench uninstall` undoes it."""
    files = AGENTS[name].user_files(HOME, ServerLink())

    assert f'"{name}"' in "".join(file.add("") for file in files), "set AGENT in settings.py"
    assert not any("claudebench" in file.remove(file.add("")) for file in files), "`remove` leaves an entry"


@for_each_agent
def test_the_settings_of_a_project_can_be_renewed_and_removed(name: str) -> None:
    """A second `claudebench init --project` adds nothing, and `claudebench uninstall` finds every entry."""
    for file in AGENTS[name].project_files(REPOSITORY, ServerLink(scope="project")):
        text = file.add("")

        assert file.add(text) == text
        assert "claudebench" not in file.remove(text)


@for_each_agent
def test_the_installed_hooks_reach_the_guard(name: str) -> None:
    """`claudebench init` installs a hook for each event that the adapter decides about."""
    adapter = import_module(f"{KNOWN_AGENTS[name].package}.adapter")
    installed = set(re.findall(r"\w+", " ".join(file.add("") for file in AGENTS[name].user_files(HOME, ServerLink()))))
    deciding = {event["hook_event_name"] for event in RECORDED.get(name, {}).values() if adapter.awaits_decision(event)}

    assert deciding, "save a real event from before a tool call in tests/fixtures/agent_events.json"
    assert deciding <= installed, f"settings.py installs no hook for {deciding - installed}"


@for_each_agent
def test_the_guard_protects_the_settings(name: str) -> None:
    """An agent cannot overwrite a file with its hooks, or delete its folder, without a question."""
    agent = AGENTS[name]
    link = ServerLink()
    files = [*agent.user_files(HOME, link), *agent.project_files(REPOSITORY, link)]

    for path in (file.path for file in files if file.path.name not in WITHOUT_HOOKS):
        assert is_stopped("Bash", command=f"echo x > {path}"), f"add {path} to settings_pattern in known_agents.py"
        assert is_stopped("Write", file_path=str(path), content="x"), f"a file tool can write {path}"
    assert is_stopped("Bash", command=f"mv {KNOWN_AGENTS[name].project_folder} old")


@for_each_agent
def test_the_guard_knows_the_program(name: str) -> None:
    """Another agent cannot start this one without its hooks or its permission checks."""
    program = KNOWN_AGENTS[name].program

    for line in (f"HOME=/tmp/h {program} -p x", f"XDG_CONFIG_HOME=/tmp/c {program} -p x", f"{program} --yolo -p x"):
        assert is_stopped("Bash", command=line), f"add {program} to the rules in claudebench.toml: {line}"


@for_each_agent
def test_the_agent_is_documented(name: str) -> None:
    """The reference describes the adapter, and the guide lists the files that `claudebench init` changes."""
    guide = (ROOT / "docs/how-to/agents.md").read_text(encoding="utf-8")
    reference = (ROOT / "docs/reference/agents.md").read_text(encoding="utf-8")

    assert f"\n## {name}\n" in reference, "add it to AGENT_EVENTS in scripts/reference.py, and run that script"
    for file in AGENTS[name].user_files(HOME, ServerLink()):
        path = f"`~/{file.path.relative_to(HOME)}`"
        assert path in guide, f"add {path} to docs/how-to/agents.md"
