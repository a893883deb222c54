"""Looks for signs that a check has run tests. A demo program or an empty suite also exits with 0."""

from __future__ import annotations

import re

COUNT = r"\b[1-9]\d{0,8}\b"  # never 0
TEST_SUMMARIES = (
    rf"{COUNT} (tests? )?pass(ed|ing)?\b",  # pytest, Jest, Vitest, Mocha, AVA, Bun, Cargo
    rf"\bRan {COUNT} tests?\b",  # unittest, Django
    r"^[.sxX]*\.[sxX]* +\[100%\]",  # pytest -qq
    rf"\b(Passed|[Ss]ucceeded): +{COUNT}",  # uvu, .NET
    rf"\bpass:? +{COUNT}",  # node:test, tap
    rf"^ *ok {COUNT}",  # the TAP format
    r"^ok\s+\S+\s+(\d|\(cached\))(?!.*no tests to run)|^--- PASS: ",  # Go
    rf"\btests passed(, 0 tests failed)? out of {COUNT}",  # CTest
    rf"\bTests run: {COUNT}",  # Maven
    rf"^> Task \S*:(test|\w+Test)( FROM-CACHE| UP-TO-DATE)?$|{COUNT} tests? completed",  # Gradle
    rf"{COUNT} (runs?|tests?|examples?|specs?), \d+ (assertion|failure)",  # Minitest, RSpec, PHPUnit
    rf"^Tests: {COUNT}, Assertions",  # PHPUnit with skipped tests
)
TEST_SUMMARY = re.compile("|".join(TEST_SUMMARIES))
LINE_CHARACTERS_MAX = 500  # of a longer line, only the start is searched
SEARCHED_BYTES_MAX = 16 << 20  # of one run, apart from its end
NO_TESTS = "Warning: the check's output shows no sign of tests, so broken code may pass it."


class SummarySearch:
    """Searches a command's output as it arrives, until it has found a summary of tests."""

    def __init__(self) -> None:
        self.has_found = False
        self._bytes_left = SEARCHED_BYTES_MAX

    def add(self, lines: bytes) -> None:
        """Search complete lines of plain text."""
        if not self.has_found and self._bytes_left > 0:
            self._bytes_left -= len(lines)
            self.has_found = shows_tests(lines.decode(errors="replace"))


def shows_tests(output: str) -> bool:
    """Return whether a known test runner reports at least one test in the output."""
    return any(TEST_SUMMARY.search(line[:LINE_CHARACTERS_MAX]) for line in output.splitlines())
