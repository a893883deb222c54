"""Finds a change's lock files and generated files, which review shows last."""

from __future__ import annotations

import os
import re
from dataclasses import replace
from pathlib import PurePosixPath
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from claudebench.work.git.command import GitError
from claudebench.work.git.diffs import ABSENT_MODE, read_blobs
from claudebench.work.merge_queue.risks.rules import LOCK_FILE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.git.command import Git
    from claudebench.work.git.diffs import FileDiff

ATTRIBUTE = "linguist-generated"
ATTRIBUTES_BYTES_MAX = 1_000_000
FOLDER_DEPTH_MAX = 20
GENERATED_NAME = re.compile(
    r"(\.min\.(js|css)|\.(js|css)\.map|_pb2(_grpc)?\.pyi?|\.pb\.(go|cc|h)|\.(g|freezed)\.dart|\.lockfile"
    r"|\bnpm-shrinkwrap\.json|\bPackage\.resolved)\Z"
)
KNOWN_LOCK_FILE = re.compile(
    r"(^|/)((bun|Cargo|composer|deno|flake|Gemfile|mix|pdm|Pipfile|pixi|Podfile|poetry|pubspec|uv|yarn)\.lock"
    r"|package-lock\.json|packages\.lock\.json|pnpm-lock\.yaml|go\.sum)\Z"
)
REGULAR_MODE = "100644"


async def find_generated(git: Git, base: str, files: Sequence[FileDiff]) -> set[str]:
    """Return the paths of the generated files. The attributes are the base's, so a change cannot hide its own code."""
    attributes = await _read_attributes(git, base, {file.path for file in files})
    new_paths = {file.path for file in files if file.status == "A"}
    generated = set()
    for path in {file.path for file in files}:
        if path in attributes:
            is_generated = attributes[path]
        elif path in new_paths:  # an agent can give its code any name
            is_generated = bool(KNOWN_LOCK_FILE.search(path))
        else:
            is_generated = bool(GENERATED_NAME.search(path) or LOCK_FILE.search(path))
        if is_generated:
            generated.add(path)
    return generated - {file.path for file in files if _is_renamed_or_retyped(file)}


def _is_renamed_or_retyped(file: FileDiff) -> bool:
    """Return whether a file gets another name, or becomes a link or a program."""
    return file.status == "R" or file.mode not in {file.old_mode, REGULAR_MODE, ABSENT_MODE}


async def _read_attributes(git: Git, base: str, paths: set[str]) -> dict[str, bool]:
    """Return the attribute's value for each path that has one."""
    if not await _mentions_attribute(git, base, paths):
        return {}
    # `check-attr --source` needs git 2.40, so the base goes into a temporary index.
    git = replace(git, options=(*git.options, "-c", "core.splitIndex=false", "-c", "core.sparseCheckout=false"))
    with TemporaryDirectory(prefix="claudebench-") as folder:
        index = {"GIT_INDEX_FILE": f"{folder}/index"}
        request = os.fsencode("\0".join(paths))
        try:
            await git.run("read-tree", base, env=index)
            output = await git.run("check-attr", "--cached", "-z", "--stdin", ATTRIBUTE, stdin=request, env=index)
        except GitError:  # git refuses some paths, and their change must still be shown
            return {}
    fields = output.split("\0")  # each path is followed by the attribute's name and value
    values = zip(fields[::3], fields[2::3], strict=False)
    return {path: value in {"set", "true"} for path, value in values if value != "unspecified"}


async def _mentions_attribute(git: Git, base: str, paths: set[str]) -> bool:
    """Return whether an attributes file above the paths has the attribute. That is cheaper than building an index."""
    folders = {folder for path in paths for folder in PurePosixPath(path).parents[-FOLDER_DEPTH_MAX:]}
    names = [f"{base}:{folder / '.gitattributes'}" for folder in folders if ".." not in folder.parts]
    contents = await read_blobs(git, [name for name in names if "\n" not in name], ATTRIBUTES_BYTES_MAX)
    return any(ATTRIBUTE.encode() in content for content in contents.values())
