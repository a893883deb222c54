"""The live screen of `claudebench work`, which stays below the printed events.

    t-6  claude  repairing      4 s  Add tax          Edit prices.py
    t-7  codex   working       31 s  Write a README   Bash git push
    checking t-2 and t-3 · 12 s
    waits for its check: t-4, t-5
    q-1  codex-1 asks, 3 s: git push
    answer with: claudebench approval watch, or: claudebench approval allow|deny ID
    2 working · 2 checking · 2 waiting · 9 in the backlog

No line wraps, and long lists are cut: a line that scrolls out of the terminal could not be erased any more.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import lru_cache
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.secrets.redaction import mask_text
from claudebench.cli import output
from claudebench.work.model import TaskStage

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from rich.console import Console, ConsoleOptions
    from rich.text import Text

    from claudebench.client.generated.types import Question
    from claudebench.client.worker.job import Job

EXCERPT_CHARACTERS_MAX = 300
TITLE_WIDTH_MAX = 40
AGENT_WIDTH_MAX = 24
EVENT_LINES = 3  # of the terminal are left to the latest events
ACTIVE_STAGES = (TaskStage.PREPARING, TaskStage.WORKING, TaskStage.REPAIRING, TaskStage.RUNNING_HOOKS)
WAITING_STAGES = (
    TaskStage.QUEUED,
    TaskStage.WAITING_FOR_REPAIR,
    TaskStage.WAITING_FOR_AGENT,
    TaskStage.WAITING_FOR_CHECK,
)
HOW_TO_ANSWER = "answer with: claudebench approval watch, or: claudebench approval allow|deny {id}"


@lru_cache(maxsize=1024)  # each frame repeats most texts of the previous one
def excerpt(text: str) -> str:
    """Return the start of an untrusted text as one line, without secrets or control characters."""
    text = mask_text(text)  # before the cut, which could make a secret unrecognisable
    ellipsis = "…" if len(text) > EXCERPT_CHARACTERS_MAX else ""
    return output.format_cell(text[:EXCERPT_CHARACTERS_MAX]) + ellipsis


def name_asker(question: Question) -> str:
    """Return the name of the agent that waits for an approval."""
    return question.instance_id or "an agent"


@dataclass(slots=True)
class RunningTaskRow:
    """A task that the worker holds. Times are on the monotonic clock."""

    job: Job
    began_s: float = field(default_factory=monotonic)
    stage: TaskStage = TaskStage.WORKING
    stage_began_s: float = field(default_factory=monotonic)
    agent: str = ""
    latest_line: str = ""


class RunningCheck(NamedTuple):
    """What is being checked, and since when."""

    description: str
    began_s: float


class WorkerScreenLine(NamedTuple):
    """A line that is safe to print, and its style in the notation of rich."""

    text: str
    style: str = ""


@dataclass(slots=True)
class WorkerScreen:
    """The content of the screen. Rich draws it from another thread, so each method reads a field only once."""

    rows: dict[Job, RunningTaskRow] = field(default_factory=dict)
    checks: dict[int, RunningCheck] = field(default_factory=dict)  # by worktree, oldest first
    questions: Sequence[Question] = ()
    backlog: int = 0

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Text]:
        from rich.text import Text

        for text, style in self._lay_out(options.max_width, max(console.height - EVENT_LINES, 1)):
            line = Text(text, style)
            line.truncate(options.max_width, overflow="ellipsis")
            yield line

    def _lay_out(self, width: int, height: int) -> list[WorkerScreenLine]:
        """Return at most `height` lines. The working tasks get the space that the other parts leave."""
        rows = list(self.rows.values())
        footer = [*self._describe_queue(rows), *self._describe_questions(height // 2), self._summarise(rows)]
        active = _describe_active([row for row in rows if row.stage in ACTIVE_STAGES], width)
        lines = [WorkerScreenLine(""), *_shorten(active, height - len(footer) - 1), *footer]
        return lines[-height:]

    def _describe_queue(self, rows: list[RunningTaskRow]) -> Iterator[WorkerScreenLine]:
        for check in list(self.checks.values()):
            elapsed = _format_seconds(monotonic() - check.began_s)
            yield WorkerScreenLine(f"checking {excerpt(check.description)} · {elapsed}", "cyan")
        longest_wait_first = sorted(rows, key=lambda row: row.stage_began_s)
        for stage in WAITING_STAGES:
            if task_ids := [row.job.id for row in longest_wait_first if row.stage is stage]:
                yield WorkerScreenLine(f"{stage.label}: {output.format_cell(task_ids)}")

    def _describe_questions(self, lines_max: int) -> list[WorkerScreenLine]:
        lines = []
        for question in self.questions:
            who_asks = f"{question.id:<4} {name_asker(question)} asks, {_format_seconds(question.age_ms / 1000)}"
            lines.append(WorkerScreenLine(f"{output.format_cell(who_asks)}: {excerpt(question.call)}", "bold yellow"))
        if not lines:
            return []
        return [*_shorten(lines, lines_max - 1), WorkerScreenLine(HOW_TO_ANSWER.format(id="ID"), "yellow")]

    def _summarise(self, rows: list[RunningTaskRow]) -> WorkerScreenLine:
        counts = {
            "working": sum(row.stage in ACTIVE_STAGES for row in rows),
            TaskStage.CHECKING.label: sum(row.stage is TaskStage.CHECKING for row in rows),
            "waiting": sum(row.stage in WAITING_STAGES for row in rows),
            "in the backlog": self.backlog,
        }
        return WorkerScreenLine(" · ".join(f"{count} {name}" for name, count in counts.items() if count), "bold")


def _describe_active(rows: list[RunningTaskRow], width: int) -> list[WorkerScreenLine]:
    """Return a table with each task's id, agent, stage, time in that stage, title and latest line."""
    now_s = monotonic()
    columns = (
        _align([row.job.id for row in rows], width),
        _align([row.agent for row in rows], AGENT_WIDTH_MAX),
        [f"{row.stage.label:<9} {_format_seconds(now_s - row.stage_began_s):>7}" for row in rows],
        _align([row.job.text for row in rows], min(width // 4, TITLE_WIDTH_MAX)),
        [excerpt(row.latest_line) for row in rows],
    )
    return [WorkerScreenLine("  ".join(filter(None, cells))) for cells in zip(*columns, strict=True)]


def _align(texts: list[str], width_max: int) -> list[str]:
    """Return the texts' excerpts, padded or cut to one width. A character can take two columns of the terminal."""
    from rich.text import Text

    cells = [Text(excerpt(text)) for text in texts]
    width = min(max((cell.cell_len for cell in cells), default=0), width_max)
    for cell in cells:
        cell.truncate(width, overflow="ellipsis", pad=True)
    return [cell.plain for cell in cells]


def _shorten(lines: list[WorkerScreenLine], lines_max: int) -> list[WorkerScreenLine]:
    """Replace the end of a list that is too long with a line that counts it."""
    lines_max = max(lines_max, 1)
    if len(lines) <= lines_max:
        return lines
    shown = lines[: lines_max - 1]
    return [*shown, WorkerScreenLine(f"… and {len(lines) - len(shown)} more", lines[-1].style)]


def _format_seconds(seconds: float) -> str:
    minutes = int(seconds // 60)
    return f"{minutes} min" if minutes > 1 else f"{int(seconds)} s"
