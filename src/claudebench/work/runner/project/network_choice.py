"""Lets the user open hosts and ports to the sandbox at the start of a run, before any agent works."""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING

from claudebench.base.machine.project import SandboxNetwork, projects_file, remember_sandbox_network
from claudebench.errors import SettingsError, join_names
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.programs.sandbox.allowed_hosts import allow_hosts
from claudebench.work.programs.sandbox.network.refusals import ALLOW_COMMAND, RefusalCause
from claudebench.work.runner.project.variable_ports import find_variable_ports

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.programs.sandbox.network.refusals import NetworkLog, NetworkRefusal
    from claudebench.work.runner.project.dialogue import ProjectDialogue
    from claudebench.work.worktrees.worktrees import Worktrees

STRICT_LIST = "With --issues, strangers' text reaches the agents, so the sandbox reaches only listed hosts."
SHARED_SERVICE = "Every task and check could change its data, also with a migration that never lands."
OWN_SERVER = (
    "All tasks would share that service. If it is your own copy of this project, answer no: "
    "the check would test that copy instead of the change."
)


class NetworkChoice:
    """The questions about the network during one start of `claudebench work`.

    `lists_hosts` means that the allowlist has yet to be made. Each trial then begins with an empty cache.
    """

    def __init__(self, repository: Repository, dialogue: ProjectDialogue, *, takes_issues: bool) -> None:
        project = repository.project
        self._main_checkout = repository.checkout.main
        self._dialogue = dialogue
        self._declined_ports = LocalNotes(repository.state_dir / "declined-ports", bool)
        self._offered: set[str] = set()  # entries
        self.lists_hosts = takes_issues and bool(project.sandbox) and project.sandbox_network is None

    def offer_variable_ports(self, project: Project, agent_hosts: Sequence[str]) -> None:
        """Offer each port of this machine that the user's variables name. A no is remembered."""
        ports = find_variable_ports(os.environ, project, agent_hosts)
        for entry, variable in ports.items():
            if self._declined_ports.get(entry):
                continue
            fact = f"{variable} names {entry}, which the sandbox does not reach."
            if not self._dialogue.is_interactive:
                self._dialogue.show(f"{fact} To share it with all tasks, type: {_allow_command([entry])}")
            elif self._dialogue.confirm(f"{fact} {SHARED_SERVICE} Open it?"):
                allow_hosts(self._main_checkout, [entry])
            else:
                self._declined_ports.put(entry, True)

    async def offer_refused(self, worktrees: Worktrees) -> bool:
        """After a failure, offer what the sandbox has refused. Return whether the commands are worth another run.

        Without a terminal, the failure's output already has the command for each refusal.
        """
        refusals = [refusal for refusal in _list_allowable(worktrees.network) if refusal.entry not in self._offered]
        self._offered.update(refusal.entry for refusal in refusals)
        if not self._dialogue.is_interactive:
            return False
        allowed = []
        hosts = [refusal.entry for refusal in refusals if refusal.cause is RefusalCause.NOT_LISTED]
        if hosts and self._confirm(f"The sandbox refused these hosts:\n{_indent(hosts)}", "Allow them"):
            allowed += hosts
        for refusal in refusals:
            if refusal.entry not in hosts and self._confirm(f"The sandbox refused {refusal.entry}. {OWN_SERVER}"):
                allowed.append(refusal.entry)
        if not allowed:
            return False
        allow_hosts(self._main_checkout, allowed)
        for entry in allowed:
            del worktrees.network.refused[entry]
        async with worktrees.lock_check_worktree() as files:
            await files.delete()  # a setup can pass without what was refused, and would not run again
        return True

    def report_refused(self, network: NetworkLog) -> None:
        """After a pass, name what the sandbox has refused."""
        if entries := [refusal.entry for refusal in _list_allowable(network)]:
            self._dialogue.show(
                f"Warning: the sandbox refused {join_names(entries)}, so tests may have been skipped. "
                f"To allow that, type: {_allow_command(entries)}"
            )

    def save_strict_list(self, reached: Sequence[str]) -> None:
        """Put the allowlist in force, once the user has confirmed the hosts that a trial has reached.

        Raises:
            SettingsError: they are not confirmed.
        """
        self._dialogue.show(STRICT_LIST)
        if reached:
            self._dialogue.show(f"The setup and the check contacted these:\n{_indent(reached)}")
            self._require_confirmation(reached)
            allow_hosts(self._main_checkout, reached)
        remember_sandbox_network(self._main_checkout, SandboxNetwork.LISTED)
        self._dialogue.show(f"The list now holds for every run in this repository. To add a host: {ALLOW_COMMAND} HOST")

    def _require_confirmation(self, reached: Sequence[str]) -> None:
        if not self._dialogue.is_interactive:
            raise SettingsError(
                f"no issue was imported. To confirm these hosts, type this, and start again: {_allow_command(reached)}"
            )
        if not self._dialogue.confirm("List them? Agents can then reach them too.", default=True):
            raise SettingsError(
                f"no issue was imported. To list only some, pass them to `{ALLOW_COMMAND}`, and set "
                f'sandbox_network = "{SandboxNetwork.LISTED}" in {projects_file()}. '
                f'To keep every public host open, set it to "{SandboxNetwork.PUBLIC}"'
            )

    def _confirm(self, fact: str, action: str = "Allow it") -> bool:
        self._dialogue.show(fact)
        return self._dialogue.confirm(f"{action}, and run the commands again?", default=False)


def _list_allowable(network: NetworkLog) -> list[NetworkRefusal]:
    return [refusal for refusal in network.refused.values() if refusal.can_be_allowed]


def _allow_command(entries: Sequence[str]) -> str:
    return f"{ALLOW_COMMAND} {shlex.join(entries)}"


def _indent(entries: Sequence[str]) -> str:
    return "\n".join(f"  {entry}" for entry in entries)
