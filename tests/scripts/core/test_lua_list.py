"""Tests of task lists: every filter and order, page by page, against a model in plain Python."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.scripts.script_ledger import Ledger, task_number
from tests.support.tables import for_each_row

from claudebench.core.domains.tasks import model
from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from collections.abc import Callable

    Wanted = Callable[[model.Task], bool]

FILTERS: dict[str, tuple[dict[str, Any], Wanted]] = {
    "all": ({}, lambda _: True),
    "pending": ({"status": "pending"}, lambda t: t.status == "pending"),
    "completed": ({"status": "completed"}, lambda t: t.status == "completed"),
    "reserved": ({"status": "reserved"}, lambda t: t.status == "pending" and bool(t.assigned_to)),
    "blocked": ({"status": "blocked"}, lambda t: bool(t.waits_for)),
    "of w1": ({"assignedTo": "w1"}, lambda t: t.assigned_to == "w1"),
    "in progress of w1": (
        {"assignedTo": "w1", "status": "in_progress"}, lambda t: t.assigned_to == "w1" and t.status == "in_progress",
    ),
    "priority 50": ({"priority": 50}, lambda t: t.priority == 50),
    "at least 70": ({"priorityMin": 70}, lambda t: t.priority >= 70),
    "pending at least 70": (
        {"priorityMin": 70, "status": "pending"}, lambda t: t.priority >= 70 and t.status == "pending",
    ),
    "prefix": ({"textPrefix": "even"}, lambda t: t.text.startswith("even")),
    "prefix with quotes": ({"textPrefix": 'odd "q'}, lambda t: t.text.startswith('odd "q')),
    "words": ({"text": "MORE  even"}, lambda t: "even more" in t.text),
    "id": ({"text": "T-7"}, lambda t: t.id == "t-7"),
    "words with quotes": ({"text": '1 "Q"'}, lambda t: '"q"' in t.text and "1" in t.text),
    "everything": (
        {"assignedTo": "w1", "status": "completed", "priorityMin": 10, "textPrefix": "even"},
        lambda t: (t.assigned_to, t.status) == ("w1", "completed") and t.priority >= 10 and t.text.startswith("even"),
    ),
}  # fmt: skip
ORDERS = [(by, way) for by in ("createdAt", "updatedAt", "priority") for way in ("asc", "desc")]


async def fill(ledger: Ledger, count: int = 120) -> list[model.Task]:
    """Create tasks in every state, many of them in the same millisecond, and return them."""
    rng = random.Random(7)
    for worker in ("w1", "w2"):
        await ledger.register(worker, capacity=1000)
    for number in range(count):
        await ledger.create(
            f"even {number}" if number % 2 == 0 else f'odd "q" {number}', priority=rng.choice([0, 10, 50, 70, 100])
        )
        ledger.now_ms += rng.choice([0, 0, 0, 1])
    for number in range(1, count + 1):
        move = rng.randrange(6)
        worker = rng.choice(["w1", "w2"])
        if move > 2:
            await ledger.update(number, worker=worker, status="in_progress")
        if move > 3:
            await ledger.update(number, worker=worker, status="completed")
        if move == 1:
            await ledger.update(number, text=f"even more {number}")
        ledger.now_ms += rng.choice([0, 0, 0, 1])
    reserved = await ledger.create("even reserved")
    await ledger.create("even blocked", depends_on=[reserved])
    await ledger.assign(reserved, "w1")
    return [await ledger.get(number) for number in range(1, count + 3)]


def sorted_by(tasks: list[model.Task], by: str, way: str) -> list[int]:
    """Return the task numbers in an order; tasks with the same update time are in the order of their ids as text."""
    keys: dict[str, Callable[[model.Task], Any]] = {
        "createdAt": task_number,
        "updatedAt": lambda task: (task.updated_at, str(task_number(task))),
        "priority": lambda task: (task.priority, -task_number(task)),
    }
    return [task_number(task) for task in sorted(tasks, key=keys[by], reverse=way == "desc")]


async def all_pages(ledger: Ledger, limit: int, **asked: Any) -> list[model.TaskPage]:
    pages = [await ledger.list(limit=limit, **asked)]
    while pages[-1].has_more:
        pages.append(await ledger.list(limit=limit, cursor=pages[-1].next_cursor, **asked))
    return pages


@pytest.fixture
async def filled(ledger: Ledger) -> list[model.Task]:
    """The tasks of `fill`."""
    return await fill(ledger)


@for_each_row("name", FILTERS)
async def test_every_filter_in_every_order(ledger: Ledger, filled: list[model.Task], name: str) -> None:
    """The pages of a list join into what the model returns, and the total is exact or a lower bound."""
    asked, wanted = FILTERS[name]
    tasks = [task for task in filled if wanted(task)]
    for by, way in ORDERS:
        pages = await all_pages(ledger, 7, orderBy=by, order=way, **asked)
        found = [task_number(task) for page in pages for task in page.tasks]
        assert found == sorted_by(tasks, by, way), (by, way)
        assert all(page.total_count == len(tasks) for page in pages if page.total_count_exact), (by, way)
        assert all(page.total_count <= len(tasks) for page in pages), (by, way)


async def test_totals_are_exact_with_an_index(ledger: Ledger) -> None:
    """The total is exact for all tasks, one status, one owner, and priorities in their order."""
    await fill(ledger, 40)
    exact: list[dict[str, Any]] = [
        {}, {"status": "pending"}, {"assignedTo": "w1"}, {"priorityMin": 70, "orderBy": "priority"},
        {"priority": 50, "status": "pending", "orderBy": "priority"},
    ]  # fmt: skip

    assert all([(await ledger.list(**asked)).total_count_exact for asked in exact])
    assert not (await ledger.list(textPrefix="even")).total_count_exact


OTHERS: list[dict[str, Any]] = [
    {"orderBy": "updatedAt"}, {"orderBy": "priority"}, {"order": "asc"}, {"status": "pending"}, {"assignedTo": "w1"},
    {"priority": 50}, {"priorityMin": 50}, {"textPrefix": "even"},
]  # fmt: skip


@pytest.mark.parametrize("other", OTHERS, ids=str)
async def test_a_cursor_of_another_list_is_refused(ledger: Ledger, other: dict[str, Any]) -> None:
    """A cursor works only with the order and filters of its list; the limit may change."""
    await fill(ledger, 10)
    page = await ledger.list(limit=2)

    with pytest.raises(InvalidParams) as found:
        await ledger.list(cursor=page.next_cursor, **other)

    errors: Any = found.value.data["errors"]
    assert [each["path"] for each in errors] == ["cursor"]
    assert len((await ledger.list(limit=3, cursor=page.next_cursor)).tasks) == 3


@pytest.mark.one_store
async def test_an_unchanged_task_is_listed_once(ledger: Ledger) -> None:
    """A task that does not change is listed exactly once while others move between the pages."""
    tasks = await fill(ledger)
    unchanged = {task_number(task) for task in tasks if task_number(task) % 3}
    for by, way in ORDERS:
        cursor: dict[str, Any] = {}
        found: list[int] = []
        while True:
            page = await ledger.list(limit=9, orderBy=by, order=way, **cursor)
            found += [task_number(task) for task in page.tasks]
            for number in range(3, len(tasks), 9):
                await ledger.update(number, priority=(number * 7 + len(found)) % 101)
            if not page.has_more:
                break
            cursor = {"cursor": page.next_cursor}
        assert sorted(number for number in found if number in unchanged) == sorted(unchanged), (by, way)


async def test_a_page_scans_at_most_500_tasks(ledger: Ledger) -> None:
    """A page ends after 500 scanned tasks, even without a match, and its cursor continues there."""
    for _ in range(1_100):
        await ledger.create()
    pages = await all_pages(ledger, 10, textPrefix="none")

    assert [len(page.tasks) for page in pages] == [0, 0, 0]


@for_each_row(
    "cursor",
    ["", "1", "a-1", "0-0", "-1", "1-1-1", "3518437208883201-1", "abcd-0-1", "abcd-1-0", "ABCD-1-1", "abcd-1-1\n"],
)
def test_a_malformed_cursor_is_refused(cursor: str) -> None:
    """A malformed cursor is refused."""
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"cursor": cursor}, model.TaskListRequest)
