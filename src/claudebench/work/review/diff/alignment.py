"""Finds what two sequences have in common. `difflib` can take minutes for a few thousand hostile lines."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Hashable, Sequence

ITEMS_MAX = 10_000  # the table then takes 13 MB


def align(old: Sequence[Hashable], new: Sequence[Hashable]) -> list[tuple[int, int]]:
    """Return the indexes of equal items, ascending on both sides. Huge sequences match only at their ends."""
    shorter = min(len(old), len(new))
    prefix = 0
    while prefix < shorter and old[prefix] == new[prefix]:
        prefix += 1
    suffix = 0
    while prefix + suffix < shorter and old[-1 - suffix] == new[-1 - suffix]:
        suffix += 1
    old_end = len(old) - suffix
    new_end = len(new) - suffix
    middle = _longest_common_subsequence(old[prefix:old_end], new[prefix:new_end])
    return [
        *((index, index) for index in range(prefix)),
        *((prefix + old_index, prefix + new_index) for old_index, new_index in middle),
        *((old_end + index, new_end + index) for index in range(suffix)),
    ]


def _longest_common_subsequence(old: Sequence[Hashable], new: Sequence[Hashable]) -> list[tuple[int, int]]:
    """Fill the textbook table of subsequence lengths, with each row as the bits of one integer (Hyyrö, 2004)."""
    if max(len(old), len(new)) > ITEMS_MAX:
        return []
    occurrences: dict[Hashable, int] = defaultdict(int)
    for index, item in enumerate(new):
        occurrences[item] |= 1 << index
    # In row i, bit j is clear if `new[j]` lengthens the subsequence that `old[:i]` and `new[:j]` share.
    all_bits = (1 << len(new)) - 1
    rows = [all_bits]
    for item in old:
        matches = rows[-1] & occurrences[item]
        rows.append(((rows[-1] + matches) | (rows[-1] - matches)) & all_bits)

    pairs = []
    old_index = len(old) - 1
    new_index = len(new) - 1
    while old_index >= 0 and new_index >= 0:
        if old[old_index] == new[new_index]:
            pairs.append((old_index, new_index))
            old_index -= 1
            new_index -= 1
        elif rows[old_index + 1] & (1 << new_index):
            new_index -= 1
        else:
            old_index -= 1
    return pairs[::-1]
