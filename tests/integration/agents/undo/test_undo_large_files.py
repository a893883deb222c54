"""Large files are saved without a trace, within the size limit, and never as a torn or partial copy."""

from __future__ import annotations

import math
import os
import subprocess
import sys
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.git import create_repository
from tests.support.undo import Developer, read_tree, run_shell, undo
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo import contents, scanner
from claudebench.agents.undo.large import copier
from claudebench.agents.undo.model import CallStart, UndoLimits, UndoSelection

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator
    from pathlib import Path

    from claudebench.agents.undo.model import CallSnapshot
    from claudebench.testing import RawClient

MB = 2**20
KILLED_WHILE_COPYING = """
import math, os, pathlib, sys
from claudebench.agents.undo import journal, model, requests
folder, shop = sys.argv[1:]
limits = model.UndoLimits(7, 2**30)
opened = journal.Journal(folder, limits)
start = model.CallStart(workspace="w", agent="ada", summary="", directories=(shop,))
for _ in requests.UndoRequests(opened, limits).begin("ada", start, math.inf):
    opened.commit()
    if any(pathlib.Path(folder).glob("large/*.partial")):
        os.kill(os.getpid(), 9)
"""


@pytest.fixture
def snapshots(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalSnapshots]:
    """Snapshots of at most 16 MB, in which a file over 100 kB is large. They copy even where they could clone."""
    monkeypatch.setattr(contents, "COPIED_BYTES_MAX", 100_000)
    monkeypatch.setattr(scanner, "COPIED_BYTES_MAX", 100_000)
    monkeypatch.setattr("claudebench.agents.undo.large.copying._clone", lambda *_: False)
    with closing(LocalSnapshots(tmp_path / "data", limits=UndoLimits(days=7, bytes=16 * MB))) as opened:
        yield opened


def write_random(path: Path, size: int = 2 * MB) -> bytes:
    """Overwrite a file in place, and return its new content."""
    data = os.urandom(size)
    path.write_bytes(data)
    return data


def list_copies(shop: Path) -> list[Path]:
    """Return the finished and unfinished copies, without git's index."""
    return [path for path in shop.parent.glob("data/undo/large/*") if path.stat().st_size > 100_000]


def begin_until_copying(
    snapshots: LocalSnapshots, shop: Path, until_s: float = math.inf
) -> Generator[None, None, CallSnapshot]:
    """Return the request that begins a call on `rows.csv`, stopped in the middle of the file's copy."""
    start = CallStart(workspace="w", agent="ada", summary="", files=(str(shop / "rows.csv"),))
    request = snapshots.requests.begin("ada", start, until_s)
    while not any(path.suffix == ".partial" for path in list_copies(shop)):
        next(request)
    return request


async def test_an_emptied_file_comes_back_and_gzip_works(ada: Developer, operator: RawClient, shop: Path) -> None:
    """A script's overwrite of 12 MB is undone, and a saved file keeps its link count and its times."""
    rows = write_random(shop / "rows.csv", 12 * MB)
    (shop / "dump.sql").write_bytes(b"row\n" * 3 * MB)
    (shop / "extract.sh").write_text(": > rows.csv\n")
    before = (shop / "dump.sql").stat()

    await ada.execute("sh extract.sh")
    await undo(operator, ada.name)

    after = (shop / "dump.sql").stat()
    assert (after.st_nlink, after.st_mtime_ns, after.st_ctime_ns) == (1, before.st_mtime_ns, before.st_ctime_ns)
    assert after.st_atime_ns == before.st_atime_ns or sys.platform != "linux"
    assert (shop / "rows.csv").read_bytes() == rows
    await run_shell(shop, "gzip -1 dump.sql rows.csv")


def test_overwrites_are_undone_one_by_one(snapshots: LocalSnapshots, shop: Path) -> None:
    """A restored file counts as the version that it was restored from, and versions differ despite equal times."""
    trees = []
    for agent in ("ada", "bob", "eve"):
        with snapshots.calling(shop, agent):
            write_random(shop / "rows.csv")
            os.utime(shop / "rows.csv", (1, 1))
        trees.append(read_tree(shop))

    snapshots.undo("eve")
    last = snapshots.undo("bob")
    assert read_tree(shop) == trees[0]
    snapshots.undo(last.undo_id)
    assert read_tree(shop) == trees[1]


def test_a_torn_copy_is_discarded(snapshots: LocalSnapshots, shop: Path) -> None:
    """A write during the copy leaves no copy, and the call is reported as not saved."""
    write_random(shop / "rows.csv")
    request = begin_until_copying(snapshots, shop)
    write_random(shop / "rows.csv")

    assert snapshots.run(request).problem == "rows.csv could not be saved"
    assert not list_copies(shop)


def test_a_slow_copy_outlasts_the_wait(snapshots: LocalSnapshots, shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The call runs at its deadline, and the copy is finished later although the call has deleted the file."""
    rows = write_random(shop / "rows.csv", 3 * MB)
    request = begin_until_copying(snapshots, shop, until_s=1e12)
    monkeypatch.setattr(copier, "monotonic", lambda: 1e12)
    assert snapshots.run(request).problem == "rows.csv could not be saved"
    (shop / "rows.csv").unlink()
    snapshots.run(snapshots.requests.end("ada"))

    snapshots.undo("ada")

    assert (shop / "rows.csv").read_bytes() == rows


def test_a_kill_during_a_copy_leaves_nothing(tmp_path: Path, shop: Path) -> None:
    """The next process deletes the partial copy, and saves the file."""
    rows = write_random(shop / "rows.csv", 11 * MB)
    killed = subprocess.run((sys.executable, "-c", KILLED_WHILE_COPYING, tmp_path / "data/undo", shop), check=False)
    assert (killed.returncode, len(list_copies(shop))) == (-9, 1)

    with closing(LocalSnapshots(tmp_path / "data")) as snapshots:
        assert not list_copies(shop)
        with snapshots.calling(shop):
            (shop / "rows.csv").write_text("")
        snapshots.undo("ada")

    assert (shop / "rows.csv").read_bytes() == rows


def test_a_damaged_copy_is_not_restored(snapshots: LocalSnapshots, shop: Path) -> None:
    """The file stays as it is, and the result has the reason."""
    write_random(shop / "rows.csv")
    with snapshots.calling(shop):
        (shop / "rows.csv").write_text("new")
    write_random(list_copies(shop)[0])

    done = snapshots.run(snapshots.requests.undo(UndoSelection("w", "ada"), snapshots.plan("ada").fingerprint))

    assert [step.detail for step in done.steps] == ["its saved content is damaged"]
    assert (shop / "rows.csv").read_text() == "new"


def test_forget_erases_finished_and_running_copies(snapshots: LocalSnapshots, shop: Path) -> None:
    """No copy of a forgotten file remains or is made later, and the file itself stays."""
    write_random(shop / "rows.csv")
    with snapshots.calling(shop):
        rows = write_random(shop / "rows.csv")
    request = begin_until_copying(snapshots, shop)
    assert len(list_copies(shop)) == 2

    snapshots.requests.forget(str(shop / "rows.csv"))

    assert not list_copies(shop)
    snapshots.run(request)
    snapshots.begin(shop, "bob")
    assert not list_copies(shop)
    assert (shop / "rows.csv").read_bytes() == rows


@pytest.mark.parametrize(("stays_open", "copies"), [(True, 1), (False, copier.BURST_COPIES)])
def test_a_growing_log_is_rarely_copied(
    snapshots: LocalSnapshots, shop: Path, *, stays_open: bool, copies: int
) -> None:
    """Most calls copy nothing, and the last copy comes back after a deletion."""
    start = write_random(shop / "app.log", MB)
    with (shop / "app.log").open("ab" if stays_open else "rb"):
        for _ in range(8):
            with snapshots.calling(shop, "bob"), (shop / "app.log").open("a") as log:
                log.write("line\n")
        with snapshots.calling(shop):
            (shop / "app.log").unlink()

    assert len(list_copies(shop)) == copies
    assert "from an earlier copy" in snapshots.undo("ada").steps[0].detail
    assert (shop / "app.log").read_bytes() == start + b"line\n" * (copies - 1)


def test_the_biggest_checkout_gives_way(snapshots: LocalSnapshots, shop: Path) -> None:
    """A data set that fills the limit leaves room for another checkout's file, and does not take it back."""
    lab = shop.parent / "lab"
    create_repository(lab)
    for number in range(10):
        write_random(lab / f"{number}.bin")
    rows = write_random(shop / "rows.csv", 3 * MB)
    snapshots.begin(lab, "bob")

    with snapshots.calling(shop):
        list(snapshots.requests.expire())
        snapshots.begin(lab, "eve")
        (shop / "rows.csv").write_text("")
    snapshots.undo("ada")

    assert (shop / "rows.csv").read_bytes() == rows
    assert sum(path.stat().st_size for path in list_copies(shop)) < 16 * MB


def test_the_only_copy_of_a_huge_file_stays(snapshots: LocalSnapshots, shop: Path) -> None:
    """A file that is too large to save is not removed under its new name, even if the user names it."""
    write_random(shop / "rows.csv", 5 * MB)
    with snapshots.calling(shop):
        (shop / "rows.csv").rename(shop / "old.csv")

    assert [step.action for step in snapshots.undo("ada", "old.csv").steps] == ["skip"]
