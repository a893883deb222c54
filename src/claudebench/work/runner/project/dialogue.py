"""What the choice of a setup and a check needs from a user interface."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractContextManager


class NextStep(StrEnum):
    """What the user can do after a trial run. The value is the key that selects it."""

    USE = "u"
    RETRY = "r"
    GO_BACK = "b"
    ASK_AGENT = "a"
    EDIT = "e"


class CommandsVerdict(StrEnum):
    """The user's answer about commands that have passed."""

    YES = "y"
    NO = "n"
    EDIT = "e"


class ProjectDialogue(Protocol):
    """Shows text and, only if `is_interactive`, asks questions. A question raises if the user interrupts it."""

    is_interactive: bool

    def show(self, text: str) -> None:
        """Show a text in full. Nothing is masked, because it can contain commands to confirm."""

    def show_output(self, text: str) -> None:
        """Show text that a program has printed, with secrets masked."""

    def progress(self, description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
        """Show that a slow step runs during the block. `read_step` returns what it is doing at the moment."""

    def confirm(self, question: str, *, default: bool | None = None) -> bool:
        """Ask for a yes or no. Without a default, the answer must be explicit."""

    def approve(self, question: str, *, is_yes_default: bool) -> CommandsVerdict:
        """Ask for a yes, a no, or the wish to edit. Unless yes is the default, the answer must be explicit."""

    def edit(self, script: str) -> str:
        """Open a script in the user's editor, and return its new text."""

    def choose(self, steps: Mapping[NextStep, str], default: NextStep) -> NextStep:
        """Ask for one of the steps, each of which has a description."""

    def ask(self, question: str) -> str:
        """Ask for a line of text, which may be empty."""
