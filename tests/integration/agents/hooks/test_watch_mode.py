"""The mode `watch`: the guard records what it would have stopped, and stops nothing."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.support.git import create_repository, git

from claudebench.agents.guard.rules.rule_loader import RuleLoader
from claudebench.agents.guard.rules.signature import RuleSigner
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

DANGEROUS = "rm -rf /"


def is_denied(reply: Any) -> bool:
    return bool(reply.get("hookSpecificOutput", {}).get("permissionDecision") == "deny")


async def test_a_watched_repository_is_only_recorded(tmp_path: Path) -> None:
    """Without a restart, no call there is stopped but by a halt. The user sees the calls, and where this holds."""
    shop, blog = (create_repository(tmp_path / name) for name in ("shop", "blog"))
    variables = {"CLAUDEBENCH_RULES_FILE": str(tmp_path / "rules.toml")}
    (tmp_path / "rules.toml").touch()

    async def command(*words: str) -> str:
        more = {"CLAUDEBENCH_DATA_DIR": str(server.data_dir), "CLAUDEBENCH_WORKSPACE": "team"}
        return (await run_command(shop, *words, environment=variables | more)).out

    async def runs() -> bool:
        return not await agent.run(DANGEROUS, cwd=str(shop))

    async def shows(path: str, text: str) -> bool:
        return text in (await client.get(path, {"accept": "text/html"})).body.decode()

    async with (
        serve(tmp_path / "data", env=variables) as server,
        server.client(workspace="team", token=server.operator_token) as client,
        server.client(workspace=CHECK_WORKSPACE) as canary,
    ):
        agent = await AgentSession(client).join()
        other = await AgentSession(client).join()
        await command("guard", "mode", "watch", "--here")
        await eventually(runs)

        write: dict[str, Any] = {
            "tool_name": "Write",
            "tool_input": {"file_path": str(shop / "a.py"), "content": ""},
            "cwd": str(shop),
        }
        replies = [await agent.run(each, cwd=str(shop)) for each in ("git push --force", "sudo ls", "ls")]
        replies += [await each.hook("PreToolUse", **write) for each in (agent, other)]
        assert replies == 5 * [{}]
        assert not any("waitsFor" in each for each in (await client.call("session.list"))["sessions"])
        calls = json.loads(await command("guard", "watched", "--json"))["calls"]
        assert [each["wouldBe"] for each in calls] == ["deny", "ask", "rewrite", "deny"]
        assert calls[-1]["ruleId"] == "leased-file"
        assert DANGEROUS in await command("guard", "watched")
        assert f"only watches in {shop}" in await command("status")
        await eventually(lambda: shows("/", f"only watches in {shop}"))
        assert await shows("/events?q=wouldBe", "Would have denied")

        assert is_denied(await agent.run(DANGEROUS, cwd=str(blog)))
        assert is_denied(await AgentSession(canary).run(DANGEROUS, cwd=str(shop)))
        await client.call("agent.halt", reason="wait")
        assert is_denied(await agent.run("ls", cwd=str(shop)))
        await command("guard", "mode", "standard")
        assert "watches" not in await command("status")


def test_only_the_file_of_the_user_sets_the_mode(tmp_path: Path) -> None:
    """It covers the worktrees of a repository. A repository cannot set it, pose as a worktree, or end it."""
    shop, clone = (create_repository(tmp_path / name) for name in ("shop", "clone"))
    git(shop, "worktree", "add", str(tmp_path / "tree"))
    (clone / "fake").mkdir()
    (clone / "fake/.git").write_text((tmp_path / "tree/.git").read_text())
    texts = {
        tmp_path / "rules.toml": f'watch = ["{shop}"]',
        shop / ".claudebench/rules.toml": 'mode = "strict"',
        clone / ".claudebench/rules.toml": f'mode = "watch"\nwatch = ["{clone}"]',
        tmp_path / "token": "secret",
    }
    for path, text in texts.items():
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
    signed = clone / ".claudebench/rules.toml"
    RuleSigner(tmp_path).sign(str(signed), texts[signed])

    loader = RuleLoader(tmp_path / "rules.toml", RuleSigner(tmp_path))
    modes = [loader.load_sync(str(tmp_path / each)).rules.mode for each in ("shop", "tree", "clone", "clone/fake")]

    assert modes == ["watch", "watch", "standard", "standard"]
