"""Finds tests and assertions that a change removes, skips or neutralises. Moving or reformatting them is harmless."""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from typing import TYPE_CHECKING

from claudebench.work.merge_queue.risks.rules import FileRisk, Risk

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.git.diffs import DiffHunk, FileDiff

STATEMENT_LENGTH_MAX = 500
TEST_NAME = re.compile(r"(^|/)(test_[^/]*|tests?\.\w+)$|([._-](tests?|spec)|Tests?)\.\w+$")
TEST_FOLDER = re.compile(r"(^|[/.])(tests?|specs?|__tests__)/", re.IGNORECASE)
CODE_FILE = re.compile(r"\.(py|[cm]?[jt]sx?|go|rs|rb|php|java|kt|scala|groovy|[cf]s|c|cc|cpp|h|exs|swift|sh|bats)$")
COMMENT = re.compile(r"^[ \t]*+(?:/\*(?s:.*?)(?:\*/|\Z)|(?:#(?!\[)|//(?!go:build)).*)|[ \t](?:#|//) .*", re.MULTILINE)
TEST = re.compile(
    r"^[ \t]*+(?:(?:async )?def test|func Test|(?:public )?function test|(?:RUN_)?TEST(?:_F|_P|_CASE)?\("
    r"|(?:[xf]?it|x?test)(?:\.\w+)*[( ]\s*['\"`]"
    # An annotation has no name, so the match continues into the next line.
    r"|(?:#\[(?:\w+::)?[tT]est|@(?:Parameterized)?Test|\[(?:Fact|Theory|Test|TestMethod))\b.*\n?)",
    re.MULTILINE,
)
SKIP = re.compile(
    r"\bmark\.(?:skip|xfail)|\b(?:pytest|unittest)\.(?:skip|xfail|expectedFailure)|@skip|\.skipTest\(|__test__ = False"
    r"|\b(?:it|test|describe|this|t)\.(?:skip|only|todo)|\b(?:[xf]it|xtest|[xf]describe)[( ]\s*['\"`]|\bskip: true"
    r"|\bt\.Skip|//go:build ignore|#\[ignore|[@\[](?:Disabled|Ignore)\b|\bSkip ?= ?\"|markTest(?:Skipped|Incomplete)"
    r"|^[ \t]*+(?:skip|pending)(?:$|[( ]['\"])|GTEST_SKIP|TEST_IGNORE|\bDISABLED_",
    re.MULTILINE,
)
ASSERTION = re.compile(
    r"^[ \t]*+(?:assert|refute)\w* |\b(?:[aA]ssert|refute|expect[A-Z])[.\w]{0,40}!?[(<]|(?<![.\w])expect ?[({]"
    r"|\.expect\(\d|\brequire\.[A-Z]|\bpytest\.(?:raises|warns)|\.[sS]hould\b|\.(?:must|wont)_"
    r"|\bt\.(?:Error|Fatal|Fail|is\b|not|ok|true|false|equal|deepEqual|throws)"
    r"|\b(?:TEST_ASSERT|ASSERT|EXPECT|REQUIRE|CHECK)\w*\(",
    re.MULTILINE,
)
ALWAYS_PASSES = re.compile(
    r"\b(?:assert(?:[._]?(?:is)?true|\.ok|!)?|expect|test_assert(?:_true)?)[ (](?:true|1)(?:[),]|$| or )"
    r"|\b(?:assert|expect).{0,200}(?: or|\|\|) (?:true|1)\b"
    r"|\bassert (\w+) == \1$|\bassert[.\w]{0,20}!?\((\w+), \2\)|\bexpect\((\w+)\)\.to\w+\(\3\)"
    r"|\bif \(?(?:false|0)(?:\)|:| \{| &&|$)|(?:except |suppress\(|catch \()AssertionError",
    re.MULTILINE | re.IGNORECASE,
)
DISABLING_LINE = re.compile(r"""^ .*\n\+([ \t]++)(?:return;?|\"\"\"|''')\r?\n \1\w""", re.MULTILINE)
"""A lone `return` or string delimiter that a patch inserts before an existing statement of the same block."""


def can_have_tests(path: str) -> bool:
    """Return whether a file is test code. Rust keeps tests beside the code."""
    return bool(CODE_FILE.search(path) and (TEST_NAME.search(path) or TEST_FOLDER.search(path) or path.endswith(".rs")))


def find_weakened_tests(files: list[FileDiff]) -> Iterator[FileRisk]:
    """Yield what the files of all of a change's commits do to its tests."""
    files = [file for file in files if can_have_tests(file.old_path) or can_have_tests(file.path)]
    hunks: dict[str, list[DiffHunk]] = {}
    for file in files:
        for hunk in file.hunks():
            code = hunk._replace(old=COMMENT.sub("", hunk.old), new=COMMENT.sub("", hunk.new))
            hunks.setdefault(file.path, []).append(code)
        yield from _find_disabled_file(file)
    lost_tests = _count_lost(TEST, hunks)
    lost_assertions = _count_lost(ASSERTION, hunks)
    for path, file_hunks in hunks.items():
        if lost_tests[path] > 0:
            yield FileRisk(Risk.DELETED_TEST, path, str(lost_tests[path]))
        elif lost_assertions[path] > 0:
            yield FileRisk(Risk.ASSERTION, path)
        if sum(_growth(ALWAYS_PASSES, hunk) for hunk in file_hunks if hunk.old) > 0:
            yield FileRisk(Risk.ASSERTION, path)
        if sum(map(_count_new_skips, file_hunks)) > 0:
            yield FileRisk(Risk.SKIPPED_TEST, path)


def _find_disabled_file(file: FileDiff) -> Iterator[FileRisk]:
    had_test_name = TEST_NAME.search(file.old_path)
    if not can_have_tests(file.path) or (had_test_name and not TEST_NAME.search(file.path)):
        yield FileRisk(Risk.DELETED_TEST, file.path, f"renamed from {posixpath.basename(file.old_path)}")
    elif had_test_name and file.status == "D" and not TEST.search("\n".join(file.lines("-"))):
        yield FileRisk(Risk.DELETED_TEST, file.path)  # its framework is unknown, so its tests cannot be counted
    elif DISABLING_LINE.search(file.patch):
        yield FileRisk(Risk.ASSERTION, file.path)


def _growth(pattern: re.Pattern[str], hunk: DiffHunk) -> int:
    return len(pattern.findall(hunk.new)) - len(pattern.findall(hunk.old))


def _count_new_skips(hunk: DiffHunk) -> int:
    if _growth(TEST, hunk) > 0:  # a new test is often for some platforms only, so ignore conditional skips
        hunk = hunk._replace(new=re.sub(r"skip(if|If|Unless)(?!\(True)|\bif .{0,200}\n.{0,40}[sS]kip", "", hunk.new))
    return _growth(SKIP, hunk)


def _count_lost(pattern: re.Pattern[str], hunks: dict[str, list[DiffHunk]]) -> Counter[str]:
    """Count each file's statements that are neither replaced in the same hunk nor added elsewhere in the change."""
    added: Counter[str] = Counter()
    shrunk = []
    for path, file_hunks in hunks.items():
        for hunk in file_hunks:
            old = _read_statements(pattern, hunk.old)
            new = _read_statements(pattern, hunk.new)
            added.update(new - old)
            if old.total() > new.total():
                shrunk.append((path, old - new, old.total() - new.total()))
    lost: Counter[str] = Counter()
    for path, removed, shortfall in shrunk:
        moved = removed & added
        added.subtract(moved)
        lost[path] += max(shortfall - moved.total(), 0)
    return lost


def _read_statements(pattern: re.Pattern[str], code: str) -> Counter[str]:
    """Return the statements that begin with a pattern, without `self` and what a formatter can change."""
    statements: Counter[str] = Counter()
    for match in pattern.finditer(code):
        statement = match[0]
        for line in code[match.end() : match.end() + STATEMENT_LENGTH_MAX].split("\n"):
            statement += line
            if pattern is TEST or statement.count("(") <= statement.count(")"):
                break
        statements[re.sub(r"\bself\b|[\s(),;'\"`]", "", statement)] += 1
    return statements
