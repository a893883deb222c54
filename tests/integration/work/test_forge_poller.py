"""When the poller runs a pass, and which worker does. tests/forge/ has the real passes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
from msgspec.structs import replace
from tests.support.progress_lines import as_line
from tests.support.sample_pull_requests import SHOP, add_issue, add_pull_request

from claudebench.client.async_client import AsyncClient
from claudebench.client.records.pull_request import PullRequestRecord, PullRequestState
from claudebench.testing import eventually
from claudebench.work.forge import poller as forge_poller
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.links import forge_lock_name, link_pull_request
from claudebench.work.forge.poller import ForgeDuty, ForgePoller
from claudebench.work.review.run_end import RunEndReporter

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
HOUR_S = 3600


class CountingWorker:
    """A poller with one duty, whose passes wait for `may_end` and then raise the next of `errors`."""

    def __init__(self, client: AsyncClient, duty: str = "agents", poll_s: float = 0.01) -> None:
        self.passes = 0
        self.errors: list[Exception] = []
        self.events: list[str] = []
        self.may_end = asyncio.Event()
        self.may_end.set()
        self.duty = ForgeDuty(duty, self._run_pass)
        self.poller = ForgePoller(
            client, SHOP, [self.duty], poll_s=poll_s, emit=lambda event: self.events.append(event.label)
        )

    async def _run_pass(self) -> None:
        self.passes += 1
        await self.may_end.wait()
        if self.errors:
            raise self.errors.pop(0)


@pytest_asyncio.fixture(loop_scope="session")
async def user(shared: Server, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AsyncClient]:
    monkeypatch.setattr(forge_poller, "PASS_GAP_S", 0)
    async with AsyncClient(shared.url, workspace=uuid4().hex, token=shared.operator_token) as client:
        yield client


async def test_each_duty_has_one_poller(user: AsyncClient) -> None:
    """A second worker with the same duty stands by after its first pass, while one with another duty polls."""
    first = CountingWorker(user)
    second = CountingWorker(user)
    other = CountingWorker(user, "bugs")
    async with first.poller.running():
        await eventually(lambda: first.duty.is_held)
        async with second.poller.running(), other.poller.running():
            await eventually(lambda: first.passes > 5 and other.passes > 5)
    assert second.passes == 1


async def test_a_killed_holder_is_replaced(user: AsyncClient) -> None:
    """When the holder's lease runs out, another worker polls without waiting for its period."""
    worker = CountingWorker(user, poll_s=HOUR_S)
    await user.call("lock.acquire", name="agents", instanceId="killed", leaseMs=1000)
    async with worker.poller.running():
        was_replaced_early = worker.duty.is_held  # on a slow machine
        await eventually(lambda: was_replaced_early or worker.passes == 2)


async def test_a_lost_lock_cancels_the_pass(user: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    """A pass that never ends by itself is cancelled and repeated when its lock is gone."""
    monkeypatch.setattr(forge_poller, "LEASE_S", 3)
    worker = CountingWorker(user, poll_s=HOUR_S)
    async with worker.poller.running():
        worker.may_end.clear()
        before = worker.passes
        worker.poller.request_full_pass()
        await eventually(lambda: worker.passes > before)
        name = forge_lock_name("pass", SHOP.key)
        [holder] = [lock["holder"] for lock in (await user.call("lock.list"))["locks"] if lock["name"] == name]
        await user.call("lock.release", name=name, instanceId=holder)
        await eventually(lambda: worker.passes > before + 1)
        assert worker.poller.owes_full_pass


async def test_problems_are_reported_once(user: AsyncClient) -> None:
    """An outage with changing symptoms, a rate limit and the recovery get one line each, and the pass stays owed."""
    worker = CountingWorker(user)
    worker.errors += [ForgeError(symptom, is_temporary=True) for symptom in ("refused", "timeout", "502")]
    worker.errors += [ForgeError("limit", is_temporary=True, retry_at=1.0)] * 2
    async with worker.poller.running():
        assert worker.poller.owes_full_pass
        await eventually(lambda: worker.passes > 7)
    assert worker.events == ["forge problem", "forge problem", "forge recovered"]


async def test_a_finished_task_causes_a_pass(user: AsyncClient, shared: Server) -> None:
    """A task's pull request does not wait for the period, and the run's end does not send the user to review."""
    worker = CountingWorker(user, poll_s=HOUR_S)
    async with worker.poller.running(), shared.client(workspace=user.workspace, token=shared.operator_token) as client:
        await add_issue(client, 31, "Add is_slug")
        await add_pull_request(client, 40, "passed")
        await eventually(lambda: worker.passes > 1)
    lines: list[str] = []
    await RunEndReporter(user, lambda event: lines.append(as_line(event))).finish(is_stopped=True)
    assert lines == [
        "the run has ended: 1 pull request is open",
        f"t-1 waits pull request #40 · CI passed · {SHOP.url}/pull/40",
    ]


async def test_only_a_web_address_becomes_a_link() -> None:
    """A forge cannot put a script, a login or a control character into a link."""
    record = PullRequestRecord(
        series="s", task_id="t-1", repository=SHOP.key, target="main", branch="b", state=PullRequestState.OPEN
    )
    for url in ("javascript:alert(1)//https://a/b", "https://github.com@evil.example/", "https://a/\x1b[2J", "//a/b"):
        assert link_pull_request(replace(record, url=url)).url == ""
