"""`claudebench review try`: runs a preview in the terminal."""

from __future__ import annotations

import asyncio
import os
import shlex
import shutil
import signal
import sys
import termios
import tty
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.agents.repository.check_commands.detection import propose
from claudebench.base.machine.project import CommandRole, find_script, projects_file, remember_run
from claudebench.cli import output
from claudebench.cli.review import display
from claudebench.cli.review.steps import announce_sandbox
from claudebench.cli.screen.project_dialogue import TerminalDialogue
from claudebench.errors import Conflict, SettingsError
from claudebench.work.model import quote_output
from claudebench.work.review import decisions
from claudebench.work.review.preview.program import PreviewProgram, PreviewRun
from claudebench.work.review.preview.worktree import SavedEdits, delete_abandoned, open_worktree
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.plain_output import PlainOutput

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.cli.review.steps import TerminalReview
    from claudebench.work.review.preview.source import PreviewSource
    from claudebench.work.worktrees.worktrees import Worktree

CHUNK_BYTES = 65_536
OWN_COMMAND = "claudebench review try ID -- COMMAND"


class TerminalPreview:
    """One run of the command. A `command` and a shell get a terminal; the run command only prints its output."""

    def __init__(self, review: TerminalReview, command: Sequence[str], *, json: bool) -> None:
        self._review = review
        self._command = command
        self._json = json
        self._dialogue = TerminalDialogue(json=json)
        self._series = review.read_series()
        self._repository = self._series.repository
        self._project = self._repository.project
        self._output = PlainOutput(bytes_max=1)
        self._is_attached = False
        self._has_page = False
        self._edits: SavedEdits | None = None

    def run(self, names: Sequence[str]) -> int:
        """Try the changes, and return the program's exit code, or 0 after Ctrl-C."""
        source = self._review.run(decisions.choose_for_preview(self._review.client, self._series, names))
        announce_sandbox(self._repository, self._review.client.url)
        program = self._choose_program()
        code = 0
        try:
            with suppress(KeyboardInterrupt):
                code = self._review.run(self._try(source, program))
        except SetupFailed as error:
            raise Conflict(
                quote_output(f"The setup `{error.command}` fails on {source.subject}.", error.output)
            ) from None
        self._offer_to_discard_edits()
        if self._has_page and not self._repository.project.run:
            self._save_run_command()
        elif code and not self._has_page and self._repository.project.run and not self._command:
            place = find_script(self._repository.checkout.main, CommandRole.RUN) or f"`run` in {projects_file()}"
            output.print_note(f"`{program.name}` has failed. Correct {place}, or try another one: {OWN_COMMAND}")
        return code

    def _choose_program(self) -> PreviewProgram:
        project = self._project
        if not self._command and not project.run and self._dialogue.is_interactive:
            guess = propose(self._repository.checkout.top, project.directory).run
            if guess and self._dialogue.confirm(f"No run command is saved. Use `{guess}`?", default=True):
                self._project = msgspec.structs.replace(project, run=guess)
        if not self._command and self._project.run:
            return PreviewProgram.for_run_command(self._project)
        self._is_attached = self._dialogue.is_interactive and sys.stdout.isatty()
        folder = self._repository.checkout.subdirectory or project.directory
        if self._command:
            return PreviewProgram(self._command, shlex.join(self._command), folder)
        if not self._is_attached:
            raise SettingsError(f"no run command is saved, and a shell needs a terminal; type: {OWN_COMMAND}")
        output.print_note(f"No run command is saved, so this opens a shell. To run one instead: {OWN_COMMAND}")
        # A sandbox has none of the user's start files, without which zsh asks questions.
        shell = shutil.which("bash") if project.sandbox else os.environ.get("SHELL")
        return PreviewProgram([shell or "sh"], shell or "sh", folder)

    async def _try(self, source: PreviewSource, program: PreviewProgram) -> int:
        worktrees = self._repository.worktrees
        await delete_abandoned(worktrees, lambda edits: output.print_note(str(edits)))
        with ExitStack() as progress:
            progress.enter_context(output.progress(f"{source.subject} · preparing a worktree"))
            async with open_worktree(worktrees, source.commit, lambda _: None, self._note_edits) as worktree:
                progress.close()
                return await self._run_program(worktree, source, program)

    async def _run_program(self, worktree: Worktree, source: PreviewSource, program: PreviewProgram) -> int:
        def show_page(url: str) -> None:
            self._has_page = True
            if self._json:
                display.print_json({"subject": source.subject, "worktree": str(worktree.path), "url": url})
            elif self._is_attached:  # the terminal is in raw mode
                os.write(sys.stdout.fileno(), f"\r\n{source.subject} is at {url}\r\n".encode(errors="replace"))
            else:
                if self._project.sandbox:
                    output.print_note("It runs in the sandbox, so open this address and not the one that it prints:")
                output.print_text(f"{url} · Ctrl-C ends it")
            sys.stdout.flush()

        setup = " · setup done" if self._project.setup else ""
        output.print_note(f"{source.subject}{setup} · running `{program.name}` in {worktree.path}")
        run = PreviewRun(worktree, source.task_id, self._show_output, show_page)
        try:
            if not self._is_attached:
                return await run.run(program)
            with _relaying_terminal() as terminal:
                return await run.run(program, terminal)
        finally:
            with suppress(OSError):  # the terminal may be gone
                self._print_lines(self._output.finish())

    def _show_output(self, chunk: bytes) -> None:
        self._print_lines(self._output.add(chunk))

    def _print_lines(self, lines: bytes) -> None:
        for line in lines.decode(errors="replace").splitlines():
            self._dialogue.show(f"  {line}\r" if self._is_attached else f"  {line}")

    def _note_edits(self, edits: SavedEdits) -> None:
        self._edits = edits

    def _offer_to_discard_edits(self) -> None:
        edits = self._edits
        if not edits:
            return
        output.print_note(str(edits))
        may_ask = self._dialogue.is_interactive and edits.branch
        if may_ask and not self._dialogue.confirm("Keep that branch?", default=True):
            self._review.run(self._repository.git.run("update-ref", "-d", f"refs/heads/{edits.branch}"))

    def _save_run_command(self) -> None:
        """Save the command that has just served a page, so that the dashboard can start it too."""
        command = self._project.run
        is_in_project_folder = self._repository.checkout.subdirectory.rstrip("/") in {"", self._project.directory}
        if self._command and self._dialogue.is_interactive and is_in_project_folder:
            typed = shlex.join(self._command)
            command = typed if self._dialogue.confirm(f"Save `{typed}` as the run command?", default=True) else ""
        if command:
            remember_run(self._repository.checkout.main, command)
            output.print_note('The run command is saved. "Try it" on the review page uses it too.')


@contextmanager
def _relaying_terminal() -> Iterator[int]:
    """Yield a pseudo-terminal that is connected to the user's. With that one itself, a program could type into it."""
    loop = asyncio.get_running_loop()
    keyboard = sys.stdin.fileno()
    typed = bytearray()
    with ExitStack() as stack:
        controller, terminal = os.openpty()
        stack.callback(os.close, controller)
        stack.callback(os.close, terminal)
        os.set_blocking(controller, False)

        def copy_size() -> None:
            termios.tcsetwinsize(controller, termios.tcgetwinsize(keyboard))

        def show_output() -> None:
            with suppress(OSError):
                sys.stdout.buffer.write(os.read(controller, CHUNK_BYTES))
                sys.stdout.flush()

        def read_keys() -> None:
            with suppress(OSError):
                typed.extend(os.read(keyboard, CHUNK_BYTES))
            loop.add_writer(controller, pass_keys)

        def pass_keys() -> None:
            with suppress(BlockingIOError):  # a long paste does not fit at once
                del typed[: os.write(controller, typed)]
            if not typed:
                loop.remove_writer(controller)

        copy_size()
        loop.add_signal_handler(signal.SIGWINCH, copy_size)
        stack.callback(loop.remove_signal_handler, signal.SIGWINCH)
        stack.callback(_restore_mode, keyboard, termios.tcgetattr(keyboard))
        tty.setraw(keyboard)
        stack.callback(show_output)  # what the program has written last
        stack.callback(loop.remove_writer, controller)
        for source, read in ((keyboard, read_keys), (controller, show_output)):
            loop.add_reader(source, read)
            stack.callback(loop.remove_reader, source)
        yield terminal


def _restore_mode(keyboard: int, mode: list[Any]) -> None:
    with suppress(termios.error):  # the terminal may be gone
        termios.tcsetattr(keyboard, termios.TCSAFLUSH, mode)
