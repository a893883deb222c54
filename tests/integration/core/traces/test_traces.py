"""Reading the traces of a running server: as commands, on the command line and on the dashboard."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
from tests.integration.command_line import run_command
from tests.scripts.server_load import store_of
from tests.support.pages import read_page

from claudebench.core.cluster.servers import Replies
from claudebench.core.domains.traces.model import TraceSpan
from claudebench.core.domains.traces.traces import PartSpans, TraceReader, encode_query
from claudebench.core.log.event import Catalogue
from claudebench.core.log.stream import EventLog
from claudebench.core.store.origin import Origin
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import NotFound, Unauthorized
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


def workspace_of(client: RawClient) -> str:
    """Return the workspace of a client."""
    return client.path.split("/")[2]


class OneServer:
    """Replies with one part of a trace."""

    def __init__(self, part: PartSpans) -> None:
        self.part = part

    async def request(self, *_: object) -> Replies:
        """Reply at once."""
        return Replies({"one": encode_query([self.part])}, [])


async def test_each_response_names_its_trace(asking: RawClient) -> None:
    """A client can look up what the server did for a call, also for one that failed."""
    for path, body, code in (
        ("/task/create", b'{"text": "Fix login"}', 0),
        ("/task/create", b'{"text": 1}', -32602),
        ("/rpc", b'{"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": 1}}', -32602),
    ):
        reply = await asking.post(asking.path.replace("/rpc", path), body)
        trace = await asking.call("trace.get", id=reply.headers["claudebench-trace"])

        assert (trace["spans"][0]["name"], trace["spans"][0].get("code", 0)) == (f"POST {path}", code)


async def test_traces_are_found_by_what_they_are_about(asking: RawClient) -> None:
    """A task, an agent, a command and an event each lead to the requests that had to do with them."""
    await asking.call("task.create", text="one")
    await asking.call("task.create", {"instanceId": "ada"}, text="two")
    (event,) = (await asking.call("event.list", subject="t-2"))["events"]
    ids = [each["id"] for each in (await asking.call("trace.list", about="task.create"))["traces"]]

    assert len(ids) == 2
    for about in ("t-2", "ada", event["id"], ids[0][:12]):
        found = (await asking.call("trace.list", about=about))["traces"]
        assert [(each["id"], each["details"]["agent"]) for each in found] == [(ids[0], "ada")]


async def test_the_list_leaves_out_polling(asking: RawClient) -> None:
    """Heartbeats and claims without a task are listed only if they were slow, or by their name."""
    await asking.call("system.register", instanceId="w1", roles=[])
    for command in ("system.heartbeat", "task.claim"):
        await asking.call(command, instanceId="w1")
    quick = [each["name"] for each in (await asking.call("trace.list"))["traces"] if not each.get("slow")]
    await asking.call("task.create", text="one")
    claim = await asking.post(asking.path.replace("/rpc", "/task/claim"), b'{"instanceId": "w1"}')

    assert not {"system.heartbeat", "task.claim"} & set(quick)
    assert claim.headers["claudebench-trace"] in [each["id"] for each in (await asking.call("trace.list"))["traces"]]
    assert (await asking.call("trace.list", about="system.heartbeat"))["traces"]


async def test_an_agent_reads_the_traces_of_its_workspace_only(asking: RawClient, shared: Server) -> None:
    """What was done elsewhere can name files. The operator reads everything."""
    await asking.call("task.create", text="secret")
    (trace,) = (await asking.call("trace.list", about="t-1"))["traces"]
    async with shared.client(workspace=uuid4().hex) as other:
        with pytest.raises(NotFound):
            await other.call("trace.get", id=trace["id"])
        with pytest.raises(Unauthorized):
            await other.call("trace.get", id=trace["id"], allWorkspaces=True)
        assert (await other.call("trace.list"))["traces"] == []
        other.token = shared.operator_token
        assert (await other.call("trace.get", id=trace["id"], allWorkspaces=True))["spans"]


async def test_the_events_of_a_forgotten_trace_are_still_found(asking: RawClient, shared: Server) -> None:
    """Servers remember a quick request for a short time only. The log keeps what it changed."""
    trace_id = uuid4().hex
    meta = b'{"traceparent":"00-%b-00f067aa0ba902b7-01"}' % trace_id.encode()
    async with store_of(shared) as connection:
        log = EventLog(connection, Catalogue(()))
        (position,) = await log.append(Origin(workspace_of(asking), "ada", meta), "x.build.done", "build-7", b"{}")
    for found in (
        await asking.call("trace.get", id=trace_id),
        await asking.call("trace.get", id=trace_id, around=position.decode()),
    ):
        assert (found["spans"], [each["event"]["subject"] for each in found["events"]]) == ([], ["build-7"])

    (listed,) = (await asking.call("trace.list", about="build-7"))["traces"]
    assert (listed["id"], listed["name"]) == (trace_id, "x.build.done")


async def test_the_events_of_steps_that_were_not_recorded_are_still_found(asking: RawClient, shared: Server) -> None:
    """A large batch has more steps than a server remembers. What it changed is shown in any case."""
    await asking.call("task.create", text="the last of a thousand")
    workspace = workspace_of(asking)
    trace_id = (await asking.call("trace.list"))["traces"][0]["id"]
    request = (await asking.call("trace.get", id=trace_id))["spans"][0]
    part = PartSpans(trace_id, [msgspec.convert(request, TraceSpan)], dropped=2)
    async with store_of(shared) as connection:
        server: Any = OneServer(part)
        reader = TraceReader(server, EventLog(connection, Catalogue(())), Workspaces(connection))
        trace = await reader.read(trace_id, "", [workspace])

    assert trace
    assert [each.event.type for each in trace.events] == ["task.created"]


async def test_the_command_line_shows_the_trace_of_a_task(asking: RawClient, shared: Server, tmp_path: Path) -> None:
    """`claudebench server trace t-1` shows the request that created the task, and names later ones."""
    await asking.call("task.create", text="Fix login")
    await asking.call("task.comment", id="t-1", text="soon", instanceId="ada")
    shown = await run_command(
        tmp_path, "server", "trace", "t-1", "--url", shared.url, "--workspace", workspace_of(asking)
    )

    assert shown.code == 0, shown.err
    assert " · task.create · " in shown.out.splitlines()[0]
    assert "event      task.created t-1" in shown.out
    assert "(task.comment" in shown.err


async def test_a_waiting_claim_is_not_the_trace_of_a_task(asking: RawClient, shared: Server, tmp_path: Path) -> None:
    """The command shows the creation of a task, although the claim that got the task began earlier."""
    await asking.call("system.register", instanceId="ada", roles=[])
    async with shared.client(workspace=workspace_of(asking)) as worker:
        claiming = asyncio.create_task(worker.call("task.claim", instanceId="ada", waitMs=30_000))

        async def is_waiting() -> bool:
            return bool((await asking.call("trace.list", about="task.claim"))["traces"])

        await eventually(is_waiting)
        await asking.call("task.create", text="Fix login")
        assert (await claiming)["claimed"]

    shown = await run_command(
        tmp_path, "server", "trace", "t-1", "--url", shared.url, "--workspace", workspace_of(asking)
    )

    assert " · task.create · " in shown.out.splitlines()[0]


async def test_the_page_of_an_event_leads_to_its_trace(asking: RawClient, shared: Server) -> None:
    """The dashboard shows the steps between a request and an event."""
    await asking.call("task.create", text="Fix login")
    (event,) = (await asking.call("event.list"))["events"]
    root = f"/w/{workspace_of(asking)}"
    trace_id = event["traceparent"][3:35]
    link = f"{root}/traces/{trace_id}?around={event['id']}"
    async with shared.client() as browser:
        assert link in await read_page(browser, f"{root}/events/{workspace_of(asking)}/{event['id']}")
        assert f"{root}/traces/{trace_id}" in await read_page(browser, f"{root}/traces")
        steps = await read_page(browser, link)
        await read_page(browser, f"/traces/{uuid4().hex}", 404)

    assert all(f"<b>{name}</b>" in steps for name in ("POST /rpc", "task.create", "tasks.create", "task.created"))
