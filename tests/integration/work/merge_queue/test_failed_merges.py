"""A merge that fails halfway leaves the user's checkout as it was, and can be repeated."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, write_files

from claudebench.errors import Conflict
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.merge_queue.landing_shop import Shop

MERGE_IN_PROCESS = """
import asyncio, pathlib, sys
from claudebench.work.merge_queue.fast_forward import FastForward
state_dir, checkout, old, new = sys.argv[1:]
asyncio.run(FastForward(pathlib.Path(state_dir), 0).run(pathlib.Path(checkout), old, new))
"""


def _prepare(shop: Shop) -> tuple[str, str]:
    """Return the target, and a commit whose file `m.bin` is written in the middle. The user has other work."""
    files = {"c.bin": "old", "deleted/file": "old", "folder/file": "old", "file": "old", "z": "old", "mine": "old"}
    commit_files(shop.path, {".gitattributes": "*.bin filter=store\n", **files})
    old = shop.git("rev-parse", "main")
    shop.git("rm", "-r", "--quiet", "deleted", "folder", "file")
    new_files = {"a.txt": "new", "c.bin": "new", "folder": "new", "file/inner": "new", "m.bin": "new", "z": "new"}
    commit_files(shop.path, {**new_files, "added/deep/file": "new"})
    new = shop.git("rev-parse", "main")
    shop.git("reset", "--hard", old)
    write_files(shop.path, {"mine": "staged"})
    shop.git("add", "mine")
    write_files(shop.path, {"mine": "edited", "untracked": "mine"})
    shop.git("config", "filter.store.required", "true")
    shop.git("config", "filter.store.clean", "cat")
    shop.git("config", "filter.store.smudge", "cat")
    return old, new


def _read_state(shop: Shop) -> tuple[dict[Path, bytes | None], str, str]:
    paths = [path for path in shop.path.rglob("*") if ".git" not in path.parts]
    contents = {path: path.read_bytes() if path.is_file() else None for path in paths}
    return contents, shop.git("ls-files", "--stage"), shop.git("rev-parse", "HEAD")


async def _require_repeatable(shop: Shop, old: str, new: str) -> None:
    shop.git("config", "filter.store.smudge", "cat")
    await shop.landing.refs.move_local_target(old, new)
    assert shop.git("rev-parse", "HEAD") == new
    assert shop.git("status", "--porcelain").splitlines() == ["MM mine", "?? untracked"]


@pytest.mark.parametrize("smudge", ["false", "[ %f != m.bin ] && cat", "[ %f != m.bin ] && cat || kill -9 $PPID"])
async def test_a_filter_that_fails(shop: Shop, smudge: str) -> None:
    """The old files return without the filter, also if git was killed."""
    old, new = _prepare(shop)
    before = _read_state(shop)
    shop.git("config", "filter.store.smudge", smudge)
    with pytest.raises(Conflict, match="Nothing was merged"):
        await shop.landing.refs.move_local_target(old, new)
    assert _read_state(shop) == before
    await _require_repeatable(shop, old, new)


@pytest.mark.parametrize("name", ["index.lock", "refs/heads/main.lock"])
async def test_a_lock_of_another_git(shop: Shop, name: str) -> None:
    """The lock is named and kept, and files and index are restored if only the branch could not move."""
    old, new = _prepare(shop)
    before = _read_state(shop)
    lock = shop.path / ".git" / name
    lock.touch()
    with pytest.raises(Conflict, match=f"delete {lock}"):
        await shop.landing.refs.move_local_target(old, new)
    assert _read_state(shop) == before
    lock.unlink()
    await _require_repeatable(shop, old, new)


async def test_a_kill_of_all_processes(shop: Shop) -> None:
    """The next turn restores the files, except one that the user has edited since."""
    old, new = _prepare(shop)
    before = _read_state(shop)
    pid_file = shop.path / ".git/merging"
    shop.git("config", "filter.store.smudge", "[ %f != m.bin ] && cat || (echo $PPID > .git/merging; sleep 600)")
    arguments = (shop.repository.state_dir, shop.path, old, new)
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", MERGE_IN_PROCESS, *arguments)
    await eventually(lambda: pid_file.exists() and pid_file.read_text())
    process.kill()
    await process.wait()
    os.killpg(int(pid_file.read_text()), signal.SIGKILL)
    write_files(shop.path, {"a.txt": "edited afterwards"})

    await shop.landing.refs.require_idle_checkout(wait=True)
    assert (shop.path / "a.txt").read_text() == "edited afterwards"
    shop.git("checkout", "a.txt")
    assert _read_state(shop) == before
    await _require_repeatable(shop, old, new)


async def test_edits_during_a_failing_merge_are_kept(shop: Shop) -> None:
    """The user saves a file that git has written already, and one that it has not reached."""
    old, new = _prepare(shop)
    shop.git("config", "filter.store.smudge", "[ %f != m.bin ] && cat || { echo mine | tee -a a.txt > z; false; }")
    with pytest.raises(Conflict):
        await shop.landing.refs.move_local_target(old, new)
    assert [(shop.path / name).read_text() for name in ("a.txt", "z", "c.bin")] == ["newmine\n", "mine\n", "old"]


async def test_a_half_written_file_is_replaced(shop: Shop) -> None:
    """A full disk leaves such a file."""
    old, new = _prepare(shop)
    before = _read_state(shop)
    shop.git("config", "filter.store.smudge", "[ %f != m.bin ] && cat || { printf ne > a.txt; false; }")
    with pytest.raises(Conflict):
        await shop.landing.refs.move_local_target(old, new)
    assert _read_state(shop) == before
