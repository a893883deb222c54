"""After a failure on the target, offers what the user's own runs have and a worktree lacks.

A yes is saved in `projects.toml`, or becomes a step of the setup. A no is remembered. Without a terminal, and after a
no, each difference is only named, with the setting that removes it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.machine.project import add_sandbox_entries
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.plan import TargetFails
from claudebench.work.runner.project.commands import ProjectCommands
from claudebench.work.runner.project.differences import find_env_files, find_neighbours
from claudebench.work.worktrees.checkout import INCLUDE_FILE
from claudebench.work.worktrees.sandbox_advice import WorktreeDifference, find_withheld

if TYPE_CHECKING:
    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.runner.project.dialogue import ProjectDialogue
    from claudebench.work.runner.project.differences import IgnoredEnvFile
    from claudebench.work.worktrees.worktrees import Worktrees

OWN_FILE_RISK = "Agents can then read your secrets in it, and it may name your own database, which tests would change."
MAY_DIFFER = (
    "The commands fail in a new worktree, possibly because it lacks what is named above. "
    "If they also fail in your checkout, commit a fix, or let an agent fix it: claudebench work --repair"
)


class DifferenceChoice:
    """The questions about differences during one start of `claudebench work`."""

    def __init__(self, repository: Repository, dialogue: ProjectDialogue) -> None:
        self._checkout = repository.checkout
        self._dialogue = dialogue
        self._declined = LocalNotes(repository.state_dir / "declined-differences", bool)
        self._shown: set[str] = set()  # the same commands can fail in a trial and in the first check
        self._introduction = ""

    async def offer(
        self,
        worktrees: Worktrees,
        commit: str,
        failure: CheckResult,
        *,
        introduction: str = "",
        may_open_sandbox: bool = True,
    ) -> Project | None:
        """Return the project with what the user has accepted, possibly with another setup. Return None for nothing.

        `worktrees` has run the commands on `commit`. `introduction` is shown before the first question, if any.
        Without `may_open_sandbox`, only `.env` files and neighbouring folders are offered.
        """
        self._introduction = introduction
        project = worktrees.project
        listing = await self._checkout.git.run("ls-tree", "-r", "-z", "--name-only", commit)
        tracked = set(listing.split("\0"))
        differences = await find_neighbours(self._checkout, project, commit, tracked, failure.output)
        if project.sandbox and may_open_sandbox:
            async with worktrees.scratch(commit) as files:
                differences += await find_withheld(files, failure)
        for difference in differences:
            project = self._offer_entry(difference, project)

        env_files = await find_env_files(self._checkout, project, tracked)
        for file in env_files:
            project = self._offer_example(file, project)
        if project == worktrees.project:  # the user's secrets come last, when nothing else is left to try
            for file in env_files:
                project = self._offer_own_file(file, project)
        if project == worktrees.project:
            return None
        self._shown.clear()  # the next failure may have other causes
        async with worktrees.lock_check_worktree() as files:
            await files.delete()  # a setup can pass without what was missing, and would not run again
        return project

    def qualify(self, failure: TargetFails) -> TargetFails:
        """Return a failure whose message does not blame the target while a difference remains."""
        return TargetFails(MAY_DIFFER, failure.check, failure.commit) if self._shown else failure

    def _offer_entry(self, difference: WorktreeDifference, project: Project, question: str = "Share it") -> Project:
        advice = difference.describe(self._checkout.main)
        if not difference.entry or not difference.is_offered:
            self._show_once(advice)
            return project
        key = f"{difference.setting} {difference.entry}"
        if not self._confirm(key, f"{difference.fact} {difference.risk}", question, advice, default=False):
            return project
        add_sandbox_entries(self._checkout.main, difference.setting, [difference.entry])
        return difference.add_to(project)

    def _offer_example(self, file: IgnoredEnvFile, project: Project) -> Project:
        if not file.example or file.is_example_copied(project):
            return project
        changed = replace(project, setup=file.add_copy(project))
        fact = self._state_missing(file)
        advice = f"{fact} To use {file.example} instead, type: claudebench work {ProjectCommands.of(changed).options}"
        question = f"Let the setup copy {file.example} to {file.name}"
        return changed if self._confirm(f"example {file.name}", fact, question, advice, default=True) else project

    def _offer_own_file(self, file: IgnoredEnvFile, project: Project) -> Project:
        if file.example and not file.is_example_copied(project) and not self._dialogue.is_interactive:
            return project  # the example has just been recommended
        without_example = replace(project, setup=file.remove_copy(project))
        if file.example and file.is_example_copied(without_example):  # the setup would overwrite the user's file
            return project
        fact = self._state_missing(file)
        if without_example != project:
            fact += f" It would take the place of the setup's copy of {file.example}."
        difference = WorktreeDifference(fact, OWN_FILE_RISK, file.name, is_offered=True)
        changed = self._offer_entry(difference, without_example, "Copy your own file into each worktree")
        return project if changed == without_example else changed

    def _state_missing(self, file: IgnoredEnvFile) -> str:
        return f"A worktree lacks {self._checkout.top / file.name}, which Git ignores and {INCLUDE_FILE} does not name."

    def _confirm(self, key: str, fact: str, question: str, advice: str, *, default: bool) -> bool:
        """Ask, unless that is impossible or the user has declined `key` before. In that case, show the advice."""
        if not self._dialogue.is_interactive or self._declined.get(key):
            self._show_once(advice)
            return False
        if self._introduction:
            self._dialogue.show_output(self._introduction)
            self._introduction = ""
        self._dialogue.show(fact)
        if self._dialogue.confirm(f"{question}, and run the commands again?", default=default):
            return True
        self._declined.put(key, True)
        self._shown.add(advice)
        return False

    def _show_once(self, text: str) -> None:
        if text not in self._shown:
            self._shown.add(text)
            self._dialogue.show(text)
