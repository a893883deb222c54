"""Issues and pull requests as a worker records them, without a forge. The client needs the user's token."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from tests.support.sample_changes import WORKER, sample_change

from claudebench.client.records.change import change_id_of
from claudebench.client.records.pull_request import PullRequestState
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.work.forge.api.model import ForgeRepository
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords

if TYPE_CHECKING:
    from claudebench.client.records.change import CiState
    from claudebench.testing import RawClient

SHOP = ForgeRepository("https://github.com", "acme", "shop")


async def add_issue(client: RawClient, number: int, title: str, body: str = "", *, is_from_writer: bool = True) -> None:
    """Import an issue, or its new text."""
    place = {"repository": SHOP.key, "number": number, "url": f"{SHOP.url}/issues/{number}", "label": "agents"}
    text = {"title": title, "body": body, "author": "sam", "isFromWriter": is_from_writer}
    await client.call("issue.import", **place, **text, updatedAt=1)


async def add_pull_request(client: RawClient, number: int, ci: CiState) -> None:
    """Complete the next task, and record its open pull request."""
    await client.call("system.register", instanceId=WORKER, roles=[], deadAfterMs=3_600_000)
    task = (await client.call("task.claim", instanceId=WORKER))["task"]
    records = PullRequestRecords(ForwardedCommands(client.call))
    record = await records.assign(task["id"], task["epoch"], SHOP.key, "main")
    assert record
    commit = f"{number:040x}"
    term = (await client.call("change.begin_rebuild", series=record.series))["term"]
    change = {"id": change_id_of(task["id"], task["createdAt"]), "taskId": task["id"], "details": sample_change()}
    outcome = {**change, "state": "landed", "revision": 1, "commits": [commit]}
    await client.call("change.record", series=record.series, term=term, outcomes=[outcome])
    result = {"commit": commit, "branch": record.branch, "check": "passed"}
    await client.call("task.complete", id=task["id"], instanceId=WORKER, epoch=task["epoch"], result=result)
    [record] = await records.find_many([record.series])
    url = f"{SHOP.url}/pull/{number}"
    await records.record(replace(record, state=PullRequestState.OPEN, number=number, url=url, head=commit, ci=ci))
