"""Chooses the setup and the check when `claudebench work` starts, and saves them once they have passed.

The sources are, in order: the options, the team's `claudebench.toml`, the saved commands, and a search (`search.py`).
The first three go straight to the merge queue, which pauses if they fail. They get a trial run only if they have never
passed in the sandbox, while the user can still change it.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import asdict, replace

from claudebench.agents.repository.check_commands.detection import find_project_directory
from claudebench.base.machine.project import (
    UNCONFIRMED,
    CommandRole,
    Project,
    SandboxNetwork,
    find_script,
    load,
    load_sandbox_settings,
    remember,
)
from claudebench.base.machine.repository import PROJECT_FILE
from claudebench.client.records.pull_request import PULL_SERIES_PREFIX
from claudebench.errors import SettingsError
from claudebench.work.merge_queue.checking.checks import CheckedCommit
from claudebench.work.merge_queue.checking.parallel_checks import CheckLimit, CheckLimits
from claudebench.work.merge_queue.ci.comparison import CiNote, compare
from claudebench.work.merge_queue.ci.workflows import NO_CI
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.pull_branch.refs import TURNS_FOLDER
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.model import list_names, quote_output
from claudebench.work.runner.project.agent_help import AgentHelp
from claudebench.work.runner.project.agent_prompt import SearchWishes
from claudebench.work.runner.project.commands import InvalidProjectFile, ProjectCommands, read_team_commands
from claudebench.work.runner.project.difference_choice import DifferenceChoice
from claudebench.work.runner.project.folder_lock import hold_project_folder
from claudebench.work.runner.project.included_choice import confirm_included_files
from claudebench.work.runner.project.network_choice import NetworkChoice
from claudebench.work.runner.project.sandbox_diagnosis import SandboxDiagnosis
from claudebench.work.runner.project.search import CommandSearch, confirm_run, show_coverage
from claudebench.work.runner.project.target_change import change_target, describe_target_change
from claudebench.work.worktrees.check_summary import NO_TESTS
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.change import CheckResult
    from claudebench.work.merge_queue.ci.comparison import CiComparer
    from claudebench.work.merge_queue.ci.workflows import CiDefinition
    from claudebench.work.merge_queue.plan import TargetFails
    from claudebench.work.programs.program import Program
    from claudebench.work.progress import ProgressView
    from claudebench.work.runner.project.dialogue import ProjectDialogue
    from claudebench.work.runner.project.search import CommandTrial
    from claudebench.work.worktrees.checkout import Checkout

ASK = "ask"
"""The value of `--check` with which the user chooses the commands again."""
CHOOSE_AGAIN = f"To choose again, type: claudebench work --check {ASK}"
SECOND_TRY = "A failure counts only if it happens twice, so the commands run again. To change them, press Ctrl-C."
NOT_CONFIRMED = "the user has not confirmed this project's setup and check; ask them to type this command in a terminal"


class RemoteTarget(NamedTuple):
    """The branch that pull requests are for, and its tip on the remote. The local branch may be behind."""

    branch: str
    commit: str


class ProjectOptions(NamedTuple):
    """The options of `claudebench work` that affect the choice. None means that an option was not passed."""

    setup: str | None = None
    check: str | None = None
    remote: str | None = None
    may_repair: bool = False
    is_sandboxed: bool | None = None
    parallel_checks: int | None = None  # 0 asks for a new trial
    target: str | None = None
    pull_target: RemoteTarget | None = None
    takes_issues: bool = False
    is_for_agent: bool = False  # only the confirmed commands may run, and none are saved


@dataclass(slots=True)
class ProjectChoice:
    """The settings for a run, which may differ from the `saved` ones.

    Args:
        ci_note: how the commands relate to CI. It is saved with them.
        trial: a check that has just run.
    """

    checkout: Checkout
    dialogue: ProjectDialogue
    project: Project
    saved: Project | None
    diagnosis: SandboxDiagnosis
    network: NetworkChoice
    differences: DifferenceChoice
    ci: CiComparer
    ci_note: CiNote
    trial: CheckedCommit | None = None
    _is_note_saved: bool = False

    @property
    def is_new(self) -> bool:
        """Whether the commands have yet to pass for the first time."""
        if not self.saved or not self.saved.verified:
            return True
        return ProjectCommands.of(self.saved) != ProjectCommands.of(self.project)

    def save(self, result: CheckResult) -> None:
        """Save the settings, whose check has passed with this result. Further calls do nothing."""
        self.diagnosis.record_pass(self.project)
        verified = replace(self.project, verified=True)
        if not self._is_note_saved:
            self.ci.save_note(self.ci_note)
            self._is_note_saved = True
        if verified == self.saved:
            return
        remember(self.checkout.main, verified)
        if self.is_new and verified.check:
            if not result.has_tests and not self.trial:  # a trial has shown its own warning
                self.dialogue.show(NO_TESTS)
            self._report_saving()
        self.saved = verified

    def _report_saving(self) -> None:
        self.dialogue.show(f"The commands are saved. {CHOOSE_AGAIN}")
        scripts = {role: path for role in CommandRole if (path := find_script(self.checkout.main, role))}
        for role, path in scripts.items():
            self.dialogue.show(f"To edit the {role} script, open {path}")
        is_first_save = not self.saved or not self.saved.verified
        if is_first_save and not scripts and not self.project.team_digest:
            self.dialogue.show(f"To share them, commit them as `setup` and `check` under [work] in {PROJECT_FILE}.")

    async def offer_differences(self, failure: TargetFails, worktrees: Worktrees) -> bool:
        """After the first check has failed, offer what a worktree lacks. Return whether `project` has changed."""
        if self.trial and self.trial.result.has_failed:  # the offers were made after the trial
            return False
        introduction = quote_output(f"`{failure.check.command}` fails in a new worktree.", failure.check.output)
        changed = await self.differences.offer(worktrees, failure.commit, failure.check, introduction=introduction)
        if changed:
            self.project = changed
            self.trial = None
        return changed is not None

    async def rule_out_sandbox(self, failure: TargetFails, worktrees: Worktrees, *, creates_repair_task: bool) -> None:
        """Raise `SettingsError` if the sandbox has caused a failure. Before a repair task, a suspicion is enough."""
        was_examined = self.trial and self.trial.result.has_failed
        if not was_examined:
            await self.diagnosis.examine(worktrees, failure.commit, failure.check, is_trial=False)
        if creates_repair_task and self.diagnosis.suspects_sandbox:
            raise SettingsError(
                "no repair was started, because the sandbox may be the cause. "
                "If the cause is in the repository, add a task for it, and pass --repair ID"
            )

    def explain_failure(self) -> None:
        """After a failure on the target, state what it means, and that new commands may themselves be the cause."""
        self.dialogue.show("No task starts until the check passes.")
        if self.is_new:
            self.dialogue.show(
                "These commands have never passed, so they may be wrong, and are not saved. "
                f"To choose others, end this run and type: claudebench work --check {ASK}\n"
                f"To use the same ones again: claudebench work {ProjectCommands.of(self.project).options}"
            )


class ProjectChooser:
    """Makes the choice for one start of `claudebench work`. `programs` can help with a search."""

    def __init__(
        self,
        checkout: Checkout,
        options: ProjectOptions,
        *,
        client: AsyncClient,
        programs: Sequence[Program],
        dialogue: ProjectDialogue,
        view: ProgressView,
    ) -> None:
        self._checkout = checkout
        self._options = options
        self._client = client
        self._dialogue = dialogue
        self._programs = programs
        self._agent = AgentHelp(client, programs, view)
        self._saved = load(checkout.main)
        self._directory = _find_directory(checkout, self._saved)
        self._project = self._saved or _new_project(checkout, options)
        if options.target:
            self._project = replace(self._project, target=options.target)
        if options.remote is not None:
            self._project = replace(self._project, remote=options.remote)
        if options.parallel_checks is not None:
            self._project = replace(self._project, parallel_checks=options.parallel_checks)
        if options.is_sandboxed is not None:  # as announced, whatever another run has saved since
            self._project = replace(self._project, sandbox=options.is_sandboxed)
        self._repository = open_repository(Worktrees(checkout, self._project))
        self._landing = LandingSeries(self._repository, client, view.emit, client)  # only for reading
        self._diagnosis = SandboxDiagnosis(self._repository, dialogue)
        self._network = NetworkChoice(self._repository, dialogue, takes_issues=options.takes_issues)
        self._differences = DifferenceChoice(self._repository, dialogue)

    async def choose(self) -> ProjectChoice:
        """Return the settings for this run, and close the client.

        Raises:
            SettingsError: the choice needs a terminal, or the clone is in use for another folder.
        """
        if self._options.check == ASK and not self._dialogue.is_interactive:
            raise SettingsError(f"--check {ASK} needs a terminal, and no --json. Pass --setup CMD and --check CMD")
        try:
            async with self._client:
                return await self._choose()
        except MergeQueuePaused as error:
            raise SettingsError(str(error)) from None

    async def _choose(self) -> ProjectChoice:
        if self._options.target:
            await self._use_target_option()
        self._project = await confirm_included_files(self._repository, self._project, self._dialogue)
        ci = await self._read_ci()
        team = await self._read_team_commands()
        if self._options.is_for_agent:
            commands = self._from_confirmed(team)
        else:
            commands = self._from_options(team) or self._from_team(team) or self._from_saved_if_current(ci)
        if commands and not self._confirm_derived(self._with_setup_option(commands)):
            commands = None
        self._offer_variable_ports(commands, ci)
        directory = commands.directory if commands else self._directory
        self._project = replace(self._project, directory=directory)
        with hold_project_folder(self._repository.state_dir, directory):
            await self._leave_saved_folder()
            if not commands:
                return await self._search(ci)
            commands = self._with_setup_option(commands)
            note = self._find_ci_note(commands, ci)
            choice = self._create_choice(commands, note)
            self._show_coverage(choice, ci)
            if self._needs_trial(choice):
                return await self._try(commands, note, ci)
            return choice

    def _offer_variable_ports(self, commands: ProjectCommands | None, ci: CiDefinition) -> None:
        """Offer the user's own services, unless the commands come from an agent, and so start private ones."""
        is_derived = self._find_ci_note(commands, ci).account if commands else ci.files and self._agent.is_available
        if self._project.sandbox and not is_derived:
            agent_hosts = [entry for program in self._programs for entry in program.list_sandbox_hosts()]
            self._network.offer_variable_ports(self._project, agent_hosts)

    def _needs_trial(self, choice: ProjectChoice) -> bool:
        project = choice.project
        if self._network.lists_hosts:
            return True
        if not project.setup and not project.check:
            return False
        # The merge queue would save a setup that comes without a check, and never run it.
        return self._diagnosis.is_unproven(project) or (choice.is_new and not project.check)

    async def _use_target_option(self) -> None:
        """Verify the target of `--target`, and save it at once if the project had another one."""
        if self._project.remote:
            await self._landing.refs.fetch_target()
        else:
            await self._read_target()
        saved = self._saved
        if saved and saved.target != self._project.target:
            pull_request_tasks = list_names(await self._list_pull_request_tasks())
            self._saved = await change_target(self._checkout, saved, self._project, self._landing)
            self._dialogue.show(describe_target_change(saved.target, self._project, pull_request_tasks))

    async def _read_team_commands(self) -> ProjectCommands | None:
        """Return the target's commands, unless the worker was started in a folder outside theirs."""
        try:
            team = await read_team_commands(self._checkout.git, await self._read_target())
        except MergeQueuePaused:  # the target is missing, which the merge queue reports
            return None
        except InvalidProjectFile as error:
            if self._options.check is None:
                raise
            self._dialogue.show(f"[work] in {PROJECT_FILE} is ignored: {error.problem}.")
            return None
        started_in = self._checkout.subdirectory
        if team and started_in and not _is_within(started_in, team.directory):
            return None
        return team

    def _from_confirmed(self, team: ProjectCommands | None) -> ProjectCommands | None:
        saved = require_confirmed(self._checkout.main)
        commands = self._from_saved()
        is_team_answered = not team or team == commands or team.digest == saved.team_digest
        if not commands or not is_team_answered:
            raise SettingsError(NOT_CONFIRMED)
        return commands

    def _from_options(self, team: ProjectCommands | None) -> ProjectCommands | None:
        check = self._options.check
        if check is None or check == ASK:
            return None
        commands = ProjectCommands(check="", directory=self._directory)
        if self._saved and self._saved.directory == self._directory:
            commands = ProjectCommands.of(self._saved)
        commands = self._with_setup_option(replace(commands, check=check.strip()))
        if team and commands.options == team.options:  # typing them confirms them
            self._project = replace(self._project, team_digest=team.digest)
            return replace(team, run=commands.run)  # no option has shown the team's
        return commands

    def _from_team(self, team: ProjectCommands | None) -> ProjectCommands | None:
        if not team:
            return None
        was_answered = self._project.team_digest == team.digest
        self._project = replace(self._project, team_digest=team.digest)
        commands = self._with_setup_option(team)
        if self._saved and self._saved.verified and self._options.check != ASK:
            if ProjectCommands.of(self._saved) in {team, commands}:
                return commands
            if was_answered and self._from_saved():
                if ProjectCommands.of(self._saved).options != commands.options:
                    self._dialogue.show(f"Your own commands are used instead of {PROJECT_FILE}. {CHOOSE_AGAIN}")
                return None
        heading = f"{PROJECT_FILE} on {self._repository.target_name} has commands that need your confirmation"
        if not self._dialogue.is_interactive:
            raise SettingsError(f"{heading}. Read them, and to confirm them, type: claudebench work {team.options}")
        self._dialogue.show(f"{heading}:\n{commands.describe()}")
        return commands if confirm_run(self._dialogue, self._project) else None

    def _from_saved(self) -> ProjectCommands | None:
        saved = self._saved
        if not saved or saved.directory != self._directory or self._options.check == ASK:
            return None
        if not saved.check and not saved.verified:  # a table that only lacks the key is no choice to have no check
            return None
        return ProjectCommands.of(saved)

    def _from_saved_if_current(self, ci: CiDefinition) -> ProjectCommands | None:
        """Return the saved commands, unless the CI files have changed, and the user wants new ones."""
        commands = self._from_saved()
        note = self._repository.ci.read_note()
        if not commands or not commands.check or not ci.files or note.digest == ci.digest:
            return commands
        if not self._agent.is_available:
            return commands
        fact = "The CI files have changed since you chose the check."
        if not note.digest and not note.account:
            fact = "The check was never compared with your CI."
        if not self._dialogue.is_interactive:
            self._dialogue.show(f"{fact} {CHOOSE_AGAIN}")
            return commands
        show_coverage(self._dialogue, compare(ci, commands.text, note.account))
        if self._dialogue.confirm(f"{fact} Let {self._agent.name} derive the commands from CI?"):
            return None
        self._repository.ci.save_note(replace(note, digest=ci.digest))
        return commands

    def _confirm_derived(self, commands: ProjectCommands) -> bool:
        """Return whether the commands may run, although an agent may have derived them without a terminal."""
        saved = self._saved
        unseen = {saved.setup, saved.check, saved.run} if saved and saved.unconfirmed else set()
        unseen -= {"", self._options.setup, self._options.check}
        if unseen.isdisjoint({commands.setup, commands.check, commands.run}):
            self._project = replace(self._project, unconfirmed=False)
            return True
        if not self._dialogue.is_interactive:
            if not self._project.sandbox:
                raise SettingsError(UNCONFIRMED)
            return True
        self._dialogue.show(
            f"An agent has derived these commands, and nobody has confirmed them:\n{commands.describe()}"
        )
        is_confirmed = self._dialogue.confirm("Use them, also where there is no sandbox?")
        self._project = replace(self._project, unconfirmed=not is_confirmed)
        return is_confirmed

    async def _read_ci(self) -> CiDefinition:
        try:
            return await self._repository.ci.reader.read(await self._read_target())
        except MergeQueuePaused:  # the target is missing, which the merge queue reports
            return NO_CI

    def _find_ci_note(self, commands: ProjectCommands, ci: CiDefinition) -> CiNote:
        """Return the saved note if it is about this check. Any other check is the user's choice for today's CI."""
        if self._saved and self._saved.check == commands.check:
            return self._repository.ci.read_note()
        return CiNote(digest=ci.digest)

    def _show_coverage(self, choice: ProjectChoice, ci: CiDefinition) -> None:
        if not choice.project.check:
            return
        coverage = compare(ci, ProjectCommands.of(choice.project).text, choice.ci_note.account)
        if choice.is_new:
            show_coverage(self._dialogue, coverage)
        elif line := coverage.describe():
            self._dialogue.show(line)

    async def _search(self, ci: CiDefinition) -> ProjectChoice:
        await self._client.task.list(limit=1)  # report a missing server before minutes of trials
        target = await self._read_target()
        if self._directory and not await self._checkout.git.resolve(f"{target}:{self._directory}"):
            raise SettingsError(f"{self._directory}/ is not on {self._repository.target_name}. Commit it first")
        self._project = replace(self._project, unconfirmed=False)
        search = self._create_search(target, ci)
        may_repair = self._options.may_repair and self._options.check != ASK
        trial = await search.run(SearchWishes(self._options.setup, may_repair))
        # A guess that nobody has seen is no choice, so the next start on a terminal offers the agent.
        is_settled = self._dialogue.is_interactive or trial.derivation
        choice = self._conclude(search, trial, CiNote(trial.account, ci.digest if is_settled else ""))
        if not self._dialogue.is_interactive:
            choice.project = replace(choice.project, unconfirmed=bool(trial.derivation))
        if not trial.result.has_failed:
            choice.save(trial.result)
        return choice

    async def _try(self, commands: ProjectCommands, note: CiNote, ci: CiDefinition) -> ProjectChoice:
        search = self._create_search(await self._read_target(), ci)
        trial = await search.try_commands(commands)
        if trial.result.has_failed and not commands.check:
            raise SettingsError("the setup failed, and is not saved. Repair it, or pass another --setup")
        return self._conclude(search, trial, note)

    def _conclude(self, search: CommandSearch, trial: CommandTrial, note: CiNote) -> ProjectChoice:
        self._project = search.project
        if self._network.lists_hosts:
            self._network.save_strict_list(trial.reached)
            self._project = replace(self._project, sandbox_network=SandboxNetwork.LISTED)
        if trial.result.has_failed and not trial.result.timed_out:
            self._dialogue.show(SECOND_TRY)
        checked = CheckedCommit(search.commit, trial.result) if trial.commands.check else None
        return self._create_choice(trial.commands, note, checked)

    async def _leave_saved_folder(self) -> None:
        """Report a switch to another project's folder. Refuse it while changes still need the saved check."""
        saved = self._saved
        if not saved or not saved.check or saved.directory == self._project.directory:
            return
        old = _name_folder(saved.directory)
        new = _name_folder(self._project.directory)
        view = await self._landing.read(strict=False)
        landed = [change.name for change in view.changes.values()]
        if names := landed + await self._list_pull_request_tasks():
            raise SettingsError(
                f"this clone has unmerged work for {old} ({list_names(names)}), which needs that folder's check. "
                f"Start there, use another clone for {new}, or first merge or drop the work: claudebench review"
            )
        options = ProjectCommands.of(saved).options
        self._dialogue.show(f"The saved commands are for {old} ({options}). Commands that pass in {new} replace them.")

    async def _list_pull_request_tasks(self) -> list[str]:
        """Return the tasks of the active pull requests on which this clone has worked."""
        folders = sorted((self._repository.state_dir / TURNS_FOLDER).glob("t-*"))
        series = [PULL_SERIES_PREFIX + folder.name for folder in folders]
        records = await PullRequestRecords(self._client).find_many(series)
        return [record.task_id for record in records if record.is_active]

    async def _read_target(self) -> str:
        if self._options.pull_target:
            return self._options.pull_target.commit
        tips = await self._landing.refs.read(strict=False)
        return tips.target

    def _with_setup_option(self, commands: ProjectCommands) -> ProjectCommands:
        return commands if self._options.setup is None else replace(commands, setup=self._options.setup)

    def _create_search(self, target: str, ci: CiDefinition) -> CommandSearch:
        saved = self._saved
        is_reusable = saved and saved.check and saved.directory == self._project.directory
        return CommandSearch(
            self._checkout,
            self._project,
            target,
            ci,
            saved=ProjectCommands.of(saved) if saved and is_reusable else None,
            dialogue=self._dialogue,
            agent=self._agent,
            diagnosis=self._diagnosis,
            network=self._network,
            differences=self._differences,
        )

    def _create_choice(
        self, commands: ProjectCommands, note: CiNote, trial: CheckedCommit | None = None
    ) -> ProjectChoice:
        project = replace(self._project, **asdict(commands))
        if self._options.parallel_checks == 0:
            CheckLimits(self._repository.state_dir, project).save(CheckLimit())
        return ProjectChoice(
            self._checkout,
            self._dialogue,
            project,
            self._saved,
            self._diagnosis,
            self._network,
            self._differences,
            self._repository.ci,
            note,
            trial,
        )


def require_confirmed(main_checkout: Path) -> Project:
    """Return the saved settings. Raise `SettingsError` unless they are the user's choice, and have passed."""
    saved = load(main_checkout)
    if not saved or not saved.verified or saved.unconfirmed:
        raise SettingsError(NOT_CONFIRMED)
    return saved


def _new_project(checkout: Checkout, options: ProjectOptions) -> Project:
    branch = options.pull_target.branch if options.pull_target else options.target or checkout.branch
    if not branch or branch.startswith("claudebench/"):
        raise SettingsError("check out the branch for which the work is meant, or name it, as in: --target main")
    settings = asdict(load_sandbox_settings(checkout.main)) | {"target": branch}
    return Project(**settings)


def _find_directory(checkout: Checkout, saved: Project | None) -> str:
    """Return the innermost project folder around the working directory. A saved one counts without being detected."""
    detected = find_project_directory(checkout.top, checkout.subdirectory.rstrip("/"))
    if saved and _is_within(checkout.subdirectory, saved.directory):
        return max(detected, saved.directory, key=len)
    return detected


def _is_within(path: str, directory: str) -> bool:
    return PurePosixPath(path).is_relative_to(directory)


def _name_folder(directory: str) -> str:
    return f"{directory}/" if directory else "the top directory"
