"""Compares the commands with the steps of CI.

An agent that has derived the commands accounts for each step. Its account is applied to the current commands and the
current CI files. Only what the agent has named is known to be left out. Once the user edits a step's command, or the
step itself changes, that step is no longer compared.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import msgspec

from claudebench.client.records.change import CiCoverage, CiOmission
from claudebench.work.merge_queue.ci.workflows import CiReader
from claudebench.work.merge_queue.local_notes import LocalNotes

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.ci.workflows import CiDefinition

ENTRIES_MAX = 40  # of each list in a `CiCoverage`


class CiAccount(msgspec.Struct, frozen=True):
    """An agent's statement about the steps of CI. A step is named by its `CiStep.key`.

    Args:
        quotes: for each step that the commands run, the part of them that runs it.
        dismissed: the steps that check nothing, or that one of the `omissions` explains.
    """

    quotes: dict[str, str] = {}
    dismissed: set[str] = set()
    omissions: list[CiOmission] = []


def without_comments(commands: str) -> str:
    """Return shell commands without their comments. A `#` after a space in a quotation counts as one too."""
    return re.sub(r"(?m)(^|\s)#.*", "", commands)


def compare(ci: CiDefinition, commands: str, account: CiAccount | None) -> CiCoverage:
    """Return what the commands leave out. `commands` is the text of the setup and the check."""
    commands = without_comments(commands)
    account = account or CiAccount(quotes={step.key: step.text for step in ci.steps})
    unknown = []
    for step in ci.steps:
        quote = account.quotes.get(step.key)
        is_known = quote in commands if quote else step.key in account.dismissed
        if not is_known:
            unknown.append(step.name)
    left_out = sorted(dict.fromkeys(account.omissions), key=lambda omission: not omission.has_tests)
    return CiCoverage(left_out[:ENTRIES_MAX], list(dict.fromkeys(unknown + ci.other_files))[:ENTRIES_MAX])


class CiNote(msgspec.Struct, frozen=True):
    """What a clone knows about its saved commands.

    Args:
        account: None unless an agent has derived them.
        digest: the `CiDefinition.digest` for which the user has last chosen or kept them.
    """

    account: CiAccount | None = None
    digest: str = ""


class CiComparer:
    """Compares a clone's saved commands with the CI of a commit."""

    def __init__(self, git: Git, state_dir: Path) -> None:
        self.reader = CiReader(git)
        self._notes = LocalNotes(state_dir / "ci", CiNote)

    def read_note(self) -> CiNote:
        """Return the note about the saved commands, which is empty if there is none."""
        return self._notes.get("saved") or CiNote()

    def save_note(self, note: CiNote) -> None:
        """Replace the note about the saved commands."""
        self._notes.put("saved", note)

    async def compare(self, commit: str, commands: str) -> CiCoverage:
        """Return what the saved commands, whose text is `commands`, leave out of a commit's CI."""
        return compare(await self.reader.read(commit), commands, self.read_note().account)
