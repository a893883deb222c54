"""The promises on `docs/explanation/resilience.md`."""

from __future__ import annotations

from pathlib import Path

from tests.integration.core.resilience import test_resilience


def test_the_page_lists_every_promise() -> None:
    """The page lists the promises that are tested under each strategy, and no others."""
    page = Path("docs/explanation/resilience.md").read_text()
    tests = [each for name, each in vars(test_resilience).items() if name.startswith("test_")]
    promises = [f"- {each.__doc__}" for each in tests if not getattr(each, "pytestmark", [])]  # without soak tests
    assert [line for line in page.splitlines() if line.startswith("- ")] == promises
