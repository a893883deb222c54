"""`task import` creates the tasks of a Markdown list, and none of them twice."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.support.tables import for_each_row

from claudebench.core.domains.tasks.markdown_list import read_list
from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

BACKLOG = """\ufeff# Backlog

Some words that are no task.

## Parser
- [ ] **Publish** (after: add is_slug(), Write the)\r
- [ ] Add is_slug()
      for a text,
and quickly
  - [ ] with a test
  - [x] (after: Old work)

  ```sh
  - (after: nothing)
  ```

A paragraph between items.
* [] Write the guide
+ [X] Old work
  - [ ] a step that was left out
- a remark
- [ ] ~~Dropped~~

```
- [ ] in a fence
```
<!--
- [ ] in a comment
-->
* * *
## Done
- [ ] Under a heading for finished work
"""


async def import_list(client: RawClient, markdown: str) -> list[tuple[str, str]]:
    return [(each["id"], each["state"]) for each in (await client.call("task.import", markdown=markdown))["items"]]


def test_a_list_is_read_as_people_write_it() -> None:
    """Open items are tasks, what is inside one is its description, and code, comments and finished work are not."""
    (publish, add, write), skipped = read_list(BACKLOG)

    assert [each.text for each in (publish, add, write)] == ["**Publish**", "Add is_slug()", "Write the guide"]
    assert (publish.after, add.after, skipped) == ([add, write], [], [21])
    assert "and quickly\n  - [ ] with a test" in add.description
    assert "- (after: nothing)\n  ```\n\nListed under: Parser" in add.description


@for_each_row(
    "markdown",
    [
        "# To do\n- Open\n\n# Done\n- Old\n",
        "To do\n-----\n- Open\n\nDone\n----\n- Old\n",
        "## To do\n- Open\n\n## Completed\n### March\n- Old\n",
        "## **Done** (12)\n- Old\n## To do\n- Open\n",
        "---\ntags:\n  - backend\n---\n\n- Open\n",
        "---\n- Open\n---\n",
        "An example:\n~~~\n- code\n~~~\n- Open\n",
        "> - a quotation\n\n- Open\n",
        "1. Open\n  - a detail with too little indentation\n",
        "    - Open\r",
    ],
)
def test_only_open_items_become_tasks(markdown: str) -> None:
    """Finished sections with their subsections, front matter, code, quotations and details create no task."""
    items, _ = read_list(markdown)

    assert [item.text for item in items] == ["Open"]


async def test_a_task_has_the_text_above_its_list(asking: RawClient) -> None:
    """The introduction reaches every task, a section's text reaches only its own tasks, and a comment reaches none."""
    markdown = (
        "# Backlog\nAdd a test.\n<!-- private -->\n"
        "## Rules\n- Update the changelog.\n"
        "## Tax\nRates are in tax.py.\n- [ ] Add the tax\n"
        "## Money\n- [ ] Add euros\n\nA footer.\n"
    )

    await import_list(asking, markdown)

    tax = await asking.call("task.get", id="t-1")
    euros = await asking.call("task.get", id="t-2")
    shared_text = ":\nAdd a test.\n\n## Rules\n\n- Update the changelog."
    assert tax["description"].endswith(f"{shared_text}\n\nRates are in tax.py.")
    assert euros["description"].endswith(shared_text)


@for_each_row(
    ("markdown", "message"),
    [
        ("- a\n- b (after: c)", "line 2: no item is called 'c'"),
        ("- a\n- b (after: 1)", "line 2: no item begins with '1.'; number the list"),
        ("- a\n- b (after:)", "line 2: no item is called ''"),
        ("- add a\n- add b\n- c (after: add)", "line 3: 'add' fits lines 1 and 2"),
        ("1. a\n1. b\n1. c (after: 1)", "line 3: '1' fits lines 1 and 2"),
        ("1. a (after: 2)\n2. b (after: 1)", "line 1: tasks wait for each other"),
        ("1. a (after: 1)", "line 1 after line 1"),
        ("- Add it\n- add  `it`", "line 2: line 1 has the same text"),
        ("".join(f"- a{n}\n" for n in range(1001)), "line 1001: a list can have 1000 tasks"),
        (f"- a\n  {'x' * 70_000}", "line 1: the item has more than"),
        ("1. a\n\nPhase two:\n2. b", "line 4: Markdown does not read this line as a list item"),
        ("- a\n\n<details>\n- b\n</details>", "line 4: Markdown does not read"),
        ("- a\n\nLater:\n\n    - b", "line 5: Markdown does not read"),
        ("<br>\n## Done\n\n- a", "line 2: Markdown reads this heading as HTML"),
        ("- [ ]\n  - [x] a", "line 1: the item's first line names no task"),
        ("- [x] a\n* [x] a\n" * 501, "line 1001: a backlog can have 1000 lists"),
        ("\xa0" * 10_001 + "x\n- a", "line 2: each task gets the text above its list"),
        ("x" * 10_001 + "\n- a", "line 2: each task gets the text above its list"),
        ("x" * 9_000 + "".join(f"\n- a{n}" for n in range(300)), "the tasks have more than 2000000 characters"),
        ("- " * 10 + "a\n- b", "line 1: lists can be nested 9 deep"),
        ("\n" * 20_001, "a backlog can have 20000 lines"),
    ],
)
def test_a_wrong_list_is_refused_with_its_line(markdown: str, message: str) -> None:
    """An unknown or ambiguous dependency, a cycle, a repeated text and too much text are errors."""
    with pytest.raises(InvalidParams, match=message):
        read_list(markdown)


async def test_tasks_get_their_ids_in_the_order_of_the_list(asking: RawClient) -> None:
    """A task waits for a later item and for an existing task, and a long text continues in the description."""
    await asking.call("task.create", text="Earlier")
    long = "word " * 150 + "end"

    states = await import_list(asking, f"1. Publish (after: 2, t-1)\n2. {long}")

    publish, other = [await asking.call("task.get", id=each) for each in ("t-2", "t-3")]
    assert states == [("t-2", "waiting"), ("t-3", "new")]
    assert (publish["dependsOn"], publish["waitsFor"]) == (["t-3", "t-1"], 2)
    assert (len(other["text"]), other["description"]) == (500, long)
    for each in ("t-1", "t-3"):
        await asking.call("task.update", id=each, updates={"status": "completed"})
    assert "waitsFor" not in await asking.call("task.get", id="t-2")


async def test_a_second_import_adds_only_new_items(asking: RawClient) -> None:
    """No item comes back after it was moved or edited, or after its task was completed, cancelled or deleted."""
    await import_list(asking, "- Completed\n- Cancelled\n- Deleted\n- Open")
    await asking.call("task.update", id="t-1", updates={"status": "completed"})
    await asking.call("task.cancel", id="t-2")
    for each in ("t-1", "t-3"):
        await asking.call("task.delete", id=each)
    changed = "## Now\n1. **open**\n   with details\n2. Deleted\n3. Cancelled\n4. Completed\n5. New (after: 4)"

    with pytest.raises(InvalidParams, match="line 8: it waits for t-3, which does not exist"):
        await import_list(asking, f"{changed}\n6. Last (after: Deleted)")

    earlier = [("t-4", "pending"), ("t-3", "gone"), ("t-2", "cancelled"), ("t-1", "completed")]
    assert await import_list(asking, changed) == [*earlier, ("t-5", "new")]


async def test_imports_at_the_same_time_create_each_task_once(shared: Server) -> None:
    """Two imports of a chain of 1,000 tasks create 1,000, without meeting a rate limit."""
    markdown = "".join(f"{n}. Page {n} (after: {n + 1})\n" for n in range(1, 1000)) + "1000. Index"

    async with shared.client(workspace="two-imports") as one, shared.client(workspace="two-imports") as other:
        first, second = await asyncio.gather(import_list(one, markdown), import_list(other, markdown))

        assert sorted((first[0], second[0])) == [("t-1", "pending"), ("t-1", "waiting")]
        assert (await one.call("task.count"))["pending"] == 1000


async def test_the_command_reports_what_it_did(shared: Server, tmp_path: Path) -> None:
    """It counts new and waiting tasks, and names what it left out."""
    options = ("--url", shared.url, "--workspace", "imported-by-command")
    (tmp_path / "todo.md").write_text(BACKLOG)

    first = await run_command(tmp_path, "task", "import", "todo.md", *options)
    await run_command(tmp_path, "task", "cancel", "t-1", *options)
    second = await run_command(tmp_path, "task", "import", "-", *options, given=BACKLOG.encode())

    assert (first.code, first.out) == (0, "3 tasks: t-1 to t-3; 1 waits for others\n")
    assert "no checkbox, so not a task: line 21" in first.err
    assert second.out == "0 tasks; 3 imported before and left unchanged\n"
    assert "line 6: t-1 is cancelled" in second.err
