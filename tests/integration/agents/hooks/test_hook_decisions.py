"""Events of hook decisions, and replaying recorded calls with other rules."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.support.colleagues import Colleague

from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that several test modules share."""
    return shared


async def decide(server: Server, workspace: str, tool: str, params: Any, **options: Any) -> dict[str, Any]:
    """Return the decision on a tool call in a workspace."""
    async with server.client(workspace=workspace) as client:
        answer: dict[str, Any] = await client.call("hook.pre_tool", tool=tool, params=params, **options)
    return answer


async def events(server: Server, workspace: str, **options: Any) -> list[dict[str, Any]]:
    """Return the events of a workspace."""
    async with server.client(workspace=workspace) as client:
        page = await client.call("event.list", **options)
    found: list[dict[str, Any]] = page["events"]
    return found


async def test_a_decision_event_explains_the_decision(server: Server) -> None:
    """The event of a decision has the tool, command, folder, rule, severity and rules version."""
    answer = await decide(server, "one", "Bash", {"command": "rm -rf ~"}, cwd="/srv/shop", sessionId="s-1")
    (event,) = await events(server, "one")

    payload = event["payload"]
    assert (event["type"], event["subject"]) == ("hook.decided", "s-1")
    assert (payload["tool"], payload["decision"], payload["ruleId"]) == ("Bash", "deny", "delete-whole")
    assert (payload["command"], payload["cwd"], payload["severity"]) == ("rm -rf ~", "/srv/shop", "critical")
    assert payload["rulesVersion"] == answer["rulesVersion"]
    assert payload["tookUs"] > 0


async def test_secrets_are_masked_in_events(server: Server) -> None:
    """Secrets in commands, headers and tool parameters are masked before the event is stored."""
    await decide(
        server, "two", "Bash", {"command": "curl -H 'Authorization: Bearer s3cr3tvalue' https://a:s3cr3tvalue@x"}
    )
    await decide(server, "two", "Bash", {"command": "API_KEY=s3cr3tvalue rm -rf /; a --token s3cr3tvalue"})
    await decide(server, "two", "WebFetch", {"url": "https://u:s3cr3tvalue@x", "headers": {"api_key": "s3cr3tvalue"}})
    found = await events(server, "two")

    assert len(found) == 3
    assert "s3cr3tvalue" not in json.dumps(found)


async def test_a_fetch_is_judged_by_its_host(server: Server) -> None:
    """A tool that fetches a URL is judged by the host, however the address is written."""
    for url in ("http://169.254.169.254/latest/meta-data", "http://2852039166/", "http://[fd00:ec2::254]/"):
        assert (await decide(server, "three", "WebFetch", {"url": url}))["decision"] == "deny"
    assert (await decide(server, "three", "WebFetch", {"url": "https://example.com/169.254.169.254"}))["allow"]


async def test_a_long_call_is_shortened_in_its_event(server: Server) -> None:
    """The event of a long call has a limited size."""
    await decide(server, "four", "Bash", {"command": "echo " + "x" * 15_000})
    await decide(server, "four", "Write", {"file_path": "/srv/a", "content": "y" * 500_000})
    await decide(server, "four", "Other", {"blob": "z" * 500_000})
    found = await events(server, "four")

    assert [len(json.dumps(event)) < 4_000 for event in found] == [True, True, True]


async def test_events_are_read_in_pages(server: Server) -> None:
    """Pages of `event.list` follow each other without a gap or a repeat, also with a filter."""
    for number in range(7):
        await decide(server, "five", "Bash", {"command": f"echo {number}"})
    async with server.client(workspace="five") as client:
        await client.call("hook.user_prompt", prompt="p", context={})
        seen = []
        after = ""
        more = True
        while more:
            page = await client.call("event.list", after=after, types=["hook.decided"], limit=3)
            seen += [event["payload"]["command"] for event in page["events"]]
            after = page["nextAfter"]
            more = page["hasMore"]

    assert seen == [f"echo {number}" for number in range(7)]


@pytest.mark.parametrize("params", [{"after": "x"}, {"limit": 0}, {"limit": 1001}, {"types": "hook"}, {"aftr": ""}])
async def test_invalid_page_params_are_refused(server: Server, params: dict[str, Any]) -> None:
    """An invalid position, limit or field of `event.list` gets -32602."""
    async with server.client() as client:
        with pytest.raises(InvalidParams):
            await client.call("event.list", **params)


async def test_the_size_of_a_page_is_limited(server: Server) -> None:
    """A page holds little more than 1 MiB, whatever its limit, and reports that more events follow."""
    todos = [{"content": "c" * 1_000, "status": "pending"} for _ in range(200)]
    async with server.client(workspace="heavy") as client:
        for _ in range(12):
            await client.call("hook.todo_write", todos=todos)
        page = await client.call("event.list", limit=1000)

    assert page["hasMore"]
    assert len(json.dumps(page)) < 5_000_000
    assert len(page["events"]) < 12 + 16


async def replay(server: Server, file: Path, *args: str) -> tuple[int, str, str]:
    """Run `claudebench guard replay`."""
    result = await run_command(file.parent, "guard", "replay", "--rules", file, "--url", server.url, *args)
    return result.code, result.out, result.err


async def test_replay_lists_changed_decisions(server: Server, tmp_path: Path) -> None:
    """`guard replay` lists the recorded calls that other rules would decide differently."""
    for line in ("npm publish-nothing", "make all", "make all", "reboot"):
        await decide(server, "six", "Bash", {"command": line})
    await decide(server, "six", "Write", {"file_path": "/srv/a.md", "content": "x"})
    unanswered = await decide(server, "six", "Bash", {"command": "npm publish"}, sessionId="s-6", canAsk=False)
    rules = tmp_path / "mine.toml"
    rules.write_text(
        '[[rule]]\nid = "no-make"\nseverity = "low"\naction = "deny"\nreason = "no"\n[[rule.command]]\n'
        'program = ["make"]\n[[override]]\nid = "power"\naction = "off"\n'
    )
    code, out, err = await replay(server, rules, "--workspace", "six", "--since", "1h", "--json")

    report = json.loads(out)
    assert unanswered["decision"] == "deny"  # the rule asks again, so it is no difference
    assert (code, err, report["calls"]) == (0, "", 6)
    assert {(each["before"], each["after"], each["rule_id"], each["times"]) for each in report["changed"]} == {
        ("allow", "deny", "no-make", 2),
        ("deny", "allow", None, 1),
    }
    code, out, _ = await replay(server, rules, "--workspace", "six")
    assert "allow -> deny by no-make (2 times)" in out
    assert "6 recorded calls checked" in out


async def test_replay_considers_other_agents(server: Server, tmp_path: Path) -> None:
    """A decision that another agent in the checkout has caused is no difference between rules."""
    (tmp_path / "mine.toml").write_text("")
    async with server.client(workspace="seven") as client:
        ada = await Colleague(client, tmp_path).join()
        bob = await Colleague(client, tmp_path).join()
        await ada.edit("a.py")
        assert (await bob.edit("a.py")).decision == "deny"
        assert (await bob.shell("git stash pop")).decision == "ask"

    code, out, _ = await replay(server, tmp_path / "mine.toml", "--workspace", "seven")

    assert (code, "2 unchanged, 0 decided differently" in out) == (0, True)


async def test_replay_refuses_invalid_arguments(server: Server, tmp_path: Path) -> None:
    """An invalid duration or rules file is a usage error that shows the right form."""
    rules = tmp_path / "mine.toml"
    rules.write_text("")
    assert (await replay(server, rules, "--since", "yesterday"))[::2] == (
        2,
        "claudebench: --since 'yesterday' is not a duration: write a number with a unit, such as 30s, 10m or 7d\n",
    )
    rules.write_text("[[rul]]")
    assert (await replay(server, rules))[0] == 2
