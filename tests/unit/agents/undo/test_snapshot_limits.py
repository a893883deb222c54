"""The journal stays within its limits, and notifications find the same changes as a scan."""

from __future__ import annotations

import gc
import os
import random
import shutil
import sys
import zlib
from contextlib import suppress
from multiprocessing import Pipe
from pathlib import Path
from time import monotonic, time
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.undo import write_files

from claudebench.agents.undo import contents, journal, process
from claudebench.agents.undo.coverage import DISK_FULL
from claudebench.agents.undo.journal import Journal
from claudebench.agents.undo.model import GROWTH_SHARE, CallStart, UndoLimits
from claudebench.agents.undo.requests import UndoRequests
from claudebench.agents.undo.scanner import Scanner

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

MB = 2**20
LINUX = pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")  # the process closes its files by ending


@pytest.fixture(autouse=True, scope="module")
def _close_files() -> Iterator[None]:
    """Close the databases and the queues of notifications while the warning is still ignored."""
    yield
    gc.collect()


class Checkout:
    """A checkout, and the work of the process of the snapshots for it."""

    def __init__(self, folder: Path, mb: int = 100) -> None:
        """Create both below a folder."""
        self.root = folder / "shop"
        self.folder = folder / "data/undo"
        self.limits = UndoLimits(7, mb * MB)
        (self.root / ".git").mkdir(parents=True)
        self.journal = Journal(str(self.folder), self.limits)
        self.work = UndoRequests(self.journal, self.limits)

    def call(self, files: Mapping[str, bytes | None], **named: Any) -> str:
        """Replace or delete files in a call, and return why it was not saved. It is a command unless it has `files`."""
        places = (
            {"files": (str(self.root / named["edits"]),)} if "edits" in named else {"directories": (str(self.root),)}
        )
        discarded = ((str(self.root / named["deletes"]), ""),) if "deletes" in named else ()
        start = CallStart(workspace="w", agent="ada", summary=" ".join(files), discarded=discarded, **places)  # type: ignore[arg-type]
        saved = finish(self.work.begin("token", start, monotonic() + 600))
        for name, data in files.items():
            (self.root / name).unlink(missing_ok=True)
            if data is not None:
                (self.root / name).write_bytes(data)
        finish(self.work.end("token"))
        self.journal.commit()
        if self.journal.growth > GROWTH_SHARE:
            self.journal.growth = 0
            finish(self.work.expire())
        return str(saved.problem)

    def read_former(self, name: str) -> list[bytes | None]:
        """Return the contents that calls have replaced or deleted, oldest first. None is one that is gone."""
        query = "SELECT old_mode, old_content FROM changes WHERE path = ? AND old_mode ORDER BY id"
        rows = self.journal.run(query, (bytes(self.root / name),)).fetchall()
        return [self.journal.read(journal.FileVersion(*row)) for row in rows]

    def read_size(self) -> int:
        """Return the bytes that only the snapshots hold, without the write-ahead log."""
        self.journal.flush()
        return sum(each.stat().st_size for each in self.folder.rglob("*") if each.stat().st_nlink == 1)


def finish(steps: Any) -> Any:
    """Return the result of a generator."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


def test_calls_expire_after_seven_days(tmp_path: Path) -> None:
    """A call of eight days ago goes with its contents, and one of six days ago stays."""
    shop = Checkout(tmp_path)
    for data in (os.urandom(MB), b"second", b"third"):
        shop.call({"a": data})
    shop.journal.run("UPDATE calls SET began_s = ? - 86400 * (CASE id WHEN 3 THEN 6 ELSE 8 END)", (time(),))

    finish(shop.work.expire())

    assert shop.read_former("a") == [b"second"]
    assert shop.read_size() < MB / 2


def test_a_busy_database_is_thinned_out(tmp_path: Path) -> None:
    """Older calls stay, and so do the first and the last version of the database, and the one that was emptied."""
    shop = Checkout(tmp_path, 4)
    versions = [os.urandom(100_000) for _ in range(80)]
    shop.call({"notes": b"an idea"})
    shop.call({"notes": None})
    shop.journal.run("UPDATE calls SET began_s = began_s - 86400")

    problems = {shop.call({"shop.db": data}) for data in (*versions[:10], b"", *versions[10:])}

    assert (problems, shop.read_former("notes")) == ({""}, [b"an idea"])
    assert {versions[0], versions[9], versions[-2], None} <= set(shop.read_former("shop.db"))
    assert shop.read_size() < 4 * MB


def test_copies_of_replaced_files_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A large file that each call builds anew stays within the limit, and a file that was just deleted is kept."""
    monkeypatch.setattr(contents, "COPIED_BYTES_MAX", 1_000)
    shop = Checkout(tmp_path, 4)
    shop.call({"data": bytes(MB - 1)})
    shop.call({"data": None})

    for _ in range(10):
        shop.call({"program": bytes(MB)})

    assert shop.read_size() < 4 * MB
    assert MB - 1 in [each.stat().st_size for each in (shop.folder / "large").iterdir()]


def test_a_checkout_larger_than_the_limit(tmp_path: Path) -> None:
    """What does not fit is reported as not saved, also in a directory that was never listed. An edit is saved."""
    shop = Checkout(tmp_path, 2)
    write_files(
        shop.root, {f"{n:02}": os.urandom(50_000).hex() for n in range(60)} | {"z/deep/a": "a", "z/deep/b": "b"}
    )

    assert shop.call({}, deletes="z/deep/a") == "z/deep/a could not be saved"
    assert shop.call({"z/deep/b": b"new"}, edits="z/deep/b") == ""
    assert shop.read_former("z/deep/b") == [b"b"]
    assert "raise undo_max_mb" in shop.work.list_protection()[0].remedy
    assert shop.read_size() < 2 * MB


def test_the_last_free_space_is_not_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing is saved while the disk is nearly full, and the first call after that saves what was left out."""
    shop = Checkout(tmp_path)
    usage = shutil.disk_usage(tmp_path)
    shop.call({"a": b"first"})
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=20 * MB))
        assert shop.call({"b": os.urandom(MB)}) == DISK_FULL
        assert DISK_FULL in shop.work.list_protection()[0].reason
        assert shop.read_size() < MB
        shop.call({})

    assert shop.call({"b": None}, deletes="b") == ""
    assert shop.work.list_protection()[0].state == "protected"


@pytest.mark.parametrize("seed", [2, 63, 146])  # with these, SQLite leaves copies of deleted rows in its pages
def test_a_forgotten_file_leaves_no_trace(tmp_path: Path, seed: int) -> None:
    """No version stays in any file, also after pages were rearranged, and the file is not saved when it comes back."""
    shop = Checkout(tmp_path)
    dice = random.Random(seed)
    secrets = [dice.randbytes(20).hex().encode() for _ in range(60)]
    for secret in secrets:
        shop.call({".env": secret} | {str(dice.randrange(20)): dice.randbytes(dice.randrange(900)) for _ in range(5)})
    shop.journal.run("DELETE FROM changes WHERE path NOT LIKE '%.env' AND id % 3")
    finish(shop.work.expire())

    shop.work.forget(str(shop.root / ".env"))
    shop.call({".env": None})
    shop.call({".env": secrets[0]})

    everything = b"".join(each.read_bytes() for each in shop.folder.glob("*.*"))
    assert [each for each in secrets if each in everything or zlib.compress(each, 1)[:20] in everything] == []


def test_the_process_expires_while_busy_and_ends_when_idle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Old calls are removed although a scan is running all the time."""
    shop = Checkout(tmp_path)
    shop.call({"a": b"first"})
    shop.journal.run("UPDATE calls SET began_s = 0")
    monkeypatch.setattr(process, "IDLE_S", 0.1)
    monkeypatch.setattr(process, "EXPIRE_IF_FULL_S", 0.01)
    shop.work.background.append(iter(lambda: shop.journal.read_value("SELECT 1 FROM calls"), None))
    requests, replies = Pipe()

    process._serve(shop.journal, shop.work, requests, replies)

    assert not shop.journal.read_value("SELECT 1 FROM calls")


def change_at_random(root: Path, dice: random.Random) -> None:
    """Write, delete, move, replace or link something, inside of a tree or across its border."""
    one, other = (root.joinpath(*dice.choices("ab", k=dice.randint(1, 4))) for _ in range(2))
    away = root.with_name("away")
    actions: list[list[Any]] = [
        *[[lambda: one.parent.mkdir(parents=True, exist_ok=True), lambda: one.write_bytes(dice.randbytes(4))]] * 6,
        [one.unlink],
        [lambda: shutil.rmtree(one), one.mkdir],
        [lambda: shutil.rmtree(one), lambda: one.symlink_to("../nowhere")],
        [lambda: one.rename(other)],
        [lambda: one.rename(away), lambda: other.rename(one), lambda: away.rename(other)],
        [lambda: shutil.rmtree(away, ignore_errors=True), lambda: one.rename(away)],
        [lambda: away.rename(one)],
        [lambda: one.chmod(dice.choice((0o700, 0o755)))],
    ]
    if dice.random() < 0.01:
        actions = [[lambda: shutil.rmtree(root), root.mkdir]]
    with suppress(OSError):
        for step in dice.choice(actions):
            step()


@LINUX
@pytest.mark.parametrize("trouble", ["none", "overflow", "few watches"])
def test_notifications_miss_no_change(tmp_path: Path, trouble: str) -> None:
    """After each few random changes, some made during a scan, a full scan finds nothing more."""
    (root := tmp_path / "shop").mkdir()
    changes: list[bytes] = []
    seen = Scanner(Journal(str(tmp_path / "data/undo"), UndoLimits(7, 100 * MB)), lambda path, *_: changes.append(path))
    dice = random.Random(trouble)
    roots = [bytes(root)]
    if trouble == "few watches":
        seen.watcher._watches_max = 4
    for number in range(150):
        if trouble == "overflow" and number % 100 == 50:
            write_files(root, {"x": "", "y": ""})
            for n in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())):
                os.utime(f"{root}/{'xy'[n % 2]}")
        for _ in range(3):
            change_at_random(root, dice)
        for _ in seen.scan(roots):
            if dice.random() < 0.1:
                change_at_random(root, dice)
        finish(seen.scan(roots))
        changes.clear()

        finish(seen.scan(roots, is_full=True))

        assert changes == [], number


@LINUX
def test_a_large_tree_leaves_the_watches_to_others(tmp_path: Path) -> None:
    """A tree with too many directories is scanned, and a small one is still watched."""
    write_files(tmp_path, {f"large/{n}/a": "" for n in range(20)} | {"small/a": ""})
    seen = Scanner(Journal(str(tmp_path / "data/undo"), UndoLimits(7, 100 * MB)), lambda *_: None)
    seen.watcher._watches_max = 10

    steps = [len(list(seen.scan([bytes(tmp_path / name)]))) for name in ("large", "small") * 2]

    assert steps[2] > 20
    assert steps[3] == 0
