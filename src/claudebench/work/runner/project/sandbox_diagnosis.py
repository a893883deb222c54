"""Finds out whether the sandbox is the reason why the setup or the check fails on the target.

That takes a run outside the sandbox. It needs the user's consent, unless the same commands have already passed there
on the same files. The check worktree is recreated for it, so nothing runs that a sandbox has written.
What the failure names has already been offered, by `difference_choice.py`.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.machine.project import SandboxNetwork
from claudebench.errors import SettingsError
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.model import quote_output
from claudebench.work.programs.sandbox.policy import SANDBOX_RULES
from claudebench.work.runner.project.commands import ProjectCommands
from claudebench.work.runner.project.sandbox_choice import describe_sandbox, may_offer_to_leave, offer_to_leave
from claudebench.work.worktrees.sandbox_advice import LAST_RESORT, advise_without_clue, find_withheld
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.runner.project.dialogue import ProjectDialogue

HOW_TO_COMPARE = "To compare, run it in your own checkout."
NO_CLUE = f"The output names nothing that the sandbox withholds. {HOW_TO_COMPARE}\n{LAST_RESORT}"


class SandboxDiagnosis:
    """Examines the failures during one start of `claudebench work`."""

    def __init__(self, repository: Repository, dialogue: ProjectDialogue) -> None:
        self._checkout = repository.checkout
        self._repository = repository
        self._dialogue = dialogue
        self._passes = LocalNotes(repository.state_dir / "sandbox-passes", bool)  # by `_identify_trial`
        self.suspects_sandbox = False  # whether it may have caused the failure that was examined last
        self.has_clue = False  # whether, in addition, that failure names something that the sandbox withholds

    def record_pass(self, project: Project) -> None:
        """Remember that a project's commands work in its sandbox, if it has one."""
        if self.is_unproven(project):
            self._passes.put(_identify_trial(project), True)

    def is_unproven(self, project: Project) -> bool:
        """Return whether a project has a sandbox in which its commands have never passed."""
        return bool(project.sandbox) and not self._passes.get(_identify_trial(project))

    async def examine(self, worktrees: Worktrees, target: str, failure: CheckResult, *, is_trial: bool) -> bool:
        """Report whether the sandbox has caused a failure on `target`. Return whether the user has switched it off.

        `worktrees` has run the commands. Switching off is offered only after a trial, whose output is already shown.

        Raises:
            SettingsError: the commands pass outside the sandbox, and it stays on.
        """
        project = worktrees.project
        self.suspects_sandbox = False
        self.has_clue = False
        if not project.sandbox:
            return False
        was_refused = any(refusal.can_be_allowed for refusal in worktrees.network.refused.values())
        async with worktrees.scratch(target) as files:
            has_clue = was_refused or bool(await find_withheld(files, failure))
        if not has_clue and not self.is_unproven(project):
            return False
        step = "check" if failure.command == project.check_name else "setup"
        subject = f"{step} `{failure.command}`"
        if not is_trial:
            self._dialogue.show_output(quote_output(f"The {subject} fails in the sandbox.", failure.output))
        outside = await self._run_outside(project, target, only_setup=step == "setup")
        if outside is None:
            self.suspects_sandbox = True
            self.has_clue = has_clue
            suspicion = f"The sandbox may be the cause. {HOW_TO_COMPARE}\n{LAST_RESORT}"
            self._dialogue.show(suspicion if self.has_clue else NO_CLUE)
        elif outside.has_failed:
            self._dialogue.show("It also fails outside the sandbox.")
        else:
            self._dialogue.show(f"The {subject} passes outside the sandbox and fails inside it.")
            if not has_clue:
                self._dialogue.show(advise_without_clue(project, self._checkout.main))
            self._dialogue.show(f"To try again, type: claudebench work {ProjectCommands.of(project).options}")
            self._dialogue.show(LAST_RESORT)
            if not is_trial or not may_offer_to_leave(self._checkout.main, self._dialogue):
                raise SettingsError(
                    f"the {step} fails only in the sandbox. Give it what it needs, or pass --no-sandbox"
                )
            offer_to_leave(self._checkout.main, self._dialogue)
            self._dialogue.show(describe_sandbox(replace(project, sandbox=False)))
            return True
        return False

    async def _run_outside(self, project: Project, target: str, *, only_setup: bool) -> CheckResult | None:
        """Run the commands without the sandbox. Return None if that is not allowed."""
        project = replace(project, sandbox=False)
        name = f"{self._repository.target_name} ({target[:12]})"
        question = f"To compare, run it once on {name} outside the sandbox, with all your files and rights?"
        if await self._is_mere_repeat(project, target):
            self._dialogue.show(f"It has passed on {name} without the sandbox, so that run is repeated.")
        elif not self._dialogue.is_interactive or not self._dialogue.confirm(question):
            return None
        if only_setup and project.check:
            project = replace(project, check="true")
        worktrees = Worktrees(self._checkout, project)
        await self._repository.screener.load_values()
        read_step = partial(worktrees.check_progress.describe, self._repository.screener.mask)
        with self._dialogue.progress("comparing outside the sandbox", read_step):
            return await worktrees.run_trial(target)

    async def _is_mere_repeat(self, project: Project, target: str) -> bool:
        """Return whether a run would execute only what has passed on this machine with the same settings."""
        if project.sandbox_write or not project.check:  # an agent may have left code in a writable folder
            return False
        checker = open_repository(Worktrees(self._checkout, project)).checker
        result = await checker.find_result(target)
        return bool(result and not result.has_failed)


def _identify_trial(project: Project) -> str:
    """Return what a pass proves. Commands that pass with every public host can still fail under the allowlist."""
    is_strict = project.sandbox_network is SandboxNetwork.LISTED
    return ascii((ProjectCommands.of(project).digest, SANDBOX_RULES, is_strict))
