"""Lets the user confirm the files that `.worktreeinclude` would copy into a sandbox."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.machine.project import SandboxList, add_sandbox_entries, projects_file
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.model import list_names
from claudebench.work.worktrees.checkout import INCLUDE_FILE
from claudebench.work.worktrees.included_files import list_unconfirmed

if TYPE_CHECKING:
    from claudebench.base.machine.project import Project
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.runner.project.dialogue import ProjectDialogue

QUESTION = "Copy them into the sandbox? Agents and the repository's code can then read them."


async def confirm_included_files(repository: Repository, project: Project, dialogue: ProjectDialogue) -> Project:
    """Return the project with the files that the user has just allowed, and save them. Name those that are withheld."""
    withheld = await list_unconfirmed(project, repository.checkout) if project.sandbox else []
    declined = LocalNotes(repository.state_dir / "declined-files", bool)
    undecided = [entry for entry in withheld if not declined.get(_quote(entry))]
    if undecided and dialogue.is_interactive:
        dialogue.show(f"{INCLUDE_FILE} names these ignored files of your checkout:")
        for entry in undecided:
            dialogue.show(f"  {_quote(entry)}")
        if dialogue.confirm(QUESTION):
            add_sandbox_entries(repository.checkout.main, SandboxList.READ, undecided)
            project = replace(project, sandbox_read=(*project.sandbox_read, *undecided))
            withheld = [entry for entry in withheld if entry not in undecided]
        else:
            for entry in undecided:
                declined.put(_quote(entry), True)
        undecided = []
    if withheld:
        dialogue.show(_describe_withheld(withheld, can_be_asked=bool(undecided)))
    return project


def _describe_withheld(entries: list[str], *, can_be_asked: bool) -> str:
    names = list_names([_quote(entry) for entry in entries])
    remedy = f"add them to sandbox_read in {projects_file()}"
    if can_be_asked:
        remedy = f"start once in a terminal, or {remedy}"
    return f"The sandbox does not get these files of {INCLUDE_FILE}: {names}. To allow them, {remedy}."


def _quote(entry: str) -> str:
    """Return an entry as it is written in `projects.toml`."""
    return json.dumps(entry, ensure_ascii=False)
