"""A server opens the data directory of each release, and continues with its work.

`unreleased-1.0.0` is the data of commit 3bb029871, which is older than 0.9.0. A real 1.0.0 gets a sample of its own.
"""

from __future__ import annotations

import json
from time import time
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.renew import SAMPLES
from tests.compatibility.sample_data import ENVIRONMENT, PROGRAM, WORKSPACE, WRITTEN_S, unpack

from claudebench.testing import eventually, faults, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient

pytestmark = [
    pytest.mark.valkey,
    pytest.mark.parametrize("version", sorted(each.stem for each in SAMPLES.glob("*.json"))),
]
MOVING = {"ageMs", "behindMs", "expiresInMs", "leaseMs", "nextRun", "head", "nextAfter", "hasMore", "uses"}
"""Fields that change with the time, or with the events of a start."""


def _known_part(reply: Any, former: Any) -> Any:
    """Return a reply without the fields that later versions have added. Moving fields get their former values."""
    if isinstance(reply, dict) and isinstance(former, dict):
        return {name: each if name in MOVING else _known_part(reply.get(name), each) for name, each in former.items()}
    if isinstance(reply, list) and isinstance(former, list) and len(reply) == len(former):
        return list(map(_known_part, reply, former))
    return reply


async def _check_replies(operator: RawClient, queries: list[Any]) -> None:
    for method, params, former in queries:
        assert _known_part(await operator.call(method, **params), former) == former, (method, params)


async def test_the_work_goes_on_years_later(version: str, tmp_path: Path) -> None:
    """The replies are the same, tokens are valid, open tasks can be done, and record and audit continue."""
    facts = json.loads((SAMPLES / f"{version}.json").read_text())
    async with (
        serve(unpack(SAMPLES / f"{version}.tar.gz", tmp_path), env=ENVIRONMENT) as server,
        server.client(workspace=WORKSPACE, token=server.operator_token) as operator,
        server.client(workspace=WORKSPACE, token=facts["memberToken"]) as member,
    ):
        await _check_replies(operator, facts["lasting"])
        assert (await member.call("member.get_own"))["member"] == "ada"
        assert (await operator.call("lock.acquire", name="deploy", instanceId="w2"))["term"] > facts["lockTerm"]
        assert (await operator.call("task.create", text="new"))["id"] == "t-10"
        await operator.call("delivery.resume")
        await operator.call("schedule.trigger", name="yearly")
        await operator.call("task.retry", id="t-2")
        await operator.call("task.answer", id="t-3", text="blue")
        await operator.call("instance.unregister", instanceId="w1")
        await operator.call("system.register", instanceId="w2", roles=["build"], deadAfterMs=3_600_000)

        async def work() -> bool:
            if task_id := (await operator.call("task.claim", instanceId="w2")).get("taskId"):
                await operator.call("task.complete", id=task_id, instanceId="w2", result={})
            return bool((await operator.call("task.count"))["completed"] == 10)

        await eventually(work)
        after = operator.position
        assert (await operator.call("task.get", id="t-7", archived=True, after=after))["status"] == "completed"
        assert (await operator.call("audit.verify", after=after))["intact"]


@pytest.mark.needs("libfaketime")
async def test_what_expires_is_kept_by_a_prompt_update(version: str, tmp_path: Path) -> None:
    """Minutes after the data was written, it has its running task, its lock, its usage and its saved files."""
    facts = json.loads((SAMPLES / f"{version}.json").read_text())
    clock = faults.Clock(tmp_path / "clock")
    data = unpack(SAMPLES / f"{version}.tar.gz", tmp_path)
    async with (
        clock.step(WRITTEN_S + 900 - time()),
        serve(data, env=ENVIRONMENT | clock.environment, program=PROGRAM) as server,
        server.client(workspace=WORKSPACE, token=server.operator_token) as operator,
    ):
        await _check_replies(operator, facts["fresh"])
        await operator.call("task.complete", id="t-4", instanceId="w1", result={})
