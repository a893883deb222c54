"""The page `/rules`: the rules of the guard, the calls that they stopped, and the decision on a command."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING

from claudebench.agents.domains.approvals import approvals as approval_commands
from claudebench.agents.domains.approvals.model import ListRequest
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.process import GuardProcess
from claudebench.agents.guard.rules.rule_loader import RuleLoader, describe_watching
from claudebench.base.identity import OWNER
from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventSearchRequest
from claudebench.core.log.stream import EventLog
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.events import EventRow, describe_event, read_log

if TYPE_CHECKING:
    from claudebench.agents.guard.rules.rule_loader import EffectiveRules
    from claudebench.server.dashboard.page import PageRequest

DAY_MS = 86_400_000
CALLS_MAX = 100  # of each decision
COMMAND_MAX = 2000
DECISIONS = ("deny", "ask")
SOME_REPOSITORY = "/srv/repository"  # a command needs a directory, or the guard cannot tell what its paths mean


async def read_rules(page: PageRequest) -> PageContent:
    """Return the page `/rules?command=`. With one workspace, the rules files of its repository apply too."""
    names = await page.workspaces()
    loader = page.app.services[RuleLoader]
    folder = await _find_folder(page, names[0]) if len(names) == 1 else None
    effective, (stopped, is_cut), remembered = await asyncio.gather(
        loader.load(folder),
        _read_stopped(page, names),
        page.read(approval_commands.list_remembered, ListRequest(all_workspaces=page.covers_all)),
    )
    # A decision can depend on files of the server's machine, so it needs the right that the hooks need.
    may_try = page.identity.has_right("work")
    command = page.query.get("command", "").strip()[:COMMAND_MAX]
    values = {
        "effective": effective,
        "folder": folder,
        "watching": describe_watching(await loader.load(cwd=None)),
        "stopped": stopped,
        "is_cut": is_cut,
        "answers": remembered.answers,
        "may_try": may_try,
        "command": command,
        "decision": await _decide(page, command, folder, effective) if may_try and command else None,
    }
    return PageContent("rules.html", "Rules", values)


async def _find_folder(page: PageRequest, workspace: str) -> str | None:
    """Return the directory of the last tool call by the owner's agents.

    Return None for a member, because no repository's rules file applies to a member's agents.
    """
    if page.identity.member:
        return None
    reply = await page.read(event_commands.search, EventSearchRequest(types=["hook.decided"], limit=20), workspace)
    return next((event.data["cwd"] for event in reply.events if event.member in {"", OWNER}), None) or None


async def _read_stopped(page: PageRequest, names: list[str]) -> tuple[dict[str, list[EventRow]], bool]:
    """Return the denied and asked calls of a day by rule, the newest first, and whether there can be more."""
    after = dict.fromkeys(names, f"{page.now_ms - DAY_MS}-0")
    # This text matches the fields `decision` and `wouldBe`.
    searches = (EventSearchRequest(types=["hook.decided"], text=[f'":"{decision}"']) for decision in DECISIONS)
    logs = await asyncio.gather(*(read_log(page, names, filters, CALLS_MAX, after=after) for filters in searches))
    unique = {(logged.workspace, logged.event.id): logged for log in logs for logged in log.events}
    stopped = defaultdict(list)
    catalogue = page.app.services[EventLog].catalogue
    for name, event in sorted(unique.values(), key=lambda logged: logged.event.time, reverse=True):
        if (event.data.get("wouldBe") or event.data["decision"]) in DECISIONS:
            stopped[event.data["ruleId"]].append(EventRow(name, event, describe_event(event, catalogue, task_text="")))
    return stopped, any(log.searched_to for log in logs)


async def _decide(page: PageRequest, command: str, folder: str | None, effective: EffectiveRules) -> Decision:
    """Return the guard's decision on a shell command, without running the command."""
    cwd = folder or SOME_REPOSITORY
    root = effective.root if folder else SOME_REPOSITORY
    call = ToolCall("Bash", {"command": command}, cwd=cwd, root=root)
    decision = page.app.services[GuardProcess].decide(call, effective.rules)
    return decision if isinstance(decision, Decision) else await decision
