"""The calls that a worker makes about a running task."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest

from claudebench.errors import LimitReached
from claudebench.work.programs import runner


@pytest.mark.parametrize("reason", ["disk", "memory"])
async def test_a_call_outlasts_a_full_store(monkeypatch: pytest.MonkeyPatch, reason: str) -> None:
    """A full store does not fail a task, whose change may have landed. Another limit is still an error."""
    monkeypatch.setattr(runner, "RETRY_S", 0)
    call = AsyncMock(side_effect=[LimitReached(reason=reason), "stored", LimitReached(reason="comments")])
    programs = runner.ProgramRunner(pool=Mock(), client=Mock(call=call))

    assert await programs.call("task.update") == "stored"
    with pytest.raises(LimitReached):
        await programs.call("task.comment")
