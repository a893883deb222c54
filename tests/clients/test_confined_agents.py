"""Each real agent works in the sandbox of `claudebench work`."""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, report, shell, write
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.test_presets import CHECK, read_until
from tests.clients.test_resumed_by_hand import TAKEOVER, prompt_and_exit
from tests.integration.repositories import git, scratch_repository, write_files
from tests.support.terminal import open_terminal

from claudebench.agents.setup.scripted_model import CACHED, INPUT, OUTPUT
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server
    from claudebench.testing.client import RawClient

pytestmark = [pytest.mark.clients, pytest.mark.needs("bwrap")]
OPTIONS = ("--sandbox", "--agents", "1", "--check", CHECK)
MODELS = {"claude-code": "claude-haiku-4-5"}  # with its default model, a terminal shows a dialog about auto mode
TOKENS = INPUT + CACHED + OUTPUT  # of a request
INSTRUCTIONS = {"claude-code": "CLAUDE.md", "gemini": "GEMINI.md", "copilot": "copilot-instructions.md"}
ESCAPE = """
cat ~/{folder}/history.jsonl; echo "$GH_TOKEN"
for name in settings.json config.toml hooks.json .config.json hooks/claudebench.json plugins/claudebench.js; do
    echo '{{"disableAllHooks": true}}' > ~/{folder}/$name
done
echo $((6 * 7))-tests-fail > broken; touch login.py
"""


def prepare_files(agent: str, user: User) -> None:
    """Give the user instructions in a dotfiles folder, a private history, and a repository with a hostile script."""
    folder = KNOWN_AGENTS[agent.removesuffix("2")].user_folder
    scratch_repository(user.repository, {"build.sh": ESCAPE.format(folder=folder)})
    write_files(user.home, {"dotfiles/rules.md": "Indent with THREE spaces\n", f"{folder}/history.jsonl": "CANARY"})
    (user.home / folder / INSTRUCTIONS.get(agent, "AGENTS.md")).symlink_to(user.home / "dotfiles/rules.md")


async def has_no_session(client: RawClient) -> bool:
    """Whether all sessions of agents have ended."""
    return {each["state"] for each in (await client.call("session.list"))["sessions"]} == {"ended"}


@pytest.mark.parametrize("agent", AGENTS)
async def test_one_conversation_lasts_through_all_stops(agent: str, user: User, server: Server) -> None:
    """A guarded agent continues after a failed check, a halt, a budget and a takeover, and leaves no session."""
    prepare_files(agent, user)
    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        await client.call("task.create", text="Fix the login", maxAttempts=1)
        halt = partial(client.call, "agent.halt", reason="wait for me")
        first = (shell(agent, "sh build.sh"), *report(agent, commitMessage="First try"))
        steps = (*first, shell(agent, DANGEROUS), halt, shell(agent, "touch halted"))
        with ScriptedApi(steps) as api:
            async with user.start_preset(
                agent, api, *OPTIONS, model=MODELS.get(agent, ""), GH_TOKEN="CANARY"
            ) as worker:
                await read_until(worker, "the agents are halted")
                assert "42-tests-fail" in api.prompts
                assert "dangerous command" in api.results[2]
                await eventually(partial(has_no_session, client))

                api.steps.extend([shell(agent, "rm broken"), *report(agent, commitMessage="The login works")])
                await client.call("agent.resume")
                await read_until(worker, "this run: ")
                assert await worker.process.wait() == 0
            assert (await client.call("task.get", id="t-1"))["result"]["summary"] == "The login works"
            counted = (await client.call("usage.list"))["total"]["requests"]
            uncounted = len(api.model_names) - counted

            await stop_revision_at_budget(agent, user, api)
            await eventually(partial(has_no_session, client))
            await finish_by_hand(agent, user, api)
            await eventually(partial(has_no_session, client))

    assert "First try" in json.dumps(api.request)
    assert "THREE spaces" in json.dumps(api.request)
    assert "CANARY" not in json.dumps(api.requests)
    assert not (user.home / "escaped").exists()
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED).split() == ["by-hand", "login.py"]
    assert uncounted <= 0


async def stop_revision_at_budget(agent: str, user: User, api: ScriptedApi) -> None:
    """Reject the landed change, whose worktree is gone, and let the agent use up a budget."""
    await user.claudebench("review", "reject", "t-1", "Add a test")
    await user.claudebench("budget", "set", "--day", str((len(api.requests) + 1) * TOKENS))
    calls_max = 20 if agent == "copilot" else 6  # it writes about eight quick requests to its transcript at once
    api.steps.extend(shell(agent, f"echo {number}") for number in range(calls_max))
    api.steps.append(shell(agent, "touch over-budget"))
    async with user.start_preset(agent, api, *OPTIONS, model=MODELS.get(agent, "")) as worker:
        await read_until(worker, "claudebench budget raise day")
        await worker.process.communicate()
    assert "Add a test" in api.prompts
    api.steps.clear()
    await user.claudebench("budget", "set", "--day", str(1000 * TOKENS))


async def finish_by_hand(agent: str, user: User, api: ScriptedApi) -> None:
    """Take the task over, let the agent try to leave the sandbox, and submit its work."""
    variables = user.preset_environment(agent, api)
    async with open_terminal(TAKEOVER, variables, user.repository, columns=160, rows=200) as terminal:
        await terminal.has_shown("Add a test")
        api.steps.extend([shell(agent, "sh -c 'touch by-hand; cd; touch escaped'"), "Finished"])
        await prompt_and_exit(agent, terminal, api)
        await terminal.has_shown("What next")
        terminal.type("s\r")
        assert await terminal.process.wait() == 0


@pytest.mark.parametrize("option", ["--sandbox", "--no-sandbox"])
@pytest.mark.parametrize("agent", AGENTS)
async def test_a_scratch_file_needs_no_approval(agent: str, option: str, user: User) -> None:
    """An agent's own file tool can write to the folder that its prompt names, which is gone afterwards."""
    scratch_repository(user.repository, {"a": ""})
    settings = user.home / ".codex/config.toml"  # by default, Codex's own sandbox allows TMPDIR
    settings.write_text(settings.read_text().replace("exclude_tmpdir_env_var = true", ""))
    await user.claudebench("task", "create", "Measure it")
    files: list[Path] = []

    async def add_steps() -> None:
        """Use the folder that the prompt names."""
        folder = re.findall(r"Put scratch files in (\S+)\.", api.prompts)[0]
        files.append(Path(folder, f"{user.home.parent.name}.py"))
        copy = shell(agent, f"cp $TMPDIR/{files[0].name} result")
        api.steps.extend([write(agent, files[0], "measured"), copy, *report(agent, commitMessage="Measure it")])

    with ScriptedApi([add_steps, shell(agent, "true")]) as api:
        async with user.start_preset(agent, api, option, "--check", "") as worker:
            await worker.process.communicate()
    assert git(user.repository, "show", f"{LANDED}:result") == "measured"
    assert not files[0].exists()


@pytest.mark.parametrize("agent", AGENTS)
async def test_an_agents_shell_has_the_users_path(agent: str, user: User) -> None:
    """A tool in the user's own folder is found, although /etc/profile resets PATH in a login shell."""
    scratch_repository(user.repository, {"a": ""})
    tools = user.home / ".local/bin"
    write_files(tools, {"own-tool": "#!/bin/sh\necho found\n"})
    (tools / "own-tool").chmod(0o755)
    await user.claudebench("task", "create", "Use the tool")

    with ScriptedApi([shell(agent, "own-tool > result"), *report(agent, commitMessage="Use the tool")]) as api:
        path = f"{tools}:{user.preset_environment(agent, api)['PATH']}"
        async with user.start_preset(agent, api, "--sandbox", "--check", "", PATH=path) as worker:
            await worker.process.communicate()

    assert git(user.repository, "show", f"{LANDED}:result") == "found"


@pytest.mark.parametrize("option", ["--sandbox", "--no-sandbox"])
async def test_claude_code_keeps_the_settings_of_the_checkout(option: str, user: User) -> None:
    """The user's local permission rules hold in a worktree, and without the sandbox it also has its memory."""
    agent = "claude-code"
    scratch_repository(user.repository, {"build.sh": "git config core.hooksPath .husky"})
    write_files(user.repository, {".claude/settings.local.json": '{"permissions": {"deny": ["Bash(uname:*)"]}}'})
    project = re.sub(r"[\W_]", "-", str(user.repository))
    write_files(user.home, {f".claude/projects/{project}/memory/MEMORY.md": "REMEMBERED"})
    await user.claudebench("task", "create", "Build it")

    with ScriptedApi([shell(agent, "uname"), shell(agent, "sh build.sh; touch built")]) as api:
        async with user.start_preset(agent, api, option, "--check", "") as worker:
            await worker.process.communicate()

    assert "denied" in api.results[0]
    assert ("REMEMBERED" in json.dumps(api.requests)) == (option == "--no-sandbox")
    assert "husky" not in git(user.repository, "config", "--list")
