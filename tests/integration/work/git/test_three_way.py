"""Merges of trees: which files are lists, and what stays a conflict."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.integration.repositories import commit_files, git, scratch_repository

from claudebench.work.git.command import Git
from claudebench.work.git.merging.three_way import MergedTree, cherry_pick, merge, without_paths

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


async def merge_files(shop: Path, names: list[str], *texts: str) -> MergedTree:
    """Merge trees in which all these files have the texts of base, ours and theirs."""
    commits = [commit_files(shop, dict.fromkeys(names, text)) for text in texts]
    return await merge(Git(shop), *(git(shop, "rev-parse", f"{commit}^{{tree}}") for commit in commits))


async def test_only_changelogs_are_combined(tmp_path: Path) -> None:
    """They can be in any folder. Source files with such a name keep their conflict."""
    shop = scratch_repository(tmp_path / "shop")
    changelogs = ["CHANGELOG.md", "NEWS", "a b/é/release-notes.rst"]
    others = ["changes/notes.md", "history.py"]

    merged = await merge_files(shop, changelogs + others, "- é\n", "- é\n- a\n", "- é\n- b\n")

    assert (merged.combined, merged.conflicts) == (changelogs, others)
    assert {git(shop, "show", f"{merged.tree}:{name}") for name in changelogs} == {"- é\n- a\n- b"}


async def test_an_entry_stays_out_of_a_release_without_a_conflict(tmp_path: Path) -> None:
    """Git alone would merge this cleanly, into the released section."""
    shop = scratch_repository(tmp_path / "shop")

    merged = await merge_files(shop, ["NEWS"], "# Unreleased\n- a\n", "# 1.2\n- a\n", "# Unreleased\n- a\n- b\n")

    assert git(shop, "show", f"{merged.tree}:NEWS") == "# Unreleased\n- b\n\n# 1.2\n- a"


async def test_union_files_are_lists(tmp_path: Path) -> None:
    """A dropped line does not come back, and an overlap is a conflict with markers."""
    shop = scratch_repository(tmp_path / "shop", {".gitattributes": "AUTHORS merge=union\n"})

    dropped = await merge_files(shop, ["AUTHORS"], "x\na\n", "x\n", "x\na\nb\n")
    overlap = await merge_files(shop, ["AUTHORS"], "x\na\n", "x\n", "x\nA\n")

    assert (git(shop, "show", f"{dropped.tree}:AUTHORS"), dropped.conflicts) == ("x\nb", [])
    assert overlap.conflicts == ["AUTHORS"]
    assert "<<<<<<< " in git(shop, "show", f"{overlap.tree}:AUTHORS")


async def test_a_huge_changelog_is_left_to_git(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A partly read file is never written back."""
    monkeypatch.setattr("claudebench.work.git.merging.three_way.LIST_BYTES_MAX", 25)
    shop = scratch_repository(tmp_path / "shop")

    assert (await merge_files(shop, ["NEWS"], "- x\n", "- x\n- a\n", "- x\n- b\n")).conflicts == ["NEWS"]


async def test_a_cherry_pick_leaves_out_the_parent(tmp_path: Path) -> None:
    """That also holds if the parent has created the changelog."""
    shop = scratch_repository(tmp_path / "shop", {"a": ""})
    parent = commit_files(shop, {"dropped": "1", "docs/NEWS": "# News\n\n- a\n"})
    commit = commit_files(shop, {"kept": "2", "docs/NEWS": "# News\n\n- a\n- b\n"})

    merged = await cherry_pick(Git(shop), commit, parent, f"{parent}^")

    assert git(shop, "ls-tree", "--name-only", merged.tree).split() == ["a", "docs", "kept"]
    assert (git(shop, "show", f"{merged.tree}:docs/NEWS"), merged.conflicts) == ("# News\n\n- b", [])


async def test_removed_paths_leave_no_empty_folder(tmp_path: Path) -> None:
    """The tree equals one that never had the files."""
    shop = scratch_repository(tmp_path / "shop", {"a": ""})
    commit_files(shop, {"docs/en/NEWS": ""})

    assert await without_paths(Git(shop), "HEAD", ["docs/en/NEWS", "a/b"]) == git(shop, "rev-parse", "HEAD^^{tree}")
    assert git(shop, "ls-tree", await without_paths(Git(shop), "HEAD^", ["a"])) == ""
