"""Diffs from real git are parsed, ordered and compared."""

from __future__ import annotations

import os
from random import Random
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, scratch_repository, write_files

from claudebench.base.machine.project import Project
from claudebench.work.git.command import Git
from claudebench.work.merge_queue.changes import describe_change
from claudebench.work.review.diff.interdiff import interdiff
from claudebench.work.review.diff.model import SIGNS, PatchFile, PatchLine
from claudebench.work.review.diff.parser import parse_diff
from claudebench.work.review.digest import digest_revision

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from claudebench.client.records.change import CodeChange

    Files = Mapping[str, str | None]

RANDOM_FILES = 200
NUMBERS = "".join(f"{number}\n" for number in range(100, 140))
IMAGE = "\0\1\2\3"


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return scratch_repository(tmp_path / "shop")


def write_tree(shop: Path, files: Files) -> str:
    write_files(shop, files)
    git(shop, "add", "--all")
    return git(shop, "write-tree")


async def describe(shop: Path, *ranges: tuple[str, str]) -> CodeChange:
    return await describe_change(Git(shop), Project(target="main"), ranges)


async def patch(shop: Path, base: Files, result: Files) -> list[PatchFile]:
    change = await describe(shop, (write_tree(shop, base), write_tree(shop, result)))
    return parse_diff(change.diff, is_cut=change.is_diff_cut)


def changed_lines(file: PatchFile) -> list[str]:
    return [SIGNS[line.kind] + line.text for hunk in file.hunks for line in hunk.lines if line.kind != "same"]


def apply_strictly(file: PatchFile, text: str) -> str:
    """Apply a patch, and check each line's text and numbers."""
    old = text.splitlines(keepends=True)
    new: list[str] = []
    position = 0
    for hunk in file.hunks:
        new += old[position : hunk.old_start - 1]
        position = hunk.old_start - 1
        for line in hunk.lines:
            content = line.text if line.note else f"{line.text}\n"
            if line.kind != "added":
                assert (line.old_number, content) == (position + 1, old[position])
                position += 1
            if line.kind != "deleted":
                new.append(content)
                assert line.new_number == len(new)
    return "".join(new + old[position:])


def edit_randomly(random: Random, text: str) -> str:
    lines = text.splitlines(keepends=True)
    for _ in range(random.randrange(4)):
        start = random.randint(0, len(lines))
        lines[start : start + random.randrange(3)] = random.choices(["1\n", "2\n", "\n"], k=random.randrange(3))
    return "".join(lines) + random.choice(["", "", "", "0"])


async def test_hostile_paths_and_lines(shop: Path) -> None:
    """No name or content can imitate another file."""
    names = ["a b/c b/d", 'q"\\', "x\ndiff --git a/y b/y", "ü\t\x1b", " space "]
    text = "++ b/other\r\n\fdiff --git a/z b/z\n@@ -1 +1 @@\nend"
    files = await patch(shop, {}, dict.fromkeys(names, text))
    assert {file.path: apply_strictly(file, "") for file in files} == dict.fromkeys(names, text)


async def test_changes_without_lines(shop: Path) -> None:
    """Renames, modes, links, submodules and binary files are named."""
    base = write_tree(shop, {"old ü": NUMBERS, "run": "x\n", "link": "text\n", "i.png": IMAGE})
    (shop / "run").chmod(0o755)
    (shop / "link").unlink()
    (shop / "link").symlink_to("run")
    write_tree(shop, {"old ü": None, "new": NUMBERS, "i.png": IMAGE * 2})
    git(shop, "update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},module")

    files = parse_diff((await describe(shop, (base, git(shop, "write-tree")))).diff)

    assert sorted((file.path, file.old_path, file.status, file.notes) for file in files) == [
        ("i.png", "i.png", "modified", ["Binary file"]),
        ("link", "link", "modified", ["Added symbolic link"]),
        ("module", "module", "added", ["Added submodule"]),
        ("new", "old ü", "renamed", []),
        ("run", "run", "modified", ["Made executable"]),
    ]


async def test_a_cut_anywhere(shop: Path) -> None:
    """A diff with a follow-up commit can be cut at any character, and its last file is then marked."""
    base, first, second = (write_tree(shop, {"ü": text}) for text in ("a\n", "b\n", "c"))
    diff = (await describe(shop, (base, first), (first, second))).diff
    whole = parse_diff(diff)
    assert [(file.is_follow_up, file.is_cut) for file in whole] == [(False, False), (True, False)]
    for length in range(1, diff.rindex("index")):
        files = parse_diff(diff[:length], is_cut=True)
        assert files[-1].is_cut
        assert interdiff(whole, files)
        assert interdiff(files, whole)


async def test_a_huge_lock_file_is_cut_alone(shop: Path) -> None:
    """It displaces no follow-up commit, and the digest stays when the target changes another line of it."""
    packages = "".join(f"{number:0200}\n" for number in range(5000))
    digests = set()
    for start in (NUMBERS, NUMBERS * 3):
        base = write_tree(shop, {"uv.lock": start, "a": "old\n"})
        first = write_tree(shop, {"uv.lock": start + packages})
        change = await describe(shop, (base, first), (first, write_tree(shop, {"a": "new\n"})))
        files = parse_diff(change.diff, is_cut=change.is_diff_cut)
        assert change.is_diff_cut
        assert [(file.path, file.is_cut) for file in files] == [("uv.lock", True), ("a", False)]
        digests.add(digest_revision(1, change))
    assert len(digests) == 1


async def test_lines_that_were_cut_off_count_as_new(shop: Path) -> None:
    """A file that the user could read only in part is shown again, although the revision has left it alone."""
    diff = (await describe(shop, (write_tree(shop, {}), write_tree(shop, {"a": NUMBERS})))).diff
    [file] = interdiff(parse_diff(diff[:-20], is_cut=True), parse_diff(diff))
    assert "+139" in changed_lines(file)


async def test_condensed_padding(shop: Path) -> None:
    """Lines after a repeated one keep their true numbers."""
    [file] = await patch(shop, {}, {"a.py": "#\0\n" + "\n" * 50 + "payload\n"})
    assert file.hunks[0].lines[-1] == PatchLine("added", None, 52, "payload")


async def test_generated_files_come_last(shop: Path) -> None:
    """The base's attributes count. A change cannot hide code with its own attributes, a name or a rename."""
    attributes = "*.gen linguist-generated\nown.lock -linguist-generated\n"
    base = commit_files(shop, {"api/.gitattributes": attributes, "a.min.js": "1\n", "moved": NUMBERS})
    generated = ["Cargo.lock", "a.min.js", "api/v1/a.gen"]
    files = dict.fromkeys([*generated, "api/own.lock", "new.pb.go", "code.lock", "z.py"], "2\n")
    hiding = {".gitattributes": "*.py linguist-generated\n", "moved": None, "api/moved.gen": NUMBERS}
    (shop / "uv.lock").symlink_to("z.py")
    git(shop, "add", "uv.lock")

    change = await describe(shop, (base, commit_files(shop, {**files, **hiding})))

    assert [file.path for file in change.files if file.is_generated] == generated
    assert [file.path for file in parse_diff(change.diff)][-3:] == generated
    assert not git(shop, "status", "--porcelain")


async def test_an_interdiff_on_one_base_is_exact(shop: Path) -> None:
    """It turns the old revision into the new one, even in files whose lines repeat."""
    random = Random(1)
    base = {f"f{number}": "".join(random.choices(["1\n", "2\n"], k=number % 50)) for number in range(RANDOM_FILES)}
    old = {name: edit_randomly(random, text) for name, text in base.items()}
    new = {name: edit_randomly(random, random.choice([base, old])[name]) for name in base}

    files = interdiff(await patch(shop, base, old), await patch(shop, base, new))

    results = {file.path: apply_strictly(file, old[file.path]) for file in files}
    assert results == {name: text for name, text in new.items() if text != old[name]}


async def test_an_interdiff_across_bases(shop: Path) -> None:
    """It names exactly the files that the revision has changed, and has no line that only the base has changed."""
    random = Random(2)
    top = "10\n11\n12\n13\n"
    moved_top = f"999\n999\n{top}"
    old = {f"f{number}": edit_randomly(random, NUMBERS) for number in range(RANDOM_FILES)}
    new = {name: edit_randomly(random, random.choice([NUMBERS, text])) for name, text in old.items()}
    old_patch = await patch(shop, dict.fromkeys(old, top + NUMBERS), {name: top + old[name] for name in old})
    moved_base = dict.fromkeys(old, moved_top + NUMBERS)

    files = interdiff(old_patch, await patch(shop, moved_base, {name: moved_top + new[name] for name in old}))

    assert {file.path for file in files if file.hunks} == {name for name in old if old[name] != new[name]}
    for file in files:
        removed = [line[1:] for line in changed_lines(file) if line.startswith("-")]
        added = [line[1:] for line in changed_lines(file) if line.startswith("+")]
        assert sorted(old[file.path].splitlines() + added) == sorted(new[file.path].splitlines() + removed)


async def test_a_moved_line_and_a_changed_binary(shop: Path) -> None:
    """Both are shown after a rebase, while new context around an edit only gets a note."""
    edited = NUMBERS.replace("110\n", "110\n7\n")
    base = {"moved": NUMBERS, "near": NUMBERS, "a.png": IMAGE, "b.png": IMAGE}
    old = {"moved": edited, "near": edited, "a.png": IMAGE * 2, "b.png": IMAGE * 2}
    new_base = base | dict.fromkeys(["moved", "near"], NUMBERS.replace("108", "8"))
    new = old | {"near": edited.replace("108", "8"), "a.png": IMAGE * 3}
    new["moved"] = new_base["moved"].replace("130\n", "130\n7\n")

    image, moved, near = interdiff(await patch(shop, base, old), await patch(shop, new_base, new))

    assert (image.path, image.notes) == ("a.png", ["The binary file has changed"])
    assert changed_lines(moved) == ["-7", "+7"]
    assert not near.hunks
    assert "line 12" in near.notes[0]
