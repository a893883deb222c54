"""Describes a change for review: its files, its diff, and what it does to tests, CI and the check."""

from __future__ import annotations

import asyncio
import re
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.work.model import DIFF_BYTES_MAX, FILES_BYTES_MAX, FOLLOW_UP_HEADING, CodeChange, FileChange, fit

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.machine.project import Project
    from claudebench.work.git import Git

READ_BYTES_MAX = 2_000_000  # how much of a patch is searched for warnings
WARNINGS_MAX = 12
WARNING_BYTES_MAX = 300
DIFF = ("diff-tree", "-r", "-M", "-l1000", "--no-ext-diff", "--no-textconv")
NUMSTAT = re.compile(r"([-\d]+)\t([-\d]+)\t(?:([^\0]+)|\0([^\0]+)\0([^\0]+))\0")
"""An entry of `--numstat -z`: added lines, deleted lines, and either a path or the two paths of a rename."""
CI_FILE = re.compile(
    r"\.github/(workflows|actions)/|\.(circleci|buildkite|woodpecker|forgejo|gitea|gitlab/ci)/|(.*/)?Jenkinsfile$"
    r"|\.?(gitlab-ci|travis|drone|cirrus|appveyor|(azure|bitbucket)-pipelines)\.ya?ml$"
)
CHECK_FILE = re.compile(
    r"(.*/)?(conftest\.py|\.?pytest\.(ini|toml)|tox\.ini|noxfile\.py|(GNUm|M|m)akefile|[Jj]ustfile|\.mocharc\.\w+"
    r"|(jest|vitest|playwright)\.config\.\w+|phpunit\.xml.*|\.rspec|nextest\.toml)$"
)
CHECK_SETTING_FILES = ("package.json", "pyproject.toml", "setup.cfg")
CHECK_SETTING = re.compile(
    r'^[-+][ \t]*("(pre|post)?(test|check)(:[^"]*)?"\s*:|(addopts|testpaths|norecursedirs|python_files)\s*='
    r"|\[tool[.:]pytest|.*--(deselect|ignore)\b)",
    re.MULTILINE,
)
TEST_FILE = re.compile(r"(.*/)?((tests?|specs?|__tests__)/|test_[^/]*$|tests?\.\w+$)|.*([._](test|spec)|Tests?)\.\w+$")
# These two match a patch line that declares or skips a test. Their group is the line's `+` or `-`.
TEST = re.compile(
    r"^([-+])[ \t]*(?:(?:async )?def test|func Test|(?:[xf]?it|x?test)(?:\.\w+)*[( ]\s*['\"`]"
    r"|#\[(?:\w+::)?test\b|@Test\b)",
    re.MULTILINE,
)
SKIP = re.compile(
    r"^([-+])(?![ \t]*(?:# |//)).*?(?:\bmark\.(?:skip|xfail)|\b(?:pytest|unittest)\.(?:skip|xfail|expectedFailure)"
    r"|@skip|\.skipTest\(|\b(?:it|test|describe|this)\.(?:skip|only|todo)\b|\bx(?:it|test|describe)[( ]\s*['\"`]"
    r"|\bt\.Skip|#\[ignore|@(?:Disabled|Ignore)\b)",
    re.MULTILINE,
)


async def describe_change(
    git: Git, project: Project, ranges: Sequence[tuple[str, str]], diff_bytes_max: int = DIFF_BYTES_MAX
) -> CodeChange:
    """Return the differences between pairs of commits or trees, one after the other, with a truncated diff."""
    git = replace(git, options=(*git.options, "-c", "core.bigFileThreshold=2m"))  # a larger file counts as binary
    numstat = ""
    patches = []
    for old, new in ranges:
        counts, patch = await asyncio.gather(
            git.run(*DIFF, "--numstat", "-z", old, new),
            git.run(*DIFF, "-p", old, new, bytes_max=max(READ_BYTES_MAX, diff_bytes_max)),
        )
        numstat += counts
        patches.append(patch)
    patch = f"\n{FOLLOW_UP_HEADING}\n".join(patches)
    diff = fit(patch[:diff_bytes_max], diff_bytes_max)
    change = CodeChange(diff=diff, is_diff_cut=len(diff) < len(patch))
    files: dict[tuple[str, str], FileChange] = {}  # by old and new path
    for added, deleted, path, renamed_from, renamed_to in NUMSTAT.findall(numstat):
        old_path = path or renamed_from
        new_path = path or renamed_to
        earlier = files.get((old_path, new_path)) or FileChange(fit(new_path, FILES_BYTES_MAX), added=0, deleted=0)
        files[old_path, new_path] = FileChange(
            earlier.path, earlier.added + _line_count(added), earlier.deleted + _line_count(deleted)
        )
    files_bytes = 0
    for file in files.values():
        change.file_count += 1
        change.added += file.added
        change.deleted += file.deleted
        files_bytes += len(msgspec.json.encode(file)) + len(",")
        if files_bytes < FILES_BYTES_MAX:
            change.files.append(file)
    warnings = list(_warnings(list(files), patch[:READ_BYTES_MAX]))
    if len(warnings) > WARNINGS_MAX:
        shown = warnings[: WARNINGS_MAX - 1]
        warnings = [*shown, f"There are {len(warnings) - len(shown)} more warnings."]
    change.warnings = [fit(warning, WARNING_BYTES_MAX) for warning in warnings]
    return change


def _line_count(field: str) -> int:
    return 0 if field == "-" else int(field)  # git prints `-` for a binary file


def _split_by_file(patch: str) -> list[str]:
    """Return the patch of each file. Long lines are truncated, so that searching them stays fast."""
    patches: dict[str, str] = {}
    for text in f"\n{patch}".split("\ndiff --git ")[1:]:
        header = text.partition("\n")[0]
        # A file that becomes a link has two patches with the same header.
        patches[header] = patches.get(header, "") + re.sub(r"(?m)^(.{300}).+", r"\1", text)
    return list(patches.values())


def _warnings(paths: list[tuple[str, str]], patch: str) -> Iterator[str]:
    """Yield warnings about edits that could weaken the check. `paths` has each file's old and new path."""
    file_patches = _split_by_file(patch)
    unread_files = len(paths) - len(file_patches)
    if unread_files > 0 or len(patch.encode(errors="replace")) >= READ_BYTES_MAX - 1:
        yield "The change is too large to search all of it for deleted or skipped tests."
    file_patches += [""] * unread_files
    added_lines = {line[1:].strip() for text in file_patches for line in text.split("\n") if line.startswith("+")}
    for (old_path, path), file_patch in zip(paths, file_patches, strict=False):
        changes_setting = path.endswith(CHECK_SETTING_FILES) and CHECK_SETTING.search(file_patch)
        if CI_FILE.match(old_path) or CI_FILE.match(path):
            yield f"The CI file {path} is changed."
        elif CHECK_FILE.match(old_path) or CHECK_FILE.match(path) or changes_setting:
            yield f"{path} is changed, which can change what the check runs."
        elif old_path != path and TEST_FILE.match(old_path) and not TEST_FILE.match(path):
            yield f"The test file {old_path} is renamed to {path}, where it may not run."
        elif TEST_FILE.match(path) or path.endswith(".rs"):  # Rust keeps tests beside the code
            yield from _test_warnings(path, file_patch, added_lines)


def _test_warnings(path: str, patch: str, added_lines: set[str]) -> Iterator[str]:
    """Yield warnings about tests that one file's patch deletes or skips. `added_lines` covers all files."""
    test_lines = [line for line in patch.split("\n") if TEST.match(line)]
    removed = [line[1:].strip() for line in test_lines if line.startswith("-")]
    # A test that is added elsewhere has only moved. Rust's `#[test]` has no name, so it cannot be traced.
    not_moved = [line for line in removed if line not in added_lines or "#[" in line]
    net_new_tests = _net_added(TEST, patch)
    deleted_count = min(len(not_moved), -net_new_tests)  # a renamed test leaves the net count unchanged
    file_name = path.rpartition("/")[2]
    if deleted_count > 0:
        subject = "tests are" if deleted_count > 1 else "test is"
        yield f"{deleted_count} {subject} deleted from {path}."
    elif not test_lines and "\ndeleted file mode" in patch and TEST_FILE.match(file_name):
        yield f"The test file {path} is deleted."

    if net_new_tests > 0:  # a new test is often for some platforms only, so ignore conditional skips
        patch = re.sub(r"skip(if|If|Unless)", "", patch)
    skip_count = _net_added(SKIP, patch)
    if skip_count > 0:
        subject = "lines skip" if skip_count > 1 else "line skips"
        yield f"{skip_count} new {subject} tests in {path}."


def _net_added(pattern: re.Pattern[str], patch: str) -> int:
    """Return the number of added lines that match a pattern, minus the number of deleted ones."""
    signs = pattern.findall(patch)
    return signs.count("+") - signs.count("-")
