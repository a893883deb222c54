"""What a program receives from its task, and what the task keeps of its output."""

from __future__ import annotations

import json
import os

import pytest
from tests.support.sample_tasks import make_job, make_task

from claudebench.agents.protocol.arguments import check_command, fill_arguments
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.worker.job import OUTPUT_MAX, FailTask
from claudebench.errors import SettingsError
from claudebench.work.programs.output_lines import OMITTED, LineSplitter
from claudebench.work.programs.runner import CUT, END_CHARACTERS_MAX, ProgramOutput
from claudebench.work.programs.scaling import choose_concurrency
from claudebench.work.progress import ProgressEvent, ProgressKind

TASK = {"id": "t-7", "text": "Fix `login`; $HOME {id}", "epoch": 1}


def test_fields_are_replaced_inside_arguments() -> None:
    """A text stays in its argument, whatever it contains. Other braces mean nothing."""
    command = ["claude", "-p", "{id}: {text}", '{"a": {}}', "{print}", "--task={text}", "{description}"]

    assert fill_arguments(command, make_task(**TASK)) == [
        *("claude", "-p", "t-7: Fix `login`; $HOME {id}", '{"a": {}}', "{print}"),
        *("--task=Fix `login`; $HOME {id}", ""),
    ]


@pytest.mark.parametrize("argument", ["{text}", "{text} now", "{description}{text}"])
def test_a_text_cannot_become_an_option(argument: str) -> None:
    """The error says how to start the worker for such texts."""
    with pytest.raises(FailTask, match="such as 'Task: "):
        fill_arguments(["claude", "-p", argument], make_task(text="--dangerously-skip-permissions"))
    assert fill_arguments([f"Task: {argument}"], make_task(text="-x"))


def test_a_text_cannot_become_a_command_of_an_agent() -> None:
    """Claude Code would answer `/login page is broken` with a note and exit with 0, as if the work was done."""
    with pytest.raises(FailTask, match="such as 'Task: "):
        fill_arguments(["/usr/bin/claude", "-p", "{text}"], make_task(text="/login page is broken"))
    assert fill_arguments(["ls", "{text}"], make_task(text="/srv")) == ["ls", "/srv"]


def test_a_text_cannot_become_code() -> None:
    """A shell gets texts as arguments only, also behind another program and with other options."""
    check_command(["sh", "-c", 'echo "$1"', "sh", "{text}"])
    check_command(["bash", "-euo", "pipefail", "-c", "cat", "sh"])
    for command in (
        *(["sh", "-c", "echo {text}"], ["env", "/bin/bash", "-ec", "{text}"], ["sh", "-ce", "{text}"]),
        *(["bash", "-c", "-o", "pipefail", "echo {text}"], ["bash", "-eo", "pipefail", "-c", "{text}"]),
        *(["bash"], ["sh", "-x"], ["sh", "-s", "{text}"]),  # run their standard input, which has the text
    ):
        with pytest.raises(SettingsError, match="run a value of the task as code"):
            check_command(command)


def test_a_task_does_not_need_a_reader_of_the_display(monkeypatch: pytest.MonkeyPatch) -> None:
    """With `claudebench worker ... | head -1` or a full disk, the outcome of a task is that of its program."""
    reader, writer = os.pipe()
    os.close(reader)
    pipe = os.fdopen(writer, "w", buffering=1)
    monkeypatch.setattr("sys.stdout", pipe)
    display = WorkerDisplay(json=False)
    job = make_job(**TASK)

    display.emit(ProgressEvent(ProgressKind.STARTED, job.text, job))
    display.emit(ProgressEvent(ProgressKind.FAILED, "exited with 3", job, ends_attempt=True))

    with pytest.raises(BrokenPipeError):
        pipe.close()


def test_long_output_is_cut() -> None:
    """The task keeps the first 1 MiB with a note, and the result has the end."""
    job = make_job(**TASK)
    lines = []
    output = ProgramOutput(job, lambda event: lines.append(event.text))
    for number in range(300):
        output.add(b"%d \xff\0\n" % number + b"x" * 9_999)
    output.add(b"\nthe e")
    output.add(b"nd")
    output.finish()

    stored = ""
    while report := job.take_report():
        assert report.output
        stored += report.output.text
    assert OUTPUT_MAX - 30_000 < len(stored.encode()) <= OUTPUT_MAX
    assert stored.startswith("0 \ufffd\ufffd\nxxx")
    assert stored.endswith(f"{CUT}\n")
    assert lines[-1] == "the end"
    assert len(str(output)) == END_CHARACTERS_MAX
    assert str(output).endswith("xxx\nthe end")


@pytest.mark.parametrize("chunk_bytes", [4_099, 65_536])
def test_a_screenshot_leaves_its_event_readable(chunk_bytes: int) -> None:
    """An event of many megabytes keeps its short fields, wherever its chunks end, and later events are read."""
    image = 'é\\"\n' * 500_000
    events = [{"data": image, "id": 'call "1"', "again": [image]}, {"rows": ["x"] * 500_000}, {"id": "later"}]
    printed = "".join(f"{json.dumps(event, ensure_ascii=False)}\n" for event in events).encode()
    splitter = LineSplitter()

    chunks = (printed[start : start + chunk_bytes] for start in range(0, len(printed), chunk_bytes))
    screenshot, too_long, later = (line for chunk in chunks for line in splitter.add(chunk))

    assert json.loads(screenshot) == {"data": OMITTED, "id": 'call "1"', "again": [OMITTED]}
    assert too_long == OMITTED
    assert json.loads(later) == {"id": "later"}


@pytest.mark.parametrize(
    ("current", "running", "waiting_ms", "expected"),
    [(2, 2, 60_000, 3), (5, 5, 60_000, 5), (2, 2, 500, 2), (4, 1, 0, 2), (5, 4, 0, 4)],
)
def test_the_number_of_programs_follows_the_queue(current: int, running: int, waiting_ms: int, expected: int) -> None:
    """While tasks wait, one more is allowed at each check, up to the maximum. Idle ones are given up."""
    assert choose_concurrency(current, running, waiting_ms, (2, 5)) == expected
