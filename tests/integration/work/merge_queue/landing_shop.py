"""A repository with a merge queue and a real server, in which the test plays the agents and the user.

The check starts no process. It reads the names of the top-level files:

    red           the check fails
    hangs         it times out
    needs-X       it fails unless there is a file or a running service X
    excludes-X    it fails if there is a file X
"""

from __future__ import annotations

import asyncio
import inspect
import time
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from dulwich.object_store import commit_tree_changes
from dulwich.objects import Blob, Commit, Tree
from dulwich.repo import Repo
from tests.integration.repositories import git

from claudebench.base.machine.project import Project
from claudebench.client.records.change import ChangeRecord, ChangeState, CheckResult
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.testing.conditions import eventually
from claudebench.work.commit_message import mark_follow_up, write_message
from claudebench.work.merge_queue.batches import BatchLander, LandingVerdict
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.merge_queue.refs import queue_up
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.merge_queue.series import RevisionSubmission
from claudebench.work.merge_queue.target import MergeProposal, MergeResult, TargetMerger
from claudebench.work.model import LANDED, Snapshot, TaskStage
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.work.worktrees.check import CheckAborted
from claudebench.work.worktrees.checkout import Checkout, open_checkout

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence
    from pathlib import Path

    from claudebench.client.async_client import AsyncClient
    from claudebench.work.worktrees.worktrees import Worktrees

    Files = Mapping[str, str | None]  # None deletes a file

LINES = "".join(f"line {number}\n" for number in range(1, 21))
FILES = {"a.txt": LINES, "b.txt": "b\n"}
WORKER = "worker"
CALLS_MAX = 1000  # of one merge queue to the server; more show an endless loop


def edited(**lines: str) -> dict[str, str]:
    """Return a.txt with other lines: `edited(l3="x")`."""
    return {"a.txt": "".join(f"{lines.get(f'l{number}', f'line {number}')}\n" for number in range(1, 21))}


def write_script(path: Path, text: str) -> Path:
    """Write an executable shell script."""
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


class Crash(Exception):
    """Ends an operation at the point where a kill would."""


class Shop:
    """One clone with one worker. It is also its merge queue's `Worktrees`, and gets its progress."""

    def __init__(self, checkout: Checkout, project: Project, client: AsyncClient) -> None:
        self.checkout = checkout
        self.project = project
        self.client = client
        self.path = checkout.top
        self.checks: list[str] = []  # the description of each check that has run
        self.checked_commits: list[str] = []
        self.announcements: list[str] = []
        self.during_checks: list[Callable[[], object]] = []  # one action, which may be async, for each next check
        self.flaky_failures = 0  # this many of the next checks fail
        self.services = {"database"}
        self.crash_before = ""  # a server command
        self._call_count = 0
        self.restart()

    def restart(self, worktrees: Worktrees | None = None) -> None:
        """Forget everything that a worker keeps in memory. With `worktrees`, the project's real check runs."""
        self.repository = open_repository(worktrees or self, self.emit)  # type: ignore[arg-type]
        self.landing = LandingSeries(self.repository, self.client, self.emit, ForwardedCommands(self._call))
        self.lander = BatchLander(self.repository, self.landing)
        self.merger = TargetMerger(self.repository, self.landing)

    async def tip(self) -> str:
        """Return the commit from which new work starts."""
        return (await self.landing.read_base()).commit

    async def _call(self, method: str, /, **params: Any) -> Any:
        self._call_count += 1
        assert self._call_count < CALLS_MAX
        if method == self.crash_before:
            self.crash_before = ""
            raise Crash
        return await self.client.call(method, **params)

    def emit(self, event: ProgressEvent) -> None:
        """Log the start of a check, or a message for the user."""
        if event.kind is ProgressKind.CHECKING:
            self.checks.append(event.text)
        elif event.kind is not ProgressKind.CHECK_ENDED:
            self.announcements.append(f"{event.label}: {event.text}")

    async def run_check(
        self, commit: str, *, abort_on: Collection[asyncio.Future[Any]] = (), **_options: object
    ) -> CheckResult:
        """Check a commit by the rules at the top of this module."""
        self.checked_commits.append(commit)
        if self.during_checks:
            result = self.during_checks.pop(0)()
            if inspect.isawaitable(result):
                await result
        if any(future.done() for future in abort_on):
            raise CheckAborted
        if self.flaky_failures:
            self.flaky_failures -= 1
            return CheckResult("failed", self.project.check, output="a flake")
        with Repo(self.path) as repository:
            names = {name.decode() for name in _read_tree(repository, commit)}
        needed = {name.removeprefix("needs-") for name in names if name.startswith("needs-")}
        excluded = {name.removeprefix("excludes-") for name in names if name.startswith("excludes-")}
        passes = needed <= names | self.services and names.isdisjoint({"red", "hangs", *excluded})
        return CheckResult("passed" if passes else "failed", self.project.check, timed_out="hangs" in names)

    # Git

    def git(self, *arguments: str) -> str:
        """Run git as the user."""
        return git(self.path, *arguments)

    def log(self, branch: str = LANDED) -> list[str]:
        """Return the subjects after those of the scratch repository, oldest first. A task's subject is its id."""
        return self.git("log", "--reverse", "--topo-order", "--format=%s", branch).split("\n")[2:]

    def trees(self, *commits: str) -> list[str]:
        """Return the trees of commits."""
        return self.git("rev-parse", *(f"{commit}^{{tree}}" for commit in commits)).split()

    def new_files(self, branch: str = LANDED) -> list[str]:
        """Return the names of a branch's files, without `FILES`."""
        return [name for name in self.git("ls-tree", "--name-only", branch).split() if name not in FILES]

    def has(self, files: Mapping[str, str], branch: str = LANDED) -> bool:
        """Return whether a branch has files with this content."""
        return all(self.git("show", f"{branch}:{name}") == text.strip() for name, text in files.items())

    def commit_on(self, base: str, files: Files, message: str = "by hand") -> str:
        """Return a new commit by Ada. No branch moves, and no process starts."""
        commit = Commit()
        with Repo(self.path) as repository:
            store = repository.object_store
            changes: list[Any] = []
            for name, text in files.items():
                if text is None:
                    changes.append((name.encode(), None, None))
                else:
                    blob = Blob.from_string(text.encode())
                    store.add_object(blob)
                    changes.append((name.encode(), 0o100644, blob.id))
            commit.tree = commit_tree_changes(store, _read_tree(repository, base), changes)
            commit.parents = [repository[base.encode()].id]
            commit.message = message.encode()
            commit.author = commit.committer = b"Ada <ada@example.com>"
            commit.author_time = commit.commit_time = int(time.time())
            commit.author_timezone = commit.commit_timezone = 0
            store.add_object(commit)
        return commit.id.decode()

    # The worker

    async def write(
        self, task_id: str, files: Files, base: str = "", depends_on: Sequence[str] = ()
    ) -> RevisionSubmission:
        """Hold a task, and return its next revision on `base` or on the tip. The task is created if it is new."""
        base = base or await self.tip()
        task = await self._hold(task_id, depends_on)
        holder = {"taskId": task_id, "epoch": task["epoch"], "series": self.landing.name}

        async def update(state: ChangeState, **fields: Any) -> Any:
            return await self.client.call("change.update", state=state, **holder, **fields)

        async def on_stage(stage: TaskStage) -> None:
            await update(ChangeState.CHECKING if stage is TaskStage.CHECKING else ChangeState.QUEUED)

        change = msgspec.convert(await update(ChangeState.WORKING), ChangeRecord)
        revision = change.revision + 1
        await update(ChangeState.QUEUED, revision=revision, dependsOn=task["dependsOn"])
        message = write_message(f"{task_id}\n\nSummary.", task_id, change.id, revision)
        return RevisionSubmission(
            task_id=task_id,
            epoch=task["epoch"],
            change_id=change.id,
            revision=revision,
            snapshot=Snapshot(base, self.commit_on(base, files)),
            message=message,
            follow_up_message=mark_follow_up(message),
            on_stage=on_stage,
        )

    async def _hold(self, task_id: str, depends_on: Sequence[str]) -> Any:
        await self.client.call("system.register", instanceId=WORKER, roles=[], bootId="1")
        page = await self.client.call("task.list")
        if all(task["id"] != task_id for task in page["tasks"]):
            await self.client.call("task.create", text=task_id, dependsOn=depends_on)
        await self.client.call("task.claim", instanceId=WORKER, awaited=[task_id])
        return await self.client.call("task.get", id=task_id)

    async def write_each(self, *names: str) -> list[RevisionSubmission]:
        """Return the revisions of the tasks from t-1 on, which each add one file to the tip. Reset `checks`."""
        base = await self.tip()
        self.checks.clear()
        return [await self.write(f"t-{number}", {name: name}, base) for number, name in enumerate(names, start=1)]

    async def enqueue(self, *submissions: RevisionSubmission) -> list[asyncio.Task[LandingVerdict]]:
        """Submit revisions in this order. No batch starts before all of them wait."""
        verdicts: list[asyncio.Task[LandingVerdict]] = []
        async with queue_up(self.repository.state_dir / "queue"):
            waiting_before = len(self.lander._waiting)
            for submission in submissions:
                verdicts.append(asyncio.create_task(self.lander.submit(submission)))
                await eventually(lambda: len(self.lander._waiting) == waiting_before + len(verdicts))
        return verdicts

    async def submit(self, *submissions: RevisionSubmission) -> list[LandingVerdict]:
        """Submit revisions together, and return their verdicts. The tasks of those that land are completed."""
        async with self.lander.running():
            verdicts = await asyncio.gather(*await self.enqueue(*submissions))
        for submission, verdict in zip(submissions, verdicts, strict=True):
            if verdict.kind == "landed":
                await self.client.call("task.complete", id=submission.task_id, epoch=submission.epoch)
        return verdicts

    async def submit_for_kinds(self, *submissions: RevisionSubmission) -> list[str]:
        """Submit revisions together, and return the kind of each verdict."""
        return [verdict.kind for verdict in await self.submit(*submissions)]

    async def land(self, task_id: str, files: Files, base: str = "", depends_on: Sequence[str] = ()) -> str:
        """Land a task's next revision, and return the change's last commit."""
        assert await self.submit_for_kinds(await self.write(task_id, files, base, depends_on)) == ["landed"]
        return (await self.change(task_id)).commits[-1]

    async def land_each(self, *names: str) -> list[str]:
        """Land the revisions of `write_each` together, and return their commits."""
        submissions = await self.write_each(*names)
        assert set(await self.submit_for_kinds(*submissions)) == {"landed"}
        self.checks.clear()
        return [(await self.change(submission.task_id)).commits[-1] for submission in submissions]

    # The user

    async def change(self, name: str) -> ChangeRecord:
        """Return the server's record of a change."""
        return msgspec.convert(await self.client.call("change.get", id=name), ChangeRecord)

    async def states(self, task_id: str) -> tuple[str, str]:
        """Return the state of a task's change, and the task's status."""
        task = await self.client.call("task.get", id=task_id)
        return (await self.change(task_id)).state, task["status"]

    async def unmerged(self) -> list[str]:
        """Return the names of the changes in the series."""
        view = await self.landing.read(strict=False)
        return [change.name for change in view.changes.values()]

    async def reject(self, name: str) -> None:
        """Record a rejection."""
        await self.client.call("change.reject", id=name, reason="Not like this.")

    async def drop(self, name: str) -> None:
        """Record a drop, without a rebuild."""
        await self.client.call("change.drop", id=name)

    async def propose(self, *names: str) -> MergeProposal:
        """Plan a merge of some changes, or of all."""
        view = await self.merger.view_from_local_target(await self.landing.read())
        return await self.merger.propose(view, [(await self.change(name)).id for name in names])

    async def merge(self, *names: str) -> MergeResult:
        """Merge some changes, or all."""
        return await self.merger.merge(await self.propose(*names))


class Team(NamedTuple):
    """A bare repository, and two clones that land on it."""

    remote: Path
    one: Shop
    two: Shop


async def open_shop(path: Path, client: AsyncClient, remote: str = "") -> Shop:
    """Return another worker for a repository."""
    # One check at a time gives them a fixed order.
    project = Project(target="main", check="make test", remote=remote, parallel_checks=1)
    return Shop(await open_checkout(path), project, client)


def _read_tree(repository: Repo, commit_id: str) -> Tree:
    commit = repository[commit_id.encode()]
    assert isinstance(commit, Commit)
    tree = repository[commit.tree]
    assert isinstance(tree, Tree)
    return tree
