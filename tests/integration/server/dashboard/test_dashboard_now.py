"""The first page of the dashboard, and the command that lists what a user has to decide about."""

from __future__ import annotations

import re
from html import unescape
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.support.pages import read_page

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest_asyncio.fixture(loop_scope="session")
async def operator(shared: Server) -> AsyncIterator[RawClient]:
    """The operator in a new workspace, with a worker program."""
    async with shared.client(workspace=uuid4().hex, token=shared.operator_token) as connected:
        await connected.call("system.register", id="worker-1", roles=[])
        yield connected


async def fail_task(client: RawClient, text: str, error: object) -> str:
    """Let the worker fail at a new task."""
    id_: str = (await client.call("task.create", text=text, priority=100, maxAttempts=1))["id"]
    await client.call("task.claim", instanceId="worker-1")
    await client.call("task.fail", id=id_, instanceId="worker-1", error=error)
    return id_


async def read_now(client: RawClient) -> str:
    """Return the first page for the workspace of the client, without character references."""
    return unescape(await read_page(client, client.path.removesuffix("rpc")))


async def test_failed_tasks_are_problems_until_somebody_acts(operator: RawClient) -> None:
    """A task that was retried or cancelled needs no decision any more."""
    failed = await fail_task(operator, "Publish", {"message": "the registry refused it", "code": 403})
    retried = await fail_task(operator, "Test", "timeout")
    await operator.call("task.retry", id=retried)
    await operator.call("task.cancel", id=retried)

    (task,) = (await operator.call("problem.list"))["tasks"]

    assert (task["id"], task["error"], task["instanceId"]) == (failed, "the registry refused it", "worker-1")


async def test_an_open_circuit_is_a_problem_until_it_closes(operator: RawClient) -> None:
    """The list names the cause, and the time until calls are tried again."""
    await operator.call("circuit.trip", circuit="task.create")
    (circuit,) = (await operator.call("problem.list"))["circuits"]
    await operator.call("circuit.reset", circuit="task.create")

    assert (circuit["circuit"], circuit["cause"]) == ("task.create", "the operator opened it")
    assert circuit["probeInMs"] > 0
    assert (await operator.call("problem.list"))["circuits"] == []


async def test_the_first_steps_end_with_the_first_agent(asking: RawClient) -> None:
    """They do not return when the agents have ended, also if nobody uses tasks."""
    new = await read_now(asking)
    session = await AgentSession(asking).join()
    await session.hook("SessionEnd", reason="logout")

    assert "Connect your agents" in new
    assert "Connect your agents" not in await read_now(asking)


async def test_the_first_page_begins_with_what_needs_a_person(operator: RawClient) -> None:
    """Its first sentence counts the failures, and the list below has the error."""
    calm = await read_now(operator)
    id_ = await fail_task(operator, "Deploy", "the disk is full")
    page = await read_now(operator)

    assert "(1) Now · ClaudeBench" in page
    assert "1 task failed in the last hour." in page
    assert f"<b>{id_}</b> failed" in page
    assert "<code>the disk is full</code>" in page
    assert "failed in the last hour" not in calm


async def test_a_command_cannot_look_like_another_one(operator: RawClient) -> None:
    """A question shows invisible characters, and no empty lines that move a part of the command away."""
    command = "echo \u202emoor\u202c\x1b[2K" + "\n" * 500 + "rm -rf ~"
    await operator.call("approval.request", tool="Bash", params={"command": command}, reason="It deletes files.")

    shown = re.sub("</?span[^>]*>", "", await read_now(operator))
    assert r"echo \u202emoor\u202c\x1b[2K" + "\nrm -rf ~</code>" in shown


async def test_the_question_of_a_task_needs_a_person(operator: RawClient) -> None:
    """The first page has the question and a field for the answer, and offers to accept only where nothing changed."""
    for kind in ("question", "no change"):
        id_ = (await operator.call("task.create", text="Replace umlauts"))["id"]
        await operator.call("task.claim", instanceId="worker-1")
        await operator.call("task.ask", id=id_, instanceId="worker-1", question="By default?", kind=kind)

    page = await read_now(operator)

    assert "2 tasks have a question" in page
    assert page.count('<form class="comment" data-call="task.answer"') == page.count("By default?") == 2
    assert page.count('"accept": true') == 1
