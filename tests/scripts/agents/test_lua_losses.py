"""The calls that have destroyed work, in the store."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from claudebench.agents.domains.undo.undo import CALL_ENDED
from claudebench.work.domains.backlog.problems import ProblemStore

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

DAY_MS = 86_400_000


async def test_the_newest_losses_are_kept_for_a_day(ledger: Ledger) -> None:
    """The store keeps 20 losses, and lists each of them for a day."""
    for number in range(1, 26):
        ledger.now_ms += 1
        call = f"c-{number}"
        payload = json.dumps({"call": call, "files": 1})
        loss = json.dumps([call, "claude-1", "rm a", "work in a"])
        await ledger.connection.change(CALL_ENDED, ledger.origin("claude-1"), call, payload, loss, '"text"')

    problems = ProblemStore(ledger.connection)
    now = await problems.list(ledger.workspace, str(ledger.now_ms), 100)
    later = await problems.list(ledger.workspace, str(ledger.now_ms + DAY_MS - 1), 100)

    assert [each.call for each in now.destroyed] == [f"c-{number}" for number in range(25, 5, -1)]
    assert [(each.call, each.age_ms) for each in later.destroyed] == [("c-25", DAY_MS - 1)]
