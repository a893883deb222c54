"""Signs of tests in a check's output."""

from __future__ import annotations

from tests.support.tables import for_each_row

from claudebench.work.worktrees.check_summary import shows_tests

SUMMARIES = [
    "== {} passed, 2 skipped in 0.31s ==",
    "Ran {} tests in 0.001s",
    "Tests:       {} passed",
    "  {} passing (8ms)",
    "  {} tests passed",
    "  Passed:    {}",
    "# pass {}",
    "# {{ total: 3, pass: {} }}",
    " {} pass\n 0 fail",
    "test result: ok. {} passed; 0 failed\n\ntest result: ok. 0 passed; 0 failed",
    "100% tests passed, 0 tests failed out of {}",
    "[INFO] Tests run: {}, Failures: 0",
    "{} runs, 0 assertions, 0 failures",
    "{} examples, 0 failures",
    "OK ({} tests, 9 assertions)",
    "Passed!  - Failed:     0, Passed:    {}, Skipped:     2",
]
PAIRS = [
    *((summary.format(10), summary.format(0)) for summary in SUMMARIES),
    ("ok  \tshop\t0.01s", "ok  \tshop\t0.01s [no tests to run]"),
    ("ok  \tshop\t(cached)", "?   \tshop\t[no test files]"),
    ("> Task :app:test", "> Task :app:test NO-SOURCE"),
    ("..s.   [100%]", "[100%] Built target tests\nAll checks passed!"),
]


@for_each_row("pair", PAIRS)
def test_only_a_summary_with_tests_counts(pair: tuple[str, str]) -> None:
    """Each runner's summary is recognised, unless it reports no test."""
    assert [shows_tests(output) for output in pair] == [True, False]
