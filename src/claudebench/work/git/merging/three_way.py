"""Three-way merges of trees. No worktree, index or branch changes.

`ours` is the branch that receives a change, and `theirs` is the change. Git merges first. List files that both sides
have changed are then merged again by `merge_list`, even without a conflict: git can double an entry, or put it into a
released section. A list file is a changelog, or a file with the attribute `merge=union`.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections import defaultdict
from dataclasses import replace
from io import BytesIO
from itertools import islice, takewhile
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.command import GitError
from claudebench.work.git.merging.lists import has_past_release, merge_list

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from claudebench.work.git.command import Git

LIST_FILES_MAX = 50  # in one merge; further ones are left to git
LIST_BYTES_MAX = 8_000_000  # for all versions of one file together
CHANGELOG_LAYOUT = re.compile(r"(#{1,4} [-\w .()\[\]]{1,40}|[-=~^]{3,}|Unreleased|Version [.\d]+)?\r?")
CHANGELOG = re.compile(
    r"(change[-_ ]?log|changes|news|history|release[-_ ]?notes|releases)([-_.]v?\d[\d.x]*)?(\.(md|markdown|rst|txt))?",
    re.IGNORECASE,
)
MARKER_LABEL = re.compile(r"^(<{7,}|\|{7,}|>{7,}) [0-9a-f]{7,64}", re.MULTILINE)
SIDES = {"<": "target", "|": "base", ">": "pull request"}
WITHOUT_UNION = ("-c", "merge.union.driver=git merge-file -L ours -L base -L theirs %A %O %B || exit 1")
"""Replaces git's union driver, which brings a dropped line back with its neighbour, by an ordinary merge."""


class MergedTree(NamedTuple):
    """The result of a merge.

    Args:
        conflicts: the files that could not be merged. They have conflict markers in `tree`, if they are text.
        combined: the list files that were merged entry by entry, because git alone could not merge them properly.
    """

    tree: str
    conflicts: list[str]
    combined: list[str]


class GitMerge(NamedTuple):
    """The output of `git merge-tree`.

    Args:
        text_merges: the files whose content both sides have changed.
        deleted: the files that one side has changed, and the other has deleted.
    """

    tree: str
    conflicts: list[str]
    text_merges: list[str]
    deleted: list[str]


async def merge(git: Git, base: str, ours: str, theirs: str) -> MergedTree:
    """Apply the difference between `base` and `theirs` to `ours`. Each is a commit or a tree."""
    if base == ours:
        return await _take_tree(git, theirs)
    parent = await git.commit(f"{base}^{{tree}}", "base")
    commit = await git.commit(f"{theirs}^{{tree}}", "theirs", parent)
    return await cherry_pick(git, commit, parent, ours)


async def cherry_pick(git: Git, commit: str, parent: str, onto: str) -> MergedTree:
    """Apply a commit, whose parent is `parent`, to a commit or a tree. That usually takes two processes."""
    if parent == onto:
        return await _take_tree(git, commit)
    # `merge-tree --merge-base` needs git 2.40. So give both sides the same parent.
    ours = await git.commit(f"{onto}^{{tree}}", "ours", parent)
    merged = await _run_merge_tree(git, ours, commit)
    paths = sorted({*merged.text_merges, *filter(is_changelog, merged.deleted)})
    unions = await _find_unions(git, paths)
    list_files = [path for path in paths if path in unions or is_changelog(path)]

    blobs = {}
    for path in list_files[:LIST_FILES_MAX]:
        base_text, our_text, their_text, git_text = await _read_versions(git, path, parent, ours, commit, merged.tree)
        if path in merged.deleted and our_text is None and base_text and not has_past_release(base_text):
            our_text = ""  # the file is new, so the change that created it was dropped; nobody has retired it
        if our_text is None or their_text is None or git_text is None:  # deleted, renamed, or too large
            continue
        text = await asyncio.to_thread(merge_list, base_text or "", our_text, their_text)
        needs_our_merge = text != git_text or path in unions or path in merged.conflicts
        if text is not None and needs_our_merge:
            blobs[path] = await git.run("hash-object", "-w", "--stdin", stdin=os.fsencode(text))

    if unions - blobs.keys():
        # Only as a last resort, because a custom driver writes temporary files into the user's checkout.
        merged = await _run_merge_tree(replace(git, options=(*git.options, *WITHOUT_UNION)), ours, commit)
    edits = dict(blobs)
    for path in sorted(set(merged.deleted) - blobs.keys())[:LIST_FILES_MAX]:
        base_text, our_text, their_text = await _read_versions(git, path, parent, ours, commit)
        if our_text is None and base_text and their_text and "\0" not in their_text:
            text = _mark_added_lines(base_text, their_text)
            edits[path] = await git.run("hash-object", "-w", "--stdin", stdin=os.fsencode(text))
    tree = await _edit_tree(git, merged.tree, edits) if edits else merged.tree
    return MergedTree(tree, [path for path in merged.conflicts if path not in blobs], list(blobs))


def _mark_added_lines(base_text: str, their_text: str) -> str:
    """Return the conflict in a file that we have deleted and they have changed.

    Git would leave their whole file, without markers. If a dropped change had created it, that would bring it back.
    """
    base_lines = set(base_text.split("\n"))
    added_lines = [line for line in their_text.split("\n") if line not in base_lines]
    return "\n".join(["<<<<<<< this file no longer exists", "=======", *added_lines, ">>>>>>> the lines you added", ""])


async def without_paths(git: Git, tree: str, paths: Iterable[str]) -> str:
    """Return the tree of a commit or a tree, without these files. Paths that it lacks are ignored."""
    return await _edit_tree(git, tree, dict.fromkeys(paths, "")) or await git.run("mktree")


async def take_files(git: Git, tree: str, paths: Sequence[str], *, source: str) -> str:
    """Return a tree in which some of its files are as in `source`. A file that `source` lacks is deleted."""
    if not paths:
        return tree
    blobs = dict.fromkeys(paths, "")
    listing = await git.run("--literal-pathspecs", "ls-tree", "-r", "--full-tree", "-z", source, "--", *paths)
    for entry in listing.split("\0")[:-1]:
        description, _, path = entry.partition("\t")
        blobs[path] = description.split()[2]
    return await _edit_tree(git, tree, blobs) or await git.run("mktree")


async def with_plain_markers(git: Git, merged: MergedTree) -> MergedTree:
    """Replace the commit ids in conflict markers by words, so that a resolution also applies to a later merge."""
    blobs = {}
    for path in merged.conflicts[:LIST_FILES_MAX]:
        [text] = await _read_versions(git, path, merged.tree)
        if text and MARKER_LABEL.search(text):
            text = MARKER_LABEL.sub(lambda marker: f"{marker[1]} {SIDES[marker[1][0]]}", text)
            blobs[path] = await git.run("hash-object", "-w", "--stdin", stdin=os.fsencode(text))
    return merged._replace(tree=await _edit_tree(git, merged.tree, blobs)) if blobs else merged


async def find_markers(git: Git, tree: str, paths: Sequence[str]) -> set[str]:
    """Return the paths that have conflict markers in a tree."""
    if not paths:
        return set()
    search = ("grep", "-l", "-z", "--no-color", "-E", "^(<{7}|>{7}) ")
    output = await git.run("--literal-pathspecs", *search, tree, "--", *paths, codes=(0, 1))
    return {name.removeprefix(f"{tree}:") for name in output.split("\0")[:-1]}


def is_changelog_layout(line: str) -> bool:
    """Return whether a changelog's line is blank or a short heading. Whichever change comes first adds such lines."""
    return bool(CHANGELOG_LAYOUT.fullmatch(line))


def is_changelog(path: str) -> bool:
    """Return whether a file has the name of a changelog, such as `docs/CHANGES.rst` or `NEWS`."""
    return bool(CHANGELOG.fullmatch(path.rpartition("/")[2]))


async def _take_tree(git: Git, revision: str) -> MergedTree:
    return MergedTree(await git.run("rev-parse", "--verify", f"{revision}^{{tree}}"), [], [])


async def _run_merge_tree(git: Git, ours: str, theirs: str) -> GitMerge:
    options = ("--write-tree", "--name-only", "--messages", "-z")
    output = await git.run("merge-tree", *options, ours, theirs, codes=(0, 1))
    fields = iter(output.split("\0"))
    tree = next(fields)
    if not tree:  # an unknown commit has the same exit code as a conflict
        raise GitError(f"git merge-tree cannot merge {theirs}")
    conflicts = list(takewhile(bool, fields))  # an empty field ends the list
    paths_by_type = defaultdict(list)
    # A message consists of the number of its paths, the paths, a type that is never translated, and a text.
    for path_count in takewhile(str.isdigit, fields):
        path, *_, message_type, _text = islice(fields, int(path_count) + 2)
        paths_by_type[message_type].append(path)
    return GitMerge(tree, conflicts, paths_by_type["Auto-merging"], paths_by_type["CONFLICT (modify/delete)"])


async def find_list_files(git: Git, paths: list[str]) -> set[str]:
    """Return the paths whose entries a merge combines."""
    return {*filter(is_changelog, paths), *await _find_unions(git, paths)}


async def _find_unions(git: Git, paths: list[str]) -> set[str]:
    """Return the paths that have the attribute `merge=union`."""
    if not paths:
        return set()
    output = await git.run("check-attr", "-z", "--stdin", "merge", stdin=os.fsencode("\0".join(paths)))
    values = output.split("\0")[2::3]  # each path is followed by the attribute's name and value
    return {path for path, value in zip(paths, values, strict=True) if value == "union"}


async def _read_versions(git: Git, path: str, *trees: str) -> list[str | None]:
    """Return a file's text in each tree. It is None if the file is missing, or beyond `LIST_BYTES_MAX`."""
    if "\n" in path:  # it would be read as two requests
        return [None] * len(trees)
    requests = os.fsencode("".join(f"{tree}:{path}\n" for tree in trees))
    output = await git.run("cat-file", "--batch=%(objectsize)", stdin=requests, bytes_max=LIST_BYTES_MAX)
    replies = BytesIO(os.fsencode(output))
    texts: list[str | None] = []
    for _ in trees:
        size = replies.readline().strip()
        if size.isdigit():
            content = replies.read(int(size))
            replies.readline()
            texts.append(os.fsdecode(content) if len(content) == int(size) else None)
        else:
            texts.append(None)
    return texts


async def _edit_tree(git: Git, tree: str, blobs: Mapping[str, str]) -> str:
    """Return a tree in which existing files have other blobs, or '' if it is empty. The blob '' deletes a file."""
    by_folder: dict[str, dict[str, str]] = defaultdict(dict)
    for path, blob in blobs.items():
        folder, _, rest = path.partition("/")
        by_folder[folder][rest] = blob

    entries = []
    listing = await git.run("ls-tree", "--full-tree", "-z", tree)
    for entry in listing.split("\0")[:-1]:
        description, _, name = entry.partition("\t")
        mode, object_type, object_id = description.split()
        if name in blobs:
            object_id = blobs[name]
        elif name in by_folder and object_type == "tree":
            object_id = await _edit_tree(git, object_id, by_folder[name])
        if object_id:
            entries.append(f"{mode} {object_type} {object_id}\t{name}\0")
    if not entries:
        return ""
    return await git.run("mktree", "-z", "--missing", stdin=os.fsencode("".join(entries)))
