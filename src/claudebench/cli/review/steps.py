"""Reads, merges and rejects. Git decides what has landed; the server has questions, errors and the output of checks."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.caller import person_name
from claudebench.cli.output import streams
from claudebench.cli.output.errors import CONFLICT
from claudebench.cli.review.display import indent_end
from claudebench.errors import ClaudeBenchError, Conflict, NotFound, SettingsError, Unauthorized
from claudebench.machine import project
from claudebench.work.git import Git, GitError
from claudebench.work.merge_queue.branch import LandingBranch
from claudebench.work.merge_queue.changes import DIFF
from claudebench.work.merge_queue.refs import LandingPaused
from claudebench.work.model import LANDED
from claudebench.work.programs.budgets import TASKS_MAX
from claudebench.work.review import STATUSES, ReviewItem, read_item
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator

    from claudebench.cli.client import TerminalClient

T = TypeVar("T")
PAGES_MAX = 20  # of a list; each has at most 500 tasks or 1 MiB
DIFF_MAX = 50_000_000  # bytes


async def _open_worktrees() -> Worktrees:
    checkout = await open_checkout(Path.cwd())
    if not (chosen := project.load(checkout.main)):
        raise SettingsError("no work has landed in this repository; to start agents, type: claudebench work")
    return Worktrees(checkout, chosen)


def run(steps: Coroutine[Any, Any, T]) -> T:
    """Run a step. If git refuses it or nothing can land, print why and exit."""
    streams.clean_up_when_terminated()
    try:
        return asyncio.run(steps)
    except (LandingPaused, GitError) as error:
        output.print_note(f"claudebench: {error}")  # it can have several lines with commands
        if isinstance(error, LandingPaused) and error.check:
            output.print_note(indent_end(error.check.output))
        raise Exit(CONFLICT) from None


def _list(client: TerminalClient, **params: Any) -> Iterator[dict[str, Any]]:
    for _ in range(PAGES_MAX):
        page = client.call("task.list", limit=500, **params)
        yield from page["tasks"]
        if not page["hasMore"]:
            return
        params["cursor"] = page["nextCursor"]


async def read(client: TerminalClient, id_: str | None, *, diff: bool) -> tuple[list[ReviewItem], dict[str, Any]]:
    """Return one task or all under review, and the state of the queue. Tasks that are merged get their mark."""
    tasks = []
    with suppress(NotFound):  # git may still have it
        lists = (_list(client, status=each, orderBy="updatedAt") for each in STATUSES)
        tasks = [client.call("task.get", id=id_)] if id_ else [task for each in lists for task in each]
    items = {(task["id"], task["createdAt"]): read_item(task) for task in tasks}
    pauses = [each["reason"] for each in client.call("problem.list")["pauses"]]
    state: dict[str, Any] = {"check": "unchecked", "pauses": pauses, "reverts": []}
    try:
        worktrees = await _open_worktrees()
    except SettingsError as error:
        if any(each.group == "landed" for each in items.values()):
            output.print_note(f"this is not compared with git: {error.message}")
    else:
        branch = LandingBranch(worktrees)
        await _compare(client, branch, items)
        state["check"] = "passed" if await branch.is_checked() else "unchecked"
        state["reverts"] = await branch.pending_reverts()
        for item in items.values():
            if item.id == id_ or (not id_ and item.group == "landed" and (diff or not item.change)):
                await _read_change(branch, worktrees.checkout.git, item, diff=diff)
    if not id_:
        found = sorted((each for each in items.values() if each.group), key=lambda each: each.order)
    elif not (found := [each for each in items.values() if each.id == id_][:1]):
        raise NotFound(f"there is no task {id_}")
    if found:
        usage = client.call("usage.list", by=["task"], tasks=[each.id for each in found[:TASKS_MAX]])
        rows = {each["group"]["task"]: each for each in usage["rows"]}
        state["usage"] = usage["total"]
        for item in found:
            item.usage = rows.get(item.id, {})
    return found, state


async def _compare(client: TerminalClient, branch: LandingBranch, items: dict[tuple[str, str], ReviewItem]) -> None:
    """Correct the tasks by what git has. They were read first, so git has the commit of each completed one."""
    pending = {(each.id, each.created_at): each for each in await branch.pending()}
    others = [key for key, item in items.items() if item.group == "landed" and key not in pending]
    merged = await branch.list_landed() if others else set()
    for key in others:
        items[key].group = "" if key in merged else "missing"
        if key in merged:
            with suppress(NotFound, Unauthorized):  # the task of a colleague is marked by their own review
                client.call("task.update", id=key[0], updates={"metadata": {"merged": items[key].commit}})
    for key, landed in pending.items():
        item = items.setdefault(key, ReviewItem(*key, landed.subject, ""))
        if item.commit and not item.group:  # the person has taken it out of the target again
            with suppress(Unauthorized):
                client.call("task.update", id=item.id, updates={"metadata": {"merged": ""}})
        item.change = item.change if item.commit == landed.commit else None
        item.group, item.commit, item.detail = "landed", landed.commit, ""


async def _read_change(branch: LandingBranch, git: Git, item: ReviewItem, *, diff: bool) -> None:
    """Replace the stored change by that in git, if git has it. Only the server has the output of the check."""
    with suppress(GitError, ValueError):  # ValueError: a name with a null byte
        if item.commit:
            base = f"{item.commit}^"
            commit = item.commit
        else:
            commit = await git.resolve(f"refs/heads/{item.branch}")
            base = await git.run("merge-base", f"refs/heads/{LANDED}", commit)
        change = await branch.describe(commit, "" if item.commit else base)
        if diff and change.is_diff_cut:
            change.diff = await git.run("-c", "core.quotePath=false", *DIFF, "-p", base, commit, bytes_max=DIFF_MAX)
            change.is_diff_cut = len(os.fsencode(change.diff)) >= DIFF_MAX - 1
        if stored := item.change:
            change.check, change.summary, change.agent = stored.check, stored.summary or change.summary, stored.agent
        item.change = change


async def merge(client: TerminalClient) -> dict[str, Any]:
    """Move the target branch, and mark the tasks that it now has."""
    worktrees = await _open_worktrees()
    branch = LandingBranch(worktrees)
    target = worktrees.project.target
    with output.progress(f"checking {LANDED} and merging it into {target}"):
        reverts = await branch.pending_reverts()
        commits = await branch.merge()
    with suppress(ClaudeBenchError):  # the next `review` marks the tasks
        await read(client, None, diff=False)
    return {"target": target, "remote": worktrees.project.remote, "commits": commits, "reverts": reverts}


async def reject(client: TerminalClient, id_: str, reason: str) -> dict[str, Any]:
    """Revert, comment, retry. In this order no worker gets the task too early, and each step can be repeated."""
    worktrees = await _open_worktrees()
    branch = LandingBranch(worktrees)
    pending = {each.created_at for each in await branch.pending() if each.id == id_}
    try:
        task = client.call("task.get", id=id_)
    except NotFound:
        if not pending:
            raise
        task = {"id": id_, "createdAt": max(pending)}
    has_landed = task["createdAt"] in pending  # it can have been cancelled, or have timed out, just after that
    if task.get("status", "completed") not in {"completed", *(("cancelled", "failed") if has_landed else ())}:
        raise Conflict(f"{id_} is {task['status'].replace('_', ' ')}; only a completed task can be rejected")
    if "status" in task:  # this changes nothing, but is refused for the task of a colleague, as the retry would be
        client.call("task.update", id=id_, updates={})
    dependents = _find_dependents(client, id_) if "status" in task else []
    with output.progress(f"reverting {id_} and checking the result"):
        landing = await branch.revert(task, reason)
    if landing.state in {"conflict", "check failed"}:
        if landing.change.check.output:
            output.print_note(indent_end(landing.change.check.output))
        cause = (
            f"later work has changed {', '.join(landing.conflicts)}" if landing.conflicts else "the check fails then"
        )
        later = ", ".join(each["id"] for each in reversed(dependents) if each["status"] == "completed")
        raise Conflict(
            f"{id_} cannot be reverted, because {cause}; nothing was changed. First reject "
            f"{later or 'the work that builds on it'}, or add a task that corrects it: claudebench task create TEXT"
        )
    if "status" in task:
        text = f"The change was rejected in review, and is reverted: {reason}"
        if not any(each["text"] == text and each["at"] >= task["completedAt"] for each in task.get("comments", ())):
            client.call("task.comment", id=id_, text=text, instanceId=person_name())
        client.call("task.retry", id=id_, epoch=task["epoch"])
    was_merged = landing.state == "landed" and not has_landed
    return {"id": id_, "retried": "status" in task, "wasMerged": was_merged, "dependents": dependents}


def _find_dependents(client: TerminalClient, id_: str) -> list[dict[str, str]]:
    """Return the tasks that depend on one, also through others. Only newer tasks can."""
    ids = {id_}
    found = []
    for task in reversed(list(takewhile(lambda each: each["id"] != id_, _list(client)))):
        if ids.intersection(task["dependsOn"]):
            ids.add(task["id"])
            found.append({name: task[name] for name in ("id", "status", "text")})
    return found
