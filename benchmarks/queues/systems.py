"""The task queues of the comparison, and how their packages are installed."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import platformdirs

PEERS = platformdirs.user_cache_path("claudebench") / "queues"
PINS = Path(__file__).parent / "peers"
BULLMQ = Path(__file__).parent / "apps" / "bullmq_app.mjs"


@dataclass(frozen=True, slots=True)
class System:
    """A task queue: the commands of its producer and its worker, and the most tasks that 16 workers get in a round.

    `recovery` is the default that decides when the task of a dead worker runs again. Single tasks follow each other
    after a random pause of up to `pause_s`, which is longer if the workers poll.
    """

    producer: str
    worker: str
    tasks: int
    recovery: str
    pause_s: float = 0.1

    def command(self, template: str, peers: Path, **values: object) -> list[str]:
        """Return a command with the paths of the installed packages."""
        folders = {"venv": peers / "venv/bin", "arq": peers / "venv-arq/bin"}
        return [word.format(**folders, **values) for word in template.split()]


def _python(module: str, interpreter: str = "{venv}/python") -> str:
    return f"{interpreter} -m benchmarks.queues.apps.{module}"


SYSTEMS = {
    "claudebench": System(
        producer=_python("claudebench_app", "{python}"),
        worker=_python("claudebench_app", "{python}") + " worker",
        tasks=10_000,
        recovery="dead after 5 s",
    ),
    "celery": System(
        producer=_python("celery_app"),
        worker="{venv}/celery -A benchmarks.queues.apps.celery_app worker -c {workers} -l ERROR -n {name}@benchmark",
        tasks=1500,
        recovery="visibility_timeout 1 h",
    ),
    "dramatiq": System(
        producer=_python("dramatiq_app"),
        worker="{venv}/dramatiq benchmarks.queues.apps.dramatiq_app -p 1 -t {workers}",
        tasks=3000,
        recovery="heartbeat_timeout 60 s, checked by one command in 1,000",
        pause_s=0.5,
    ),
    "arq": System(
        producer=_python("arq_app", "{arq}/python"),
        worker="{arq}/arq benchmarks.queues.apps.arq_app.WorkerSettings",
        tasks=500,
        recovery="job_timeout 300 s + 10 s",
        pause_s=0.5,
    ),
    "rq": System(
        producer=_python("rq_app"),
        worker="{venv}/rq worker-pool -n {workers} -u {store} -q default",
        tasks=60,  # it forks a process for each task
        recovery="maintenance every 10 min",
    ),
    "taskiq": System(
        producer=_python("taskiq_app"),
        worker="{venv}/taskiq worker benchmarks.queues.apps.taskiq_app:broker --workers 1"
        " --max-async-tasks {workers} --log-level ERROR",
        tasks=5000,
        recovery="idle_timeout 10 min",
    ),
    "bullmq": System(
        producer=f"node {BULLMQ}",
        worker=f"node {BULLMQ} worker",
        tasks=10_000,
        recovery="lockDuration 30 s, stalledInterval 30 s",
    ),
}


def install(peers: Path) -> None:
    """Install the pinned versions, unless they are there. A copy of the pins marks a complete installation."""
    for pins, folder in (("venv.txt", "venv"), ("venv-arq.txt", "venv-arq"), ("package-lock.json", "node")):
        target = peers / folder
        mark = peers / folder / "installed"
        if mark.exists() and mark.read_bytes() == (PINS / pins).read_bytes():
            continue
        if folder == "node":
            shutil.copytree(PINS, target, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.txt"))
            _run("npm", "ci", "--ignore-scripts", "--no-fund", "--no-audit", "--prefix", target)
        else:
            _run(sys.executable, "-m", "venv", "--clear", target)
            _run(target / "bin/pip", "install", "--quiet", "--no-deps", "-r", PINS / pins)
        shutil.copy(PINS / pins, mark)


def _run(*command: str | Path) -> None:
    print("install:", *command, flush=True)
    subprocess.run(command, check=True)


def versions() -> dict[str, str]:
    """Return the version of each other system, and of Node."""
    lines = "".join(path.read_text() for path in sorted(PINS.glob("*.txt"))).splitlines()
    pinned = dict(line.split("==") for line in lines if line.partition("==")[0] in SYSTEMS)
    node = subprocess.run(("node", "--version"), check=True, capture_output=True, text=True).stdout.strip()
    return {**pinned, **json.loads((PINS / "package.json").read_text())["dependencies"], "node": node}
