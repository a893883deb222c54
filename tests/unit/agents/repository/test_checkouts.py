"""Locations of files in repositories, worktrees and elsewhere."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.git import create_repository, git

from claudebench.agents.repository.checkouts import CheckoutFinder

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_file_has_the_same_identity_in_all_checkouts(tmp_path: Path) -> None:
    """In a worktree inside the repository and in a clone, a file has the same repository and path."""
    shop = create_repository(tmp_path / "shop")
    git(shop, "worktree", "add", ".worktrees/two")
    git(tmp_path, "clone", str(shop), "clone")
    (tmp_path / "link").symlink_to(shop)
    checkouts = [shop, shop / ".worktrees/two", tmp_path / "clone"]
    finder = CheckoutFinder("host")
    found = await finder.locate_files([str(each / "src/a.py") for each in checkouts], "127.0.0.1")

    assert {each.path for each in found} == {"src/a.py"}
    assert len({each.repository for each in found}) == 1
    assert [each.checkout for each in found] == [f"host:{each}" for each in checkouts]
    assert await finder.locate_files([str(tmp_path / "link/src/a.py")], "127.0.0.1") == found[:1]


async def test_only_the_text_of_remote_paths_counts(tmp_path: Path) -> None:
    """The path of another machine is not looked up on this one, and differs from the same path here."""
    shop = create_repository(tmp_path / "shop")
    finder = CheckoutFinder("host")
    (remote,) = await finder.locate_files([f"{shop}/src/../a.py"], "10.0.0.7")
    assert (remote.path, remote.checkout) == (f"{shop}/a.py", "10.0.0.7:")
    assert remote.absolute == f"10.0.0.7:{shop}/a.py"
