"""Without a sandbox, a task has a temporary folder of its own."""

from __future__ import annotations

import socket
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from tests.integration.repositories import scratch_repository
from tests.integration.work.worktrees.test_task_worktrees import check_out, open_worktrees

from claudebench.base.machine.files import erase
from claudebench.work.worktrees.temporary_folder import create_temporary_folder, delete_temporary_folder

if TYPE_CHECKING:
    import pytest


async def test_it_lasts_as_long_as_the_worktree(tmp_path: Path) -> None:
    """Each attempt gets the same path, also after a restart has emptied `/tmp`, and it is deleted with the worktree."""
    worktrees = await open_worktrees(scratch_repository(tmp_path / "shop", {"a": ""}))
    async with check_out(worktrees) as worktree:
        folder = Path(worktree.environment["TMPDIR"])
        (worktree.path / "work").touch()
        (folder / "notes").touch()
    assert folder.stat().st_mode & 0o777 == 0o700  # noqa: ASYNC240
    erase(folder)
    async with check_out(worktrees) as worktree:
        assert worktree.describe_for_guard(1).temporary == str(folder)
        (folder / "notes").touch()
        await worktree.snapshot()
        await worktree.remove()
    assert not folder.exists()  # noqa: ASYNC240


def test_it_has_room_for_sockets_and_lies_in_no_repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A long `TMPDIR` in a repository is not used, and neither is a link that has taken the folder's former name."""
    shop = scratch_repository(tmp_path / "shop", {"a": ""})
    monkeypatch.setattr(tempfile, "tempdir", str(shop))
    (tmp_path / "former").symlink_to(shop)
    folder = create_temporary_folder(str(tmp_path / "former"))
    socket.create_server(f"{folder}/{'s' * 70}", family=socket.AF_UNIX).close()
    delete_temporary_folder(folder)
    assert not Path(folder).is_relative_to(tmp_path)
