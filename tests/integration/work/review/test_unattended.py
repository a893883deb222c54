"""The warning that no worker looks after a pull request."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.pages import read_page
from tests.support.sample_pull_requests import SHOP, add_pull_request

from claudebench.client.typed_calls import ForwardedCommands
from claudebench.work.forge.links import find_unattended, forge_lock_name
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server


async def test_a_colleagues_worker_does_not_count(backlog: Backlog, shared: Server) -> None:
    """Only a worker that follows the user's own pull requests ends the warning."""
    await backlog.add("")
    async with shared.client(workspace=backlog.address[-1], token=shared.operator_token) as user:
        await add_pull_request(user, 1, "none")
        records = await PullRequestRecords(ForwardedCommands(user.call)).list_active()

        await user.call("lock.acquire", name=forge_lock_name("pulls", SHOP.key, "sam"), instanceId="sams")
        assert await find_unattended(ForwardedCommands(user.call), records)
        assert "not looked after" in await read_page(user, "/review")
        await user.call("lock.acquire", name=forge_lock_name("pulls", SHOP.key, ""), instanceId="own")
        assert not await find_unattended(ForwardedCommands(user.call), records)
