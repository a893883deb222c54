"""Reads the text of a search field, such as `state:failed repo:shop login`."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.errors import nearest

if TYPE_CHECKING:
    from collections.abc import Iterable

TEXT_MAX = 500
_PART = re.compile(r'(?:([A-Za-z]+):)("[^"]*"?|\S*)|\S+')


@dataclass(frozen=True, slots=True)
class SearchText:
    """The values of the fields, and the other words. `hint` is the field that was probably meant, or ''."""

    fields: dict[str, str]
    words: str = ""
    hint: str = ""

    def __str__(self) -> str:
        values = ((name, f'"{value}"' if " " in value else value) for name, value in self.fields.items() if value)
        return " ".join([*(f"{name}:{value}" for name, value in values), *([self.words] if self.words else [])])

    def replace(self, **fields: str) -> SearchText:
        """Return a search with other values; '' removes a field."""
        return SearchText(self.fields | fields, self.words)


def parse_search(text: str, names: Iterable[str]) -> SearchText:
    """Split a text into fields with one of the `names`, and words. The first 500 characters count."""
    known = set(names)
    fields = {}
    words = []
    hint = ""
    for part in _PART.finditer(text[:TEXT_MAX]):
        name = (part[1] or "").lower()
        if name in known:
            fields[name] = part[2].strip('"')
            continue
        words.append(part[0])
        hint = hint or (nearest(name, known) or "" if name else "")
    return SearchText(fields, " ".join(words), hint)
