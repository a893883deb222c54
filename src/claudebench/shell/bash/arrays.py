"""Arrays and positional parameters: `"$@"`, `$*`, `"${a[@]}"`, `${a[0]}`, `${@:2}`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.shell.command_builder import ExpandedWord
from claudebench.shell.limits import EXPANDED_CHARS_MAX
from claudebench.shell.model import UNKNOWN
from claudebench.shell.quoting import mark_quoted_value
from claudebench.shell.scope import ARGUMENTS, UNKNOWN_VALUE, VariableValue, array_value

if TYPE_CHECKING:
    from claudebench.shell.visitor import Visitor

_LIST = re.compile(r"\$(?:[@*]|\{(?:(\w+)\[[@*]\]|[@*])(?::(\d+)(?::(\d+))?)?\})")
_ELEMENT = re.compile(r"\$\{(\w+)\[(-?\d+)\]\}")


def expand_quoted_array(visitor: Visitor, source: str) -> tuple[VariableValue, ...] | None:
    """Return the items of a list that is alone in quotes, such as `"$@"`, or None if it is not one or is unknown."""
    match = _LIST.fullmatch(source) if "@" in source else None
    items = _items(visitor, match) if match else None
    if items is None:
        return None
    visitor.state.steps += len(items)
    visitor.state.chars += sum(len(item.text) for item in items)
    if visitor.state.chars > EXPANDED_CHARS_MAX or visitor.state.exceeds_step_limit():
        visitor.state.mark_partial("a word becomes too long after expansion")
        return (UNKNOWN_VALUE,)
    return items


def expand_array(visitor: Visitor, text: str, *, quoted: bool) -> str | None:
    """Return the text of a list or an element inside a word, or None if `text` is neither."""
    if match := _ELEMENT.fullmatch(text):
        return _element(visitor, match[1], int(match[2]), quoted=quoted)
    match = _LIST.fullmatch(text)
    if match is None:
        return None
    items = _items(visitor, match)
    separate = quoted and "@" in text
    if items is None or (separate and any(not item.text for item in items)):
        visitor.sure = False
        return UNKNOWN
    visitor.sure = visitor.sure and all(item.sure for item in items) and (separate or visitor.scope.splits)
    texts = [item.text for item in items]
    if separate:
        return " ".join(map(mark_quoted_value, texts))
    return mark_quoted_value(" ".join(texts)) if quoted else " ".join(map(visitor.mark_unquoted, texts))


def arguments(visitor: Visitor) -> list[ExpandedWord]:
    items = visitor.scope.variables.get(ARGUMENTS, UNKNOWN_VALUE)
    visitor.add_value_sources(visitor.scope.sources_of("1"))
    return [ExpandedWord(item.text, sure=item.sure) for item in _all_items(items)]


def _element(visitor: Visitor, name: str, index: int, *, quoted: bool) -> str:
    visitor.add_value_sources(visitor.scope.sources_of(name))
    array = visitor.scope.variables.get(name)
    if array is None or array.items is None:
        visitor.sure = False
        return UNKNOWN
    value = array.item(index)
    visitor.sure = visitor.sure and value.sure
    return mark_quoted_value(value.text) if quoted else visitor.mark_unquoted(value.text)


def _items(visitor: Visitor, match: re.Match[str]) -> tuple[VariableValue, ...] | None:
    name = match[1] or ARGUMENTS
    visitor.add_value_sources(visitor.scope.sources_of(name))
    array = visitor.scope.variables.get(name)
    if array is None or (array.items is None and (name == ARGUMENTS or UNKNOWN in array.text)):
        return None
    if array.items is None:
        array = array_value((array.as_uncertain if array.others else array,))
    if match[2] is None:
        return _all_items(array)
    start = int(match[2]) - 1 if name == ARGUMENTS else int(match[2])  # `${@:1}` starts with $1
    return _slice_items(array, start, match[3])


def _slice_items(array: VariableValue, start: int, length: str | None) -> tuple[VariableValue, ...] | None:
    if start < 0:
        return None
    return array.items_from(start)[: int(length) if length else None]


def _all_items(array: VariableValue) -> tuple[VariableValue, ...]:
    items = array.items or ()
    return items if array.sure or not items else tuple([item.as_uncertain for item in items])
