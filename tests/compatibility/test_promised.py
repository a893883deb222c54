"""The promise covers what the guides use, outlasts their edits, and is shown in the reference."""

from __future__ import annotations

import re

import pytest
from tests.compatibility import interface
from tests.compatibility.comparison import find_breaks, parse_interface
from tests.support.tables import for_each_row

from claudebench.server.app import COMMANDS
from scripts import promised

USES = [
    ("Call `task.history`.", {"command task.history"}),
    ('client.call("event.dead.list")', {"command event.dead.list"}),
    ("client.event.dead_list()", {"command event.dead.list"}),
    ("client.batches.get('b')", {"command batch.get"}),
    ("curl $URL/w/shop/task/history", {"command task.history"}),
    ("Wait for `task.failed`.", {"event task.failed"}),
    ("Wait for `task.*`, not for `subtask.failed`.", set()),
    ("Set `CLAUDEBENCH_RECORD_DAYS`.", {"setting record_days"}),
    ("record_days = 7", {"setting record_days"}),
    ("Run `claudebench\nstatus`.", {"cli claudebench status"}),
    ("claudebench undo", {"cli claudebench undo", "cli claudebench undo apply"}),
    ("claudebench task history t-1", {"cli claudebench task", "cli claudebench task history", "command task.history"}),
]


@for_each_row(("guide", "titles"), USES)
def test_a_guide_promises_what_it_uses(guide: str, titles: set[str]) -> None:
    """Each way to use a command, an event or a setting promises it, and no similar name."""
    assert promised.find_used(guide) - promised.find_used("") == titles


def test_the_contract_and_the_worker_need_no_guide() -> None:
    """The commands of the 2025 contract and of `Worker` are promised, but not every method of the client."""
    required = promised.find_required()

    assert {"command system.get_state", "command task.claim"} <= required
    assert "command change.begin_rebuild" not in required


def test_a_command_cannot_leave_together_with_its_guide(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without any guide, removing a released command is still a break, and removing an internal one is not."""
    remaining = [command for command in COMMANDS if command.name not in {"lock.acquire", "change.begin_rebuild"}]
    monkeypatch.setattr(interface, "COMMANDS", remaining)
    monkeypatch.setattr(promised, "GUIDES", ())
    released = parse_interface(promised.SNAPSHOT.read_text())

    breaks = list(find_breaks(released, interface.describe_interface(promised.find_promised())))

    assert "command lock.acquire was removed" in breaks
    assert "python claudebench.Client.lock: acquire was removed" in breaks
    assert [sentence for sentence in breaks if "lock" not in sentence.lower()] == []


@pytest.mark.parametrize(("page", "kind"), [("commands", "command"), ("cli", "cli"), ("events", "event")])
def test_the_reference_marks_what_is_not_promised(page: str, kind: str) -> None:
    """A section of the reference is marked as internal exactly if its subject is not promised."""
    text = (promised.ROOT / "docs" / "reference" / f"{page}.md").read_text(encoding="utf-8")
    sections = re.findall(r"^## ([a-z].*)\n\n(.*)", text, re.MULTILINE)

    titles = {f"{kind} {name}" for name, _ in sections}
    marked = {f"{kind} {name}" for name, first_line in sections if first_line.startswith("**Internal.**")}

    assert marked
    assert marked == titles - promised.find_promised()
