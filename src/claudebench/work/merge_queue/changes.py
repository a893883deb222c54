"""Describes a change for review: its files, its diff, and what it does to tests, CI and the check."""

from __future__ import annotations

import asyncio
import re
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.work.model import DIFF_BYTES_MAX, FILES_BYTES_MAX, CodeChange, FileChange, fit

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.git import Git

READ_BYTES_MAX = 2_000_000
WARNINGS_MAX = 12
WARNING_BYTES_MAX = 300
DIFF = ("diff-tree", "-r", "-M", "-l1000", "--no-ext-diff", "--no-textconv")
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


async def describe_change(git: Git, base: str, commit: str) -> CodeChange:
    """Return the difference between two commits or trees, within the limits of the model."""
    git = replace(git, options=(*git.options, "-c", "core.bigFileThreshold=2m"))  # a larger file counts as binary
    listed, patch = await asyncio.gather(
        git.run(*DIFF, "--numstat", "-z", base, commit), git.run(*DIFF, "-p", base, commit, bytes_max=READ_BYTES_MAX)
    )
    diff = fit(patch[:DIFF_BYTES_MAX], DIFF_BYTES_MAX)
    change = CodeChange(diff=diff, is_diff_cut=len(diff) < len(patch))
    size = 0
    paths = []
    for added, deleted, path, old, new in re.findall(
        r"([-\d]+)\t([-\d]+)\t(?:([^\0]+)|\0([^\0]+)\0([^\0]+))\0", listed
    ):
        file = FileChange(fit(path or new, FILES_BYTES_MAX), int(added.strip("-") or 0), int(deleted.strip("-") or 0))
        paths.append((path or old, path or new))
        change.file_count += 1
        change.added += file.added
        change.deleted += file.deleted
        if (size := size + len(msgspec.json.encode(file)) + 1) < FILES_BYTES_MAX:
            change.files.append(file)
    warnings = list(_warnings(paths, patch))
    if len(warnings) > WARNINGS_MAX:
        warnings[WARNINGS_MAX - 1 :] = [f"There are {len(warnings) - WARNINGS_MAX + 1} more warnings."]
    change.warnings = [fit(each, WARNING_BYTES_MAX) for each in warnings]
    return change


def _warnings(paths: list[tuple[str, str]], patch: str) -> Iterator[str]:
    # A file that becomes a link has two patches with one header.
    patches: dict[str, str] = {}
    for text in f"\n{patch}".split("\ndiff --git ")[1:]:
        header = text.partition("\n")[0]
        patches[header] = patches.get(header, "") + re.sub(r"(?m)^(.{300}).+", r"\1", text)
    texts = [*patches.values(), *[""] * (len(paths) - len(patches))]
    if len(patches) < len(paths) or len(patch.encode(errors="replace")) >= READ_BYTES_MAX - 1:
        yield "The change is too large to search all of it for deleted or skipped tests."
    added = {line[1:].strip() for text in texts for line in text.split("\n") if line.startswith("+")}
    for (old, path), text in zip(paths, texts, strict=False):
        changes_setting = path.endswith(CHECK_SETTING_FILES) and CHECK_SETTING.search(text)
        if CI_FILE.match(old) or CI_FILE.match(path):
            yield f"The CI file {path} is changed."
        elif CHECK_FILE.match(old) or CHECK_FILE.match(path) or changes_setting:
            yield f"{path} is changed, which can change what the check runs."
        elif old != path and TEST_FILE.match(old) and not TEST_FILE.match(path):
            yield f"The test file {old} is renamed to {path}, where it may not run."
        elif TEST_FILE.match(path) or path.endswith(".rs"):
            yield from _test_warnings(path, text, added)


def _test_warnings(path: str, patch: str, added: set[str]) -> Iterator[str]:
    # A test that has moved to another file is not deleted, nor is one that has a new name.
    tests = [each for each in patch.split("\n") if TEST.match(each)]
    growth = _growth(TEST, patch)
    gone = sum(each[0] == "-" and (each[1:].strip() not in added or "#[" in each) for each in tests)
    if (count := min(gone, -growth)) > 0:
        yield f"{count} test{'s are' if count > 1 else ' is'} deleted from {path}."
    elif not tests and "\ndeleted file mode" in patch and TEST_FILE.match(path.rpartition("/")[2]):
        yield f"The test file {path} is deleted."
    # A new test is often for some platforms only.
    if (count := _growth(SKIP, re.sub(r"skip(if|If|Unless)", "", patch) if growth > 0 else patch)) > 0:
        yield f"{count} new line{'s skip' if count > 1 else ' skips'} tests in {path}."


def _growth(pattern: re.Pattern[str], patch: str) -> int:
    return sum(1 if sign == "+" else -1 for sign in pattern.findall(patch))
