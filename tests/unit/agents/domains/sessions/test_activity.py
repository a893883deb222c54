"""The few words that describe what a session does."""

from __future__ import annotations

import json
from typing import Any

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.domains.sessions.activity import ObservedHook, RunningCalls, describe_activity
from claudebench.agents.domains.sessions.store import Session


def use(tool: str, decision: str = "allow", **params: Any) -> ObservedHook:
    """Return the hook before a tool call."""
    return ObservedHook("hook.pre_tool", {"tool": tool, "params": params, "cwd": "/srv/shop"}, {"decision": decision})


@for_each_row(
    ("hook", "text"),
    [
        (use("Bash", command="npm test"), "running npm test"),
        (use("Bash", command="cat <<EOF\n  a\nEOF"), "running cat <<EOF a EOF"),
        (use("Bash", command="x" * 5000), f"running {'x' * 71}…"),
        (use("Bash", command="mysql -psecret42 shop"), "running mysql -p*** shop"),
        (use("Edit", file_path="/srv/shop/src/auth.py"), "editing src/auth.py"),
        (use("Write", file_path="/etc/hosts"), "editing /etc/hosts"),
        (use("Read", file_path="/srv/shop/README.md"), "reading README.md"),
        (use("Grep", pattern="login"), "searching for login"),
        (use("WebFetch", url="https://x.example/?token=abcdef123456"), "fetching https://x.example/?token=***"),
        (use("Agent", description="find the bug", prompt="..."), "running a subagent: find the bug"),
        (use("mcp__github__create_issue", title="x"), "using create_issue"),
        (use("Read", file_path=5), "reading"),
        (use("Bash", "deny", command="rm -rf /"), "thinking"),
    ],
)
def test_a_tool_call_is_described_in_one_line(hook: ObservedHook, text: str) -> None:
    """The description is one short line without secrets, with paths relative to the directory of the session."""
    activity = describe_activity([hook])
    assert activity
    assert (activity.state, activity.text) == ("working", text)


def test_the_latest_hook_decides() -> None:
    """Several hooks give one activity and all entries of the memory."""
    stopped = ObservedHook("hook.stop", {}, {"offer": ""})
    activity = describe_activity(
        [use("Edit", file_path="/srv/shop/a"), use("Bash", "deny", command="rm -rf /"), stopped]
    )

    assert activity
    assert (activity.state, activity.text) == ("idle", "waiting for the user")
    assert [json.loads(f"{{{entry.decode()}}}") for entry in activity.entries] == [
        {"kind": "file", "text": "a"},
        {"kind": "denied", "text": "rm -rf /"},
    ]


@pytest.mark.parametrize("name", ["mcp__claudebench__next_task", "mcp_claudebench_next_task", "claudebench_next_task"])
def test_tools_of_this_server_change_nothing(name: str) -> None:
    """While an agent uses the task list, its activity stays what it was."""
    assert describe_activity([use(name), ObservedHook("hook.post_tool", {"tool": name}, {})]) is None


def test_a_call_that_has_ended_is_not_shown() -> None:
    """After a tool call, the agent thinks."""
    activity = describe_activity([use("Bash", command="ls"), ObservedHook("hook.post_tool", {"tool": "Bash"}, {})])
    assert activity
    assert (activity.state, activity.text) == ("working", "thinking")


def test_a_parallel_call_is_still_shown() -> None:
    """After one of two calls has ended, the session still runs the other one."""
    session = Session("w", "claude-1", "s", "claude-code")
    calls = RunningCalls()
    ended = ObservedHook("hook.post_tool", {"tool": "Bash", "toolUseId": "b"}, {})
    for id_, command in (("a", "make all"), ("b", "ls")):
        hook = use("Bash", command=command)
        calls.update(session, hook._replace(params=hook.params | {"toolUseId": id_}))
    calls.update(session, ended)

    activity = describe_activity([ended], calls.find_latest(session))

    assert activity
    assert activity.text == "running make all"


def test_a_call_that_a_person_has_denied_does_not_run() -> None:
    """The denial in a dialog has no id, and ends only the call with its parameters."""
    session = Session("w", "claude-1", "s", "claude-code")
    calls = RunningCalls()
    allowed = use("Bash", command="make all")
    denied = use("Bash", command="git push --force")
    for id_, hook in (("a", allowed), ("b", denied)):
        calls.update(session, hook._replace(params=hook.params | {"toolUseId": id_}))

    calls.update(session, ObservedHook("hook.permission_request", denied.params, {"decision": "deny"}))

    assert calls.find_latest(session) == allowed.call


def test_an_interrupted_agent_waits_for_its_user() -> None:
    """It is not working, so it cannot become silent."""
    activity = describe_activity([use("Bash", command="ls"), ObservedHook("hook.event", {"event": "Interrupt"}, {})])

    assert activity
    assert activity.state == "idle"


def test_a_call_runs_until_it_ends_or_the_user_interrupts_it() -> None:
    """A session is calling a tool as long as one of its calls, or of its subagents' calls, has not ended."""
    main, subagent = (Session("w", instance, "s", "claude-code") for instance in ("claude-1", "claude-1.1"))
    calls = RunningCalls()

    def send(session: Session, command: str, call: str = "", **params: str) -> bool:
        calls.update(session, ObservedHook(command, {"toolUseId": call, **params}, {}))
        return calls.has_any(main)

    assert send(main, "hook.pre_tool", "a")
    assert send(subagent, "hook.pre_tool", "b")
    assert send(main, "hook.post_tool", "a")
    assert send(subagent, "hook.event", event="Interrupt")
    assert not send(subagent, "hook.post_tool", "b")
    assert send(main, "hook.pre_tool", "c")
    assert not send(main, "hook.event", event="Interrupt")


@pytest.mark.parametrize(("rule_id", "remembered"), [("recursive-delete", 1), ("halted", 0), ("leased-file", 0)])
def test_only_denials_that_last_are_remembered(rule_id: str, remembered: int) -> None:
    """After a halt, or for another agent, a call can be allowed. The next agent on the task must not avoid it."""
    params = {"tool": "Edit", "params": {"file_path": "/srv/shop/auth.py"}, "cwd": "/srv/shop"}
    activity = describe_activity([ObservedHook("hook.pre_tool", params, {"decision": "deny", "ruleId": rule_id})])

    assert activity
    assert len(activity.entries) == remembered
