"""The agents and programs that a budget cannot stop, because their requests are not counted or have no price.

The latest usage report of a session decides, so an entry disappears with its cause. Entries are kept in memory, also
while no budget is set. After a restart, the session's next hooks bring them back.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.agents.domains.usage.store import UsageKey
from claudebench.agents.protocol.transcripts import MISSING
from claudebench.base.amounts import UNCOUNTED_PROGRAM, Amount
from claudebench.base.identity import member_of
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.core.protection import ProtectionGap

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.client.generated.types import SessionInfo
    from claudebench.core.cluster.halts import Halts
    from claudebench.core.rpc.context import Caller

# Codes for why usage is unknown. They are stored in usage rows. Any other reason is free text, which is only shown.
REMOTE = "remote"
NO_COUNTS = "no_counts"
NOT_REPORTED = "not_reported"
SUBAGENTS = "subagents"
POLLING = "polling"
REASON_TEXTS = {
    MISSING: "its transcript was not found",
    REMOTE: "it runs on another machine, which has reported no counts",
    NO_COUNTS: "its transcript has no counts",
    NOT_REPORTED: "it works, but has reported no counts",
    SUBAGENTS: "the requests of a subagent were not found",
    POLLING: "it keeps polling a running command, which no hook can deny",
    UNCOUNTED_PROGRAM: "it has run a task, and no model request was counted",
}
NO_HOOKS = "it sends no hooks"
NO_HOOK_YET = "it has sent no hook yet"
NOTHING_COUNTED = (MISSING, REMOTE, NO_COUNTS, NOT_REPORTED)
"""Reasons for unknown usage that become obsolete once one of the session's requests has been counted."""
PROVIDER_LIMIT = "set a spending limit at its model provider"
UPDATE = "update the agent and claudebench, then run claudebench doctor"
REMEDIES = {
    MISSING: "let it save its session, without --ephemeral or --no-session-persistence",
    REMOTE: "run claudebench join there with the server's own address, instead of init --project or a tunnel",
    POLLING: "interrupt it in its terminal",
    UNCOUNTED_PROGRAM: f"if it uses a model, choose an agent with --agent or {PROVIDER_LIMIT}",
}
ENTRIES_MAX = 2_000
PROGRAM_SHOWN_S = 600  # as long as `session.list` includes a session that has ended


@dataclass(slots=True)
class UncountedAgent:
    """What is missing from the usage of one session, or of a worker's program that has no session."""

    owner: UsageKey
    reported_s: float = 0
    reason: str = ""  # why its requests are not counted
    unpriced_model: str = ""
    polls_over_budget: bool = False
    is_mcp_only: bool = False  # it has called an MCP tool, and has sent no usage report
    run_budget: str = ""  # the `--budget` of the worker that runs it
    announced: str = ""  # the last notice for its own terminal


@dataclass(slots=True)
class UncountedAgents:
    """Keeps what usage reports lack, and words it for the user. `list_sessions` takes a workspace."""

    halts: Halts
    list_sessions: Callable[[str], Awaitable[list[SessionInfo]]]
    _entries: dict[tuple[str, str], UncountedAgent] = field(default_factory=dict)  # by workspace and name

    @property
    def has_budget(self) -> bool:
        return bool(self.halts.budgets)

    def find_entry(self, caller: Caller) -> UncountedAgent | None:
        return self._entries.get((caller.workspace, caller.metadata.instance_id))

    def note_unknown(self, owner: UsageKey) -> None:
        """Record that requests are missing, for the reason `owner.unknown`."""
        self._update(owner).reason = owner.unknown

    def note_mcp_call(self, workspace: str, session: str, agent: str) -> None:
        """Record the call of an MCP tool, which proves that a model works in the session."""
        if session and (workspace, session) not in self._entries:
            self._update(UsageKey("", workspace, member_of(session), agent, session=session)).is_mcp_only = True

    def note_request(self, owner: UsageKey, *, has_price: bool) -> None:
        """Record a counted request to `owner.model`."""
        entry = self._update(owner)
        entry.reason = ""
        if not has_price:
            entry.unpriced_model = owner.model
        elif not owner.subagent:  # a subagent can use another model than its session
            entry.unpriced_model = ""

    def take_notice(self, workspace: str, session: str) -> str:
        """Return the notice for a session's own terminal, or '' if there is no new one."""
        entry = self._entries.get((workspace, session))
        gap = self._describe(entry) if entry else None
        if not entry or not gap or entry.announced == gap.describe():
            return ""
        entry.announced = gap.describe()
        return entry.announced

    def find_for_task(self, workspace: str, member: str, task: str, run_budget: str) -> list[ProtectionGap]:
        """Return the gaps in a task's usage. From now on, its worker's `run_budget` applies to these agents too."""
        gaps = []
        for entry in self._entries.values():
            owner = entry.owner
            if owner.task == task and owner.workspace == workspace and owner.member == member:
                entry.run_budget = run_budget or entry.run_budget
                gaps.append(self._describe(entry))
        return [gap for gap in gaps if gap]

    async def find(self, workspaces: Sequence[str]) -> list[ProtectionGap]:
        """Return the current gaps in some workspaces. Without a budget there are none, and the store is not read."""
        with_run_budget = {entry.owner.workspace for entry in self._entries.values() if entry.run_budget}
        gaps = []
        for workspace in workspaces:
            if self.has_budget or workspace in with_run_budget:
                gaps += [self._describe_session(session) for session in await self.list_sessions(workspace)]
        for entry in self._entries.values():
            is_program = not entry.owner.session
            if is_program and entry.owner.workspace in workspaces and monotonic() - entry.reported_s < PROGRAM_SHOWN_S:
                gaps.append(self._describe(entry))
        return [gap for gap in gaps if gap]

    def _update(self, owner: UsageKey) -> UncountedAgent:
        key = (owner.workspace, owner.session or f"{owner.member} {owner.agent}")
        entry = self._entries.pop(key, None) or UncountedAgent(owner)
        self._entries[key] = entry  # the most recent one is last
        if len(self._entries) > ENTRIES_MAX:
            del self._entries[next(iter(self._entries))]
        entry.owner = owner
        entry.is_mcp_only = False
        entry.reported_s = monotonic()
        return entry

    def _list_budgets(self, member: str, run_budget: str = "") -> list[Amount]:
        texts = [text for name, text in self.halts.budgets.items() if name.partition("/")[0] in ("", member)]
        return [Amount.parse(text) for text in (*texts, run_budget) if text]

    def _describe_session(self, session: SessionInfo) -> ProtectionGap | None:
        has_ended = session.state == "ended"
        entry = self._entries.get((session.workspace, session.instance_id))
        if entry and not entry.is_mcp_only:
            # A short run is over before the user looks. It stays visible for a while, but needs no action.
            return self._describe(entry, is_expected=has_ended)
        if has_ended or session.parent or not self._list_budgets(member_of(session.instance_id)):
            return None
        return _describe_missing_hooks(session, has_called_tool=entry is not None)

    def _describe(self, entry: UncountedAgent, *, is_expected: bool = False) -> ProtectionGap | None:
        """Return an entry's gap, or None if every budget that applies to it works."""
        reason = POLLING if entry.polls_over_budget else entry.reason
        if not reason and not entry.unpriced_model:
            return None
        budgets = self._list_budgets(entry.owner.member, entry.run_budget)
        if reason and budgets:
            remedy = REMEDIES.get(reason, UPDATE)
        elif any(budget.is_dollars for budget in budgets):
            reason = f"the model {entry.unpriced_model} has no price"
            remedy = "add it to the setting `prices`, or give the budget in tokens"
        else:
            return None
        return ProtectionGap(
            workspace=entry.owner.workspace,
            feature="budget",
            subject=entry.owner.session or entry.owner.agent,
            reason=describe_reason(reason),
            remedy=remedy,
            is_expected=is_expected,
            member=entry.owner.member,
        )


def describe_reason(reason: str) -> str:
    """Return the sentence for a code of unknown usage, or a free-text reason unchanged."""
    return REASON_TEXTS.get(reason, reason)


def _describe_missing_hooks(session: SessionInfo, *, has_called_tool: bool) -> ProtectionGap | None:
    """Return the gap of a session that only the MCP server knows, or None for any other session."""
    name = session.instance_id
    gap = partial(ProtectionGap, workspace=session.workspace, feature="budget", subject=name, member=member_of(name))
    if session.agent not in KNOWN_AGENTS:
        may_be_person = session.guarded and not has_called_tool
        return None if may_be_person else gap(reason=NO_HOOKS, remedy=PROVIDER_LIMIT)
    if session.guarded:
        return None
    if has_called_tool:
        return gap(reason=NO_HOOKS, remedy="run claudebench doctor")
    # Agents connect when they start, but Copilot sends its first hook with the first prompt.
    return gap(reason=NO_HOOK_YET, remedy="if it has had a prompt, run claudebench doctor", is_expected=True)
