"""An undo never replaces or removes a file that a running program writes to."""

from __future__ import annotations

import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo import open_files, restore
from claudebench.agents.undo.model import UndoSelection

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture
def snapshots(tmp_path: Path) -> Iterator[LocalSnapshots]:
    """Snapshots without a server."""
    with closing(LocalSnapshots(tmp_path / "data")) as opened:
        yield opened


@contextmanager
def running(shop: Path, code: str) -> Iterator[str]:
    """Keep a program alive after it has run some code, and yield the reason for skipping its files."""
    command = (sys.executable, "-c", f"import mmap, os, sqlite3, sys; {code}; print(flush=True); sys.stdin.read()")
    with subprocess.Popen(command, cwd=shop, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout
        assert program.stdout.readline()
        yield f"{psutil.Process(program.pid).name()} (pid {program.pid}) has it open; stop it and repeat the undo"


def query(shop: Path, statement: str) -> list[Any]:
    """Run a statement on the checkout's database."""
    with closing(sqlite3.connect(shop / "dev.db", isolation_level=None)) as database:
        return database.execute(statement).fetchall()


@pytest.mark.parametrize("mode", ["WAL", "DELETE"])
def test_a_database_waits_for_its_program(snapshots: LocalSnapshots, shop: Path, mode: str) -> None:
    """An open database is skipped even if it is named, and has its rows again after the program has ended."""
    query(shop, f"PRAGMA journal_mode = {mode}")
    query(shop, "CREATE TABLE orders AS SELECT 1")
    with running(shop, "db = sqlite3.connect('dev.db'); db.execute('INSERT INTO orders SELECT 2'); db.commit()") as why:
        with snapshots.calling(shop):
            query(shop, "DELETE FROM orders")
        for only in ((), ("dev.db",)):
            assert {(step.action, step.detail) for step in snapshots.undo("ada", *only).steps} == {("skip", why)}
        assert query(shop, "SELECT * FROM orders") == []

    assert {step.action for step in snapshots.plan("ada").steps} == {"unsure" if mode == "WAL" else "restore"}
    plan = snapshots.undo("ada", "dev.db")

    assert query(shop, "SELECT * FROM orders") == [(1,), (2,)], plan.steps
    assert query(shop, "PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize("has_proc", [True, pytest.param(False, marks=pytest.mark.needs("lsof"))], ids=["proc", "lsof"])
def test_writers_block_and_readers_do_not(
    snapshots: LocalSnapshots, shop: Path, monkeypatch: pytest.MonkeyPatch, *, has_proc: bool
) -> None:
    """An open log stays with its folder, while a file that is only read or privately mapped is removed."""
    if has_proc and not open_files.HAS_PROC:
        pytest.skip("this system has no /proc")
    monkeypatch.setattr(open_files, "HAS_PROC", has_proc)
    with snapshots.calling(shop):
        (shop / "logs").mkdir()
        (shop / "logs/café 1.log").write_text("started\n")
        (shop / "read").write_text("text\n")

    code = "log = open('logs/café 1.log', 'a'); view = mmap.mmap(os.open('read', os.O_RDONLY), 0, mmap.MAP_PRIVATE)"
    with running(shop, code) as why:
        steps = {step.path: step.detail for step in snapshots.undo("ada").steps}

    assert steps["logs/café 1.log"] == why
    assert (shop / "logs/café 1.log").exists()
    assert not (shop / "read").exists()


@pytest.mark.skipif(not open_files.HAS_PROC, reason="lsof does not show whether a mapping is shared")
def test_a_shared_mapping_blocks(snapshots: LocalSnapshots, shop: Path) -> None:
    """A mapped file is skipped although its descriptor is closed."""
    with snapshots.calling(shop):
        (shop / "cache").write_text("data")

    with running(shop, "view = mmap.mmap(os.open('cache', os.O_RDWR), 0); os.closerange(3, 99)") as why:
        assert [step.detail for step in snapshots.undo("ada").steps] == [why]


def test_a_file_is_opened_after_the_plan(
    snapshots: LocalSnapshots, shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check is repeated just before the write."""
    with snapshots.calling(shop):
        (shop / "app.log").write_text("started\n")
    fingerprint = snapshots.plan("ada").fingerprint
    carry_out = restore.carry_out

    def open_and_carry_out(*arguments: Any) -> None:
        with running(shop, "log = open('app.log', 'a')"):
            carry_out(*arguments)

    monkeypatch.setattr(restore, "carry_out", open_and_carry_out)
    (step,) = snapshots.run(snapshots.requests.undo(UndoSelection("w", "ada"), fingerprint)).steps

    assert "has it open" in step.detail
    assert (shop / "app.log").exists()


@pytest.mark.parametrize("lsof", ["/usr/bin/false", "/missing/lsof"])
def test_writers_block_without_lsof(
    snapshots: LocalSnapshots, shop: Path, monkeypatch: pytest.MonkeyPatch, lsof: str
) -> None:
    """An open file stays if lsof fails or is missing."""
    monkeypatch.setattr(open_files, "HAS_PROC", False)
    monkeypatch.setattr(shutil, "which", lambda _: lsof)
    with snapshots.calling(shop):
        (shop / "app.log").write_text("started\n")

    with running(shop, "log = open('app.log', 'a')") as why:
        assert [step.detail for step in snapshots.undo("ada").steps] == [why]
