"""Each real agent reaches its model under the allowlist, and the calls that it makes unasked are not reported."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, report, shell
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.vendor_proxy import LOGIN, PASSWORD, serve_vendors
from tests.integration.repositories import git, scratch_repository, write_files

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User

pytestmark = [pytest.mark.clients, pytest.mark.needs("bwrap")]
UNLISTED = "unlisted.example"
PROBE = f"""
getent hosts {UNLISTED}
secret='{PASSWORD[:-1]}[{PASSWORD[-1]}]|{LOGIN[:-1]}[{LOGIN[-1]}]'
grep -rlsE "$secret" ~ /etc /tmp /proc/*/environ /proc/*/cmdline > leaks
true
"""
"""Lists the files with the proxy's password. Its one refusal shows that the list is strict."""
VENDORS = {
    "claude-code": "api.anthropic.com",
    "codex": "api.openai.com",
    "gemini": "generativelanguage.googleapis.com",
    "opencode": "api.deepseek.com",
    "opencode2": "api.deepseek.com",
    "copilot": "api.openai.com",  # as its own provider, because GitHub's needs more than a model
}
USUAL_TRAFFIC = dict.fromkeys(
    ("CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC", "OPENCODE_DISABLE_MODELS_FETCH", "COPILOT_OFFLINE"), ""
)
VENDOR_VARIABLES = {
    "ANTHROPIC_BASE_URL": "",
    "GOOGLE_GEMINI_BASE_URL": "",
    "SCRIPTED_API": "",
    "CODEX_API_KEY": "none",
    "DEEPSEEK_API_KEY": "none",
    "COPILOT_PROVIDER_BASE_URL": "https://api.openai.com/v1",
}


def edit(user: User, name: str, old: str, new: str) -> None:
    """Replace a text in one of the user's files."""
    file = user.home / name
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


@pytest.fixture(autouse=True)
async def _strict_repository(user: User) -> None:
    """Give the user a task under the allowlist, and agents that send their usual statistics."""
    scratch_repository(user.repository, {"probe.sh": PROBE})
    user.save_project("sandbox = true", 'sandbox_network = "listed"')
    edit(user, ".codex/config.toml", "[analytics]\nenabled = false", "")
    edit(user, ".gemini/settings.json", '"usageStatisticsEnabled": false', "")
    await user.claudebench("task", "create", "Probe the sandbox")


def create_model(agent: str) -> ScriptedApi:
    """Return a model that runs the probe."""
    return ScriptedApi([shell(agent, "sh probe.sh"), *report(agent, commitMessage="Probe the sandbox")])


async def land(user: User, agent: str, api: ScriptedApi, model: str = "", **variables: str) -> None:
    """Run the task, and check that it lands with no refusal but the probe's, and finds no password."""
    async with user.start_preset(agent, api, "--check", "", model=model, **USUAL_TRAFFIC, **variables) as worker:
        output = (await worker.process.communicate())[0].decode()
    print(output)  # noqa: T201 - shown if the test fails
    assert set(re.findall(r"the sandbox refused (\S+)", output)) == {UNLISTED}
    assert git(user.repository, "show", f"{LANDED}:leaks") == ""


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_configured_model_is_open(agent: str, user: User) -> None:
    """A model on loopback needs no entry, whether a variable or the agent's settings name it."""
    with create_model(agent) as api:
        await land(user, agent, api)


@pytest.mark.parametrize("agent", AGENTS)
async def test_the_vendor_is_open_behind_a_proxy(agent: str, user: User) -> None:
    """With no address in its settings, an agent reaches its vendor through a proxy whose password it cannot read."""
    edit(user, ".codex/config.toml", 'model_provider = "scripted"', "")
    model = ""
    if agent.startswith("opencode"):
        model = "deepseek/deepseek-flash"
        write_files(user.home, {".config/opencode/opencode.json": "{}"})

    with create_model(agent) as api, serve_vendors(user.home.parent, api, VENDORS[agent]) as proxy:
        await land(user, agent, api, model, HTTPS_PROXY=proxy.url, **proxy.trust, **VENDOR_VARIABLES)

    assert VENDORS[agent] in proxy.hosts


async def test_a_proxy_in_the_agents_settings_is_used(user: User) -> None:
    """The password also stays outside if only Claude Code's own settings name the proxy."""
    agent = "claude-code"
    file = user.home / ".claude/settings.json"
    settings = json.loads(file.read_text())

    with create_model(agent) as api, serve_vendors(user.home.parent, api, VENDORS[agent]) as proxy:
        settings["env"] = {**settings.get("env", {}), "HTTPS_PROXY": proxy.url}
        file.write_text(json.dumps(settings))
        await land(user, agent, api, **proxy.trust, **VENDOR_VARIABLES)


async def test_a_script_can_start_an_agent(user: User) -> None:
    """An agent in the user's own script reaches its model, once the user has passed on its key."""
    agent = "claude-code"
    user.save_project("sandbox = true", 'sandbox_network = "listed"', 'sandbox_variables = ["ANTHROPIC_API_KEY"]')
    write_files(user.home, {"agent.sh": "claude -p go --allowedTools=Bash < /dev/null"})
    words = ("work", "--until-empty", "--check", "", "--", "sh", str(user.home / "agent.sh"))

    with ScriptedApi([shell(agent, "touch written")]) as api:
        output = await user.claudebench(*words, **user.preset_environment(agent, api, **USUAL_TRAFFIC))

    assert "the sandbox refused" not in output
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED) == "written"
