"""The agent or program of a worker reports how its task ends, and never gets another task."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command

from claudebench.agents.protocol.instructions import ASK_FOR_REPORT, OR_WAIT
from claudebench.errors import Conflict, InvalidParams, Stale
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

PARTS = [{"text": "Write it"}, {"text": "Test it", "after": ["#1"]}]
PUSH = {"tool": "Bash", "params": {"command": "git push --force"}, "cwd": "/srv/shop"}


@pytest.fixture(autouse=True)
async def _claimed(asking: RawClient) -> None:
    """The worker `w` holds t-1, and t-2 is free."""
    await asking.call("task.create", text="Fix the login", description="See auth.py")
    await asking.call("task.create", text="Another task")
    await asking.call("system.register", instanceId="w", roles=[])
    await asking.call("task.claim", instanceId="w")


async def start_agent(client: RawClient) -> AgentSession:
    """Return a session that the worker has started for t-1."""
    session = await AgentSession(client).join()
    session.headers["claudebench-task"] = "t-1"
    await session.hook("SessionStart", source="startup")
    return session


async def report(client: RawClient) -> dict[str, Any]:
    return dict(await client.call("agent.get_report", taskId="t-1", withinMs=3_600_000))


async def begin_run(client: RawClient, *, ends_at_report: bool = True) -> AgentSession:
    """Begin the run of an agent as its worker does, and return its session."""
    await client.call("agent.begin_run", taskId="t-1", epoch=1, needsReport=True, endsAtReport=ends_at_report)
    return await start_agent(client)


async def end_call(session: AgentSession, subagent: str = "") -> Any:
    """Send the hook after a tool call, and return the reply."""
    return await session.hook("PostToolUse", subagent, tool_name="Read", tool_input={}, tool_response="")


async def test_the_last_report_counts_and_changes_nothing(asking: RawClient) -> None:
    """`finish_task` leaves the task with its worker, who reads the last valid report."""
    assert await report(asking) == {"halted": False, "guarded": False}
    session = await start_agent(asking)

    await session.use("finish_task", outcome="completed", summary="It works")
    reply = await session.use("finish_task", outcome="split", summary="Too large", parts=PARTS)
    with pytest.raises(InvalidParams, match="2 to 20"):
        await session.use("finish_task", outcome="split", summary="No parts")
    with pytest.raises(Conflict, match="your only task is t-1"):
        await session.use("finish_task", outcome="completed", summary="Another", id="t-2")
    with pytest.raises(Conflict, match="calls finish_task"):  # from the shell of the agent
        await asking.call("task.complete", id="t-1")

    assert reply["hint"].startswith("End your turn now")
    assert (await asking.call("task.get", id="t-1"))["status"] == "in_progress"
    expected = {"outcome": "split", "summary": "Too large", "parts": PARTS, "instanceId": session.name}
    assert await report(asking) == await report(asking) == {"halted": False, "guarded": True, **expected}


async def test_a_report_belongs_to_one_run(asking: RawClient) -> None:
    """The next run does not inherit the report, and an agent or a worker of an earlier attempt is refused."""
    session = await start_agent(asking)
    await session.use("finish_task", outcome="failed", summary="It cannot be done")

    assert (await report(asking))["outcome"] == "failed"
    await asking.call("agent.begin_run", taskId="t-1", epoch=1)
    assert await report(asking) == {"halted": False, "guarded": False}

    await session.use("finish_task", outcome="completed", summary="Unread")
    await asking.call("task.release", id="t-1", instanceId="w")
    await asking.call("task.update", id="t-1", instanceId="w", updates={"status": "in_progress"})
    with pytest.raises(Stale, match="stop now"):
        await session.use("finish_task", outcome="completed", summary="Late")
    with pytest.raises(Stale):
        await asking.call("agent.begin_run", taskId="t-1", epoch=1)
    assert "outcome" not in await report(asking)

    await session.hook("SessionStart", source="resume")
    await session.use("finish_task", outcome="question", summary="Which login?")
    assert (await report(asking))["summary"] == "Which login?"


async def test_an_unfinished_task_needs_a_reason(asking: RawClient) -> None:
    """No text is altered in silence, and only finished work can be reported without a summary."""
    session = await begin_run(asking)
    texts = {
        "commitMessage": "Accept Bearer tokens\n\n" + "It hung. " * 200 + "No more.",
        "note": "Token: untested",
        "reply": "Yes",
    }

    for outcome in ("partial", "no_change", "question", "failed", "given_back"):
        with pytest.raises(InvalidParams, match="needs a `summary`"):
            await session.use("finish_task", outcome=outcome, summary=" ")
    for message, problem in ((f"Use ghp_{'a1' * 18}", "seems to have a secret"), ("税" * 3_000, "shorten")):
        with pytest.raises(InvalidParams, match=problem):
            await session.use("finish_task", outcome="completed", commitMessage=message)
    await session.use("finish_task", outcome="completed", **texts)

    assert texts.items() <= (await report(asking)).items()


async def test_an_agent_is_asked_once_for_its_report(asking: RawClient) -> None:
    """A stop while background jobs run does not use up that request, and a user's own program gets none."""
    session = await begin_run(asking)

    waiting = [await session.hook("Stop", background_tasks=[{}]) for _ in range(2)]
    assert "wasAsked" not in await report(asking)
    idle = [await session.hook("Stop") for _ in range(2)]
    assert (await report(asking))["wasAsked"]
    await asking.call("agent.begin_run", taskId="t-1", epoch=1)

    assert OR_WAIT in str(waiting[0])
    assert idle[0]["hookSpecificOutput"]["additionalContext"] == ASK_FOR_REPORT
    assert waiting[1] == idle[1] == await session.hook("Stop") == {}


async def test_the_run_ends_with_the_report(asking: RawClient) -> None:
    """The hook after the report stops the agent, and no earlier one does."""
    session = await begin_run(asking)
    assert await end_call(session) == {}

    await session.use("finish_task", outcome="completed")

    assert (await end_call(session))["continue"] is False
    assert (await report(asking))["outcome"] == "completed"


async def test_a_custom_command_is_asked_to_stop_its_background_jobs(asking: RawClient) -> None:
    """The worker cannot see when such an agent has finished, so its program must be able to exit."""
    session = await begin_run(asking, ends_at_report=False)
    await session.use("finish_task", outcome="completed")

    assert await end_call(session) == await session.hook("Stop") == {}
    assert "Stop them" in str(await session.hook("Stop", background_tasks=[{}]))


@pytest.mark.parametrize(("outcome", "is_kept"), [("completed", False), ("question", True)])
@pytest.mark.parametrize("subagent", ["", "helper"])
async def test_a_later_call_withdraws_the_claim_that_the_work_is_done(
    asking: RawClient, subagent: str, outcome: str, *, is_kept: bool
) -> None:
    """The report cannot describe what that call has done. A report that lands nothing stays."""
    session = await begin_run(asking)
    await session.instance("helper")
    await session.use("finish_task", outcome=outcome, summary="That is all")
    await end_call(session)

    await end_call(session, subagent)

    assert ("outcome" in await report(asking)) == is_kept


async def test_a_late_instruction_withdraws_the_report(asking: RawClient, shared: Server) -> None:
    """The agent gets the instruction instead of being stopped, and must report again. Its texts are not lost."""
    session = await begin_run(asking)
    await session.use("finish_task", outcome="completed", commitMessage="Fix it", note="It drops a table")
    asking.token = shared.operator_token
    await asking.call("task.comment", id="t-1", text="Use tabs")

    reply = await end_call(session)

    assert "Use tabs" in str(reply)
    assert "continue" not in reply
    assert "outcome" not in await report(asking)
    await session.use("finish_task", outcome="completed")
    assert {"commitMessage": "Fix it", "note": "It drops a table"}.items() <= (await report(asking)).items()


async def test_an_agent_with_a_running_subagent_is_not_stopped(asking: RawClient) -> None:
    """Its program would wait for the subagent without a word. At the end of its turn, it can be asked to stop it."""
    session = await begin_run(asking)
    await session.instance("helper")
    await session.use("finish_task", outcome="completed")
    assert await end_call(session) == {}

    await session.hook("SubagentStop", "helper")
    await session.use("finish_task", outcome="completed")

    assert (await end_call(session))["continue"] is False


async def test_a_subagent_cannot_report(asking: RawClient) -> None:
    """It knows only its own part of the work."""
    session = await begin_run(asking)
    subagent = {"instanceId": await session.instance("helper")}

    with pytest.raises(Conflict, match="the agent that started you"):
        await asking.call("session.finish_task", subagent, outcome="completed")


async def test_refused_calls_are_reported(asking: RawClient) -> None:
    """The worker learns of each denied call once, and of no allowed one."""
    session = await begin_run(asking)

    for command in ("rm -rf /", "ls", "rm -rf /"):
        await session.run(command)

    assert (await report(asking))["refusedCalls"] == ["rm -rf /"]


async def test_an_unattended_agent_is_led_to_no_other_task(asking: RawClient) -> None:
    """Every tool refers the session and its subagents to its own task, and the end of a turn offers none."""
    session = await start_agent(asking)
    subagent = {"instanceId": await session.instance("helper")}

    noted = await session.use("comment_task", text="the token is read twice")
    taken = await session.use("next_task", id="t-2", keepGoing=True)
    hints = [(await session.use("add_tasks", tasks=[{"text": "c"}]))["hint"], (await session.use("list_tasks"))["hint"]]

    assert (noted["id"], taken["id"], taken["description"]) == ("t-1", "t-1", "See auth.py")
    assert "the token is read twice" in taken["earlierWork"]
    assert (await asking.call("session.next_task", subagent))["id"] == "t-1"
    assert all("t-1" in hint and "next_task" not in hint for hint in hints)
    assert await session.hook("Stop") == {}
    assert (await asking.call("task.count"))["inProgress"] == 1


async def test_a_lost_start_is_made_up_for(asking: RawClient) -> None:
    """A tool call ties the session to its task, too."""
    session = await AgentSession(asking).join()
    session.headers["claudebench-task"] = "t-1"
    await session.run("ls")

    async def is_guarded() -> bool:
        return bool((await report(asking))["guarded"])

    await eventually(is_guarded)
    assert (await session.use("next_task"))["id"] == "t-1"


async def test_a_person_goes_on_with_the_conversation(asking: RawClient) -> None:
    """Resumed without a worker, a session takes tasks as usual, and asks its own user."""
    session = await start_agent(asking)
    session.headers.clear()
    await session.hook("SessionStart", source="resume")

    assert (await session.use("next_task"))["id"] == "t-2"
    for outcome, step in (("question", "ask them in your reply"), ("split", "call add_tasks")):
        with pytest.raises(Conflict, match=step):
            await session.use("finish_task", outcome=outcome, summary="Which one?", parts=PARTS)
    with pytest.raises(InvalidParams, match="commit yourself"):
        await session.use("finish_task", outcome="completed", summary="It works", commitMessage="Fix it")


@pytest.mark.parametrize("decision", ["allow", "deny"])
async def test_a_call_without_an_answer_is_reported(asking: RawClient, shared: Server, decision: str) -> None:
    """The worker learns of a call that nobody answered, but not of one that ran later or that a user denied."""
    session = await start_agent(asking)
    call = {**PUSH, "canAsk": False, "workerTask": "t-1"}

    refused = await asking.call("hook.pre_tool", {"instanceId": session.name}, **call)

    assert "call finish_task with question" in refused["reason"]
    assert (await report(asking))["waitedFor"] == "git push --force"
    asking.token = shared.operator_token
    (question,) = (await asking.call("approval.list"))["questions"]
    await asking.call("approval.answer", id=question["id"], decision=decision)
    assert ("waitedFor" in await report(asking)) == (decision == "allow")  # it has not run yet
    await asking.call("hook.pre_tool", {"instanceId": session.name}, **call)
    await session.hook("SessionEnd", reason="other")
    assert "waitedFor" not in await report(asking)
    assert ("refusedCalls" in await report(asking)) == (decision == "deny")


async def test_a_program_reports_and_a_person_answers(asking: RawClient, shared: Server, tmp_path: Path) -> None:
    """`task finish` in the program of a worker is a fenced report, and `task answer` needs no text to accept."""
    server = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": asking.path.split("/")[2]}
    finish = ("task", "finish", "split", "Too", "large", "--parts", '{"text": "a, b"}', "--parts", '{"text": "c"}')

    late = await run_command(tmp_path, *finish, environment=server, CLAUDEBENCH_TASK="t-1", CLAUDEBENCH_EPOCH="0")
    await run_command(tmp_path, *finish, environment=server, CLAUDEBENCH_TASK="t-1", CLAUDEBENCH_EPOCH="1")

    assert "stop now" in late.err
    assert [each["text"] for each in (await report(asking))["parts"]] == ["a, b", "c"]
    await asking.call("task.ask", id="t-1", instanceId="w", question="It works already", kind="no change")
    assert "changed nothing" in (await run_command(tmp_path, "task", "list", environment=server)).out
    token = ("--token-file", shared.data_dir / "token")
    accepted = await run_command(tmp_path, "task", "answer", "t-1", "--accept", *token, environment=server)
    assert accepted.out == "t-1 is completed.\n"
