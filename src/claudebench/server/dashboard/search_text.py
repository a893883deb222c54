"""Reads the text of a search field, such as `state:failed repo:shop login`."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.errors import nearest

if TYPE_CHECKING:
    from collections.abc import Iterable

TEXT_MAX = 500
_PART = re.compile(r'(?P<name>[A-Za-z]+):(?P<value>"[^"]*"?|\S*)|\S+')


@dataclass(frozen=True, slots=True)
class SearchText:
    """A parsed search: its `name:value` fields and other words. `hint` corrects a misspelt field name, or is ''."""

    fields: dict[str, str]
    words: str = ""
    hint: str = ""

    def __str__(self) -> str:
        """Return the search as a user would type it: `name:value` filters, then the free text."""
        parts = []
        for name, value in self.fields.items():
            if " " in value:
                parts.append(f'{name}:"{value}"')
            elif value:
                parts.append(f"{name}:{value}")
        if self.words:
            parts.append(self.words)
        return " ".join(parts)

    def replace(self, **fields: str) -> SearchText:
        """Return a search with other values; '' removes a field. `fields` are the `name:value` filters to set."""
        return SearchText(self.fields | fields, self.words)


def parse_search(text: str, names: Iterable[str]) -> SearchText:
    """Split a text into fields with one of the `names`, and words. The first 500 characters count."""
    known = set(names)
    fields = {}
    words = []
    hint = ""
    for part in _PART.finditer(text[:TEXT_MAX]):
        name = (part["name"] or "").lower()
        if name in known:
            fields[name] = part["value"].strip('"')
            continue
        words.append(part.group())
        if name and not hint:
            hint = nearest(name, known) or ""
    return SearchText(fields, " ".join(words), hint)
