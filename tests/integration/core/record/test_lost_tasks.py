"""What the operator sees and does after the store has lost changes."""

from __future__ import annotations

import asyncio
import json
from importlib.resources import files
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import CommandResult, run_command
from tests.integration.core.record.test_record_faults import lose_power, settled_log_size
from tests.integration.record_checks import check_record, is_caught_up, run_steps
from tests.scripts.server_load import snapshot, store_of

from claudebench.core.domains.tasks.lost_tasks import ACCEPT
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import Conflict, NotFound, Unauthorized
from claudebench.testing import Server, eventually, serve
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient

DETAILS = {
    "requires": ["billing"],
    "type": "pay",
    "arguments": {"cents": 2**60 + 1},
    "description": "Before Friday",
    "maxAttempts": 7,
    "timeoutMs": 5000,
    "retryDelayMs": 300,
    "retryDelayMaxMs": 900,
}


async def loss(server: Server, *options: str) -> CommandResult:
    token = server.data_dir / "token"
    return await run_command(
        server.data_dir.parent, "data", "loss", "--url", server.url, "--token-file", token, *options
    )


async def review(server: Server, **params: Any) -> Any:
    async with server.client(token=server.operator_token) as client:
        return await client.call("loss.review", **params)


async def reported(server: Server) -> str:
    """Return the sentence of `/health` about a loss, or ''."""
    async with server.client() as client:
        response = await client.get("/health")
    assert response.status == 200
    sentence = str(response.json.get("reasons", {}).get("loss", ""))
    assert not sentence or response.json["status"] == "degraded"
    return sentence


async def plant(server: Server, workspace: str, after: str, *, is_certain: bool) -> None:
    part = (files("claudebench.core.rollback") / "scripts/lib/loss.lua").read_text()
    text = (
        f"{part}-- ARGV  given_ms actor meta from certain\n-- Returns nothing.\nreport_loss(from, '', certain == '1')"
    )
    script = LuaScript.from_source("test", LuaSource("loss", text))
    async with store_of(server) as store:
        await store.change(script, Origin(workspace), after, int(is_certain))


async def make_changes_to_lose(client: RawClient) -> None:
    """Follows t-1 to t-3, of which `w` holds the first two."""
    await client.call("task.complete", id="t-1", instanceId="w")
    await client.call("task.cancel", id="t-3")
    await client.call("task.create", text="pay", metadata={"a": 1}, delayMs=3_600_000, **DETAILS)  # t-4
    await client.call("task.update", id="t-4", updates={"text": "pay invoice", "priority": 90, "metadata": {"b": 2}})
    await client.call("task.create", text="finished")  # t-5
    await client.call("task.update", id="t-5", updates={"status": "completed"})
    await client.call("task.create", text="waits", dependsOn=["t-2", "t-4", "t-5"], parentId="t-4", labels=["x"])
    await client.call("task.create", text="unwanted")  # t-7
    await client.call("task.create", text="waits for the unwanted", dependsOn=["t-7"])
    await client.call("task.delete", id="t-7")
    await client.call("task.import", markdown="1. second (after: 2)\n2. first")  # t-9, t-10
    await client.call("task.split", id="t-2", instanceId="w", parts=[{"text": "one half"}, {"text": "the other"}])


async def test_lost_tasks_are_created_again_once(server: Server, client: RawClient) -> None:
    """After a power loss, each unfinished lost task is created once as it was, also if its copy is lost as well."""
    await client.call("system.register", instanceId="w", roles=[], capacity=9)
    for text in ("runs again", "is split", "was cancelled"):
        await client.call("task.create", text=text)
    await client.call("task.claim", instanceId="w", maxTasks=2)
    size = await eventually(lambda: settled_log_size(server))
    await make_changes_to_lose(client)
    run_at = (await client.call("task.get", id="t-4"))["runAt"]
    await eventually(lambda: is_caught_up(server))
    await lose_power(server, size)
    client.abort()

    assert "has lost changes of workspace default" in await eventually(lambda: reported(server))
    with pytest.raises(NotFound, match="was lost"):
        await client.call("task.get", id="t-4")
    shown = await loss(server)
    for line in ("t-1\tcompleted\tin_progress\truns again", "t-3\tcancelled\tpending", "t-5\tcompleted\tlost"):
        assert line in shown.out
    assert "t-4\tpending\tlost\tpay invoice" in shown.out
    assert "more tasks may be affected" in shown.out
    assert "t-11 cannot be created again: it is a subtask of t-2" in shown.out

    size = await eventually(lambda: settled_log_size(server))
    await review(server, recreate=True)
    await eventually(lambda: is_caught_up(server))
    await lose_power(server, size)
    await asyncio.gather(review(server, recreate=True), review(server, recreate=True))
    async with store_of(server) as store:  # as after a day
        await store.command("DEL", *(prefix("default") + KEYS[name].tail for name in ("idem", "idemage")))
    again = await loss(server, "--recreate", "--json")

    listed = {each["id"]: each for each in json.loads(again.out)["losses"][0]["tasks"]}
    assert (again.code, listed["t-8"]["problem"]) == (1, "the dependency t-7 does not exist")
    created = (await client.call("task.list"))["tasks"]
    new = {each["text"]: await client.call("task.get", id=each["id"]) for each in created}
    assert sorted(each["text"] for each in created) == [
        "first", "is split", "pay invoice", "runs again", "second", "waits", "was cancelled"
    ]  # fmt: skip
    paid = new["pay invoice"]
    waits = new["waits"]
    assert listed[listed["t-4"]["now"]]["now"] == paid["id"]
    assert paid == paid | DETAILS | {"priority": 90, "metadata": {"a": 1, "b": 2}, "runAt": run_at}
    assert (waits["dependsOn"], waits["parentId"], waits["labels"]) == (["t-2", paid["id"]], paid["id"], ["x"])
    assert new["second"]["dependsOn"] == [new["first"]["id"]]

    assert (await loss(server, "--accept", json.loads(again.out)["code"])).out == "the loss is accepted\n"
    assert await reported(server) == ""
    assert len((await snapshot(server)).of_type("loss.accepted")) == 1
    await check_record(server)


async def test_every_server_reports_a_loss_until_it_is_accepted(tmp_path: Path) -> None:
    """Running and new servers report the losses of idle workspaces, and an accept covers only those that were seen."""
    async with Store(tmp_path) as store, serve(tmp_path / "a", "--redis-url", store.url()) as first:
        async with first.client(workspace="shop") as client:
            await client.call("task.create", text="one")
            with pytest.raises(Unauthorized):
                await client.call("loss.review")
        await plant(first, "shop", "1772355600000-0", is_certain=False)
        sentence = await eventually(lambda: reported(first))
        assert sentence.startswith("The store may have lost changes of workspace shop (noticed at 20")
        async with serve(tmp_path / "b", "--redis-url", store.url()) as second, second.client() as client:
            assert await eventually(lambda: reported(second)) == sentence
            assert (await client.call("problem.list"))["loss"] == sentence
            assert b"Review what the store has lost" in (await client.get("/", {"accept": "text/html"})).body
            assert b'claudebench_service_up{service="loss"} 0' in (await client.get("/metrics")).body
            seen = await review(second)
            assert "this server keeps no SQL record" in (await loss(second)).out

            await plant(first, "shop", "1772355600000-0", is_certain=True)
            await plant(first, "_", "", is_certain=False)
            with pytest.raises(Conflict):
                await review(second, accept=seen["code"])
            async with store_of(first) as connection:  # a loss between the check of the code and the script
                with pytest.raises(Conflict):
                    await connection.change(ACCEPT, Origin("shop"), "1 0 1772355600000-0  1")

            async def is_reported(text: str) -> bool:
                sentences = {await reported(each) for each in (first, second)}
                return sentences == {""} if not text else all(text in each for each in sentences)

            await eventually(lambda: is_reported("workspace shop, and may have lost changes of the server's own data"))
            await review(second, accept=(await review(first))["code"])
            await eventually(lambda: is_reported(""))
            assert "_" not in (await client.call("workspace.list"))["workspaces"]


async def test_record_jumps_over_skipped_numbers(server: Server, client: RawClient) -> None:
    """A million numbers without a task cost the record no further step, and it finds the tasks after them."""
    async with store_of(server) as store, server.client(token=server.operator_token) as operator:
        for ending in ("task.cancel", "task.get", "task.cancel"):
            await store.command("HINCRBY", prefix("default") + KEYS["meta"].tail, "seq", 1_000_000)
            await client.call(ending, id=(await client.call("task.create", text="after a skip"))["id"])
        steps = [each for each in await run_steps(operator, "record.verify") if each["section"] == "tasks"]
    assert [(each["checked"], each["differences"]) for each in steps] == [(3, [])]
