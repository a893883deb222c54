"""Processes that deliver the events of a workspace: some run in the test's process, others are separate."""

from __future__ import annotations

import os
import signal
from collections import Counter
from typing import TYPE_CHECKING

from tests.conformance.subscriber_worker import BEGUN, HANDLED, history_of
from tests.integration.consumer_worker import ENTER
from tests.integration.subscriber_process import SubscriberProcess
from tests.support.fork_launcher import ForkLauncher

from claudebench.core.delivery.subscription import RetryPolicy, Subscription
from claudebench.testing import Server, eventually

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.fork_launcher import ForkedProcess

    from claudebench.core.patterns.label import Pattern

QUICK = RetryPolicy(0.01, 0.02)
MINE = ("x.test.*",)


class DeliveryProcesses:
    """The processes of a test. `observer` writes and reads, and has no subscribers."""

    def __init__(self, socket: str, workspace: str, pattern: Pattern) -> None:
        self.socket = socket
        self.workspace = workspace
        self.pattern = pattern
        self.observer = SubscriberProcess(socket, "outside", [], (ENTER,))
        self.participants: list[SubscriberProcess] = []
        self.workers: list[ForkedProcess] = []

    async def prepare(self, workspace: str = "") -> None:
        """Switch the workspace, or another one, to the strategy of the test."""
        if not workspace:
            await self.observer.start()
        view = await self.observer.components.show(workspace or self.workspace, "events")
        if view.desired.strategy != self.pattern:
            await self.observer.switch(workspace or self.workspace, self.pattern)

    async def start_participant(
        self, name: str, *subscriptions: Subscription, workspaces: Sequence[str] = ()
    ) -> SubscriberProcess:
        """Start subscribers in the test's process."""
        process = SubscriberProcess(self.socket, name, subscriptions)
        process.known.extend(workspaces or [self.workspace])
        await process.start()
        self.participants.append(process)
        for workspace in process.known:
            await process.wait_for_strategy(workspace, self.pattern)
        return process

    async def spawn(self, name: str, groups: int = 1) -> ForkedProcess:
        """Start a real process with the groups g0, g1 ... and wait until it runs the strategy."""
        arguments = (self.socket, self.workspace, name, str(groups))
        assert isinstance(Server.launcher, ForkLauncher)
        worker = await Server.launcher.start_module("tests.conformance.subscriber_worker", *arguments)
        self.workers.append(worker)

        async def is_running() -> bool:
            view = await self.observer.components.show(self.workspace, "events")
            return any(each.process == name and each.status.state == "running" for each in view.participants)

        await eventually(is_running)
        return worker

    async def emit(self, *subjects: str, type_: str = "x.test.said") -> None:
        """Write events."""
        for subject in subjects:
            await self.observer.emit(self.workspace, subject, type_)

    async def handled(self, group: str = "g0") -> list[str]:
        """Return the subjects that the real processes have handled, in order."""
        return await self._history(HANDLED, group)

    async def begun(self, group: str = "g0") -> list[str]:
        """Return the subjects that the real processes have started to handle."""
        return await self._history(BEGUN, group)

    async def handled_counts(self, group: str = "g0") -> Counter[str]:
        """Return how often each subject was handled."""
        return Counter(await self.handled(group))

    async def holders(self, group: str) -> dict[int, str]:
        """Return the holder of each partition."""
        return {each.partition: each.holder for each in await self.observer.cursors.lag(self.workspace, group)}

    async def stop(self) -> None:
        """Stop all processes."""
        for worker in self.workers:
            if worker.returncode is None:
                os.kill(worker.pid, signal.SIGCONT)
                worker.kill()
            await worker.wait()
        for process in self.participants:
            await process.stop()
        await self.observer.stop()

    async def _history(self, what: str, group: str) -> list[str]:
        key = history_of(self.workspace, what, group)
        return [each.decode() for each in await self.observer.connection.command("LRANGE", key, 0, -1)]
