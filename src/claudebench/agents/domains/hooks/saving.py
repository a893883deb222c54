"""Takes a snapshot of a checkout before a tool call can change its files."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import PurePath
from time import monotonic
from typing import TYPE_CHECKING, Any, Self

from msgspec.structs import replace

from claudebench.agents.guard.model import ALLOW
from claudebench.agents.undo.gaps import MissCause
from claudebench.agents.undo.model import CallSnapshot, CallStart, list_discards
from claudebench.core.store.workspaces import CHECK_WORKSPACE

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from claudebench.agents.domains.hooks.model import HookRequest, PostTool, PreTool
    from claudebench.agents.guard.model import Decision, SharedEffects, ToolCall
    from claudebench.agents.undo.snapshots import Snapshots
    from claudebench.core.rpc.context import Context

SUMMARY_MAX = 300  # characters
MIN_SEARCH_S = 0.5  # time to search for uncommitted work, even if the snapshot has used up the wait
ELSEWHERE = CallSnapshot(MissCause.REMOTE.reason)
IN_SANDBOX = CallSnapshot(MissCause.SANDBOX.reason)
BACKGROUND_FLAGS = ("run_in_background", "is_background", "background", "detach")  # as the agents name this parameter
PATCH_TOOL = "apply_patch"
SERIAL_AGENTS = ("claude-code",)  # one call that changes files at a time, so a new one shows that the last has ended


def name_author(request: HookRequest, context: Context) -> str:
    """Return the name under which the calls of a session are saved."""
    if instance := request.instance_id or context.metadata.instance_id:
        return instance
    name = request.session_id or request.agent or "agent"
    member = context.identity.member
    return f"{member}/{name}" if member else name  # a client chooses these, so they can be the name of any agent


def name_call(request: PreTool | PostTool) -> str:
    """Return the key that matches the events before and after a call. Gemini and Copilot send no id."""
    params = request.params if isinstance(request.params, dict) else {}
    return request.tool_use_id or f"{request.tool} {params.get('file_path') or params.get('path')}"


def _requests_background(params: object) -> bool:
    """Return whether a shell tool's parameters make it return while its command still runs."""
    return isinstance(params, dict) and (params.get("mode") == "async" or any(map(params.get, BACKGROUND_FLAGS)))


@dataclass(slots=True)
class CallSaving:
    """A call that may change a checkout, and its latest `snapshot`."""

    request: PreTool
    start: CallStart
    snapshots: Snapshots
    is_local: bool  # the agent runs on the server's machine, so its files can be saved
    effects: SharedEffects
    snapshot: CallSnapshot = ELSEWHERE
    worktree: str = ""  # the task's worktree, if the agent runs in a sandbox
    began_s: float = field(default_factory=monotonic)

    @classmethod
    def describe(  # noqa: PLR0917 - all are needed
        cls,
        request: PreTool,
        call: ToolCall,
        effects: SharedEffects,
        summary: dict[str, Any],
        context: Context,
        snapshots: Snapshots,
    ) -> Self | None:
        """Prepare the snapshot for a call. Return None if the call only reads, or is certainly in no checkout."""
        writes = effects.writes
        is_local = context.caller.is_local
        if not writes or context.workspace == CHECK_WORKSPACE:
            return None
        names_places = writes.files or effects.discarded or writes.directories != (call.cwd,)
        # Skip a call whose directory is in no checkout and that names no other path, unless the snapshot process
        # already runs (`pid`) and can check that.
        if is_local and not (call.root or snapshots.pid or names_places):
            return None
        paths = (path.removeprefix(f"{call.root}/") for path in summary.get("paths", ()))
        written_globs = writes.written_globs
        if call.worktree:  # nobody else works in the worktree of a worker's agent
            written_globs = (f"{call.worktree.path}/**", *written_globs)
        start = CallStart(
            workspace=context.workspace,
            agent=name_author(request, context),
            summary=(summary.get("command") or " ".join((call.tool, *paths)))[:SUMMARY_MAX],
            files=writes.files,
            directories=writes.directories,
            discarded=list_discards(effects),
            runs_git=writes.runs_git,
            written_globs=written_globs,
            edited_globs=writes.edited_globs,
            runs_formatter=writes.runs_formatter,
            goes_on=writes.goes_on or _requests_background(call.params),
        )
        worktree = context.identity.worktree
        return cls(request, start, snapshots, is_local, effects, IN_SANDBOX if worktree else ELSEWHERE, worktree)

    async def save(self) -> None:
        """Take the snapshot. From then on, changes of the checkout count as the call's changes."""
        if self.request.agent in SERIAL_AGENTS:  # end earlier calls: a refused one sends no end event
            self.snapshots.end(self.start.workspace, self.start.agent)
        if self.request.tool == PATCH_TOOL:
            self._cancel_patch_command()
        if self.is_local:
            self.snapshot = await self.snapshots.begin(name_call(self.request), self.start)
        else:
            self.snapshots.gaps.note_miss(self.start, MissCause.SANDBOX if self.worktree else MissCause.REMOTE)

    def _cancel_patch_command(self) -> None:
        """End the shell command that this patch replaces. Codex announces both, but runs and ends only the patch."""
        for call in self.snapshots.list_open(self.start.workspace, self.start.agent):
            is_patch_command = call.start.directories and PATCH_TOOL in call.start.summary
            if is_patch_command and set(call.start.files) == set(self.start.files):
                self.snapshots.cancel(call.start)

    async def reconsider(self, decision: Decision) -> Decision:
        """Adjust a decision to the result of the snapshot.

        A call that discards work needs approval if the snapshot failed. A call that discards only its agent's own
        saved work needs no approval and no warning for that.
        """
        problem = "" if self._discards_only_its_round() else self.snapshot.problem
        reasons = self.effects.discard_reasons  # the guard's objections that a snapshot resolves, or None
        is_at_stake = reasons is not None  # without a look at the disk, the rules decide
        can_inspect = self.is_local and self.snapshot.is_in_checkout
        if self.snapshot.deletes_unsaved_data:
            is_at_stake = True
        elif can_inspect and self.effects.destroyed and (reasons or problem):
            if not (problem and self.snapshot.is_switched_off):
                is_at_stake = True  # assumed if the inspection fails
            with suppress(Exception):  # too slow, or a damaged repository, which raises any error
                is_at_stake = await self._is_work_at_stake()
        if problem and is_at_stake:
            cause = f"this cannot be undone, because {problem}, and"
            if decision.decision == "ask":
                return replace(decision, reason=f"{cause} {decision.reason}")
            reason = f"{cause} it can discard uncommitted work."
            if self.snapshot.deletes_unsaved_data:
                reason = f"{cause} git has no copy of it."
            elif not self.worktree:  # both fail in a sandbox
                reason += " Commit or stash that work first."
            return replace(decision, decision="ask", reason=reason, rule_id="not-undoable", severity="high")
        if problem or is_at_stake or not reasons or decision.modified is not None:
            return decision
        # Only the agent's own saved work is discarded, so drop these objections.
        decision = replace(decision, warnings=tuple(warning for warning in decision.warnings if warning not in reasons))
        return replace(ALLOW, warnings=decision.warnings) if decision.only_discards else decision

    def _discards_only_its_round(self) -> bool:
        """Return whether a worker's sandboxed agent discards only in its worktree, whose earlier work is committed."""
        if not self.worktree or not self.request.worker_task:
            return False
        return all(PurePath(glob).is_relative_to(self.worktree) for glob, _ in self.effects.discarded)

    async def _is_work_at_stake(self) -> bool:
        """Return whether the call destroys uncommitted work that has no snapshot, or is not its agent's own."""
        problem = self.snapshot.problem
        until_s = max(self.began_s + self.snapshots.wait_s, monotonic() + MIN_SEARCH_S)

        def find() -> dict[str, str]:
            """Return the files whose uncommitted work the call destroys, as path -> committed blob id or ''."""
            from claudebench.agents.undo.losses import find_uncommitted  # noqa: PLC0415 - it would delay the start

            # A user who has switched undo off does not want a question for each `rm scratch.txt`.
            globs = list(self.effects.destroyed)
            if self.snapshot.is_switched_off:
                globs = [(glob, kind) for glob, kind in globs if not os.path.isfile(glob)]  # noqa: PTH113
            uncommitted = (file for glob, kind in globs for file in find_uncommitted(glob, kind, until_s))
            limit = 1 if problem else None  # without a snapshot, one file is enough to decide
            return dict(islice(uncommitted, limit))

        async with asyncio.timeout(until_s - monotonic()):
            files = await asyncio.to_thread(find)
            return bool(files) if problem else not await self.snapshots.request("is_own_work", self.start, files)

    async def pause(self, asking: Awaitable[Decision | None]) -> Decision | None:
        """Await the user's answer, then take a new snapshot: the call did not make the changes during the wait."""
        self._cancel()
        answer = await asking
        if answer and answer.decision != "deny":
            await self.save()
        return answer

    def finish(self, decision: Decision) -> dict[str, str]:
        """Cancel the snapshot if the call is denied. Return additional fields for the `hook.decided` event."""
        if decision.decision == "deny":
            self._cancel()
            return {}
        return {"notSaved": self.snapshot.problem} if self.snapshot.problem else {}

    def _cancel(self) -> None:
        """End the call as not run, so that no file changes are attributed to it."""
        self.snapshots.cancel(self.start)
