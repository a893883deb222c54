"""Finds commands for a project that has none.

Where CI files exist, a coding agent derives the commands from them. Otherwise they are a guess from a table. Each
candidate gets a trial run on the target. The user confirms an agent's commands before that run, because it can take
minutes, and any others after it.
"""

from __future__ import annotations

import difflib
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.repository.check_commands.detection import propose
from claudebench.base.machine.project import CommandRole, SandboxNetwork, is_script
from claudebench.client.records.change import CheckResult
from claudebench.errors import SettingsError, join_names
from claudebench.work.commit_message import CONTROL_CHARACTER
from claudebench.work.merge_queue.ci.comparison import compare
from claudebench.work.merge_queue.screening.screener import ChangeScreener
from claudebench.work.model import OUTPUT_LINES_SHOWN, SHORT_BYTES_MAX, fit, list_names, quote_output
from claudebench.work.runner.project.agent_help import DerivationRequest, NoProposal
from claudebench.work.runner.project.agent_prompt import (
    DECLINED_COMMANDS,
    SAVED_COMMANDS,
    SearchWishes,
    describe_earlier_try,
    write_instructions,
)
from claudebench.work.runner.project.commands import ProjectCommands
from claudebench.work.runner.project.dialogue import CommandsVerdict, NextStep
from claudebench.work.worktrees.check_summary import NO_TESTS
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import CiCoverage
    from claudebench.work.merge_queue.ci.comparison import CiAccount
    from claudebench.work.merge_queue.ci.workflows import CiDefinition
    from claudebench.work.runner.project.agent_answer import StepsFile
    from claudebench.work.runner.project.agent_help import AgentHelp, CommandProposal
    from claudebench.work.runner.project.dialogue import ProjectDialogue
    from claudebench.work.runner.project.difference_choice import DifferenceChoice
    from claudebench.work.runner.project.network_choice import NetworkChoice
    from claudebench.work.runner.project.sandbox_diagnosis import SandboxDiagnosis
    from claudebench.work.worktrees.checkout import Checkout

PASS_LINES_SHOWN = 6
LOG_BYTES_MAX = 16 << 20
NONE = "none"
USE_COMMANDS = "Use these commands?"
AGENT_RUNS_MAX = 3  # in a row, without a question
HOW_TO_CHOOSE = "Pass --setup CMD and --check CMD, or run `claudebench work` on a terminal"
HOW_TO_SKIP = "To use your own commands instead, press Ctrl-C and type: claudebench work --setup CMD --check CMD"
NOT_TRIED = CheckResult("unchecked")


class Derivation(NamedTuple):
    """What an agent has stated about CI: as it was written, and as it is saved."""

    steps: StepsFile
    account: CiAccount


class CommandTrial(NamedTuple):
    """Commands, and the result of their run on the target.

    Args:
        reached: the unlisted hosts that they contacted.
        derivation: None unless they come from an agent. The user may have edited them since.
        is_approved: whether the user has said yes to them before the run.
    """

    commands: ProjectCommands
    result: CheckResult
    reached: Sequence[str] = ()
    derivation: Derivation | None = None
    is_approved: bool = False

    @property
    def has_passed(self) -> bool:
        """Whether the check has run and passed."""
        return self.result.state == "passed"

    @property
    def verdict(self) -> str:
        """The result in a few words, such as `The setup failed`."""
        is_check = self.result.command == CommandRole.CHECK.name_command(self.commands.check)
        return f"The {CommandRole.CHECK if is_check else CommandRole.SETUP} {self.result.state}"

    @property
    def account(self) -> CiAccount | None:
        """The agent's statement about CI, if there is one."""
        return self.derivation.account if self.derivation else None


class CommandSearch:
    """One search for the commands of `project`. Trials run on `commit`, the target's tip, whose CI is `ci`.

    An agent starts from the `saved` commands, so that the user's edits are not lost.
    `project` changes if the user switches the sandbox off after a trial.
    """

    def __init__(
        self,
        checkout: Checkout,
        project: Project,
        commit: str,
        ci: CiDefinition,
        *,
        saved: ProjectCommands | None,
        dialogue: ProjectDialogue,
        agent: AgentHelp,
        diagnosis: SandboxDiagnosis,
        network: NetworkChoice,
        differences: DifferenceChoice,
    ) -> None:
        self._checkout = checkout
        self.project = project
        self.commit = commit
        self.ci = ci
        self._saved = saved
        self._dialogue = dialogue
        self._agent = agent
        self._diagnosis = diagnosis
        self._network = network
        self._differences = differences
        self._may_run_code = False  # whether the user has let the agent work without a sandbox
        self._screener = ChangeScreener(checkout, commit)
        self._log_path = checkout.common_dir / "claudebench-trial.log"

    async def run(self, wishes: SearchWishes) -> CommandTrial:
        """Return the trial of the chosen commands. It can be a failure if the user accepts failing commands.

        Raises:
            SettingsError: there is no terminal, and nothing passes.
        """
        if not self._dialogue.is_interactive:
            return await self._choose_unattended(wishes)
        self._dialogue.show(HOW_TO_SKIP)
        is_derived = bool(self.ci.files) and self._agent.is_available
        trial = await self._derive(wishes) if is_derived else None
        if not trial:
            trial = await self._try_guess(wishes.setup, must_ask=is_derived and not self.project.sandbox)
        if trial and trial.result.has_failed and wishes.may_repair and not trial.derivation:
            return trial
        if trial and not trial.commands.check and not trial.result.has_failed:  # the user has removed the check
            return trial
        return await self._let_user_choose(trial)

    async def _choose_unattended(self, wishes: SearchWishes) -> CommandTrial:
        if self.ci.files and self._agent.is_available:
            trial = await self._derive(wishes) if self.project.sandbox else None
            if trial:
                show_coverage(self._dialogue, self._compare(trial))
            if not self.project.sandbox:
                problem = "Without a terminal, an agent derives the commands from CI only in the sandbox"
            elif not trial:
                problem = "No commands were derived from CI"
            elif trial.result.has_failed and not wishes.may_repair:
                problem = "The derived commands fail"
            elif self._compare(trial).lacks_tests:
                problem = "The derived commands leave out tests, which needs your yes on a terminal"
            else:
                return trial
            self._dialogue.show(f"{problem}. A guess is tried instead.")
        trial = await self._try_guess(wishes.setup)
        if not trial:
            raise SettingsError(
                f"there is no check. {HOW_TO_CHOOSE}. In a monorepo, start in the project's folder. "
                "To land work unchecked, pass --check ''"
            )
        show_coverage(self._dialogue, self._compare(trial))
        if trial.result.has_failed and not wishes.may_repair:
            raise SettingsError(
                f"these commands were only a guess, and are not saved. {HOW_TO_CHOOSE}. If they are right, add --repair"
            )
        # No trial has tested the guessed run command, so `review try` asks for it.
        return trial._replace(commands=msgspec.structs.replace(trial.commands, run=""))

    # Trials

    async def try_commands(
        self, commands: ProjectCommands, derivation: Derivation | None = None, *, returns_to_agent: bool = False
    ) -> CommandTrial:
        """Run the commands, and show the result. They run again if the user provides what they have lacked.

        With `returns_to_agent`, an agent gets a failure. The user is then not asked to weaken the sandbox for it.

        Raises:
            SettingsError: they fail only in the sandbox.
        """
        project = msgspec.structs.replace(self.project, setup=commands.setup, check=commands.check)
        worktrees = Worktrees(self._checkout, project)
        result = await self._run_with_progress(worktrees)
        trial = CommandTrial(commands, result, worktrees.network.reached, derivation)
        if not result.has_failed:
            self._show_pass(trial)
            self._network.report_refused(worktrees.network)
            return trial
        self._dialogue.show_output(quote_output(f"{trial.verdict}.", result.output))
        if result.command == project.check_name:
            self._dialogue.show("The check runs with CI=true, which changes what some tools do.")
        self._dialogue.show(f"The whole output is in {self._log_path}")
        if not returns_to_agent and await self._network.offer_refused(worktrees):
            return await self.try_commands(commands, derivation)
        changed = await self._differences.offer(worktrees, self.commit, result, may_open_sandbox=not returns_to_agent)
        if changed:
            self.project = changed
            commands = msgspec.structs.replace(commands, setup=changed.setup)
            return await self.try_commands(commands, derivation, returns_to_agent=returns_to_agent)
        if returns_to_agent:
            return trial
        if await self._diagnosis.examine(worktrees, self.commit, result, is_trial=True):
            self.project = msgspec.structs.replace(self.project, sandbox=False, sandbox_by_default=False)
            return await self.try_commands(commands, derivation)
        return trial

    def _show_pass(self, trial: CommandTrial) -> None:
        result = trial.result
        if trial.commands.check:
            heading = f"{trial.verdict} ({result.seconds:.0f} s)."
            self._dialogue.show_output(quote_output(heading, result.output, PASS_LINES_SHOWN, failures_max=0))
            if not result.has_tests:
                self._dialogue.show(NO_TESTS)

    async def _run_with_progress(self, worktrees: Worktrees) -> CheckResult:
        await self._screener.load_values()
        read_step = partial(worktrees.check_progress.describe, self._screener.mask)
        description = f"trying the commands in a fresh checkout of {self.project.target}"
        if self._network.lists_hosts:
            description += ", with an empty cache and every public host"
        with self._dialogue.progress(description, read_step):
            result = await self._run_with_log(worktrees)
        return msgspec.structs.replace(result, output=self._screener.mask(result.output))  # an agent may get it

    async def _run_with_log(self, worktrees: Worktrees) -> CheckResult:
        """Run the commands, and keep their output. Its end is often a coverage table, and not the failed test."""
        self._log_path.touch(0o600)  # secrets are not masked in it
        with self._log_path.open("wb", buffering=0) as log:

            def write(output: bytes) -> None:
                if log.tell() < LOG_BYTES_MAX:
                    log.write(output)

            # With installed packages, a trial would not show which hosts a task's setup needs.
            from_scratch = self._network.lists_hosts or self.project.sandbox_network is SandboxNetwork.LISTED
            return await worktrees.run_trial(self.commit, write, from_scratch=from_scratch)

    def _compare(self, trial: CommandTrial) -> CiCoverage:
        return compare(self.ci, trial.commands.text, trial.account)

    # Sources of commands

    async def _try_guess(self, setup: str | None, *, must_ask: bool = False) -> CommandTrial | None:
        directory = self.project.directory
        guess = propose(self._checkout.top, directory)
        if not guess.check:
            self._dialogue.show("No tests were found.")
            return None
        setup = guess.setup if setup is None else setup
        commands = ProjectCommands(setup=setup, check=guess.check, run=guess.run, directory=directory)
        self._dialogue.show(f"Guessed from {guess.source}:\n{commands.describe()}")
        if must_ask and not confirm_run(self._dialogue, self.project):
            return None
        trial = await self.try_commands(commands)
        if trial.result.has_failed:
            self._dialogue.show("The guess may be wrong, so this says nothing about your project.")
        return trial

    async def _derive(self, wishes: SearchWishes, earlier: CommandTrial | None = None) -> CommandTrial | None:
        """Return the trial of the agent's last proposal, or None if there is none. A declined one is `NOT_TRIED`.

        The agent gets the `earlier` trial, and then the failure of each of its proposals.
        """
        if not self._obtain_consent():
            return None
        trial = None
        for runs_left in reversed(range(AGENT_RUNS_MAX)):
            proposal = await self._ask_agent(wishes, trial or earlier)
            if not proposal:
                break
            commands = proposal.answer.commands
            if wishes.setup is not None:
                commands = msgspec.structs.replace(commands, setup=wishes.setup)
            derivation = Derivation(proposal.answer.steps, proposal.answer.to_account(self.ci, self._screener.mask))
            proposed = CommandTrial(commands, NOT_TRIED, derivation=derivation)
            is_repeat = bool(trial and trial.commands == commands)
            if is_repeat:  # the agent blames the project or the machine
                self._show_explanation(proposal.explanation)
            else:
                self._show_proposal(proposal, commands)
                verdict = self._ask_before_trial(proposed)
                if verdict is CommandsVerdict.EDIT:
                    return await self._try_edited(proposed) or proposed
                if verdict is CommandsVerdict.NO:
                    return proposed
            may_improve = bool(runs_left) and not is_repeat
            trial = await self.try_commands(commands, derivation, returns_to_agent=may_improve)
            trial = trial._replace(is_approved=self._dialogue.is_interactive)
            if not trial.result.has_failed or not may_improve:
                break
        return trial

    def _ask_before_trial(self, proposed: CommandTrial) -> CommandsVerdict:
        if not self._dialogue.is_interactive:  # they run in the sandbox, and are saved as unconfirmed
            return CommandsVerdict.YES
        show_coverage(self._dialogue, self._compare(proposed))
        self._dialogue.show(f"After a yes, they are tried {_name_place(self.project)}, and saved if they pass.")
        return self._ask_for_verdict(proposed, is_yes_default=bool(self.project.sandbox))

    def _obtain_consent(self) -> bool:
        if not self.project.sandbox and not self._may_run_code:
            self._dialogue.show(
                f"{self._agent.name} can derive the setup and the check. There is no sandbox, so it would read this "
                "repository's instructions and run its code with all your files and rights."
            )
            self._may_run_code = self._dialogue.confirm("Allow that?")
        return bool(self.project.sandbox) or self._may_run_code

    async def _ask_agent(self, wishes: SearchWishes, earlier: CommandTrial | None) -> CommandProposal | None:
        name = self._agent.name
        prompt = write_instructions(self.ci, wishes, SAVED_COMMANDS if self._saved else "")
        request = DerivationRequest(self.commit, self.ci, prompt, self._saved)
        if earlier:
            self._dialogue.show(f"{name} revises the commands (up to {self._agent.limits}).")
            earlier_try = DECLINED_COMMANDS
            if earlier.result is not NOT_TRIED:
                earlier_try = describe_earlier_try(earlier.verdict, earlier.result.output)
            request = request._replace(
                prompt=write_instructions(self.ci, wishes, earlier_try),
                commands=earlier.commands,
                steps=earlier.derivation.steps if earlier.derivation else None,
            )
        else:
            source = list_names(self.ci.files) or "the project's files"
            self._dialogue.show(f"{name} derives the setup and the check from {source} (up to {self._agent.limits}).")
        await self._screener.load_values()
        try:
            return await self._agent.propose(Worktrees(self._checkout, self.project), request, self._show_draft)
        except NoProposal as error:
            self._dialogue.show_output(str(error))
            return None

    def _show_draft(self, draft: ProjectCommands) -> None:
        self._dialogue.show(f"To use the agent's draft, read it, trim it, and type: claudebench work {draft.options}")

    def _show_proposal(self, proposal: CommandProposal, commands: ProjectCommands) -> None:
        self._dialogue.show(f"{self._agent.name} proposes:\n{commands.describe()}")
        if self._saved:
            self._dialogue.show(_describe_changes(self._saved, commands))
        if packages := proposal.answer.missing_packages:
            self._dialogue.show(
                f"It has found that this machine lacks {join_names(packages)}. "
                "After you have installed that, type: claudebench work --check ask"
            )

    def _show_explanation(self, explanation: str) -> None:
        """Show the start of the agent's last message."""
        text = self._screener.mask(CONTROL_CHARACTER.sub("", explanation)).strip()
        start = "\n".join(fit(text, SHORT_BYTES_MAX).splitlines()[:OUTPUT_LINES_SHOWN])
        self._dialogue.show_output(quote_output(f"{self._agent.name} keeps the commands.", start))

    async def _try_edited(self, trial: CommandTrial | None) -> CommandTrial | None:
        earlier = trial.commands if trial else ProjectCommands(check="")
        setup = self._ask_for_command("Setup command, which prepares a new checkout", earlier.setup)
        check = self._ask_for_command("Check command, which each change must pass", earlier.check)
        if not check and not self._dialogue.confirm("Let work land unchecked?"):
            return None
        run = earlier.run and self._ask_for_command("Run command, which starts the application", earlier.run)
        commands = ProjectCommands(setup=setup, check=check, run=run, directory=self.project.directory)
        self._dialogue.show(f"Your commands:\n{commands.describe()}")
        return await self.try_commands(commands, trial.derivation if trial else None)

    def _ask_for_command(self, question: str, earlier: str) -> str:
        if is_script(earlier):
            wants_editor = self._dialogue.confirm(f"{question}: open its script in your editor?", default=True)
            return self._dialogue.edit(f"{earlier}\n").strip() if wants_editor else earlier
        hint = f"Enter keeps `{earlier}`; `{NONE}` removes it" if earlier else "Enter for none"
        answer = self._dialogue.ask(f"{question} ({hint})") or earlier
        return "" if answer == NONE else answer

    # The user's choice

    async def _let_user_choose(self, trial: CommandTrial | None) -> CommandTrial:
        earlier_pass: CommandTrial | None = None
        while True:
            step = self._ask_for_step(trial, earlier_pass)
            if trial and step is NextStep.USE:
                return trial
            if step is NextStep.GO_BACK:
                trial = earlier_pass
                earlier_pass = None
                continue
            next_trial = await self._take_step(step, trial)
            if next_trial:
                if not next_trial.commands.check and not next_trial.result.has_failed:
                    return next_trial
                if trial and trial.has_passed:
                    earlier_pass = trial
                trial = next_trial
            elif trial:  # the next question is about these, and not about the declined ones on the screen
                outcome = "Nothing was tried" if trial.result is NOT_TRIED else trial.verdict
                self._dialogue.show(f"{outcome} with the earlier commands:\n{trial.commands.describe()}")

    async def _take_step(self, step: NextStep, trial: CommandTrial | None) -> CommandTrial | None:
        if trial and step is NextStep.RETRY:
            return await self.try_commands(trial.commands, trial.derivation)
        if step is NextStep.ASK_AGENT:
            wish = self._dialogue.ask("What should be different? (Enter for nothing)") if trial else ""
            return await self._derive(SearchWishes(text=wish), trial)
        return await self._try_edited(trial)

    def _ask_for_step(self, trial: CommandTrial | None, earlier_pass: CommandTrial | None) -> NextStep:
        if trial and trial.has_passed and trial.is_approved and trial.result.has_tests:
            return NextStep.USE
        if trial and trial.commands.check and trial.result is not NOT_TRIED:
            show_coverage(self._dialogue, self._compare(trial))
        if trial and trial.has_passed:
            verdict = self._ask_for_verdict(trial, is_yes_default=trial.result.has_tests)
            if verdict is not CommandsVerdict.NO:
                return NextStep.USE if verdict is CommandsVerdict.YES else NextStep.EDIT
        steps = {}
        if self._agent.is_available:
            steps[NextStep.ASK_AGENT] = f"let {self._agent.name} derive the commands (up to {self._agent.limits})"
        steps[NextStep.EDIT] = "edit the commands" if trial else "type the commands"
        default = next(iter(steps))
        if trial and trial.commands.check and trial.result.has_failed:
            steps[NextStep.RETRY] = "run these commands again"
            steps[NextStep.USE] = "use these commands anyway; no task starts until they pass"
            if self._diagnosis.has_clue:
                default = NextStep.RETRY  # an agent would be paid to leave out what fails in the sandbox
        if earlier_pass:
            steps[NextStep.GO_BACK] = "go back to the commands that have passed"
        return self._dialogue.choose(steps, default)

    def _ask_for_verdict(self, trial: CommandTrial, *, is_yes_default: bool) -> CommandsVerdict:
        if self._compare(trial).lacks_tests:
            self._dialogue.show("The check leaves out tests, so a change that breaks them can land.")
            return self._dialogue.approve(USE_COMMANDS, is_yes_default=False)
        return self._dialogue.approve(USE_COMMANDS, is_yes_default=is_yes_default)


def _describe_changes(saved: ProjectCommands, commands: ProjectCommands) -> str:
    lines = difflib.ndiff(f"{saved.text}\n{saved.run}".splitlines(), f"{commands.text}\n{commands.run}".splitlines())
    changes = [line for line in lines if line.startswith(("-", "+"))]
    return "\n  ".join(["Compared with your saved commands:", *(changes or ["no change"])])


def show_coverage(dialogue: ProjectDialogue, coverage: CiCoverage) -> None:
    """Show in full how a check differs from CI."""
    if coverage.left_out:
        dialogue.show("\n  ".join(["The local check leaves out these parts of CI:", *map(str, coverage.left_out)]))
    if coverage.not_compared:
        dialogue.show("\n  ".join(["Not compared with CI, so the check may leave out:", *coverage.not_compared]))


def confirm_run(dialogue: ProjectDialogue, project: Project) -> bool:
    """Return whether the commands on the screen, which the user has not written, may run."""
    return dialogue.confirm(f"Run these commands {_name_place(project)}?")


def _name_place(project: Project) -> str:
    return "in the sandbox" if project.sandbox else "on this machine, with your permissions"
