"""The ten issues with two workers in two clones, while the workers and Gitea are killed.

`PYTEST_KILL_SEED` chooses other victims and pauses. It does not repeat a run exactly, because processes race.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
import signal
import sys
from collections import Counter
from typing import TYPE_CHECKING

import pytest
from tests.forge.ten_issues import TenIssues
from tests.support.gitea import LABEL

if TYPE_CHECKING:
    from tests.forge.forge_workers import ForgeUser

pytestmark = pytest.mark.forge

SEED = int(os.environ.get("PYTEST_KILL_SEED", "1"))
PAUSE_S = (3, 12)
KILLS_MAX = 16  # at random times; the limit lets a slow machine finish
SHORT_WAITS = {"claudebench.work.forge.poller.LEASE_S": 4, "claudebench.work.runner.runner.REPAIR_CHECK_FIRST_S": 1}


class RandomKiller:
    """Starts two workers, kills them and Gitea, and starts each again."""

    def __init__(self, user: ForgeUser) -> None:
        self.kills: Counter[str] = Counter()
        self._user = user
        self._dice = random.Random(SEED)
        user.expects_exits = True
        for _ in range(2):
            user.work(
                *("--issues", LABEL, "--pull-requests", "--agents", "2"),
                module="tests.forge.crashing_work",
                PYTEST_CONSTANTS=json.dumps(SHORT_WAITS),
                PYTEST_CRASH_SEED=str(self._dice.random()),
            )

    async def kill_at_random(self) -> None:
        """Kill Gitea and a worker in turn. Gitea's restart blocks the team, so only workers meet the outage."""
        for _ in range(KILLS_MAX // 2):
            await asyncio.sleep(self._dice.uniform(*PAUSE_S))
            with self._user.hosted.gitea.down():
                self.kills["Gitea"] += 1
            self._user.hosted.replay_lost_pushes()
            await asyncio.sleep(self._dice.uniform(*PAUSE_S))
            self._dice.choice(self._user.workers).kill()

    async def restart_workers(self) -> None:
        """Start each worker again that has ended. Only a kill, or an outage during its start, may end it."""
        while True:
            await asyncio.sleep(0.5)
            for worker in self._user.workers:
                if worker.process.poll() is None:
                    continue
                if worker.process.returncode == -signal.SIGKILL:
                    self.kills["workers"] += 1
                else:
                    assert re.search("cannot be reached|is not usable", worker.log.read_text().splitlines()[-1])
                worker.environment["PYTEST_CRASH_SEED"] = str(self._dice.random())
                worker.start()


async def test_kills_lose_and_repeat_nothing(forge_user: ForgeUser) -> None:
    """Each issue has one task and one pull request, no comment appears twice, and no review or commit is lost."""
    issues = TenIssues(forge_user)
    killer = RandomKiller(forge_user)

    async with asyncio.TaskGroup() as group:
        loops = [group.create_task(killer.kill_at_random()), group.create_task(killer.restart_workers())]
        await issues.play()
        for loop in loops:
            loop.cancel()

    sys.stdout.write(f"seed {SEED}, kills: {dict(killer.kills)}\n")
    await issues.verify()
    assert killer.kills.keys() == {"Gitea", "workers"}
