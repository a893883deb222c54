"""Turns the items of a Markdown backlog into tasks: selects the open ones, and resolves their dependencies."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import defaultdict
from graphlib import CycleError, TopologicalSorter

from claudebench.base.agent_choice import parse_agent
from claudebench.core.domains.tasks.markdown_items import ListItem, find_items, line_error

ITEMS_MAX = 1_000
DEPENDENCIES_MAX = 32
DESCRIPTION_MAX = 60_000
ALL_DESCRIPTIONS_MAX = 2_000_000  # one script writes them, and each has a copy of the shared context
_TASK_ID = re.compile(r"t-[1-9][0-9]{0,13}")


def comparable(text: str) -> str:
    """Return a text without differences of case, spacing and emphasis."""
    return " ".join(re.sub(r"[*`~]", "", text).casefold().split())


def read_list(markdown: str) -> tuple[list[ListItem], list[int]]:
    """Return the open items, and the line numbers of skipped items.

    If any item has a checkbox, the items without one are remarks, and are skipped.

    Raises:
        InvalidParams: the list cannot be imported. The message begins with the line.
    """
    items = find_items(markdown)
    skipped_lines = []
    if any(item.has_checkbox for item in items):
        skipped_lines = [item.line for item in items if not item.has_checkbox and not item.is_finished]
        items = [item for item in items if item.has_checkbox]
    open_items = [item for item in items if not item.is_finished]
    _check_limits(open_items)
    _check_unique(open_items)
    # Turn each item's "(after: ...)" references into dependencies. Finished items need not be waited for.
    index = ListItemIndex(items)
    for item in open_items:
        item.agent = _read_agent(item)
        for reference in item.references:
            dependency = index.resolve(reference, item.line)
            is_finished = isinstance(dependency, ListItem) and dependency.is_finished
            if not is_finished and dependency not in item.after:
                item.after.append(dependency)
    _check_acyclic(open_items)
    return open_items, skipped_lines


def _read_agent(item: ListItem) -> str:
    """Return the agent that an item names, or ''. Raise InvalidParams if it is invalid, or if there are several."""
    if not item.agent_annotations:
        return ""
    if len(item.agent_annotations) > 1:
        raise line_error(item.line, "the item names several agents; keep one")
    try:
        return str(parse_agent(item.agent_annotations[0].strip("`")))
    except ValueError as error:
        raise line_error(item.line, str(error)) from None


def _check_limits(items: list[ListItem]) -> None:
    """Raise InvalidParams if there are too many items or dependencies, or the texts are too long."""
    total_size = 0
    for count, item in enumerate(items, 1):
        if count > ITEMS_MAX or len(item.references) > DEPENDENCIES_MAX:
            raise line_error(item.line, f"a list can have {ITEMS_MAX} tasks with {DEPENDENCIES_MAX} dependencies each")
        size = len(item.text) + len(item.description)
        if size > DESCRIPTION_MAX:
            raise line_error(
                item.line, f"the item has more than {DESCRIPTION_MAX} characters; move details into a file"
            )
        total_size += size
        if total_size > ALL_DESCRIPTIONS_MAX:
            problem = f"with the text above the list, the tasks have more than {ALL_DESCRIPTIONS_MAX} characters"
            raise line_error(item.line, f"{problem}; split the file")


def _check_unique(items: list[ListItem]) -> None:
    """Raise InvalidParams if two items have the same text, ignoring case, spacing and emphasis."""
    first_lines: dict[str, int] = {}
    for item in items:
        first_line = first_lines.setdefault(comparable(item.text), item.line)
        if first_line != item.line:
            raise line_error(item.line, f"line {first_line} has the same text; make the two differ")


def _check_acyclic(items: list[ListItem]) -> None:
    try:
        TopologicalSorter({item: item.after for item in items}).prepare()
    except CycleError as error:
        _, cycle = error.args
        chain = " after ".join(f"line {item.line}" for item in reversed(cycle))
        raise line_error(cycle[0].line, f"tasks wait for each other ({chain}); remove a dependency") from None


class ListItemIndex:
    """Looks up the items of a backlog by their number, or by the start of their text."""

    def __init__(self, items: list[ListItem]) -> None:
        self._sorted_items = sorted(items, key=lambda item: comparable(item.text))
        self._sorted_texts = [comparable(item.text) for item in self._sorted_items]
        self._by_number: dict[str, list[ListItem]] = defaultdict(list)
        for item in items:
            self._by_number[item.number].append(item)

    def resolve(self, reference: str, line: int) -> ListItem | str:
        """Return the item or the task id that `(after: reference)` names. `line` is for the error message.

        Raises:
            InvalidParams: no item matches, or several do.
        """
        if _TASK_ID.fullmatch(reference):
            return reference
        matches = self._by_number[reference] if reference.isdigit() else self._find_by_text(comparable(reference))
        if not matches and reference.isdigit():
            number = reference[:80]
            raise line_error(line, f"no item begins with '{number}.'; number the list, or write the start of its text")
        if not matches:
            raise line_error(line, f"no item is called {reference[:80]!r}; write the start of its text")
        if len(matches) > 1:
            both = f"lines {matches[0].line} and {matches[1].line}"
            raise line_error(line, f"{reference[:80]!r} fits {both}; write enough of the text of one")
        return matches[0]

    def _find_by_text(self, prefix: str) -> list[ListItem]:
        """Return the items with exactly this text, or else those that start with it; at most two."""
        if not prefix:
            return []
        # Texts with the same prefix are neighbours in sorted order, and two are enough to detect ambiguity.
        start = bisect_left(self._sorted_texts, prefix)
        nearest = slice(start, start + 2)
        candidates = list(zip(self._sorted_texts[nearest], self._sorted_items[nearest], strict=True))
        exact_matches = [item for text, item in candidates if text == prefix]
        return exact_matches or [item for text, item in candidates if text.startswith(prefix)]
