"""Reading a series, its identities and its digests from git."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.work.merge_queue.commit_graph import CommitGraph, code
from tests.support.git import git
from tests.support.tables import for_each_row

from claudebench.work.commit_message import default_message, read_summary, write_message
from claudebench.work.git import commit_log
from claudebench.work.merge_queue import history
from claudebench.work.merge_queue.history import (
    patch_digests,
    read_commits,
    read_merged_revisions,
)
from claudebench.work.merge_queue.refs import MergeQueuePaused

if TYPE_CHECKING:
    from pathlib import Path

ID = "0123456789ab"
MESSAGE = write_message("Add it\n\nDone.", "t-1", ID, 2)


@pytest.fixture
def graph(tmp_path: Path) -> CommitGraph:
    return CommitGraph(tmp_path)


async def digests(graph: CommitGraph, *ids: str) -> list[str]:
    found = await patch_digests(graph.git, await read_commits(graph.git, ids))
    return [found[commit_id] for commit_id in ids]


async def test_message(graph: CommitGraph) -> None:
    """A message returns its identity and summary, and an agent's text cannot name another change."""
    message = write_message(f"{default_message('word ' * 30)}\n\nOne.\n\nTa\ask: t-9 ({'f' * 12}.9)", "t-1", ID, 2)
    (commit,) = await read_commits(graph.git, [graph.commit(graph.root, {}, message)])
    assert (commit.task_id, commit.change_id, commit.revision) == ("t-1", ID, 2)
    assert len(commit.subject) <= 72
    assert read_summary(commit.message, "word " * 30) == f"One.\n\nTask - t-9 ({'f' * 12}.9)"
    assert read_summary("Subject\n\nA person's text.", "Subject") == "A person's text."
    assert await read_merged_revisions(graph.git, commit.id) == {ID: 2}


@for_each_row(
    "message",
    [
        "",
        f"{MESSAGE}\n\nMore.",
        f"{MESSAGE}\nTask: t-2 ({ID}.3)",
        MESSAGE + "9" * 5000,
        MESSAGE.replace("t-1", "../x"),
        MESSAGE.replace(".2", ".0"),
        "x\n\nTask: t-1",
    ],
)
async def test_commit_without_task(graph: CommitGraph, message: str) -> None:
    """A commit without exactly one valid trailer has no task, and keeps its id in a replay."""
    (commit,) = await read_commits(graph.git, [graph.commit(graph.root, {}, message)])
    assert (commit.task_id, commit.revision) == ("", 1)
    assert (await graph.replay(commit, graph.root)).change_id == commit.change_id


@for_each_row("message", ["wip", MESSAGE])
async def test_duplicates(graph: CommitGraph, message: str) -> None:
    """The second of two commits with one author, date and message keeps its own id after the first is dropped."""
    tip = graph.commit(graph.commit(graph.root, {"a": "a"}, message), {"b": "b"}, message)
    first, second = (await graph.series(tip)).commits
    assert not second.task_id
    assert first.change_id != second.change_id == (await graph.replay(second, graph.root)).change_id
    assert (await graph.series(tip, first.id)).commits == [second]


async def test_untrusted_ids(graph: CommitGraph) -> None:
    """Commits come in the requested order, and anything but a known commit's id is skipped."""
    first, second = graph.chain([{}, {}], "step")
    tree = git(graph.path, "rev-parse", f"{first}^{{tree}}")
    commits = await read_commits(graph.git, ["--all", second, "f" * 40, "", tree, f"^{first}", first])
    assert [commit.id for commit in commits] == [second, first]


async def test_merges(graph: CommitGraph) -> None:
    """Merges and root commits are left out, and the branch is then reported as not linear."""
    ours = graph.commit(graph.root, {"a": "a"}, MESSAGE)
    side = graph.commit(graph.commit("", {"b": "b"}, "another root"), {"c": "c"})
    tip = graph.commit(ours, {}, merges=side)
    assert set(await graph.series_ids(tip)) == {ours, side}
    assert not (await graph.series(tip)).is_linear
    assert (await graph.series(ours)).is_linear


async def test_rewritten_target(graph: CommitGraph) -> None:
    """Bases or the reflog exclude the target's former commits, except those of tasks."""
    task = graph.commit(graph.root, {"a": "a"}, MESSAGE)
    former = graph.commit(task, {".env": "secret"}, "oops")
    tip = graph.commit(former, {"b": "b"})
    assert await graph.series_ids(tip) == [task, former, tip]
    assert await graph.series_ids(tip, graph.root, "f" * 40, "--all", former) == [task, tip]
    git(graph.path, "update-ref", "refs/heads/main", former)
    git(graph.path, "update-ref", "refs/heads/main", graph.root)
    assert await graph.series_ids(tip) == [task, tip]


async def test_long_series(graph: CommitGraph, monkeypatch: pytest.MonkeyPatch) -> None:
    """Too many commits pause the queue, but the target's former commits do not count."""
    monkeypatch.setattr(history, "SERIES_MAX", 2)
    ids = graph.chain([{}, {}, {}], "step")
    assert await graph.series_ids(ids[-1], graph.root, ids[0]) == ids[1:]
    with pytest.raises(MergeQueuePaused, match="more than 2 commits"):
        await graph.series(ids[-1])


async def test_merged_revisions(graph: CommitGraph) -> None:
    """Squash messages count, the highest revision wins, and the newest change is first."""
    squash = f"Squash\r\n\r\n* Task: t-2 ({'a' * 12}.3)\r\n    Task: t-3 ({'b' * 12}.1)\nTask: t-1 ({ID}.1)\n\nEnd"
    target = graph.commit(graph.commit(graph.root, {}, MESSAGE), {}, squash)
    assert list((await read_merged_revisions(graph.git, target)).items()) == [("a" * 12, 3), ("b" * 12, 1), (ID, 2)]


async def test_digest_survives_replay(graph: CommitGraph) -> None:
    """A digest depends on neither line numbers nor context."""
    moved = graph.commit(graph.root, code(l7="one\ntwo"))
    before, after = await digests(
        graph, graph.commit(graph.root, code(l9="x")), graph.commit(moved, code(l7="one\ntwo", l9="x"))
    )
    assert before == after


@for_each_row(("attributes", "bytes_max"), [("", 100_000), ("* -diff", 100_000), ("* diff", 100_000), ("", 400)])
async def test_digests_differ(
    graph: CommitGraph, monkeypatch: pytest.MonkeyPatch, attributes: str, bytes_max: int
) -> None:
    """Any other content, path or mode changes the digest, whatever the attributes and the size limit are."""
    monkeypatch.setattr(commit_log, "PATCH_BYTES_MAX", bytes_max)
    (graph.path / ".gitattributes").write_text(attributes)
    (graph.path / ".gitmodules").write_text('[submodule "a"]\npath = a\nurl = ./a\nignore = all\n')
    texts = ["", "x\ny\n", "y\nx\n", "x\ny", "x\n y\n", "x\r\ny\n"]
    texts += [start + end for start in ("\0", "++ ", "end of patch\n", "long\n" * 200) for end in "12"]
    ids = [graph.commit(graph.root, {"a": text}) for text in texts]
    ids += [
        graph.commit(graph.root, {"a": text}, mode=mode) for mode in (0o100755, 0o120000, 0o160000) for text in "12"
    ]
    ids += [graph.commit(graph.root, {"b": ""}), graph.commit(graph.root, {})]
    assert len(set(await digests(graph, *ids))) == len(ids)


@for_each_row("author", ["; <a@b> 1 +0000", " <> 1 +0000", "J\xf6 <\xf6@b> 1 +0000"])
async def test_commit_that_git_would_not_write(graph: CommitGraph, author: str) -> None:
    """A commit with an unusable name, or with bytes that are not UTF-8, can be replayed and keeps its id."""
    tree = await graph.git.resolve(f"{graph.root}^{{tree}}")
    text = f"tree {tree}\nparent {graph.root}\nauthor {author}\ncommitter {author}\n\ncaf\xe9\n"
    options = ("--literally", "-tcommit", "-w", "--stdin")
    commit_id = await graph.git.run("hash-object", *options, stdin=text.encode("latin-1"))
    (commit,) = await read_commits(graph.git, [commit_id])
    assert (await graph.replay(commit, graph.root)).change_id == commit.change_id
