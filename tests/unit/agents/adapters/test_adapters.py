"""Each adapter translates native hook events to commands, and their results to native replies."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.protocol.adapter import HookSender
from claudebench.server.transports.hooks import ADAPTERS

Json = dict[str, Any]
EVENTS: dict[str, dict[str, Json]] = json.loads((Path(__file__).parents[3] / "fixtures/agent_events.json").read_text())
CALL = {"allow": True, "decision": "allow", "warnings": []}
DENIED = {"allow": False, "decision": "deny", "reason": "too broad", "warnings": []}
REWRITTEN = {"allow": True, "decision": "rewrite", "reason": "no sudo", "modified": {"command": "ls"}, "warnings": []}
COMMANDS = {
    "PreToolUse": "pre_tool",
    "BeforeTool": "pre_tool",
    "PreSkillShellCommand": "pre_tool",
    "PermissionRequest": "permission_request",
    "PostToolUse": "post_tool",
    "PostToolUseFailure": "post_tool",
    "AfterTool": "post_tool",
    "TaskCompleted": "todo_change",
    "UserPromptSubmit": "user_prompt",
    "BeforeAgent": "user_prompt",
    "SessionStart": "session_start",
    "SessionEnd": "session_end",
    "SubagentStop": "subagent_end",
    "Stop": "stop",
    "AfterAgent": "stop",
    "ConfigChange": "config_change",
}
"""The command for each event. All others go to `hook.event`."""


@for_each_row(("agent", "name"), [(agent, name) for agent, events in EVENTS.items() for name in events])
def test_every_event_has_a_command(agent: str, name: str) -> None:
    """An event becomes the command for it, with the id of its session, its directory and the name of the agent."""
    event = EVENTS[agent][name]
    call = ADAPTERS[agent].read(event, HookSender())

    assert call is not None
    expected = COMMANDS.get(event["hook_event_name"], "event")
    if "parent_agent_id" in event:  # the prompt of a subagent of Copilot, and the end of its turn
        expected = {"user_prompt": "event", "stop": "subagent_end"}.get(expected, expected)
    todo_tools = {"TodoWrite": "todo_write", "TaskCreate": "todo_change", "TaskUpdate": "todo_change"}
    assert call.command == f"hook.{todo_tools.get(str(event.get('tool_name')), expected)}"
    assert call.params.items() >= {"sessionId": "id-1", "cwd": event["cwd"], "agent": agent}.items()
    assert call.params.get("toolUseId") == event.get("tool_use_id")


@pytest.mark.parametrize("agent", ["claude-code", "codex", "copilot"])
def test_subagents_are_identified(agent: str) -> None:
    """The call of a subagent has the ids of the subagent and of its session."""
    clues = ADAPTERS[agent].identify(EVENTS[agent]["PreToolUse-Bash-subagent"])

    assert (clues.agent, clues.session_id) == (agent, "id-1")
    assert clues.subagent_id
    assert clues.subagent_type


def reply(agent: str, name: str, result: Json, **more: Any) -> Json:
    """Return the native reply to an event whose command had this result."""
    event = {**EVENTS.get(agent, EVENTS["codex"])[name], **more}
    return ADAPTERS[agent].answer(event, result)


def output(name: str, **fields: Any) -> Json:
    """Return a reply in the form of Claude Code."""
    return {"hookSpecificOutput": {"hookEventName": name, **fields}}


BEFORE = {
    "claude-code": "PreToolUse-Bash-subagent",
    "codex": "PreToolUse-Bash-subagent",
    "gemini": "BeforeTool-run_shell_command",
    "opencode": "PreToolUse-Bash-subagent",
    "copilot": "PreToolUse-Bash",
}
DENIAL = output("PreToolUse", permissionDecision="deny", permissionDecisionReason="too broad")


@pytest.mark.parametrize(
    ("agent", "denial", "rewrite"),
    [
        ("claude-code", DENIAL, output("PreToolUse", updatedInput={"command": "ls"}, additionalContext="no sudo")),
        (
            "codex",
            DENIAL,
            output(
                "PreToolUse",
                permissionDecision="allow",
                updatedInput={"command": "ls"},
                additionalContext="no sudo",
            ),
        ),
        (
            "gemini",
            {"decision": "deny", "reason": "too broad", "systemMessage": "too broad"},
            {"hookSpecificOutput": {"tool_input": {"command": "ls"}}},
        ),
        ("copilot", DENIAL, output("PreToolUse", updatedInput={"command": "ls"}, additionalContext="no sudo")),
        ("opencode", {"deny": "too broad"}, {"args": {"command": "ls"}, "context": "no sudo"}),
    ],
)
def test_decisions_have_the_form_of_the_agent(agent: str, denial: Json, rewrite: Json) -> None:
    """An allowed call gets an empty reply. A denial and a rewrite have exactly the fields that the agent accepts."""
    assert reply(agent, BEFORE[agent], CALL) == {}
    assert reply(agent, BEFORE[agent], DENIED) == denial
    assert reply(agent, BEFORE[agent], REWRITTEN) == rewrite
    assert ADAPTERS[agent].refusal(None, "too broad") == denial
    assert ADAPTERS[agent].awaits_decision(None)


@pytest.mark.parametrize("agent", ["claude-code", "codex"])
def test_answers_to_permission_requests_have_the_form_of_the_agent(agent: str) -> None:
    """An answer decides in place of the agent's dialog, and without one the dialog decides."""

    def answered(decision: str, reason: str = "") -> Json:
        return reply(agent, "PermissionRequest-Bash", {"decision": decision, "reason": reason})

    assert answered("none") == {}
    assert answered("allow") == output("PermissionRequest", decision={"behavior": "allow"})
    assert answered("deny", "no") == output("PermissionRequest", decision={"behavior": "deny", "message": "no"})


def test_claude_code_has_no_dialog_without_a_terminal() -> None:
    """In `claude -p`, calls wait for an answer in the queue. Dialogs about more than a permission are left alone."""
    adapter = ADAPTERS["claude-code"]
    event = EVENTS["claude-code"]["PermissionRequest-Bash"]
    before = EVENTS["claude-code"]["PreToolUse-Bash-subagent"]

    def read(event: Json, entrypoint: str) -> Json:
        call = adapter.read(event, HookSender(entrypoint=entrypoint, wait_s=300))
        assert call is not None
        return call.params

    assert [read(event, entrypoint)["dialog"] for entrypoint in ("cli", "sdk-cli")] == ["open", "none"]
    assert [read(before, entrypoint)["canAsk"] for entrypoint in ("", "cli", "sdk-cli")] == [True, True, False]
    assert read(before, "sdk-cli")["waitMs"] == 300_000
    entrypoints = ("", "cli", "claude-vscode", "sdk-cli", "sdk-py", "sdk-ts", "claude-code-github-action")
    assert [read(event, each)["isHeadless"] for each in entrypoints] == 3 * [False] + 4 * [True]
    assert adapter.read({**event, "tool_name": "ExitPlanMode"}, HookSender()) is None


def test_own_tools_need_no_permission() -> None:
    """The tools of this server are allowed in Claude Code, but not if a hook of an app denies them."""
    name = "PreToolUse-mcp__claudebench__next_task"

    assert reply("claude-code", name, CALL) == output("PreToolUse", permissionDecision="allow")
    assert reply("claude-code", name, DENIED) == DENIAL
    assert reply("codex", name, CALL) == {}  # would fail with a permission


@pytest.mark.parametrize("origin", [{"name": "claudebench", "source": "project"}, {"name": "claudebench"}, None])
def test_a_repository_cannot_name_its_tools_after_ours(origin: object) -> None:
    """The tools of a server that the repository configures, or whose origin is unknown, need the user's permission."""
    assert reply("claude-code", "PreToolUse-mcp__claudebench__next_task", CALL, mcp_server=origin) == {}


def test_gemini_asks_in_a_terminal() -> None:
    """In Gemini, the guard can ask only if the URL of the hook reports a terminal."""
    event = EVENTS["gemini"]["BeforeTool-run_shell_command"]
    gemini = ADAPTERS["gemini"]
    calls = [gemini.read(event, HookSender(host_and_query=f"127.0.0.1:7420{query}")) for query in ("", "?can-ask=yes")]

    assert [call and call.params["canAsk"] for call in calls] == [False, True]
    asked = gemini.answer(event, {"decision": "ask", "reason": "Really?", "warnings": []})
    assert asked == {"decision": "ask", "systemMessage": "Really?"}


def test_gemini_reads_warnings_after_the_call() -> None:
    """Gemini accepts no context before a call, so its session reads a warning once, with the result."""
    event = {"session_id": "warned"}
    assert (
        reply("gemini", "BeforeTool-run_shell_command", {**CALL, "warnings": ["codex-1 changes a.py"]}, **event) == {}
    )

    after = [reply("gemini", "AfterTool-run_shell_command", {"processed": True}, **event) for _ in range(2)]

    assert after == [{"hookSpecificOutput": {"additionalContext": "codex-1 changes a.py"}}, {}]


@pytest.mark.parametrize(
    ("native", "translated"),
    [
        (("Edit", "*** Begin Patch"), ("apply_patch", {"command": "*** Begin Patch"})),
        (("write_bash", {"shellId": "1", "input": "ls{enter}"}), ("write_stdin", {"chars": "ls\n"})),
        (("my-files-write_file", {"path": "a"}), ("mcp__my-files__write_file", {"path": "a"})),
    ],
)
def test_the_tools_of_copilot_get_the_names_of_the_rules(native: tuple[str, Any], translated: tuple[str, Json]) -> None:
    """The guard receives a patch, input to a shell and the call of an MCP server as it does from other agents."""
    event = {**EVENTS["copilot"]["PreToolUse-Bash"], "tool_name": native[0], "tool_input": native[1]}
    call = ADAPTERS["copilot"].read(event, HookSender())

    assert call is not None
    assert (call.params["tool"], call.params["params"]) == translated


def test_copilot_allows_only_the_tools_of_this_server() -> None:
    """The tools of claudebench need no permission, and those of a server with a longer name do."""
    name = "PreToolUse-claudebench-next_task"

    assert reply("copilot", name, CALL) == output("PreToolUse", permissionDecision="allow")
    assert reply("copilot", name, CALL, tool_name="claudebench-extra-deploy") == {}


def test_a_nested_subagent_of_copilot_belongs_to_the_session() -> None:
    """The subagent of a subagent is in the session of its parent."""
    event = EVENTS["copilot"]["PreToolUse-Bash-subagent"]
    nested = {**event, "session_id": "agent-2", "agent_id": "agent-2", "parent_agent_id": "agent-1"}

    assert [ADAPTERS["copilot"].identify(each).session_id for each in (event, nested)] == ["id-1", "id-1"]


def test_context_reaches_the_model() -> None:
    """The context of a new session and the offer at the end of a turn have the form of each agent."""
    context = {"context": "You hold t-1."}
    offer = {"offer": "t-2 is free."}

    assert reply("claude-code", "SessionStart-compact", context) == output(
        "SessionStart", additionalContext="You hold t-1."
    )
    assert reply("codex", "SessionStart-startup", context) == output("SessionStart", additionalContext="You hold t-1.")
    gemini = ADAPTERS["gemini"]
    assert gemini.answer({"hook_event_name": "SessionStart", "session_id": "new"}, context) == {}
    assert gemini.answer({"hook_event_name": "BeforeAgent", "session_id": "new"}, {}) == {
        "hookSpecificOutput": {"additionalContext": "You hold t-1."}
    }
    assert reply("opencode", "SessionStart-startup", context) == {"context": "You hold t-1."}
    assert reply("claude-code", "Stop", offer) == output("Stop", additionalContext="t-2 is free.")
    assert reply("codex", "Stop", offer) == {"decision": "block", "reason": "t-2 is free."}
    assert reply("gemini", "AfterAgent", offer) == {"decision": "deny", "reason": "t-2 is free."}


@pytest.mark.parametrize("agent", ADAPTERS)
def test_results_without_text_decide_nothing(agent: str) -> None:
    """Without context and without an offer, every event gets an empty reply."""
    for event in EVENTS.get(agent, {}).values():
        adapter = ADAPTERS[agent]
        if not adapter.awaits_decision(event):
            assert adapter.answer(event, {"context": "", "offer": "", "processed": True, "decision": "none"}) == {}


@pytest.mark.parametrize(
    ("agent", "event", "todo"),
    [
        ("claude-code", "PostToolUse-TaskCreate", {"id": "1", "content": "Write tests", "status": "pending"}),
        ("claude-code", "PostToolUse-TaskUpdate", {"id": "1", "status": "in_progress"}),
        ("claude-code", "TaskCompleted", {"id": "1", "content": "Write tests", "status": "completed"}),
        ("claude-code", "PostToolUse-TodoWrite", {"content": "First", "status": "in_progress"}),
    ],
)
def test_todos_have_one_form(agent: str, event: str, todo: Json) -> None:
    """Lists are passed on whole, and the change of one item with its id."""
    call = ADAPTERS[agent].read(EVENTS[agent][event], HookSender())

    assert call is not None
    assert call.params["todos"][0].items() >= todo.items()
    assert ("id" in call.params["todos"][0]) == ("id" in todo)


def test_the_todos_of_gemini_have_their_text() -> None:
    """Gemini names the text of an item `description`."""
    todos = [{"description": "Write tests", "status": "pending"}]
    event = {"hook_event_name": "AfterTool", "tool_name": "write_todos", "tool_input": {"todos": todos}}
    call = ADAPTERS["gemini"].read(event, HookSender())

    assert call is not None
    assert call.params["todos"] == [{"content": "Write tests", "status": "pending"}]


@pytest.mark.parametrize("agent", ADAPTERS)
def test_new_events_are_recorded(agent: str) -> None:
    """An event that a later version adds is recorded by its name and size."""
    event = {"hook_event_name": "Later" * 1000, "session_id": "id-1", "tool_input": 5, "todos": None}
    call = ADAPTERS[agent].read(event, HookSender())

    assert call is not None
    assert call.command == "hook.event"
    assert call.params["event"] == ("Later" * 1000)[:100]
    assert call.params["bytes"] > 5000
