"""What an agent gets from a failed job's log."""

from __future__ import annotations

from claudebench.work.forge.api.rest import _clean_log


def test_passed_tests_hide_no_failure() -> None:
    """A failure is kept, although a long list of passed tests follows it."""
    failure = "tests/a.py::test_sub FAILED  [  6%]\npanic: no such file"
    passed = "--- PASS: TestAdd (0.00s)\ntests/a.py::test_add PASSED  [  7%]\ntest add ... ok\n  \u2713 adds\n"

    assert _clean_log(f"{failure}\n{passed * 400}") == failure
