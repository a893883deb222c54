"""Landing branches of the old format become a series, without loss."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.work.merge_queue.commit_graph import CommitGraph, code

from claudebench.work.change import change_id_of
from claudebench.work.merge_queue.merged import find_merged

if TYPE_CHECKING:
    from pathlib import Path

CREATED = "2026-12-26T02:00:00.000Z"


@pytest.fixture
def graph(tmp_path: Path) -> CommitGraph:
    return CommitGraph(tmp_path)


def mark(parent: str) -> str:
    return f"{parent[:12]}0badcafe"


def ending(parent: str) -> str:
    return f"Task-Check: passed make test\nTask-Mark: {mark(parent)}\n"


def land(graph: CommitGraph, parent: str, task_id: str, files: dict[str, str]) -> str:
    return graph.commit(parent, files, f"Do it\n\nDone.\n\nTask: {task_id}\nTask-Created: {CREATED}\n{ending(parent)}")


def revert_first(graph: CommitGraph, parent: str) -> str:
    trailers = f"Task-Rejected: t-1\nTask-Created: {CREATED}\nTask-Reverts: {mark(graph.root)}\n{ending(parent)}"
    return graph.commit(parent, code(), f'Revert "Do it"\n\nNo.\n\n{trailers}')


def merge_target(graph: CommitGraph, tip: str, target: str, files: dict[str, str], *settled: str) -> str:
    trailers = "".join(f"Task-Settled: {commit_id}\n" for commit_id in settled) + ending(target)
    return graph.commit(target, files, f"Merge branch 'claudebench/landed'\n\n{trailers}", merges=tip)


async def test_reverted_pair(graph: CommitGraph) -> None:
    """A rejected commit and its revert vanish, and the task's next commit is revision 1 of its change."""
    rejected = land(graph, graph.root, "t-1", code(l3="bad"))
    tip = land(graph, revert_first(graph, rejected), "t-1", code(l3="good"))
    (commit,), is_linear = await graph.series(tip)
    assert (commit.id, commit.task_id, commit.change_id, commit.revision) == (
        tip,
        "t-1",
        change_id_of("t-1", CREATED),
        1,
    )
    assert not is_linear


async def test_settled(graph: CommitGraph) -> None:
    """Settled commits vanish and the others keep their order, also after the target is amended."""
    first = land(graph, graph.root, "t-1", {"a": "a"})
    second = land(graph, first, "t-2", {"b": "b"})
    squash = graph.commit(graph.root, {"a": "a"})
    third = land(graph, merge_target(graph, second, squash, {"b": "b"}, first), "t-3", {"c": "c"})
    assert await graph.series_ids(third, squash) == [second, third]
    assert await graph.series_ids(third, graph.commit(graph.root, {"a": "a"}, "amended")) == [second, third]


async def test_revert_of_merged_work(graph: CommitGraph) -> None:
    """A revert stays as a commit without a task if the target has the work, as an ancestor or as a copy."""
    work = land(graph, graph.root, "t-1", code(l3="bad"))
    squash = graph.commit(graph.root, code(l3="bad"))
    for parent, target in [(work, work), (work, squash), (merge_target(graph, work, squash, {}, work), squash)]:
        revert = revert_first(graph, parent)
        again = land(graph, revert, "t-1", code(l3="bad"))
        commits, _ = await graph.series(again, target)
        assert [(commit.id, commit.task_id) for commit in commits] == [(revert, ""), (again, "t-1")]
        assert await find_merged(graph.git, commits, target) == (set(), set())


async def test_mark_in_squash(graph: CommitGraph) -> None:
    """A commit is merged if the target names its mark, whatever became of its lines."""
    work = land(graph, graph.root, "t-1", {"a": "a"})
    target = graph.commit(graph.root, {"b": "b"}, f"Squashed\n\n    Task-Mark: {mark(graph.root)}\n")
    commits, _ = await graph.series(work, target)
    assert await find_merged(graph.git, commits, target) == ({work}, set())
