"""Finds the worktree to which the guard confines an agent of `claudebench work`.

The worker records it in the task's metadata. It is read at a session's first tool call and then kept, so later calls
cost no request, and the agent cannot replace it by changing its directory.

The checkout of an agent on another machine cannot be found on disk, so it is inferred from the session's first call.
"""

from __future__ import annotations

import asyncio
import re
from collections import OrderedDict
from posixpath import dirname
from typing import TYPE_CHECKING, Annotated

import msgspec

from claudebench.agents.guard.model import TaskWorktree
from claudebench.agents.guard.paths.path_classes import HOMES
from claudebench.errors import ClaudeBenchError, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.domains.hooks.model import CallRequest, PreTool
    from claudebench.client.records.issue import IssueRecord
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.core.rpc.context import Context

SESSIONS_MAX = 1_000
READ_WITHIN_S = 2.0  # an agent runs the call when its hook times out, which can be after 5 s
SUFFIX = ".worktrees"  # the worktrees of `shop` are in `shop.worktrees`
PROJECT_DEPTH_MIN = 3  # `/home/ada/shop` can be a project, and `/home/ada` cannot
Folder = Annotated[str, msgspec.Meta(max_length=4096, pattern="^/")]


class RecordedWorktree(msgspec.Struct, rename="camel"):
    """The key `worktree` of a task's metadata, as written for the attempt with this `epoch`."""

    path: Folder
    branch: str
    checkout: Folder
    git_dir: Folder
    home: Folder
    epoch: str
    lasting: tuple[Folder, ...] = ()
    temporary: str = ""


class SessionWorktrees:
    """The worktree of each session that a worker has started. It is None for a plain `claudebench worker`."""

    def __init__(self) -> None:
        self._by_session: OrderedDict[tuple[str | None, ...], TaskWorktree | None] = OrderedDict()
        self._first_folders: OrderedDict[tuple[str, str], str] = OrderedDict()  # by member and session

    def infer_remote_root(self, request: PreTool, context: Context) -> str | None:
        """Return the folder of a remote session's first call, if the agent has since moved into a subfolder of it."""
        if context.caller.is_local or not request.session_id or not request.cwd:
            return None
        first = self._first_folders.setdefault((context.identity.member, request.session_id), request.cwd)
        if len(self._first_folders) > SESSIONS_MAX:
            self._first_folders.popitem(last=False)
        is_project = first.count("/") >= PROJECT_DEPTH_MIN and not HOMES.fullmatch(first)
        return first if is_project and request.cwd.startswith(f"{first}/") else None

    async def find(self, task_id: str, request: CallRequest, context: Context) -> TaskWorktree | None:
        """Return the worktree for a call. A subagent has its session's id, and a nested agent inherits the task.

        Raises:
            Unavailable: the task cannot be read, and the call comes from no worktree.
        """
        key = (context.workspace, context.identity.member, request.session_id, task_id)
        if key in self._by_session:
            return self._by_session[key]
        started_in = _infer_from_directory(request.cwd or "", task_id)
        try:
            async with asyncio.timeout(READ_WITHIN_S):
                recorded = await _read_from_task(task_id, context)
        except (ClaudeBenchError, TimeoutError):
            if started_in:
                return started_in
            raise Unavailable("the agent's task cannot be read now; repeat the call", reason="store") from None
        # With `work --workspace`, the session's workspace can have another task with the same id.
        if recorded and started_in and dirname(recorded.path) == dirname(started_in.path):
            recorded = msgspec.structs.replace(recorded, path=started_in.path, branch=started_in.branch)
        worktree = recorded or started_in
        if request.session_id:
            self._by_session[key] = worktree
            if len(self._by_session) > SESSIONS_MAX:
                self._by_session.popitem(last=False)
        return worktree


async def _read_from_task(task_id: str, context: Context) -> TaskWorktree | None:
    """Return the worktree of the task's current attempt, if it has one."""
    try:
        task = await context.commands.task.get(task_id)
        recorded = msgspec.convert(task.metadata.get("worktree"), RecordedWorktree)
    except (NotFound, msgspec.ValidationError):
        return None
    if recorded.epoch != str(task.epoch):
        return None
    shared = (*_folders_around(recorded.path), recorded.checkout, recorded.git_dir)
    return TaskWorktree(
        recorded.path,
        recorded.branch,
        shared,
        recorded.home,
        await _find_repository(task_id, context),
        lasting=recorded.lasting,
        temporary=recorded.temporary,
    )


async def _find_repository(task_id: str, context: Context) -> str:
    """Return the `owner/name` of the task's issue or pull request, or '' if it has neither."""
    page = await context.commands.issue.list(task_ids=[task_id])
    records: Sequence[IssueRecord | PullRequestRecord] = list(page.issues.values())
    if not records:
        records = (await context.commands.pull_request.list(ids=[task_id])).pull_requests
    return "/".join(records[0].repository.split("/")[-2:]) if records else ""


def _infer_from_directory(directory: str, task_id: str) -> TaskWorktree | None:
    """Return the task's worktree if it contains `directory`. The agent that finds a project's check has `scratch`."""
    match = re.match(rf"/.*{re.escape(SUFFIX)}/(scratch|([^/]+-)?{re.escape(task_id)}(-\d+)?)(?=/|$)", directory)
    if not match:
        return None
    path, name = match.group(0, 1)
    return TaskWorktree(path, f"claudebench/{name}", _folders_around(path), is_scratch=name == "scratch")


def _folders_around(worktree: str) -> tuple[str, str]:
    """Return the folder of all worktrees, and the main checkout beside it."""
    folder = dirname(worktree)
    return folder, folder.removesuffix(SUFFIX)
