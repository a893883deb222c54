"""Reads the tasks of a Markdown list. Each line is looked at once, so a hostile text cannot keep the server busy."""

from __future__ import annotations

import re
from bisect import bisect_left
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from textwrap import dedent

from claudebench.errors import InvalidParams

ITEMS_MAX = 1_000
DEPENDENCIES_MAX = 32
DESCRIPTION_MAX = 60_000
_ITEM = re.compile(r"( *)(?:[-*+]|(\d{1,9})[.)]) +(\[[ xX-]?\](?!\())?(.*)")
_AFTER = re.compile(r"\(after:((?:[^()]|\([^()]*\))*)\)", re.IGNORECASE)
_FENCE = re.compile(r" *(```++(?!.*`)|~~~+|<!--(?!.*-->))")
_HEADING = re.compile(r"(#{1,6}) (.{0,200})")
_FINISHED_HEADING = re.compile(r"\W*(done|completed|finished)\W*", re.IGNORECASE)


@dataclass(eq=False)
class ListItem:
    """An item that is inside no other one. `after` has other items, and ids of tasks."""

    line: int
    text: str
    number: str
    has_box: bool
    is_finished: bool
    heading: str
    details: list[str] = field(default_factory=list)
    references: list[str] = field(default_factory=list)
    after: list[ListItem | str] = field(default_factory=list)

    @property
    def description(self) -> str:
        """The lines below the item, and its heading."""
        heading = f"Listed under: {self.heading}" if self.heading else ""
        return "\n\n".join(filter(None, (dedent("\n".join(self.details)).strip("\n"), heading)))


def comparable(text: str) -> str:
    """Return a text without differences of case, spacing and emphasis."""
    return " ".join(re.sub(r"[*`~]", "", text).casefold().split())


def read_list(markdown: str) -> tuple[list[ListItem], list[int]]:
    """Return the open items, and the lines of items that are no tasks because only the others have a checkbox.

    Raises:
        InvalidParams: the list cannot be imported. The message begins with the line.
    """
    items = _find_items(markdown)
    remarks = [each for each in items if not each.has_box] if any(each.has_box for each in items) else []
    items = [each for each in items if each.has_box or not remarks]
    tasks = [each for each in items if not each.is_finished]
    by_text = sorted((comparable(each.text), each.line, each) for each in items)
    by_number: dict[str, list[ListItem]] = {}
    for item in items:
        by_number.setdefault(item.number, []).append(item)
    lines: dict[str, int] = {}
    for item in tasks:
        if (first := lines.setdefault(comparable(item.text), item.line)) != item.line:
            raise line_error(item, f"line {first} has the same text; make the two differ")
        if len(lines) > ITEMS_MAX or len(item.references) > DEPENDENCIES_MAX:
            raise line_error(item, f"a list can have {ITEMS_MAX} tasks with {DEPENDENCIES_MAX} dependencies each")
        if len(item.text) + len(item.description) > DESCRIPTION_MAX:
            raise line_error(item, f"the item has more than {DESCRIPTION_MAX} characters; move details into a file")
        found = dict.fromkeys(_resolve(item, each, by_text, by_number) for each in item.references)
        item.after = [each for each in found if isinstance(each, str) or not each.is_finished]
    try:
        TopologicalSorter({each: each.after for each in tasks}).prepare()
    except CycleError as error:
        cycle = " after ".join(f"line {each.line}" for each in reversed(error.args[1]))
        raise line_error(error.args[1][0], f"tasks wait for each other ({cycle}); remove a dependency") from None
    return tasks, [each.line for each in remarks if not each.is_finished]


def line_error(item: ListItem, problem: str) -> InvalidParams:
    return InvalidParams(f"line {item.line}: {problem}. Nothing was imported", line=item.line)


def _find_items(markdown: str) -> list[ListItem]:
    items: list[ListItem] = []
    item = None
    indent = 0
    closing = ""
    heading = ""
    previous = ""
    for number, line in enumerate(re.split(r"\r?\n", markdown.removeprefix("\ufeff").expandtabs(4)), 1):
        is_code = bool(closing)
        start = _ITEM.match(line)
        title = _HEADING.match(line)
        if closing:
            closing = "" if closing in line else closing
        elif fence := _FENCE.match(line):
            closing = fence[1].replace("<!--", "-->")
        if not is_code and start and not (item and len(start[1]) > indent + 1) and re.search(r"\w", start[4]):
            text = " ".join(_AFTER.sub(" ", start[4]).split())
            indent = len(start[1])
            is_finished = (start[3] or "").strip("[ ]") or text[:2] == "~~" or _FINISHED_HEADING.fullmatch(heading)
            items.append(item := ListItem(number, text or "?", start[2], bool(start[3]), bool(is_finished), heading))
        elif not is_code and (title or line[:3] == "---" or (line[:1].strip() and not previous and not closing)):
            item = None
            heading = (title[2].strip() if len(title[1]) > 1 else "") if title else heading
        elif item:
            item.details.append(line.rstrip())
        if item and not is_code:
            item.references += [each.strip() for found in _AFTER.findall(line) for each in found.split(",")]
        previous = line.strip()
    return items


def _resolve(
    item: ListItem, reference: str, by_text: list[tuple[str, int, ListItem]], by_number: dict[str, list[ListItem]]
) -> ListItem | str:
    if re.fullmatch(r"t-[1-9][0-9]{0,13}", reference):
        return reference
    at = bisect_left(by_text, (start := comparable(reference),))
    near = [(text, each) for text, _, each in by_text[at : at + 2] if start and text.startswith(start)]
    found = [each for text, each in near if text == start] or [each for _, each in near]
    found = by_number.get(reference, []) if reference.isdigit() else found
    if not found:
        raise line_error(item, f"no item is called {reference[:80]!r}; write its number or the start of its text")
    if len(found) > 1:
        both = f"lines {found[0].line} and {found[1].line}"
        raise line_error(item, f"{reference[:80]!r} fits {both}; write enough of the text of one")
    return found[0]
