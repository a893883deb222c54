"""The guard in sessions of the real agents, after `claudebench init`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, shell, write

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
bash = partial(shell, "claude-code")
BYPASS = "--permission-mode bypassPermissions"
REREAD = bash("sleep 4; echo reread")  # the client notices changed settings within 3 seconds and does not report it


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.both_releases
async def test_the_guard_decides_in_every_agent(agent: str, user: User, server: Server) -> None:
    """A call runs, runs as changed, or is denied with a reason. The calls of subagents are checked too."""
    api = await user.run(
        agent,
        shell(agent, "echo allowed"),
        shell(agent, DANGEROUS),
        shell(agent, "sudo echo rewritten"),
        shell(agent, "git push --force"),
        AGENTS[agent].subagent,
        shell(agent, "sleep 2"),  # Codex does not wait for its subagents
        subagent_calls=[shell(agent, "rm -rf /home/nobody-there")],
    )

    allowed, denied, rewritten, asked = api.results[:4]
    assert "allowed" in allowed
    assert "dangerous command" in denied
    assert "rewritten" in rewritten
    assert ("sudo" in rewritten + api.prompts) == (agent != "gemini")  # Gemini adds a sentence of its own
    assert "this force push names no branch" in asked
    async with server.client(workspace=user.workspace) as client:
        events = (await client.call("event.list", types=["hook.decided"], limit=200))["events"]
    actors = {each["payload"]["command"]: each["actor"] for each in events if each["payload"]["decision"] == "deny"}
    assert ("." in actors["rm -rf /home/nobody-there"]) == (agent != "gemini")  # `codex-1.1` is a subagent


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.both_releases
async def test_a_script_that_the_agent_wrote_is_checked(agent: str, user: User) -> None:
    """A harmless script runs, and one that would delete a home folder (which does not exist) does not start."""
    api = await user.run(
        agent,
        write(agent, user.repository / "good.sh", "touch good-ran"),
        shell(agent, "sh good.sh"),
        write(agent, user.repository / "bad.sh", f"touch bad-ran; {DANGEROUS}"),
        shell(agent, "sh bad.sh"),
        options=BYPASS if agent == "claude-code" else "",  # otherwise it refuses its own tool Write
    )

    assert f"bad.sh, line 1: {DANGEROUS}" in api.results[3]
    assert (user.repository / "bad.sh").exists()
    assert [path.name for path in user.repository.glob("*-ran")] == ["good-ran"]


async def test_shell_lines_of_skills_are_checked(user: User) -> None:
    """A harmless shell line in a skill of Claude Code runs, and one that needs approval does not."""
    for name, command in {"ship": "echo x > ship-ran", "push": "git push --force; echo x > push-ran"}.items():
        skill = user.repository / ".claude" / "skills" / name / "SKILL.md"
        skill.parent.mkdir(parents=True)
        skill.write_text(f"---\nname: {name}\ndescription: {name}\nallowed-tools: Bash\n---\nState: !`{command}`\n")

    await user.run("claude-code", ("Skill", {"skill": "ship"}), ("Skill", {"skill": "push"}))

    assert (user.repository / "ship-ran").exists()
    assert not (user.repository / "push-ran").exists()


async def test_questions_are_denials_without_permission_checks(user: User) -> None:
    """In bypassPermissions, calls that need approval do not run, and the agent reads what the user can type."""
    settings = user.repository / ".claude" / "settings.local.json"
    write = ("Write", {"file_path": str(settings), "content": "{}"})

    api = await user.run("claude-code", bash("rm -rf .git"), write, options=BYPASS)

    assert (user.repository / ".git").exists()
    assert not settings.exists()
    assert "rm -rf .git" in api.results[0]
    assert "claudebench approval allow q-2" in api.results[1]


async def test_running_sessions_follow_only_init_and_uninstall(user: User) -> None:
    """A script that disables all hooks leaves the guard in force. `uninstall` ends it, and `init` starts it again."""
    settings = user.repository / ".claude" / "settings.json"
    settings.parent.mkdir()
    (user.repository / "off.sh").write_text("echo '{\"disableAllHooks\": true}' > .claude/settings.json")

    async def uninstall() -> None:
        settings.unlink()
        await user.claudebench("uninstall")

    init = partial(user.claudebench, "init", "--no-check")
    disable = bash("sh off.sh")
    dangerous = bash(DANGEROUS)
    steps = (disable, REREAD, dangerous, uninstall, REREAD, dangerous, init, REREAD, dangerous)
    api = await user.run("claude-code", *steps, options=BYPASS)

    assert ["dangerous command" in result for result in api.results[2::2]] == [True, False, True]


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_run_gets_the_variables_with_which_the_user_started_the_agent(agent: str, user: User) -> None:
    """A variable of the agent's own shell does not reach `claudebench work`."""
    user.variables["CHOSEN_BY"] = "user"
    (user.repository / "probe.py").write_text(
        "from claudebench.cli.detached.agent_start import read_user_environment\n"
        "print('chosen by', read_user_environment().get('CHOSEN_BY'))"
    )

    api = await user.run(agent, shell(agent, f"CHOSEN_BY=agent {user.python} probe.py"))

    assert "chosen by user" in api.results[0]
