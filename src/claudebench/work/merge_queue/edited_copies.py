"""Recognises a patch that was edited in review, for example by a spelling fix or a formatter. This is a heuristic.

A target patch has a copy of ours if it adds nearly all the lines that ours adds, and removes nearly all that ours
removes. Both are required, because an ordinary conflict removes the same lines too. Each target line counts for only
one of our patches, so a merged change does not make a similar one look merged.
"""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass
from os.path import commonprefix
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.commit_log import creates_file

if TYPE_CHECKING:
    from claudebench.work.git.commit_log import Patch

SHARE_MIN = 0.9  # "nearly all", as a share of the characters
INEXACT_LENGTH_MIN = 4  # a shorter line must match exactly
WORD = re.compile(r"[^\W\d_]{3,}")  # a shorter word with another letter is another word
COMPARISONS_MAX = 3_000_000  # of two lines; the search ends there
LINE_LENGTH = 100  # a longer line counts as several comparisons
TOKEN = re.compile(r"""\w+|[^\w\s'"`,;(){}\\]""")  # without the characters that formatters add and remove


class FileLine(NamedTuple):
    """A line of a file, as tokens with one space between them."""

    file: str
    text: str


@dataclass(slots=True)
class NormalisedPatch:
    """A patch without its formatting.

    Args:
        added: the new lines. Lines that were only moved or indented are neither here nor in `removed`.
        new_lines: each file's `+` lines in order; `old_lines` has its `-` lines.
        created: the files that it creates.
    """

    added: Counter[FileLine]
    removed: Counter[FileLine]
    new_lines: dict[str, list[str]]
    old_lines: dict[str, list[str]]
    created: set[str]


def find_edited_copies(series: list[Patch], target_patches: list[Patch]) -> set[int]:
    """Return the indexes of the patches in `series` of which a target patch has a copy, edited or not."""
    search = CopySearch([_normalise(patch) for patch in series])
    return {index for patch in target_patches if patch for index in search.find_in(_normalise(patch))}


class CopySearch:
    """A search for copies of a series' patches, with a limit on its total work."""

    def __init__(self, series: list[NormalisedPatch]) -> None:
        self._series = series
        self._series_lines = {line for patch in series for line in patch.added}
        self._cleanups = {
            index: set(patch.removed)
            for index, patch in enumerate(series)
            if patch.removed and not patch.added and self._series_lines.issuperset(patch.removed)
        }
        self._comparisons = 0

    def find_in(self, theirs: NormalisedPatch) -> set[int]:
        """Return the indexes of the patches of which `theirs` has a copy."""
        # A squash has no trace of a patch that only deletes lines of earlier patches, nor of those lines.
        cleanups = {index: lines for index, lines in self._cleanups.items() if lines.isdisjoint(theirs.added)}
        deleted = {line for lines in cleanups.values() for line in lines}
        found = self._assign_lines(theirs, deleted)
        copied_lines = {line for index in found for line in self._series[index].added}
        return found | {index for index, lines in cleanups.items() if lines <= copied_lines}

    def _assign_lines(self, theirs: NormalisedPatch, deleted: set[FileLine]) -> set[int]:
        """Give their lines to our patches, the best match first, and return the indexes of those that get enough."""
        shares = {
            index: self._match(ours, theirs, used=Counter(), rewritten=deleted)[0]
            for index, ours in enumerate(self._series)
            if not ours.added or not deleted.issuperset(ours.added)
        }
        best_first = sorted((index for index in shares if shares[index] >= SHARE_MIN), key=lambda index: -shares[index])
        if not best_first:
            return set()

        found = set()
        used: Counter[FileLine] = Counter()
        # A squash lacks the lines that its later commits rewrote. So the other patches get a second try, newest first.
        rewritten = set(deleted)
        for index in [*best_first, *reversed(range(max(best_first)))]:
            if index in found or index not in shares:
                continue
            ours = self._series[index]
            share, lines = self._match(ours, theirs, used, rewritten)
            if share >= SHARE_MIN:
                found.add(index)
                used.update(lines)
                rewritten.update(ours.removed - theirs.removed)
        return found

    def _match(
        self, ours: NormalisedPatch, theirs: NormalisedPatch, used: Counter[FileLine], rewritten: set[FileLine]
    ) -> tuple[float, Counter[FileLine]]:
        """Return the share of our patch that theirs has, and the lines that this uses up."""
        lines: Counter[FileLine] = Counter()
        if self._comparisons > COMPARISONS_MAX or ours.new_lines.keys().isdisjoint(theirs.new_lines):
            return 0, lines
        self._comparisons += len(ours.added) + len(ours.removed)
        # A file that both create counts as a copy, whatever the reviewer has made of its content.
        if theirs.created.issuperset(ours.new_lines) and ours.created.issuperset(ours.new_lines):
            return 1, lines

        # The target cannot remove a line that only the series had.
        removed = Counter({line: count for line, count in ours.removed.items() if line not in self._series_lines})
        if _size(removed & theirs.removed) < SHARE_MIN * _size(removed):
            return 0, lines
        if not ours.added:
            # Editing a line also removes it, but puts another in its place.
            replacements = sum(len(text) for file in ours.new_lines for text in theirs.new_lines.get(file, []))
            return float(replacements < (1 - SHARE_MIN) * _size(removed)), lines

        added = Counter({line: count for line, count in ours.added.items() if line not in rewritten})
        if not added:
            return 1, lines
        size = _size(added)
        missing = 0
        for line, count in added.items():
            copy, available = self._find_line(line, ours, theirs)
            matched = max(0, min(count, available - used[copy] - lines[copy]))
            lines[copy] += matched
            missing += (count - matched) * len(line.text)
            if missing > (1 - SHARE_MIN) * size:
                break
        return 1 - missing / size, lines

    def _find_line(self, line: FileLine, ours: NormalisedPatch, theirs: NormalisedPatch) -> tuple[FileLine, int]:
        """Return their version of a line that we add, and how often they add it."""
        if line in theirs.added or line.file not in theirs.new_lines or self._comparisons > COMPARISONS_MAX:
            return line, theirs.added[line]
        new_lines = theirs.new_lines[line.file]
        old_lines = theirs.old_lines[line.file]
        self._comparisons += sum(1 + len(text) // LINE_LENGTH for text in (*new_lines, *old_lines))
        if len(line.text) < INEXACT_LENGTH_MIN:
            return line, 0

        gained = _count_rewrapped(line.text, new_lines) - _count_rewrapped(line.text, old_lines)
        if gained > 0:
            return line, gained
        for text in new_lines:
            if _is_spelling_fix(line.text, text) and FileLine(line.file, text) not in self._series_lines:
                # If their line is as close to the line that we replace, it is their own edit of that line.
                self._comparisons += len(ours.old_lines[line.file])
                if any(_is_spelling_fix(old, text) for old in ours.old_lines[line.file]):
                    break
                copy = FileLine(line.file, text)
                return copy, theirs.added[copy]
        return line, 0


def _normalise(patch: Patch) -> NormalisedPatch:
    new_lines = {file: _normalise_lines(lines, "+") for file, lines in patch.items()}
    old_lines = {file: _normalise_lines(lines, "-") for file, lines in patch.items()}
    added = Counter(FileLine(file, text) for file in patch for text in new_lines[file])
    removed = Counter(FileLine(file, text) for file in patch for text in old_lines[file])
    created = {file for file, lines in patch.items() if creates_file(lines)}
    return NormalisedPatch(added - removed, removed - added, new_lines, old_lines, created)


def _normalise_lines(lines: list[str], sign: str) -> list[str]:
    texts = (" ".join(TOKEN.findall(line[1:])) for line in lines if line.startswith(sign))
    return [text for text in texts if text]


def _size(lines: Counter[FileLine]) -> int:
    return sum(len(line.text) * count for line, count in lines.items())


def _count_rewrapped(text: str, lines: list[str]) -> int:
    """Return how often a text occurs in lines, wherever they break."""
    return f" {' '.join(lines)} ".count(f" {text} ")


def _is_spelling_fix(old: str, new: str) -> bool:
    """Return whether two lines differ only in one letter of a word, in the order of two, or in a full stop."""
    if old.removesuffix(" .") == new.removesuffix(" ."):
        return True
    if abs(len(old) - len(new)) > 1:
        return False
    start = len(commonprefix([old, new]))  # noqa: RUF071 - not paths
    end = len(commonprefix([old[start:][::-1], new[start:][::-1]]))  # noqa: RUF071 - not paths
    before = old[start : len(old) - end].strip()
    after = new[start : len(new) - end].strip()
    is_swap = len(before) == len("ab") and before == after[::-1]
    is_small = is_swap or max(len(before), len(after)) <= 1
    if not is_small or not all(map(str.isalpha, before + after)):
        return False
    return any(word.start() <= start <= word.end() for line in (old, new) for word in WORD.finditer(line))
