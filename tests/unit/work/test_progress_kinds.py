"""The kinds of a worker's progress."""

from __future__ import annotations

from tests.support.sample_tasks import make_job

from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.work.model import STAGE_LABELS, TaskStage
from claudebench.work.progress import ProgressEvent, ProgressKind

ONLY_WITH_JOB = {ProgressKind.STAGE, ProgressKind.OUTPUT, ProgressKind.ENDED}


def test_the_terminal_can_show_each_kind() -> None:
    """Each kind has an entry in `LABELS`, or else a case of its own in `WorkerDisplay`."""
    display = WorkerDisplay(json=True)
    lacking_label = []
    for kind in ProgressKind:
        try:
            display.emit(ProgressEvent(kind, "text", make_job() if kind in ONLY_WITH_JOB else None))
        except KeyError:
            lacking_label.append(kind.name)

    assert not lacking_label, "add them to LABELS in work/progress.py"


def test_each_stage_has_a_label() -> None:
    """The screen has words for whatever a task is doing."""
    assert STAGE_LABELS.keys() == set(TaskStage)
