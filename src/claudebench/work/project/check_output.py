"""Looks for signs that a check has run tests. A demo program or an empty suite also exits with 0."""

from __future__ import annotations

import re

import msgspec

from claudebench.work.model import CHECK_BYTES_MAX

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
CUT_FROM_BYTES = CHECK_BYTES_MAX * 0.9  # a truncated output can end up a little below the limit


def shows_tests(output: str) -> bool:
    """Return whether a known test runner reports at least one test in the output."""
    return any(TEST_SUMMARY.search(line) for line in output.splitlines())


def warn_of_missing_tests(output: str) -> str:
    """Return a warning if a passing check's output has no sign of tests, and otherwise ''."""
    if shows_tests(output):
        return ""
    if len(msgspec.json.encode(output)) >= CUT_FROM_BYTES:
        return "Warning: the end of the check's long output shows no sign of tests. Make sure that they ran earlier."
    return "Warning: the check's output shows no sign of tests, so broken code may pass it."
