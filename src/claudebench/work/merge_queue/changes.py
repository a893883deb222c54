"""Describes a change for review: its files, its diff and its warnings."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.work.merge_queue.diffs import READ_BYTES_MAX, FileDiff, TreeDiff, read_diff
from claudebench.work.merge_queue.generated_files import find_generated
from claudebench.work.merge_queue.risks.search import describe_risks, find_risks
from claudebench.work.model import DIFF_BYTES_MAX, FILES_BYTES_MAX, FOLLOW_UP_HEADING, CodeChange, FileChange, fit

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.machine.project import Project
    from claudebench.work.git import Git

LONG_PATCH_LENGTH = 10_000


async def describe_change(
    git: Git, project: Project, ranges: Sequence[tuple[str, str]], diff_bytes_max: int = DIFF_BYTES_MAX
) -> CodeChange:
    """Return the differences between pairs of commits or trees, one after the other, with a truncated diff."""
    git = replace(git, options=(*git.options, "-c", "core.bigFileThreshold=2m"))  # a larger file counts as binary
    diffs = [await read_diff(git, old, new, max(READ_BYTES_MAX, diff_bytes_max)) for old, new in ranges]
    files = [file for diff in diffs for file in diff.files]
    risks = await find_risks(git, project, diffs)
    risky_paths = {found.path for found in risks}
    generated_paths = await find_generated(git, diffs[0].old, files) - risky_paths if files else set()
    patch = _join_commits(diffs, risky_paths, generated_paths)

    change = CodeChange(diff=fit(patch[:diff_bytes_max], diff_bytes_max), warnings=describe_risks(risks))
    change.is_diff_cut = len(change.diff) < len(patch) or not all(file.is_complete for file in files)
    files_bytes = 0
    for file in _sum_by_file(files, generated_paths):
        change.file_count += 1
        change.added += file.added
        change.deleted += file.deleted
        files_bytes += len(msgspec.json.encode(file)) + len(",")
        if files_bytes < FILES_BYTES_MAX:
            change.files.append(file)
    return change


def _join_commits(diffs: list[TreeDiff], risky_paths: set[str], generated_paths: set[str]) -> str:
    """Join the patches. The end may be cut off, so files with a warning come first, and generated files last."""

    def order(file: FileDiff) -> tuple[bool, bool, bool]:
        return file.path not in risky_paths, file.path in generated_paths, len(file.patch) > LONG_PATCH_LENGTH

    commits = ["\n".join(file.patch for file in sorted(diff.files, key=order) if file.patch) for diff in diffs]
    return f"\n{FOLLOW_UP_HEADING}\n".join(commits)


def _sum_by_file(files: list[FileDiff], generated_paths: set[str]) -> list[FileChange]:
    """Return each file once, even if several commits change it."""
    totals: dict[str, FileChange] = {}
    for file in files:
        earlier = totals.get(file.path) or FileChange(fit(file.path, FILES_BYTES_MAX), added=0, deleted=0)
        totals[file.path] = FileChange(
            earlier.path,
            added=earlier.added + file.added,
            deleted=earlier.deleted + file.deleted,
            is_generated=file.path in generated_paths,
        )
    return list(totals.values())
