"""`claudebench fleet drill --landing`: workers in two clones land the changes of scripted agents on one remote.

The changes conflict, fail the check alone or only together, and depend on each other. The target moves too, so the
series is rebuilt. The promises are checked in git and in the agents' journal, and not in what the workers report.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from time import time
from typing import TYPE_CHECKING, NamedTuple

from claudebench.bench.drill.event_log import DrillLog
from claudebench.bench.drill.fleet import WorkerProcess
from claudebench.bench.drill.invariants import check_invariant, completed_once, one_holder, rising_epochs
from claudebench.bench.drill.plan import LANDED_PER_S, WORKER_CONCURRENCY
from claudebench.bench.drill.run import POLL_S, Drill, DrillResult, read_events
from claudebench.bench.scratch_project import ScratchProject
from claudebench.bench.scripted_agent import RUN, AgentScript
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.bench.drill.fleet import DrillFleet
    from claudebench.bench.drill.invariants import Cases

# Fails if a file has a bug or a conflict marker, or if two files use the same port.
CHECK = "! grep -E '^(bug|<<<<<<<|>>>>>>>)' *.txt && ! grep -h ^port *.txt | sort | uniq -d | grep ."
CLONES = (
    "git clone -q --bare -c core.logAllRefUpdates=true . ../remote"  # its reflog has each move of the landing branch
    " && git clone -q ../remote ../0/shop && git clone -q ../remote ../1/shop"
)
MOVE_TARGET = "echo news >> shop.txt && git commit -qam 'Add news' && git push -q ../remote main"
FAULTS_PER_MOVE = 3  # the target moves just before one fault in this many
GROUP = 10  # the pattern of tasks repeats after this many
DEPENDENT = 7  # the task at this position in its group depends on the previous task


def script_of(number: int) -> AgentScript:
    """Return the work of a task. In each group of ten, three share a file, one has a bug, and two take one port."""
    group, place = divmod(number, GROUP)
    file_number = number - 1 if place == DEPENDENT else number  # a dependent task continues its predecessor's file
    files = {f"work-{file_number}.txt": f"task {number} {RUN}\n"}
    repair = ("", "")
    if place in (0, 1, 2):
        files[f"shared-{group}.txt"] = f"task {number}\n"
    elif place in (3, 4, 5):
        mistake = f"port {group}" if place in (4, 5) else "bug"
        files[f"code-{number}.txt"] = f"{mistake}\n"
        repair = (mistake, "repaired")
    return AgentScript(files, f"Did task {number}.", repair=repair, commits=number % 3 == 0)


class LandingEvidence(NamedTuple):
    """The project, the tasks that the server has completed, and each tip that the remote's landing branch has had."""

    project: ScratchProject
    completed: set[str]
    tips: list[str]


def collect_evidence(project: ScratchProject, completed: set[str]) -> LandingEvidence:
    """Fetch the remote's landing branch into the project, together with the tips that rebuilds have replaced."""
    tips = project.shell(f"git -C ../remote log --walk-reflogs --format=%H {LANDED}").split()
    (project.folder / "tips").write_text("\n".join(tips))
    project.shell(f"git fetch -q --stdin ../remote +{LANDED}:{LANDED} < ../tips")
    return LandingEvidence(project, completed, tips)


def landed_once(evidence: LandingEvidence) -> Cases:
    """Each completed task has exactly one commit on the landing branch, and no other task has one."""
    commits = Counter(task for _, task in evidence.project.find_commits(LANDED) if task)
    for task in sorted({*evidence.completed, *commits}):
        expected = 1 if task in evidence.completed else 0
        yield commits[task] == expected, f"{task} has {commits[task]} commits"


def landed_checked(evidence: LandingEvidence) -> Cases:
    """The landing branch has moved only to trees that pass the check."""
    for tip in evidence.tips:
        yield evidence.project.passes_check(tip), f"the branch has moved to {tip}, which fails the check"


def landed_as_series(evidence: LandingEvidence) -> Cases:
    """The landing branch has never had a merge commit, a revert, or two commits of one task."""
    project = evidence.project
    for tip in evidence.tips:
        # A revert either belongs to no task, or is its task's second commit.
        tasks = [task for _, task in project.find_commits(f"main..{tip}")]
        has_merges = project.shell(f"git rev-list --merges main..{tip}")
        is_series = all(tasks) and len(set(tasks)) == len(tasks) and not has_merges
        yield is_series, f"the branch has moved to {tip}, which does not have one commit for each task"


def no_lost_work(evidence: LandingEvidence) -> Cases:
    """All that an agent wrote has landed, or is still in a worktree or on the branch of its task."""
    project = evidence.project
    # Print the agents' lines from every branch of every clone, and from every worktree.
    branches = "git -C $clone grep -h ^task $(git -C $clone for-each-ref --format='%(refname)' refs/heads)"
    surviving = project.run("sh", "-c", f"for clone in . ../?/shop; do {branches}; done; cat ../?/*.worktrees/*/*.txt")
    for run in project.read("journal"):
        yield run["run"] in surviving.stdout, f"the line with {run['run']} that was written for {run['id']} is lost"


class LandingWorker(WorkerProcess):
    """A `claudebench work` process in one of the clones. It is restarted when it exits, as it does without a server."""

    def __init__(self, url: str, name: str, project: ScratchProject) -> None:
        super().__init__(url, name, project.folder)
        self._project = project
        number = int(name.removeprefix("worker "))
        self._clone = project.folder / str(number % 2) / "shop"

    async def start(self) -> None:
        await self._launch()
        self._restarts = asyncio.create_task(self._keep_running())

    async def _launch(self) -> None:
        options = ("--agents", str(WORKER_CONCURRENCY), "--remote", "origin", "--workspace", "default")
        self._process = await self._project.start_worker(self._url, self._clone, *options)

    async def _keep_running(self) -> None:
        while True:
            await self._process.wait()
            await self._launch()

    async def kill(self) -> None:
        self._restarts.cancel()
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()


@dataclass
class LandingDrill(Drill):
    """A drill whose workers are `claudebench work`."""

    _project: ScratchProject | None = None

    def _create_worker(self, url: str, name: str, folder: Path) -> WorkerProcess:
        """Create a worker. The first call also creates the repository, its remote and the two clones."""
        if not self._project:
            script = {f"task {number}": script_of(number) for number in range(self.plan.tasks)}
            self._project = ScratchProject(folder, CHECK, {"shop.txt": "shop\n"}, script)
            self._project.shell(CLONES)
        return LandingWorker(url, name, self._project)

    async def _run(self, fleet: DrillFleet) -> DrillResult:
        """Create all tasks, inject faults until they are completed, then check the event log and the landing branch."""
        assert self._project
        self.progress.report(f"Their agents do {self.plan.tasks} tasks in two clones, while this happens:")
        began_s = time()
        for number in range(self.plan.tasks):
            after = self.acknowledged[-1:] if number % GROUP == DEPENDENT else []
            task = await fleet.task.create(f"task {number}", depends_on=after, max_attempts=100)
            self.acknowledged.append(task.id)
        async with asyncio.TaskGroup() as group:
            injection = group.create_task(self._inject_all(fleet, group))
            await self._wait_for_completion(fleet)
            injection.cancel()
        for worker in fleet.workers:
            await worker.process.kill()
        ended_s = time()
        log = DrillLog(await read_events(fleet), self.acknowledged, fleet.injected)
        events = Counter(entry["event"] for entry in self._project.read("events"))
        self.progress.report(
            f"{len(self._project.read('journal'))} runs of agents, {events['conflict']} conflicts, "
            f"{events['check failed']} failed checks, {events['failed']} failed attempts. Checking each move."
        )
        evidence = collect_evidence(self._project, {event.subject for event in log.of_type("task.completed")})
        invariants = [check_invariant(invariant, log) for invariant in (completed_once, one_holder, rising_epochs)]
        invariants += [
            check_invariant(invariant, evidence)
            for invariant in (landed_once, landed_checked, landed_as_series, no_lost_work)
        ]
        return DrillResult(
            self.plan, self.seed, log, invariants, recoveries=[], late_results=0, began_s=began_s, ended_s=ended_s
        )

    async def _inject_all(self, fleet: DrillFleet, group: asyncio.TaskGroup) -> None:
        """Inject each fault once enough tasks are completed. Progress replaces the clock here; see `Plan`."""
        assert self._project
        for number, fault in enumerate(sorted(self.plan.faults, key=lambda fault: fault.at_s)):
            while (await fleet.task.count()).completed < fault.at_s * LANDED_PER_S:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            if number % FAULTS_PER_MOVE == 0:
                self._project.shell(MOVE_TARGET)
            await asyncio.sleep(fleet.chance.random())  # so that it hits any step of a landing
            group.create_task(fleet.inject(fault, self.progress.report))
