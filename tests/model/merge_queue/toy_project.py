"""A project whose files show which work a commit has, with its check and its agent.

work/NAME             the work itself, with its *version*: the number of rejections that its author had read
CHANGELOG.md          one entry for each piece of work that announces it in its file
setting               one line, so that any two edits conflict
migrations/NAME@N     the check fails if two have the same number
needs/NAME@OTHER      the check fails without work/OTHER
broken/NAME           the check fails
secrets/NAME          the agent deletes it after a rejection
drafts/NAME           another task may delete it
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from tests.integration.repositories import write_files

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

Files = dict[str, str]
CHANGELOG = "CHANGELOG.md"
FIRST_FILES = {CHANGELOG: "# Changelog\n\n## Unreleased\n\n- Begin\n", "setting": "default\n"}
TRAITS = ("changelog", "conflict", "migration", "needs", "broken", "secret", "draft", "undo")
TYPO = ("recieve", "receive")
CONFLICT_MARKER = re.compile(r"^[<=>|]{7}.*\n", re.MULTILINE)


@dataclass(slots=True)
class ToyWork:
    """A task or a colleague's commit, and the user's decisions about it.

    Args:
        reported_version: the latest version that `review merge` has reported as merged, or -1.
        is_disguised: the one exception of the promise in `test_queue_model.py` applies to it.
        is_deleted: it has no task, and the user has deleted it with a clone.
    """

    name: str
    traits: Collection[str] = ()
    rejections: int = 0
    is_dropped: bool = False
    reported_version: int = -1
    is_disguised: bool = False
    is_deleted: bool = False

    @property
    def is_task(self) -> bool:
        """Whether an agent does the work."""
        return self.name.startswith("t-")


def unique_line(text: str) -> str:
    """Return a line that resembles no other, so that git detects no rename."""
    return f"{text} {hashlib.sha256(text.encode()).hexdigest()[:24]}\n"


def describe_work(work: ToyWork, version: int) -> str:
    """Return the content of `work/NAME`."""
    words = " ".join(hashlib.sha256(f"{work.name} {number}".encode()).hexdigest()[:6] for number in range(12))
    return f"{TYPO[0]} {words}\ntraits {' '.join(work.traits)}\nversion {version} of {work.name}\n"


def names_in(files: Files, folder: str) -> list[str]:
    """Return the names of a folder's files."""
    return sorted(path.removeprefix(f"{folder}/") for path in files if path.startswith(f"{folder}/"))


def versions_in(files: Files) -> dict[str, int]:
    """Return the version of each piece of work, by name."""
    return {
        name: max(map(int, re.findall(r"version (\d+)", files[f"work/{name}"]))) for name in names_in(files, "work")
    }


def passes_check(files: Files) -> bool:
    """Return the result of the project's check."""
    numbers = _suffixes_in(files, "migrations")
    has_needed_work = all(f"work/{name}" in files for name in _suffixes_in(files, "needs"))
    return has_needed_work and len(numbers) == len(set(numbers)) and not names_in(files, "broken")


def find_damage(files: Files) -> str:
    """Return what a wrong merge has done to the files, or ''. The check does not detect this."""
    if any(map(CONFLICT_MARKER.search, files.values())):
        return "conflict markers"
    versions = versions_in(files)
    entries = sorted(re.findall(r"- Add (\S+)", files[CHANGELOG]))
    expected = [name for name in versions if "changelog" in files[f"work/{name}"]]
    if entries != expected:
        return f"changelog entries for {entries} instead of {expected}"
    for name in names_in(files, "secrets"):
        if versions.get(name) != 0:
            return f"the secret of {name}"
    return ""


def next_migration(files: Files, name: str) -> Files:
    """Return a migration with the next free number."""
    number = max(map(int, _suffixes_in(files, "migrations")), default=0) + 1
    return {f"migrations/{name}@{number}": unique_line(f"migration {number} of {name}")}


def read_folder(folder: Path) -> Files:
    """Return the files of a linked worktree."""
    paths = [path for path in folder.rglob("*") if path.is_file() and path.name != ".git"]
    return {str(path.relative_to(folder)): path.read_text() for path in paths}


def act_as_agent(work: ToyWork, task: Mapping[str, Any], folder: Path) -> None:
    """Do a task in its worktree. A later run fixes whatever is wrong."""
    name = work.name
    version = sum("rejected in review" in comment["text"] for comment in task.get("comments", []))
    before = read_folder(folder)
    files = {path: CONFLICT_MARKER.sub("", text) for path, text in before.items()}
    if f"work/{name}" in files:
        _repair(files, name)
    else:
        _begin(files, work)
    files[f"work/{name}"] = describe_work(work, version)
    if "conflict" in work.traits:
        files["setting"] = unique_line(f"setting {version} of {name}")
    if version:
        files.pop(f"secrets/{name}", None)
    if files[CHANGELOG] != before[CHANGELOG]:  # both sides of the conflict may have the same entry
        entries = [f"- Add {other}\n" for other in versions_in(files) if "changelog" in files[f"work/{other}"]]
        files[CHANGELOG] = FIRST_FILES[CHANGELOG] + "".join(entries)
    if "changelog" in work.traits and f"- Add {name}\n" not in files[CHANGELOG]:
        files[CHANGELOG] += f"- Add {name}\n"
    write_files(folder, {path: files.get(path) for path in before | files if files.get(path) != before.get(path)})


def _begin(files: Files, work: ToyWork) -> None:
    name = work.name
    if "undo" in work.traits:
        for other in names_in(files, "drafts"):
            del files[f"drafts/{other}"]
    if "needs" in work.traits:
        for other in names_in(files, "work")[-1:]:
            files[f"needs/{name}@{other}"] = unique_line(f"need of {name}")
    if "migration" in work.traits:
        files.update(next_migration(files, name))
    for trait, folder in {"broken": "broken", "secret": "secrets", "draft": "drafts"}.items():
        if trait in work.traits:
            files[f"{folder}/{name}"] = unique_line(f"{trait} of {name}")


def _repair(files: Files, name: str) -> None:
    files.pop(f"broken/{name}", None)
    for path in sorted(files):
        prefix, _, suffix = path.partition("@")
        if prefix == f"needs/{name}" and f"work/{suffix}" not in files:
            del files[path]
        if prefix == f"migrations/{name}" and _suffixes_in(files, "migrations").count(suffix) > 1:
            del files[path]
            files.update(next_migration(files, name))


def _suffixes_in(files: Files, folder: str) -> list[str]:
    return [name.partition("@")[2] for name in names_in(files, folder)]


def name_in(subject: str) -> str:
    """Return the name of the work that a commit's subject ends with."""
    return subject.removesuffix(" (follow-up)").split()[-1]
