"""A team that uses the merge queue at random, while its commands are killed and overtaken."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
from tests.integration.repositories import commit_files, git, scratch_repository
from tests.model.merge_queue.by_hand import HandEdits
from tests.model.merge_queue.commands import CloneCommands, NotingReporter
from tests.model.merge_queue.invariants import ABSENT, GitAuditor
from tests.model.merge_queue.simulation import SimulatedProcess
from tests.model.merge_queue.toy_project import FIRST_FILES, TRAITS, ToyWork, name_in, passes_check, versions_in

from claudebench.base.machine.project import Project
from claudebench.client.records.change import ChangeRecord
from claudebench.errors import Conflict, Stale
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from pathlib import Path

    from claudebench.client.client import Client

THE_CHECK = "during the check"
ACCIDENT_STEPS = {
    ".": 120,
    "git (push|merge|update-ref)": 16,
    "change.(confirm|record)|git (push|merge)|task.complete": 8,
    "before change.record|after change.confirm": 3,
    "during": 3,
}
"""Patterns of steps, each with the number of matches among which one is chosen. Most aim at the few decisive steps."""
SETTLING_ROUNDS_MAX = 8


@dataclass(slots=True)
class PlannedAccident:
    """A kill or an interruption, which happens when `countdown` more steps have matched `pattern`."""

    pattern: str
    countdown: int

    def is_due(self, step: str) -> bool:
        """Count a step, and return whether the accident happens there."""
        if not re.search(self.pattern, step):
            return False
        self.countdown -= 1
        return self.countdown == 0


class RandomTeam:
    """One run. `log` lists what has happened, and `seen` counts it."""

    def __init__(self, folder: Path, client: Client, seed: int, *, has_remote: bool) -> None:
        self.log: list[str] = []
        self.seen: Counter[str] = Counter()
        self._random = Random(seed)
        self._client = client
        self._has_remote = has_remote
        self._uses_dashboard = seed % 5 == 2
        self._works: dict[str, ToyWork] = {}
        self._processes: list[SimulatedProcess] = []
        self._is_nested = False  # an operation runs in the middle of a command
        self._is_settling = False
        self._hub, paths = _create_repositories(folder, has_remote=has_remote)
        self._hands = HandEdits(self._hub)
        self._auditor = GitAuditor(self._hub, paths, self._works)
        project = Project(target="main", check="check", remote="origin" if has_remote else "")
        reporter = NotingReporter(self._note)
        self._clones = [
            CloneCommands(
                path=path, project=project, client=client, auditor=self._auditor, works=self._works, reporter=reporter
            )
            for path in paths
        ]

    def run(self, operations: int) -> None:
        """Run random operations, let the queue finish undisturbed, and compare the server with git."""
        try:
            for _ in range(operations):
                self._operate(self._random.choice(self._clones))
            self._settle()
            self._compare_with_server()
        finally:
            for process in self._processes:
                process.discard()

    def _note(self, event: str, text: str = "") -> None:
        self.seen[event] += 1
        self.log.append(f"{'    ' * self._is_nested}{event}: {text}")

    def _operate(self, clone: CloneCommands) -> None:
        weights: dict[Callable[[CloneCommands], None], int] = {self._add_tasks: 2, self._move_target: 2}
        if self._auditor.landed_versions:
            weights |= {self._work: 4, self._rebuild: 1, self._reject: 4, self._drop: 2}
        if self._auditor.list_unmerged():
            weights |= {self._merge: 4, self._squash: 3, self._add_foreign_commit: 1}
        if self._has_remote and self.seen["merge"]:
            weights[self._push] = 2
        if self.seen["merge"] and not self._is_nested:  # no command survives the deletion of its clone
            weights[self._clone_again] = 1
        (operation,) = self._random.choices(list(weights), list(weights.values()))
        self.seen["operations"] += 1
        operation(clone)
        self._auditor.audit()

    def _run_command(self, clone: CloneCommands, command: Coroutine[Any, Any, None], *, is_merge: bool = False) -> None:
        """Run a command, which may be killed, and may be interrupted by other operations."""
        random = Random(self._random.random())
        kill = self._plan_accident(probability=0.4)
        interruption = None if self._is_nested else self._plan_accident(probability=0.5)
        if interruption and is_merge:  # a decision after the server's confirmation is too late by design
            interruption = PlannedAccident(THE_CHECK, 1)

        def on_step(step: str) -> bool:
            if interruption and interruption.is_due(step):
                self._interrupt(clone, process, step)
            if kill and kill.is_due(step):
                self._note("kill", step)
                return True
            return False

        process = SimulatedProcess(self._client, random, on_step)
        self._processes.append(process)
        has_ended = process.run(command)
        if not has_ended and not process.is_killed:
            assert self._is_nested, "the command never ends"
            self._note("kill", "while it waits for the interrupted command")

    async def _allow_refusal(self, decision: Coroutine[Any, Any, None]) -> None:
        try:
            await decision
        except (Conflict, Stale) as error:
            self._note("refused", str(error))

    def _plan_accident(self, probability: float) -> PlannedAccident | None:
        if self._is_settling or self._random.random() > probability:
            return None
        pattern, matches = self._random.choice(list(ACCIDENT_STEPS.items()))
        return PlannedAccident(pattern, self._random.randint(1, matches))

    def _interrupt(self, clone: CloneCommands, process: SimulatedProcess, step: str) -> None:
        """Run operations, in the other clone if there is one, while a process stands still and loses its leases."""
        self._note("interruption", step)
        self._auditor.audit()
        process.lose_leases()
        other = self._clones[-1] if clone is self._clones[0] else self._clones[0]
        self._is_nested = True
        for _ in range(self._random.randint(1, 2)):
            self._operate(other)
        self._is_nested = False

    def _add_tasks(self, clone: CloneCommands) -> None:
        for _ in range(self._random.randint(1, 3)):
            tasks = [work for work in self._works.values() if work.is_task]
            candidates = [work.name for work in tasks[-3:] if not work.is_dropped]
            dependencies = [name for name in candidates if self._random.random() < 0.15]
            work = ToyWork(f"t-{len(tasks) + 1}", self._random.sample(TRAITS, self._random.randint(1, 4)))
            task = self._client.call("task.create", text=f"Do {work.name}", dependsOn=dependencies, maxAttempts=100)
            assert task["id"] == work.name
            self._works[work.name] = work
            self._note("task", f"{work.name} {work.traits} after {dependencies}")
        self._work(clone)

    def _work(self, clone: CloneCommands) -> None:
        self._note("work", clone.path.name)
        instance_id = f"worker-{len(self._processes)}"
        self._client.call("system.register", instanceId=instance_id, roles=[], bootId=uuid4().hex)
        self._run_command(clone, clone.work(instance_id))
        # A new boot id releases the tasks of a killed worker at once.
        self._client.call("system.register", instanceId=instance_id, roles=[], bootId=uuid4().hex)

    def _rebuild(self, clone: CloneCommands) -> None:
        self._note("rebuild", clone.path.name)
        self._run_command(clone, clone.rebuild())

    def _choose_work(self) -> ToyWork:
        """Return work in any state, but mostly work that waits for review."""
        return self._works[self._random.choice([*self._works, *3 * self._auditor.list_unmerged()])]

    def _reject(self, clone: CloneCommands) -> None:
        work = self._choose_work()
        if work.is_task and not work.is_dropped:
            self._note("reject", f"{work.name} in {clone.path.name}")
            self._run_command(clone, self._allow_refusal(clone.reject(work)))

    def _drop(self, clone: CloneCommands) -> None:
        work = self._choose_work()
        self._note("drop", f"{work.name} in {clone.path.name}")
        self._run_command(clone, self._allow_refusal(clone.drop(work)))

    def _merge(self, clone: CloneCommands) -> None:
        unmerged = self._auditor.list_unmerged()
        names = self._random.sample(unmerged, self._random.randint(0, min(2, len(unmerged))))
        self._note("merge", f"{names} in {clone.path.name}")
        merge = clone.merge_on_dashboard if names and self._uses_dashboard else clone.merge
        self._run_command(clone, self._allow_refusal(merge(names)), is_merge=True)
        if self._find_reported_merge(clone):
            self._random.choice((self._amend, self._amend, self._rebase, self._undo_merge, self._rebuild))(clone)

    def _push(self, clone: CloneCommands) -> None:
        self._note("push", clone.path.name)
        with self._auditor.by_hand():
            self._hands.push_merges(clone.path)

    def _push_all(self) -> None:
        if self._has_remote:
            for clone in self._clones:
                self._push(clone)

    def _move_target(self, _: CloneCommands) -> None:
        kind = self._random.choice(("conflict", "migration", "note", "rewrite"))
        self._note("target", kind)
        with self._auditor.by_hand():
            if kind == "rewrite":
                self._hands.rewrite_target()
            else:
                self._hands.commit_on_target(kind)
        if kind == "rewrite":  # until they pull, the clones could merge nothing
            self._push_all()

    def _squash(self, _: CloneCommands) -> None:
        unmerged = self._auditor.list_unmerged()
        left_out = self._random.choice((0, 0, 1))
        edited = self._random.choice(("", self._random.choice(unmerged)))
        keeps_messages = self._random.random() < 0.3
        with self._auditor.by_hand():
            commits = git(self._hub, "log", "--format=%H %s", f"main..{LANDED}").splitlines()
            if not self._hands.squash(left_out=left_out, edited=edited, keeps_messages=keeps_messages):
                return
            self._note("edited squash" if edited else "squash", f"{left_out=} {edited=} {keeps_messages=}")
            deletes_branch = not left_out and self._random.random() < 0.5
            if deletes_branch:
                self._note("branch deleted")
                self._hands.delete_landing_branch()
        if not keeps_messages and (self._is_nested or deletes_branch or edited):
            recorded = {commit for change in self._list_open() if change.is_in_series for commit in change.commits}
            is_unseen = self._has_remote and deletes_branch
            if self._is_nested or is_unseen or not recorded.issuperset(line.split()[0] for line in commits):
                for name in self._works.keys() & unmerged:
                    self._works[name].is_disguised = True

    def _find_reported_merge(self, clone: CloneCommands) -> ToyWork | None:
        """Return the work of a clone's last commit, if `review merge` has reported it, and it is not pushed yet."""
        commit, subject = git(clone.path, "log", "-1", "--format=%H %s", "main").split(maxsplit=1)
        work = self._works.get(name_in(subject))
        if (
            not work
            or self._is_nested
            or (self._has_remote and git(clone.path, "branch", "-r", "--contains", commit, "origin/main"))
        ):
            return None
        version = versions_in(self._auditor.read_files(clone.path, commit))[work.name]
        return work if version == work.reported_version else None

    def _amend(self, clone: CloneCommands) -> None:
        work = self._find_reported_merge(clone)
        assert work
        self._note("amend", f"{work.name} in {clone.path.name}")
        with self._auditor.by_hand():
            self._hands.amend(clone.path, work.name)

    def _rebase(self, clone: CloneCommands) -> None:
        self._note("rebase", clone.path.name)
        with self._auditor.by_hand():
            self._hands.rebase(clone.path)

    def _undo_merge(self, clone: CloneCommands) -> None:
        """Reset the target. `_retry_lost` regrets that later."""
        parent = git(clone.path, "rev-parse", "main^")
        if passes_check(self._auditor.read_files(clone.path, parent)):
            self._note("reset", clone.path.name)
            with self._auditor.by_hand():
                git(clone.path, "reset", "--hard", parent)

    def _clone_again(self, clone: CloneCommands) -> None:
        self._note("clone again", clone.path.name)
        if self._has_remote:
            self._push(clone)
        with self._auditor.by_hand():
            self._hands.clone_again(clone.path)
            clone.forget_checkout()
        self._auditor.forget_clone()
        present = self._auditor.read_versions("main") | self._auditor.read_versions(LANDED)
        for work in self._works.values():
            work.reported_version = ABSENT  # its ref may have gone with the clone
            if not work.is_task and work.name not in present:
                work.is_deleted = True

    def _retry_lost(self) -> None:
        """Retry the completed tasks whose latest work is on no branch."""
        versions = self._auditor.read_versions(LANDED)
        for task in self._client.call("task.list", status="completed")["tasks"]:
            work = self._works[task["id"]]
            change = self._client.call("change.get", id=work.name)
            is_expected = change["state"] == "merged" or (change["state"] == "landed" and self.seen["clone again"])
            if is_expected and not work.is_dropped and versions.get(work.name, ABSENT) < work.rejections:
                assert self.seen["reset"] or self.seen["clone again"] or self.seen["push"], f"{work.name} is lost"
                self._note("retry", work.name)
                self._client.call("task.retry", id=work.name)

    def _list_open(self) -> list[ChangeRecord]:
        return msgspec.convert(self._client.call("change.list")["changes"], list[ChangeRecord])

    def _add_foreign_commit(self, _: CloneCommands) -> None:
        work = ToyWork(f"foreign-{len(self._works)}", self._random.choice(([], [], ["conflict"], ["broken"])))
        self._works[work.name] = work
        self._note("foreign commit", f"{work.name} {work.traits}")
        with self._auditor.by_hand():
            self._hands.commit_on_landing_branch(work)

    def _settle(self) -> None:
        """Push all merges, answer all questions, and work until every task has ended."""
        self._note("settle")
        self._is_settling = True
        self._push_all()
        for _ in range(SETTLING_ROUNDS_MAX):
            for clone in self._clones:
                self._rebuild(clone)
            self._auditor.audit()
            self._retry_lost()
            pending = self._client.call("task.list", status="pending")["tasks"]
            if not pending:
                return
            for task in pending:
                if task.get("question"):
                    self._client.call("task.answer", id=task["id"], text="Continue.")
            self._work(self._random.choice(self._clones))
        raise AssertionError(self._client.call("task.why", id=pending[0]["id"]))

    def _compare_with_server(self) -> None:
        assert not git(self._hub, "rev-list", "main", f"^{LANDED}"), "the series is not on top of the target"
        subjects = git(self._hub, "log", "--format=%s", f"main..{LANDED}")
        assert "By hand" not in subjects, "a former commit of the target is in the series"
        unmerged = self._auditor.list_unmerged()
        versions = self._auditor.read_versions(LANDED)
        open_states = {change.title: change.state for change in self._list_open()}
        for name, work in self._works.items():
            if work.is_deleted:
                continue
            if work.is_task:
                state = self._client.call("change.get", id=name)["state"]
                status = self._client.call("task.get", id=name)["status"]
                assert status in _allowed_statuses(work, versions), f"{name} is {status}"
            else:
                state = open_states.get(f"Do {name}", "dropped" if work.is_dropped else "merged")
            if work.is_dropped:
                assert name not in unmerged, f"{name} is in the series although it is dropped"
                is_confirmed_merge = state == "merged" and name in versions  # it was probably merged
                assert state == "dropped" or is_confirmed_merge, f"{name} is dropped, but recorded as {state}"
            elif versions.get(name, ABSENT) != work.rejections:
                # If another clone has pushed a rejected version meanwhile, the user decides about the correction.
                is_outdated_on_main = name in self._auditor.read_versions("main")
                assert not work.is_task or is_outdated_on_main, f"{name} is {state}, but its latest version is missing"
                assert state == "set_aside", f"{name} has left the series, but is recorded as {state}"
            elif name in unmerged:
                assert state == "landed", f"{name} is in the series, but recorded as {state}"
            elif not work.is_disguised:
                assert state in {"merged", "probably_merged"}, f"{name} is merged, but recorded as {state}"


def _allowed_statuses(work: ToyWork, versions: dict[str, int]) -> set[str]:
    if not work.is_dropped:
        return {"completed"}
    # The drop of a change that is probably merged only closes it.
    return {"cancelled", "completed"} if work.name in versions else {"cancelled"}


def _create_repositories(folder: Path, *, has_remote: bool) -> tuple[Path, list[Path]]:
    """Return the repository that has the landing branch, and the clones in which commands run."""
    folder.mkdir()
    first = scratch_repository(folder / "shop")
    commit_files(first, FIRST_FILES, "By hand: begin")
    if not has_remote:
        return first, [first]
    hub = folder / "remote.git"
    git(folder, "init", "--bare", "--template=", "--initial-branch=main", hub.name)
    git(hub, "config", "core.logAllRefUpdates", "true")
    git(hub, "config", "receive.autoGc", "false")
    git(first, "push", str(hub), "main")
    clones = [folder / "one", folder / "two"]
    for clone in clones:
        git(folder, "clone", "--template=", hub.name, clone.name)
    return hub, clones
