"""Verifies a run's forge before any setup, check or agent starts."""

from __future__ import annotations

import asyncio
import os
import re
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.base.machine.project import Project, describe_missing_target, load
from claudebench.base.timeouts import Timeouts
from claudebench.errors import SettingsError
from claudebench.work.forge.api.discovery import open_forge
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.pulls.branches import find_remote
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.refs import NETWORK_S, NO_PROMPTS, OUTAGE, LandingRefs, MergeQueuePaused
from claudebench.work.progress import ignore_progress
from claudebench.work.runner.project.choice import RemoteTarget

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.forge.api.model import Forge, ForgeRepository
    from claudebench.work.git.command import Git
    from claudebench.work.worktrees.checkout import Checkout

UNUSED_NUMBER = 2**31 - 1  # no issue or pull request has it


class ForgeOptions(NamedTuple):
    """The options `--issues`, `--pull-requests`, `--max-pull-requests`, `--remote` and `--target`."""

    label: str | None
    opens_pull_requests: bool
    open_max: int
    remote: str | None
    target: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgePlan:
    """What a worker does on a forge.

    Args:
        target: the branch for pull requests; None if the worker opens none.
        user_token: the user's personal token for our server. An agent's token cannot write the forge's records.
        poll_s: the time between two passes.
    """

    options: ForgeOptions
    repository: ForgeRepository
    repository_id: int
    remote: str
    target: RemoteTarget | None
    user_token: str = field(repr=False)
    poll_s: float


async def plan_forge(checkout: Checkout, options: ForgeOptions, user_token: str) -> ForgePlan:
    """Find the forge. Raise `SettingsError` if the token, a permission, the label or the right to push is missing."""
    saved = load(checkout.main)
    # On a first run with pull requests, the user's branch plays no part: it may track a fork.
    own_branch = "main" if options.opens_pull_requests else checkout.branch or "main"
    project = saved or Project(target=own_branch)
    if options.remote is not None:
        project = msgspec.structs.replace(project, remote=options.remote)
    if options.target:
        project = msgspec.structs.replace(project, target=options.target)
    try:
        remote = await find_remote(checkout.git, project)
        branch = project.target if saved or options.target else ""
        if options.opens_pull_requests and not branch:
            with suppress(SettingsError):  # it is raised again below, unless the forge has a more exact error
                remote, branch = await _find_first_target(checkout.git, project, remote)
        async with open_forge(checkout.git, remote) as forge:
            repository_id = await forge.check_access()
            if options.label:
                await forge.list_issues(options.label)
            await _require_write_permissions(forge, options)
            target = None
            if options.opens_pull_requests:
                target = await _prepare_target(checkout, remote, branch)
                await forge.find_pull_request(target.branch, target.branch)  # pull requests need their own permission
    except (ForgeError, MergeQueuePaused) as error:
        raise SettingsError(str(error)) from None
    timeouts = msgspec.json.decode(os.environ.get("CLAUDEBENCH_TIMEOUTS") or "{}", type=Timeouts)
    return ForgePlan(
        options=options,
        repository=forge.repository,
        repository_id=repository_id,
        remote=remote,
        target=target,
        user_token=user_token,
        poll_s=timeouts.forge_poll_s,
    )


async def _require_write_permissions(forge: Forge, options: ForgeOptions) -> None:
    """Raise `ForgeError` for a token that can only read. These writes go to nothing that exists."""
    with _raise_only_if_forbidden():
        await forge.create_comment(UNUSED_NUMBER, "test")
    if options.opens_pull_requests:
        with _raise_only_if_forbidden():
            await forge.edit_pull_request(UNUSED_NUMBER, title="test", body="test")


@contextmanager
def _raise_only_if_forbidden() -> Iterator[None]:
    try:
        yield
    except ForgeError as error:
        if error.status == HTTPStatus.FORBIDDEN:
            raise


async def _find_first_target(git: Git, project: Project, likely_remote: str) -> tuple[str, str]:
    """Return a first run's remote and target. The remote is the one that `find_remote` returns from now on."""
    branch = await _read_default_branch(git, likely_remote)
    if not await git.resolve(f"refs/heads/{branch}"):  # it will be created, and track that remote
        return likely_remote, branch
    return await find_remote(git, msgspec.structs.replace(project, target=branch)), branch


async def _prepare_target(checkout: Checkout, remote: str, branch: str) -> RemoteTarget:
    """Fetch a branch, or else the remote's default branch, and verify that git can push."""
    git = checkout.git
    branch = branch or await _read_default_branch(git, remote)
    if not await _list_remote_ref(git, remote, f"refs/heads/{branch}"):
        raise SettingsError(describe_missing_target(f"{remote}/{branch}"))
    refs = LandingRefs(git, checkout.common_dir, Project(target=branch, remote=remote), ignore_progress)
    commit = await refs.fetch_target()
    try:
        await refs.require_push_access(commit)
    except MergeQueuePaused as error:
        raise _cannot_push(remote, error.__context__) from None
    if not await refs.read_local_target():  # review reads the local branch
        await git.run("branch", "--", branch, refs.target_ref)
        # `find_remote` reads this. Git itself does not always set it, for example in a single-branch clone.
        await git.run("config", f"branch.{branch}.remote", remote)
        await git.run("config", f"branch.{branch}.merge", f"refs/heads/{branch}")
    return RemoteTarget(branch, commit)


async def _read_default_branch(git: Git, remote: str) -> str:
    found = re.search(r"^ref: refs/heads/(\S+)\tHEAD$", await _list_remote_ref(git, remote, "HEAD"), re.MULTILINE)
    if not found:
        raise SettingsError(f"{remote} has no default branch yet; push your first commit there.")
    return found[1]


async def _list_remote_ref(git: Git, remote: str, ref: str) -> str:
    try:
        async with asyncio.timeout(NETWORK_S):
            return await git.run("ls-remote", "--symref", "--", remote, ref, env=NO_PROMPTS)
    except (GitError, TimeoutError) as error:
        raise _cannot_push(remote, error) from None


def _cannot_push(remote: str, cause: BaseException | None) -> SettingsError:
    if outage := OUTAGE.search(str(cause)):
        return SettingsError(f"The remote {remote} cannot be reached ({outage[0].lower()}); try again later.")
    return SettingsError(
        f"Git cannot push to {remote} without a prompt ({str(cause) or 'no reply'}); "
        "give it an SSH key or a credential helper for an account with write access."
    )
