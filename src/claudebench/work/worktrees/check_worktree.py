"""Runs the check on a commit, in a worktree in which no agent runs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from claudebench.base.machine.files import erase
from claudebench.base.machine.project import CommandRole
from claudebench.client.records.change import CheckResult
from claudebench.work.git.command import GitError
from claudebench.work.worktrees.build_caches import BuildCaches
from claudebench.work.worktrees.check import CheckAborted, SetupFailed
from claudebench.work.worktrees.check_output import record_check_output
from claudebench.work.worktrees.directory import select_manifests
from claudebench.work.worktrees.tracked_files import RewrittenFiles, TrackedFiles

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from claudebench.work.worktrees.check_progress import CheckProgress
    from claudebench.work.worktrees.directory import ListedFile, WorktreeDirectory

CHECK_CHANGED_FILES = (
    "the check changed {names}, so it did not test the commit. Run it and include its edits in the change, "
    "or choose a --check that changes no tracked file"
)
SETUP_CHANGED_FILES = (
    "the setup changed {names}, so the check would not test the commit. Run it and include its edits in the change, "
    "or choose a --setup that changes no tracked file, such as `npm ci` or `uv sync --locked`"
)


async def check_commit(
    files: WorktreeDirectory,
    commit: str,
    on_output: Callable[[bytes], None],
    progress: CheckProgress,
    abort_on: Collection[asyncio.Future[Any]] = (),
    *,
    start_line: asyncio.Barrier | None = None,
    is_target: bool = False,
) -> CheckResult:
    """Bring a check worktree to a commit, set it up if necessary, and run the check.

    A setup or check that changes a tracked file has failed, except for the `RewrittenFiles`. A check with `is_target`
    updates that list. Checks with the same `start_line` start together, however long their setups take.

    Raises:
        CheckAborted: a future of `abort_on` was done before the check had ended. Only the check's command is aborted:
            the next check needs the setup too, and a cancelled step would leave a thread that changes its files.
    """
    included = await files.list_included()
    digest = await files.setup_digest(commit, included)
    caches = BuildCaches(files)
    is_ready = False
    if files.has_switched_sandbox:  # what a sandbox has built must not run outside it
        await asyncio.to_thread(caches.discard)
    elif files.is_intact:
        with suppress(GitError, OSError):  # nothing that one check has left may stop all later ones
            files.attach()
            listed = await files.list_files("--directory")
            await caches.set_aside([file.path for file in listed if file.is_untracked])
            is_ready = digest == files.record.setup and await _reuse(files, listed, commit)
    if not is_ready:
        await files.delete()  # a setup would leave the packages of another commit installed
        await files.move_to(commit, base=commit)
    tracked = TrackedFiles(files)
    if not is_ready:
        failure = await _set_up(files, tracked, digest, included, progress.begin("setup", on_output))
        if failure:
            return failure
    await asyncio.to_thread(caches.put_back)
    await _wait_at(start_line)

    was_interrupted = files.record.is_interrupted
    files.save(is_interrupted=True)
    result = await _run_unless_aborted(files, progress.begin("check", on_output), abort_on)
    await caches.end_check(result, was_interrupted=was_interrupted)
    return await _judge(files, tracked, result, is_target=is_target)


async def try_setup(files: WorktreeDirectory, commit: str, on_output: Callable[[bytes], None]) -> CheckResult:
    """Run only the setup, on a fresh checkout. It may change tracked files, because no check depends on them."""
    await files.delete()
    await files.move_to(commit, base=commit)
    try:
        await files.set_up("", await files.list_included(), task_files=[], on_output=on_output)
    except SetupFailed as error:
        return error.result
    return CheckResult("unchecked")


async def _judge(
    files: WorktreeDirectory, tracked: TrackedFiles, result: CheckResult | None, *, is_target: bool
) -> CheckResult:
    """Return a check's result in view of the files that it has changed. `result` is None if it was aborted."""
    differences = await tracked.compare()
    changed = [file.path for file in differences if file.is_modified]
    rewritten = RewrittenFiles(files.checkout, files.project)
    if is_target and result:
        # A failed check may have ended before its build. Its rewrites still count, so that a repair can land.
        rewritten.replace({*changed, *rewritten.read()} if result.has_failed else changed)
    unexpected = sorted(set(changed) - rewritten.read())
    has_changed_submodule = any(file.is_submodule for file in differences)
    if unexpected or has_changed_submodule or select_manifests(changed, files.project):
        files.save(setup="")  # it may have installed packages for a lock file that the next commit does not have
    if not result:
        raise CheckAborted
    if result.has_failed:
        return result
    if unexpected:
        return await tracked.fail(result, unexpected, CHECK_CHANGED_FILES)
    await record_check_output(files, [file.path for file in differences if file.is_untracked])
    return result


async def _wait_at(start_line: asyncio.Barrier | None) -> None:
    if start_line:
        with suppress(asyncio.BrokenBarrierError):  # the other check has ended in its setup
            await start_line.wait()


async def _run_unless_aborted(
    files: WorktreeDirectory, on_output: Callable[[bytes], None], abort_on: Collection[asyncio.Future[Any]]
) -> CheckResult | None:
    """Run the check's command. If it is aborted, return None once all its processes have ended."""
    if any(future.done() for future in abort_on):
        return None
    running = asyncio.create_task(files.run(CommandRole.CHECK, on_output))
    try:
        await asyncio.wait([running, *abort_on], return_when=asyncio.FIRST_COMPLETED)
    finally:
        running.cancel()
        # Unlike a plain `await`, this raises only if the caller is cancelled. It passes that on, and still waits.
        await asyncio.gather(running, return_exceptions=True)
    return None if running.cancelled() else running.result()


async def _set_up(
    files: WorktreeDirectory,
    tracked: TrackedFiles,
    digest: str,
    included: list[str],
    on_output: Callable[[bytes], None],
) -> CheckResult | None:
    """Run the setup, and return its failure, if any. `digest` is saved last, and only if later checks may reuse it."""
    try:
        await files.set_up("", included, task_files=[], on_output=on_output)
    except SetupFailed as error:
        return error.result
    if files.project.setup:
        if changed := [file.path for file in await tracked.compare() if file.is_modified]:
            return await tracked.fail(CheckResult("failed", files.project.setup_name), changed, SETUP_CHANGED_FILES)
        if await tracked.has_generated_files():  # their sources are unknown, so any commit can make them stale
            return None
    files.save(setup=digest)
    return None


async def _reuse(files: WorktreeDirectory, listed: list[ListedFile], commit: str) -> bool:
    """Delete the `listed` files of the last check, and move to a commit. Return False if that is not enough."""

    def delete_new_files() -> None:
        paths = [path for file in listed for path in files.walk(file.path)]
        for path in paths:
            if path not in files.record.setup_files:
                erase(files.path / path)

    await asyncio.to_thread(delete_new_files)
    await files.move_to(commit)
    if not all(file.is_untracked or file.is_ordinary for file in listed):  # the last check has changed the index
        return False
    return await asyncio.to_thread(lambda: all(map(files.is_from_setup, files.record.setup_files)))
