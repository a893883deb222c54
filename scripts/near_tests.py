"""Runs the tests near the changed files for `scripts/check`, the nearest first, until the time is over.

    python -m scripts.near_tests [FILE...]

`find_near_tests` has the rules. They use names and imports only, so they can miss a test that CI runs.
"""

from __future__ import annotations

import re
import subprocess
import sys
from fnmatch import fnmatch
from functools import cache
from itertools import chain, zip_longest
from pathlib import Path
from time import monotonic

import pytest

ROOT = Path(__file__).parents[1]
TIME_S = 35.0  # no test starts later
FILES_MAX = 25  # more would only take time to collect
FILES_SHOWN = 8
ON_REQUEST = ("browser", "clients", "fleet", "forge", "soak", "wheel")  # folders of tests that need `-m`
NO_SUBJECTS = {"src", "claudebench", "agents", "base", "core", "work", "domains", "scripts", "tests"}
FOLDERS = {".lua": {"scripts", "model"}, ".md": {"docs"}}  # whose tests come first for a kind of file
# Tests that read all files of a kind, and so name none of them.
READERS = {
    "*/domains/tasks/*.py": ("integration/core/tasks/test_task_fields.py",),
    "*/tables.py": ("unit/core/record/test_database.py",),
    "*/agents/adapters/*": ("unit/agents/test_known_agents.py",),
    "*/work/presets/*": ("unit/agents/test_known_agents.py",),
    "*.lua": ("model/test_planted_bugs.py",),
    "*/rulesets/*.toml": (
        "unit/agents/guard/test_builtin_rules.py",
        "unit/agents/guard/test_engine.py",
        "unit/agents/guard/rules/test_rule_packs.py",
    ),
    "*.md": ("docs/test_assessment.py", "docs/test_glossary.py", "docs/test_links.py"),
    "docs/how-to/*": ("docs/test_reference_pages.py",),  # the reference marks what no guide uses
    "docs/reference/*": ("docs/test_reference_pages.py",),
    "examples/*": ("docs/test_example_programs.py", "docs/test_reference_pages.py"),
    "src/*": ("docs/test_reference_pages.py",),
}


def find_near_tests(changed: Path) -> list[Path]:
    """Return the test files for a changed file, the nearest first. Paths are relative to the repository.

    1. The file itself, if it is a test.
    2. Its `READERS`.
    3. The tests of 4 to 6 that have its name in theirs.
    4. Tests in a folder with the name of one of its packages, and tests with the name of its domain or part of `core`.
    5. Tests that import the file or contain its name; for a `conftest.py`, those of its folder.
    6. For Lua, all tests of scripts and models.
    """
    tests = _read_tests()
    if changed in tests:
        return [changed]
    readers = [Path("tests", name) for glob, names in READERS.items() if fnmatch(str(changed), glob) for name in names]
    reference = _reference_to(changed)
    related = [*_find_tests_of_subject(changed), *(test for test, text in tests.items() if reference.search(text))]
    if changed.name == "conftest.py":
        related = [test for test in tests if test.is_relative_to(changed.parent)]
    if folders := FOLDERS.get(changed.suffix):
        related += [test for test in tests if changed.suffix == ".lua" and test.parts[1] in folders]
        related.sort(key=lambda test: test.parts[1] not in folders)
    return list(dict.fromkeys([*readers, *(test for test in related if _is_named(test, changed.stem)), *related]))


def _find_tests_of_subject(changed: Path) -> list[Path]:
    packages = [name for name in reversed(changed.parent.parts) if name not in NO_SUBJECTS and "src" in changed.parts]
    in_folder = [test for name in packages for test in _read_tests() if name in test.parent.parts]
    domain = packages[-1] if packages and not {"domains", "core"}.isdisjoint(changed.parts) else ""
    return [*in_folder, *(test for test in _read_tests() if domain and _is_named(test, domain))]


@cache
def _read_tests() -> dict[Path, str]:
    """Return the texts of the default suite, the fast unit tests first."""
    paths = sorted(path.relative_to(ROOT) for path in (ROOT / "tests").rglob("test_*.py"))
    paths.sort(key=lambda path: path.parts[1] != "unit")
    return {path: (ROOT / path).read_text(encoding="utf-8") for path in paths if path.parts[1] not in ON_REQUEST}


def _is_named(test: Path, name: str) -> bool:
    return re.search(rf"_{re.escape(name.removesuffix('s').replace('-', '_'))}s?(_|$)", test.stem) is not None


def _reference_to(changed: Path) -> re.Pattern[str]:
    if changed.suffix != ".py":
        return re.compile(rf"\b{re.escape(changed.name)}\b")
    module = ".".join(changed.with_suffix("").parts).removeprefix("src.").removesuffix(".__init__")
    package, _, name = map(re.escape, module.rpartition("."))
    return re.compile(rf"\b{re.escape(module)}\b|from {package} import (.*|\([^)]*)\b{name}\b|\b{name}\.py\b")


def find_changed_files() -> list[Path]:
    """Return the files that are not committed, then those that were committed since the branch left main."""
    lists = (("diff", "HEAD"), ("diff", "--cached"), ("ls-files",), ("diff", "main...HEAD"))
    names = (name for words in lists for name in _list_files(*words))
    return [Path(name) for name in dict.fromkeys(names) if name]


def _list_files(command: str, *arguments: str) -> list[str]:
    options = ("--name-only",) if command == "diff" else ("--others", "--exclude-standard")
    words = ("git", command, "-z", *options, *arguments, "--")
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False).stdout.split("\0")  # noqa: S603


class TimeBudget:
    """A plugin of pytest that skips the tests which would start too late."""

    def __init__(self, seconds: float) -> None:
        self.unfinished: dict[Path, None] = {}
        self._end_s = monotonic() + seconds

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Skip a test before its fixtures start."""
        if monotonic() > self._end_s:
            self.unfinished[item.path.relative_to(ROOT)] = None
            pytest.skip("the time of scripts/check is over")


def main() -> int:
    """Run the tests, print what was left out, and return the exit code."""
    budget = TimeBudget(TIME_S)
    changed = [Path(name).resolve().relative_to(ROOT) for name in sys.argv[1:]] or find_changed_files()
    near = {path: find_near_tests(path) for path in changed}
    # The nearest test of each changed file comes before the second nearest of any.
    tests = list(dict.fromkeys(filter(None, chain.from_iterable(zip_longest(*near.values())))))
    print(f"check: {len(changed)} changed files, {len(tests)} test files near them", flush=True)
    code = pytest.main(["-q", "-rfE", *map(str, tests[:FILES_MAX])], [budget]) if tests else 0
    _print_files("no test is near", [path for path, found in near.items() if not found])
    _print_files("no time for all tests of", [*budget.unfinished, *tests[FILES_MAX:]])
    print(f"check: left out mypy and {len(_read_tests()) - len(tests)} other test files; scripts/test --all runs them")
    return int(code not in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED})


def _print_files(title: str, paths: list[Path]) -> None:
    if paths:
        more = [f"and {len(paths) - FILES_SHOWN} more"] if len(paths) > FILES_SHOWN else []
        print(f"check: {title}", *paths[:FILES_SHOWN], *more, sep="\n  ")


if __name__ == "__main__":
    sys.exit(main())
