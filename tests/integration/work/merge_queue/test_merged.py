"""Which commits of a series the target has, when no trailer names them."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest
from tests.integration.work.merge_queue.commit_graph import CommitGraph, changelog, code
from tests.support.tables import for_each_row

from claudebench.work.git.command import Git
from claudebench.work.merge_queue.history import read_commits
from claudebench.work.merge_queue.merged import find_merged

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.merge_queue.commit_graph import Files

TYPO = "log('recieved the order of a customer who pays by card in our shop', order)"
FIXED = TYPO.replace("recieved", "received")
ROUTE = "@requires_permission\ndef {}(request):\n    validate_the_session(request)\n    return render_page(request)"
COLUMNS = ("case", "series", "target", "expected")


@pytest.fixture
def graph(tmp_path: Path) -> CommitGraph:
    return CommitGraph(tmp_path)


async def verdicts(graph: CommitGraph, ids: list[str], target: str) -> str:
    """Return a letter for each commit: `c` for certain, `p` for probable, `-` for unmerged."""
    merged = await find_merged(graph.git, await read_commits(graph.git, ids), target)
    letters = dict.fromkeys(merged.certain, "c") | dict.fromkeys(merged.probable, "p")
    return "".join(letters.get(commit_id, "-") for commit_id in ids)


@for_each_row(COLUMNS, [
    ("squashed prefix", [code(l3="a"), code(l3="b"), code(l3="c")], [code(l3="b")], "cc-"),
    ("edited later", [code(l3="a"), code(l3="b")], [code(l3="b"), code(l3="z")], "cc"),
    ("rebased", [code(l3="a"), code(l3="b")], [{"x": ""}, code(l3="a"), code(l3="b"), code(l3="z")], "cc"),
    ("picked", [{"a": "a"}, code(l3="b")], [code(l3="b", l9="x"), code(l3="z")], "-c"),
    ("binary and deleted", [{"a": "\0"}, {"code.py": None}], [{"a": "\0", "code.py": None}], "cc"),
    ("moved line", [code(l3="step(4)", l4="step(3)")], [code(l3="step(4)", l4="step(3)")], "c"),
    ("cancels out", [code(l3="a"), code()], [code(l9="x")], "--"),
    ("cancels out later", [{"a": "a"}, code(l3="a"), code()], [{"a": "a"}], "c--"),
    ("undone after the squash", [code(l3="a"), {"b": "b"}, code()], [code(l3="a") | {"b": "b"}], "cc-"),
    ("restored", [code(l3="a"), code() | {"b": "b"}, code(l3="a")], [code(l3="a")], "c--"),
    ("spelling", [code(l3=TYPO)], [code(l3=FIXED)], "p"),
    ("spelling, edited later", [code(l3=TYPO)], [code(l3=FIXED), code(l3="z")], "p"),
    ("changelog", [code(l3=TYPO) | changelog("Add colour")], [code(l3=TYPO) | changelog("Add color")], "p"),
    ("rewritten", [code(l3="draft()"), code(l3=TYPO), {"a": "a"}], [code(l3=FIXED) | {"a": "a"}], "ppc"),
    ("draft deleted", [code(l3=TYPO), {"a": "kept\n", "b": "draft\n"}, {"b": None, "c": "new\n"}],
     [code(l3=FIXED) | {"a": "kept\n", "c": "new\n"}], "ppc"),
    ("formatter", [code(l3=FIXED)], [code(l3=FIXED.replace("'", '"').replace(" ", "\n"))], "p"),
    ("same new file", [{"first": "draft\n"}], [{"first": "better\n"}], "-"),
    ("conflict", [code(l3=TYPO)], [code(l3="log('sent the bill', order)")], "-"),
    ("another number", [code(l3="timeout_seconds = 20")], [code(l3="timeout_seconds = 30")], "-"),
    ("another operator", [code(l3="return price + tax")], [code(l3="return price - tax")], "-"),
    ("another name", [code(l3="import module_a")], [code(l3="import module_b")], "-"),
    ("deleted or edited", [code(l3="")], [code(l3="other(3)")], "-"),
    ("same line elsewhere", [code(l3=f"step(3)\n{TYPO}")], [code(l9=f"step(9)\n{TYPO}")], "-"),
    ("sibling", [code(l3=ROUTE.format("cart")), code(l3=f"{ROUTE}\n{ROUTE}".format("cart", "bill"))],
     [code(l3=ROUTE.format("cart"))], "c-"),
    ("user's own sibling", [code(l3=ROUTE.format("cart"))], [code(l3=ROUTE.format("bill"))], "-"),
    ("sibling entry", [changelog("Add toHex"), changelog("Add toHex", "Add toHez")], [changelog("Add toHex")], "c-"),
])  # fmt: skip
async def test_verdicts(graph: CommitGraph, case: str, series: list[Files], target: list[Files], expected: str) -> None:
    """Exact copies are certain, edited copies are probable, and conflicts and similar changes are neither."""
    assert await verdicts(graph, graph.chain(series, "ours"), graph.chain(target, "theirs")[-1]) == expected, case


async def test_ancestors_and_gaps(graph: CommitGraph) -> None:
    """An ancestor is merged, and a prefix does not include the commits in its gaps."""
    first, second, _, fourth = graph.chain([{"a": "a"}, code(l3="a"), {"b": "b"}, code(l3="b")], "ours")
    assert await verdicts(graph, [first, second], first) == "c-"
    assert await verdicts(graph, [first, second, fourth], graph.commit(first, code(l3="b"))) == "ccc"


async def test_rebased_target(graph: CommitGraph) -> None:
    """A deletion is not merged just because a rewritten target once lacked the file."""
    *_, deletion = graph.chain([code(l3="a"), {"a": "a"}, {"a": None}], "ours")
    assert await verdicts(graph, [deletion], graph.chain([code(l3="a"), {"a": "a"}], "reworded")[-1]) == "-"


async def test_processes(graph: CommitGraph) -> None:
    """Neither unrelated commits nor a squash cost a process for each commit of the series."""
    files = {f"file{number}": f"{number}\n" for number in range(30)}
    commits = await read_commits(graph.git, graph.chain([{name: text} for name, text in files.items()], "ours"))
    unrelated = graph.commit(graph.root, code(l3="a"))
    for target, processes_max in [(graph.root, 0), (unrelated, 4), (graph.commit(unrelated, files), 14)]:
        with patch.object(Git, "run", autospec=True, side_effect=Git.run) as run:
            await find_merged(graph.git, commits, target)
        assert run.call_count <= processes_max
