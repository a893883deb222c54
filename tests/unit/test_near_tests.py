"""The choice of tests by `scripts/check`."""

from __future__ import annotations

from pathlib import Path

from scripts.near_tests import READERS, ROOT, find_near_tests
from tests.support.tables import for_each_row


@for_each_row(
    ("changed", "test"),
    [
        ("tests/unit/base/test_retry.py", "unit/base/test_retry.py"),
        ("src/claudebench/base/retry.py", "unit/base/test_retry.py"),
        ("src/claudebench/agents/guard/engine.py", "unit/agents/guard/test_engine.py"),
        ("src/claudebench/core/domains/webhooks/new_feature.py", "unit/core/domains/webhooks/test_sender.py"),
        ("src/claudebench/core/domains/tasks/scripts/claim.lua", "scripts/core/test_lua_claim.py"),
        ("src/claudebench/core/ledger/new_part.lua", "model/test_ledger_machine.py"),
        ("src/claudebench/agents/guard/rulesets/builtin/git.toml", "unit/agents/guard/test_builtin_rules.py"),
        ("docs/how-to/coordination.md", "docs/test_page_coordination.py"),
        ("tests/support/tables.py", "unit/test_tables.py"),
        ("tests/unit/agents/guard/corpus.toml", "unit/agents/guard/test_engine.py"),
    ],
)
def test_the_tests_of_a_file_come_first(changed: str, test: str) -> None:
    """Each kind of file has its own tests among the five nearest."""
    assert Path("tests", test) in find_near_tests(Path(changed))[:5]


def test_the_readers_exist() -> None:
    """A test file that moves is renamed in `READERS`, too."""
    assert [name for names in READERS.values() for name in names if not (ROOT / "tests" / name).exists()] == []
