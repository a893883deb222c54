"""Describes a change for review: its files, its diff and its warnings."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.client.records.change import CodeChange, FileChange
from claudebench.client.worker.job import to_utf8
from claudebench.work.git.diffs import READ_BYTES_MAX, FileDiff, read_diff
from claudebench.work.merge_queue.generated_files import find_generated
from claudebench.work.merge_queue.risks.rules import LOCK_FILE
from claudebench.work.merge_queue.risks.search import describe_risks, find_risks
from claudebench.work.model import CUT_MARK, DIFF_BYTES_MAX, FILES_BYTES_MAX, FOLLOW_UP_HEADING, fit

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git

LONG_PATCH_LENGTH = 10_000
CUT_PATCH_LENGTH = 20_000  # of the changed lines that remain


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

    def importance(file: FileDiff) -> tuple[bool, bool, bool]:
        return file.path not in risky_paths, file.path in generated_paths, len(file.patch) > LONG_PATCH_LENGTH

    _shorten_patches(sorted(files, key=importance), generated_paths, diff_bytes_max)
    commits = ["\n".join(file.patch for file in sorted(diff.files, key=importance) if file.patch) for diff in diffs]
    patch = f"\n{FOLLOW_UP_HEADING}\n".join(commits)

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


def _shorten_patches(files: list[FileDiff], generated_paths: set[str], bytes_left: int) -> None:
    """Cut or remove the patches that do not fit. Earlier files have priority, whichever commit they are in."""
    for file in files:
        is_bulk = file.path in generated_paths or LOCK_FILE.search(file.path)
        allowance = bytes_left // 2 if is_bulk else bytes_left
        if file.patch and _count_json_bytes(file.patch) > allowance:
            start = _cut_patch(file.patch)
            file.patch = start if _count_json_bytes(start) <= allowance else ""
            file.is_complete = False
        bytes_left -= _count_json_bytes(file.patch)


def _cut_patch(patch: str) -> str:
    """Return a patch's start. It keeps its digest in a rebuild, which can alter blob ids, line numbers and context."""
    lines = []
    length = 0
    for line in patch.split("\n", CUT_PATCH_LENGTH)[:CUT_PATCH_LENGTH]:
        if line.startswith(("+", "-")):
            length += len(line)
        if length > CUT_PATCH_LENGTH:
            break
        if not line.startswith("index "):
            lines.append(line)
    return "\n".join([*lines, CUT_MARK])


def _count_json_bytes(text: str) -> int:
    return len(msgspec.json.encode(to_utf8(text)))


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
            is_new=file.status == "A" or (earlier.is_new and file.status != "D"),
        )
    return list(totals.values())
