"""Computes what changed between two revisions from their patches alone, because the server has no repository.

A patch reveals parts of its base: the context and the deleted lines. Both revisions' edits are applied to these parts,
and the results are compared. This is exact if both revisions start from the same version of the file.

If the base has changed, each old edit is first located in the new base by the lines around it. An edit that is not
found is shown as undone. If only some of these lines match, a note names the place. An edit can move unnoticed only
if the base has changed too, and both places have the same context and hunk heading.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from dataclasses import replace
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.model import list_names
from claudebench.work.review.diff.alignment import align
from claudebench.work.review.diff.model import FileStatus, PatchFile, PatchHunk, PatchLine

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

CONTEXT_LINES = 3
CANDIDATES_MAX = 40  # the places that are tried for an edit, on each side of the expected one
LOCATED_LINES_MAX = 12_000  # deleted lines and context, in one diff
WHOLE_PATCH_NOTE = "The revisions cannot be compared line by line, so this is the file's whole patch"


class LineContent(NamedTuple):
    """A line without its position."""

    text: str
    note: str


BaseLines = dict[int, LineContent]
"""The known lines of a patch's base, by number."""


class PatchEdit(NamedTuple):
    """A run of changed lines. It replaces the base's lines from `start` up to, but not including, `end`."""

    start: int
    end: int
    added: list[LineContent]
    result_start: int  # its line number after the patch
    hunk: PatchHunk


def interdiff(old_files: Sequence[PatchFile], new_files: Sequence[PatchFile]) -> list[PatchFile]:
    """Return the diff from an old revision to a new one, without the files that both change in the same way."""
    unmatched = defaultdict(list)
    for old in reversed(old_files):
        unmatched[old.commit_index, old.old_path].append(old)
    files = []
    lines_left = LOCATED_LINES_MAX
    for new in new_files:
        earlier = unmatched[new.commit_index, new.old_path]
        if not earlier:
            files.append(new)
            continue
        old = earlier.pop()
        if not _has_same_base(old, new):
            lines_left -= old.deleted + 2 * CONTEXT_LINES * len(_list_edits(old))
        if file := _compare_files(old, new, may_locate=lines_left >= 0):
            files.append(file)
    is_cut = any(new.is_cut for new in new_files)
    for earlier in reversed(unmatched.values()):
        files += [_describe_missing(old, is_cut=is_cut) for old in earlier]
    return sorted(files, key=lambda file: file.commit_index)


def _has_same_base(old: PatchFile, new: PatchFile) -> bool:
    if not old.old_blob or not new.old_blob:  # a patch that only renames has no blob id, and fits any base
        return True
    return old.old_blob == new.old_blob


def _describe_missing(old: PatchFile, *, is_cut: bool) -> PatchFile:
    """Return the difference for a file that only the old revision's diff has."""
    file = PatchFile(path=old.old_path, old_path=old.old_path, commit_index=old.commit_index)
    if is_cut:
        return replace(file, notes=["The new diff is cut, and may lack this file"], is_cut=True)
    if old.status == "added":
        file.status = "deleted"
    hunks = _compare_edits(_read_base(old), _list_edits(old), [])
    notes = ["No longer part of the change"]
    return replace(file, old_path=old.path, status=_status(old, file), notes=notes, hunks=hunks, is_cut=old.is_cut)


def _compare_files(old: PatchFile, new: PatchFile, *, may_locate: bool) -> PatchFile | None:
    notes = []
    if old.notes != new.notes:
        notes = [*new.notes, *(f"Earlier revision: {note}" for note in old.notes)]
    file = replace(new, old_path=old.path, status=_status(old, new), notes=notes, hunks=[], old_blob=old.blob)
    is_comparable = old.has_all_lines and new.has_all_lines
    if is_comparable and _has_same_base(old, new):
        file.hunks = _compare_edits(_read_base(old) | _read_base(new), _list_edits(old), _list_edits(new))
    elif is_comparable and may_locate:
        _compare_across_bases(old, new, file)
    elif old.is_cut or not new.blob or new.blob != old.blob or not _has_same_base(old, new):
        file.hunks = new.hunks
        file.notes.append("The binary file has changed" if new.is_binary else WHOLE_PATCH_NOTE)
    return file if file.hunks or file.notes or file.status != "modified" else None


def _status(old: PatchFile, new: PatchFile) -> FileStatus:
    if (old.status == "deleted") != (new.status == "deleted"):
        return "deleted" if new.status == "deleted" else "added"
    return "modified" if old.path == new.path else "renamed"


def _read_base(file: PatchFile) -> BaseLines:
    lines = (line for hunk in file.hunks for line in hunk.lines)
    return {line.old_number: LineContent(line.text, line.note) for line in lines if line.old_number is not None}


def _list_edits(file: PatchFile) -> list[PatchEdit]:
    edits = []
    for hunk in file.hunks:
        start = hunk.old_start
        result_start = hunk.new_start
        for is_context, run in groupby(hunk.lines, lambda line: line.kind == "same"):
            lines = list(run)
            end = start + sum(line.kind != "added" for line in lines)
            result = [LineContent(line.text, line.note) for line in lines if line.kind != "deleted"]
            if not is_context:
                edits.append(PatchEdit(start, end, result, result_start, hunk))
            start = end
            result_start += len(result)
    return edits


def _compare_across_bases(old: PatchFile, new: PatchFile, result: PatchFile) -> None:
    """Add the hunks and notes for two patches with different bases to `result`."""
    old_base = _read_base(old)
    new_base = _read_base(new)
    new_edits = _list_edits(new)
    new_edit_at = {number: edit for edit in new_edits for number in range(edit.start, edit.end + 1)}
    places = sorted(new_edit_at)
    located: list[PatchEdit] = []
    doubtful_lines = []
    offset = 0  # how far the base's lines have moved
    for edit in _list_edits(old):
        expected = edit.start + offset
        index = bisect_left(places, expected)
        first_free = bisect_left(places, located[-1].end + 1) if located else 0
        nearby = places[max(first_free, index - CANDIDATES_MAX) : index + CANDIDATES_MAX]
        ranking = [(_count_context(edit, old_base, place, new_base), -abs(place - expected), place) for place in nearby]
        matching_lines, _, place = max(ranking, default=(0, 0, 0))
        if not matching_lines:
            growth = _growth_after(new_edit_at[places[index - 1]]) if index else 0
            result.hunks.append(_undo(edit, old_base, new_start=expected + growth))
            continue
        offset = place - edit.start
        located.append(edit._replace(start=place, end=edit.end + offset))
        new_edit = new_edit_at[place]
        if matching_lines < 2 * CONTEXT_LINES or edit.hunk.heading != new_edit.hunk.heading:
            doubtful_lines.append(f"line {new_edit.result_start}")
    result.hunks += _compare_edits(new_base, located, new_edits)
    result.hunks.sort(key=lambda hunk: hunk.new_start)
    if doubtful_lines:
        result.notes.append(f"Other code now surrounds the edit at {list_names(doubtful_lines)}; see the whole diff")


def _growth_after(edit: PatchEdit) -> int:
    """Return how many lines longer the patch has made the file, up to the end of this edit."""
    return edit.result_start + len(edit.added) - edit.end


def _count_context(edit: PatchEdit, old_base: BaseLines, place: int, new_base: BaseLines) -> int:
    """Return how many lines around an edit match at a place in the new base; 0 if the edit does not fit there."""

    def matches(number: int) -> bool:
        return old_base.get(number) == new_base.get(number - edit.start + place)

    if not all(map(matches, range(edit.start, edit.end))):
        return 0
    before = [matches(edit.start - 1 - distance) for distance in range(CONTEXT_LINES)]
    after = [matches(edit.end + distance) for distance in range(CONTEXT_LINES)]
    fits = all(before) or all(after) or (before[0] and after[0])
    return sum(before + after) if fits else 0


def _undo(edit: PatchEdit, base: BaseLines, new_start: int) -> PatchHunk:
    """Return a hunk that reverses an edit. `new_start` is an estimate, because the new patch lacks the place."""
    restored = [base[number] for number in range(edit.start, edit.end)]
    new_start = max(new_start, 1)
    lines = _compare_lines(edit.added, restored, edit.result_start, new_start)
    return PatchHunk(edit.result_start, new_start, edit.hunk.heading, lines)


def _compare_edits(base: BaseLines, old_edits: list[PatchEdit], new_edits: list[PatchEdit]) -> list[PatchHunk]:
    """Apply two lists of edits to the same base, and return the hunks between the results."""
    old_result = _apply(base, old_edits)
    new_result = _apply(base, new_edits)
    headings = {edit.hunk.old_start: edit.hunk.heading for edit in new_edits}
    hunks: list[PatchHunk] = []
    old_growth = 0
    new_growth = 0
    for numbers in _consecutive_runs(old_result.keys() | new_result.keys()):
        old = [line for number in numbers for line in old_result.get(number, [])]
        new = [line for number in numbers for line in new_result.get(number, [])]
        region = PatchHunk(numbers[0] + old_growth, numbers[0] + new_growth, headings.get(numbers[0], ""))
        region.lines = _compare_lines(old, new, region.old_start, region.new_start)
        hunks += _trim_context(region)
        old_growth += len(old) - len(numbers)
        new_growth += len(new) - len(numbers)
    return hunks


def _apply(base: BaseLines, edits: list[PatchEdit]) -> dict[int, list[LineContent]]:
    """Return the lines that take the place of each line of the base."""
    result = {number: [line] for number, line in base.items()}
    for edit in edits:
        for number in range(edit.start, edit.end):
            result[number] = []
        result[edit.start] = edit.added + result.get(edit.start, [])
    return result


def _consecutive_runs(numbers: Iterable[int]) -> list[list[int]]:
    runs: list[list[int]] = []
    for number in sorted(numbers):
        if not runs or runs[-1][-1] != number - 1:
            runs.append([])
        runs[-1].append(number)
    return runs


def _compare_lines(old: list[LineContent], new: list[LineContent], old_start: int, new_start: int) -> list[PatchLine]:
    lines = []
    old_next = 0
    new_next = 0
    for old_match, new_match in [*align(old, new), (len(old), len(new))]:
        lines += [PatchLine("deleted", old_start + index, None, *old[index]) for index in range(old_next, old_match)]
        lines += [PatchLine("added", None, new_start + index, *new[index]) for index in range(new_next, new_match)]
        if new_match < len(new):
            lines.append(PatchLine("same", old_start + old_match, new_start + new_match, *new[new_match]))
        old_next = old_match + 1
        new_next = new_match + 1
    return lines


def _trim_context(region: PatchHunk) -> Iterator[PatchHunk]:
    """Split a hunk into hunks with the usual amount of context."""
    shown: set[int] = set()
    for index, line in enumerate(region.lines):
        if line.kind != "same":
            shown.update(range(max(index - CONTEXT_LINES, 0), index + CONTEXT_LINES + 1))
    for indexes in _consecutive_runs(shown):
        lines = region.lines[indexes[0] : indexes[-1] + 1]
        heading = region.heading if indexes[0] == 0 else ""  # further down, another function may have begun
        first = lines[0]
        yield PatchHunk(first.old_number or region.old_start, first.new_number or region.new_start, heading, lines)
