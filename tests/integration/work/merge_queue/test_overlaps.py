"""Which earlier changes a change cannot do without, by their lines."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from tests.integration.work.merge_queue.landing_shop import LINES, edited

from claudebench.work.git.merging.three_way import cherry_pick
from claudebench.work.merge_queue.history import read_commits
from claudebench.work.merge_queue.overlaps import find_overlaps

if TYPE_CHECKING:
    from tests.integration.work.merge_queue.landing_shop import Shop


async def test_each_landing_records_its_overlaps(shop: Shop) -> None:
    """Adjacent lines and a new file count. Distant lines and a changelog do not, and a merge ends an overlap."""
    await shop.land("t-1", edited(l5="one") | {"new file": LINES, "CHANGELOG.md": "- one\n"})
    await shop.land("t-2", edited(l5="one", l15="two") | {"CHANGELOG.md": "- one\n- two\n"})
    await shop.land("t-3", edited(l5="one", l6="three", l15="two"))
    await shop.land("t-4", {"new file": f"{LINES}four\n"})
    names = ("t-1", "t-2", "t-3", "t-4")
    assert [(await shop.change(name)).overlaps for name in names] == [[], [], ["t-1"], ["t-1"]]
    await shop.merge("t-1")
    assert (await shop.change("t-3")).overlaps == []


async def test_overlaps_are_what_git_cannot_replay(shop: Shop) -> None:
    """After random edits of one file, a commit applies without another exactly if it does not overlap that one."""
    git = shop.repository.git
    random = Random(1)
    for round_number in range(25):
        lines = LINES.splitlines(keepends=True)
        ids = [shop.git("rev-parse", "main")]
        for number in range(3):
            start = random.randrange(len(lines))
            deleted, added = random.choice([(0, 1), (0, 3), (1, 0), (3, 0), (1, 1), (2, 3)])
            lines[start : start + deleted] = [f"edit {number}.{line}\n" for line in range(added)]
            ids.append(shop.commit_on(ids[-1], {"a.txt": "".join(lines)}, f"edit {number}"))
        first, second, third = await read_commits(git, ids[1:])
        overlaps = await find_overlaps(git, [first, second, third])
        without_first = await cherry_pick(git, second.id, first.id, ids[0])
        assert bool(without_first.conflicts) == (first.change_id in overlaps[second.change_id]), round_number
        if not without_first.conflicts:
            last = await cherry_pick(git, third.id, second.id, without_first.tree)
            assert bool(last.conflicts) == (first.change_id in overlaps[third.change_id]), round_number
