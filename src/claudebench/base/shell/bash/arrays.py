"""Arrays and positional parameters: `"$@"`, `$*`, `"${a[@]}"`, `${a[0]}`, `${@:2}`.

Nothing is run. An expansion clears `visitor.sure` if its text is only likely, and adds the value's sources (the
commands that printed it) to the visitor. The `mark_*` functions protect characters from later splitting or expansion.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.command_builder import ExpandedWord
from claudebench.base.shell.limits import EXPANDED_CHARS_MAX
from claudebench.base.shell.model import UNKNOWN
from claudebench.base.shell.quoting import mark_quoted_value
from claudebench.base.shell.scope import ARGUMENTS, UNKNOWN_VALUE, VariableValue, array_value

if TYPE_CHECKING:
    from claudebench.base.shell.visitor import Visitor

_LIST = re.compile(r"\$(?:[@*]|\{(?:(?P<name>\w+)\[[@*]\]|[@*])(?::(?P<offset>\d+)(?::(?P<length>\d+))?)?\})")
_ELEMENT = re.compile(r"\$\{(?P<name>\w+)\[(?P<index>-?\d+)\]\}")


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
        return _element(visitor, match["name"], int(match["index"]), quoted=quoted)
    match = _LIST.fullmatch(text)
    if match is None:
        return None
    items = _items(visitor, match)
    # `"${a[@]}"` gives one word per item, whereas `"${a[*]}"` joins the items into one word.
    one_word_per_item = quoted and "@" in text
    if items is None or (one_word_per_item and any(not item.text for item in items)):
        visitor.sure = False
        return UNKNOWN
    visitor.sure = visitor.sure and all(item.sure for item in items) and (one_word_per_item or visitor.scope.splits)
    texts = [item.text for item in items]
    if one_word_per_item:
        return " ".join(map(mark_quoted_value, texts))
    return mark_quoted_value(" ".join(texts)) if quoted else " ".join(map(visitor.mark_unquoted, texts))


def arguments(visitor: Visitor) -> list[ExpandedWord]:
    """Return the positional parameters as words, for a `for` loop without a list."""
    items = visitor.scope.variables.get(ARGUMENTS, UNKNOWN_VALUE)
    visitor.add_value_sources(visitor.scope.sources_of("1"))
    return [ExpandedWord(item.text, sure=item.sure) for item in _all_items(items)]


def _element(visitor: Visitor, name: str, index: int, *, quoted: bool) -> str:
    """Expand `${name[index]}`."""
    visitor.add_value_sources(visitor.scope.sources_of(name))
    array = visitor.scope.variables.get(name)
    if array is None or array.items is None:
        visitor.sure = False
        return UNKNOWN
    value = array.item(index)
    visitor.sure = visitor.sure and value.sure
    return mark_quoted_value(value.text) if quoted else visitor.mark_unquoted(value.text)


def _items(visitor: Visitor, match: re.Match[str]) -> tuple[VariableValue, ...] | None:
    """Return the items that a list expansion such as `${a[@]:1:2}` selects, or None if they are unknown."""
    name = match["name"] or ARGUMENTS
    visitor.add_value_sources(visitor.scope.sources_of(name))
    array = visitor.scope.variables.get(name)
    if array is None or (array.items is None and (name == ARGUMENTS or UNKNOWN in array.text)):
        return None
    if array.items is None:  # bash treats a plain variable as an array with one item
        array = array_value((array.as_uncertain if array.others else array,))
    if match["offset"] is None:
        return _all_items(array)
    start = int(match["offset"])
    if name == ARGUMENTS:
        start -= 1  # `${@:1}` starts with $1
    return _slice_items(array, start, match["length"])


def _slice_items(array: VariableValue, start: int, length: str | None) -> tuple[VariableValue, ...] | None:
    """Return `length` items from `start` on. Return None (unknown) for `${@:0}`, which includes `$0`."""
    if start < 0:
        return None
    return array.items_from(start)[: int(length) if length else None]


def _all_items(array: VariableValue) -> tuple[VariableValue, ...]:
    """Return an array's items, each marked as uncertain if the array is."""
    items = array.items or ()
    return items if array.sure or not items else tuple([item.as_uncertain for item in items])
