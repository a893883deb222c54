"""A user who starts `claudebench work` in this process, and answers its questions."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING, Any

from claudebench.base.machine.project import load
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.async_client import AsyncClient
from claudebench.work.programs.program import Program
from claudebench.work.runner.project.choice import ProjectChoice, ProjectChooser, ProjectOptions
from claudebench.work.runner.project.dialogue import CommandsVerdict, NextStep
from claudebench.work.runner.worker import WorkerPlan, run_worker
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from tests.integration.work.backlog import Backlog


class ScriptedUser:
    """Starts workers, and is their `ProjectDialogue`. Without answers, there is no terminal."""

    def __init__(self, backlog: Backlog) -> None:
        self.backlog = backlog
        self.program = Program(backlog.program[1:])
        self.is_interactive = False
        self.screen = ""
        self._answers: list[str] = []

    def prepare(self, *answers: str) -> None:
        """Clear the screen, and keep these answers for the next questions."""
        self._answers = list(answers)
        self.is_interactive = bool(answers)
        self.screen = ""

    async def start(self, *answers: str, folder: str = "", **options: Any) -> ProjectChoice:
        """Choose the commands."""
        self.prepare(*answers)
        chooser = ProjectChooser(
            await open_checkout(self.backlog.shop / folder),
            ProjectOptions(**options),
            client=self._connect(),
            programs=[self.program],
            dialogue=self,
            view=WorkerDisplay(json=False),
        )
        choice = await chooser.choose()
        assert not self._answers
        return choice

    async def work(self, *answers: str, repair: str | None = None, **options: Any) -> None:
        """Choose the commands, and run all tasks."""
        choice = await self.start(*answers, may_repair=repair is not None, **options)
        await self.run(choice, repair)

    async def run(self, choice: ProjectChoice, repair: str | None = None) -> None:
        """Run all tasks."""
        worktrees = Worktrees(choice.checkout, choice.project)
        plan = WorkerPlan(
            programs=[self.program], worktrees=worktrees, choice=choice, repair_task=repair, until_empty=True
        )
        await run_worker(self._connect(), plan, WorkerDisplay(json=False))

    def _connect(self) -> AsyncClient:
        return AsyncClient(self.backlog.address[1], workspace=self.backlog.address[-1])

    @property
    def saved_check(self) -> str | None:
        """The check in `projects.toml`, or None if nothing is saved."""
        saved = load(self.backlog.shop)
        return saved.check if saved else None

    def show(self, text: str) -> None:
        """Add text to the screen."""
        self.screen += f"{text}\n"

    show_output = show

    def progress(self, description: str, read_step: Callable[[], str]) -> nullcontext[str]:
        """Show no progress."""
        return nullcontext(f"{description} {read_step()}")

    def ask(self, question: str) -> str:
        """Give the next answer, or press Ctrl-D."""
        self.show(question)
        if not self._answers:
            raise EOFError
        return self._answers.pop(0)

    def confirm(self, question: str, *, default: bool | None = None) -> bool:
        """Answer yes or no, or with Enter."""
        answer = self.ask(question)
        return answer == "y" if answer else bool(default)

    def approve(self, question: str, *, is_yes_default: bool) -> CommandsVerdict:
        """Answer with a key, or with Enter if there is a default."""
        answer = self.ask(question)
        if not answer and not is_yes_default:
            return self.approve(question, is_yes_default=False)
        return CommandsVerdict(answer or "y")

    def edit(self, script: str) -> str:
        """Save the next answer as the script's text."""
        return self.ask(script)

    def choose(self, steps: Mapping[NextStep, str], default: NextStep) -> NextStep:
        """Answer with a key or with Enter."""
        return NextStep(self.ask("\n".join(steps.values())) or default)
