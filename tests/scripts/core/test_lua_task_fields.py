"""Descriptions, arguments, labels and parents of tasks."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec import UNSET, Raw

from claudebench.errors import NotFound

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def ids(ledger: Ledger, **filters: object) -> list[str]:
    """Return the ids of the tasks that match, oldest first."""
    return [task.id for task in (await ledger.list(order="asc", **filters)).tasks]


async def test_details_are_in_single_tasks_only(ledger: Ledger) -> None:
    """The description and the arguments are returned by `task.get` and `task.claim`, and not in lists."""
    await ledger.register("w", types=["resize"])
    n = await ledger.create(type="resize", description="Keep the ratio.", arguments={"width": 640})

    found = await ledger.get(n)
    claimed = await ledger.claimed("w")
    (listed,) = (await ledger.list()).tasks

    for task in (found, claimed):
        assert (task.description, task.arguments) == ("Keep the ratio.", Raw(b'{"width":640}'))
    assert (listed.description, listed.arguments) == (UNSET, UNSET)


async def test_tasks_are_listed_by_label_type_and_parent(ledger: Ledger) -> None:
    """Each filter returns exactly its tasks, alone, together and in every order."""
    parent = await ledger.create(labels=["bug"])
    child = await ledger.create(labels=["bug", "ui"], parent_id=f"t-{parent}")
    typed = await ledger.create(type="resize", parent_id=f"t-{parent}")
    await ledger.create(labels=["ui bug"])

    for order_by in ("createdAt", "updatedAt"):
        assert await ids(ledger, label="bug", orderBy=order_by) == [f"t-{parent}", f"t-{child}"]
        assert await ids(ledger, parentId=f"t-{parent}", orderBy=order_by) == [f"t-{child}", f"t-{typed}"]
        assert await ids(ledger, parentId=f"t-{parent}", label="bug", orderBy=order_by) == [f"t-{child}"]
        assert await ids(ledger, type="resize", orderBy=order_by) == [f"t-{typed}"]
    assert (await ledger.get(parent)).children == [f"t-{child}", f"t-{typed}"]
    assert (await ledger.list(label="bug")).total_count_exact


async def test_labels_and_descriptions_can_be_changed(ledger: Ledger) -> None:
    """An update replaces all labels and the description. An equal one writes no event."""
    n = await ledger.create(labels=["bug"], description="old")

    for _ in range(2):
        await ledger.update(n, labels=["ui", "fixed"], description="new")
    assert await ids(ledger, label="bug") == []
    assert await ids(ledger, label="ui") == [f"t-{n}"]
    assert (await ledger.get(n)).description == "new"
    assert len((await ledger.read()).of_type("task.updated")) == 1

    await ledger.update(n, labels=[], description="")
    task = await ledger.get(n)
    assert (task.labels, task.description) == (UNSET, UNSET)


async def test_a_parent_must_exist(ledger: Ledger) -> None:
    """A task cannot be a part of an unknown one. Its parts remain when a task is deleted."""
    with pytest.raises(NotFound, match="parent"):
        await ledger.create(parent_id="t-9")
    parent = await ledger.create()
    child = await ledger.create(parent_id=f"t-{parent}")

    await ledger.delete(parent)

    assert (await ledger.get(child)).parent_id == f"t-{parent}"


async def test_deleted_tasks_leave_no_index(ledger: Ledger) -> None:
    """A deleted or retired task is in no list of a label or a parent."""
    parent = await ledger.create()
    deleted = await ledger.create(labels=["bug"], parent_id=f"t-{parent}")
    retired = await ledger.create(labels=["bug"], parent_id=f"t-{parent}")
    await ledger.update(retired, status="completed")

    await ledger.delete(deleted)
    await ledger.retire(finished_max=0)

    assert not any(key.startswith(("labelled:", "children:")) for key in (await ledger.read()).indexes)
