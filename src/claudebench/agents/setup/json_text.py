"""Edits a JSON text in place. Unchanged values keep their formatting, and no comment is lost.

An object or array is split into items, each with the whitespace and comments around it. Changed items are updated
recursively, removed ones leave their comments behind, and new ones are appended.
"""

from __future__ import annotations

import json
import re
from typing import Any, NamedTuple

_STRING = r'"(?>(?:[^"\\]++|\\.)*)"?'
_COMMENT = r"//[^\r\n]*+|/\*.*?(?:\*/|\Z)"
_STRING_OR_COMMENT = re.compile(rf"{_STRING}|({_COMMENT})", re.DOTALL)
_STRING_OR_LAST_COMMA = re.compile(rf"{_STRING}|(,)(?=\s*+[]}}])", re.DOTALL)
_SPACE = re.compile(rf"(?>(?:\s++|{_COMMENT})*)", re.DOTALL)
_INDENTATION = re.compile(r'\n([ \t]+)"')
_DEFAULT_INDENTATION = "  "
_SHORT_LINE_CHARS = 200  # a longer line was written by a program
_REMOVED = object()
_decode_at = json.JSONDecoder().raw_decode


class _Item(NamedTuple):
    """An entry of an object or array. Its source text is `space + head + text + end`.

    Args:
        key: the decoded key, or None in an array.
        value: the decoded value.
        space: the whitespace and comments before the entry.
        head: the key, the colon, and everything else up to the value.
        text: the value.
        end: the whitespace and comments between the value and its comma.
    """

    key: str | None
    value: Any
    space: str
    head: str
    text: str
    end: str


def to_strict(text: str, *, comments: bool = True, commas: bool = True) -> str:
    """Return a text in which comments and trailing commas are blanked. Positions and line numbers stay."""
    if comments:
        text = _STRING_OR_COMMENT.sub(_blank_unless_string, text)
    if commas:
        text = _STRING_OR_LAST_COMMA.sub(_blank_unless_string, text)
    return text


def _blank_unless_string(match: re.Match[str]) -> str:
    # The patterns also match strings, outside group 1, so that a `//` or a comma inside a string is skipped.
    return re.sub(r"[^\n]", " ", match[0]) if match[1] else match[0]


def update(text: str, new: Any) -> str:
    """Return `text` edited so that it decodes to `new`. An empty text or a single short line is reformatted.

    Raises:
        ValueError: the text is not JSON, apart from comments and trailing commas.
    """
    strict = to_strict(text)
    old = json.loads(strict) if strict.strip() else {}
    if old == new:
        return text
    newline = "\r\n" if "\r\n" in text else "\n"
    is_short_plain_line = strict == text and "\n" not in text.strip() and len(text) < _SHORT_LINE_CHARS
    if not strict.strip() or is_short_plain_line:
        return _comments(text, newline) + _dump(new, newline, _DEFAULT_INDENTATION) + newline
    start = _skip_space(text, position=0)
    end = len(strict.rstrip())
    first_indent = _INDENTATION.search(strict)
    indent = first_indent[1] if first_indent else _DEFAULT_INDENTATION
    return text[:start] + _update(text[start:end], old, new, newline, indent) + text[end:]


def _update(text: str, old: Any, new: Any, newline: str, indent: str) -> str:
    """Return the text of one value, changed from `old` to `new`.

    `newline` is a line break followed by this value's indentation, or '' to stay on one line. `indent` is one level.
    """
    if old == new:
        return text
    if type(old) is type(new) and isinstance(old, dict | list):
        return _update_items(text, new, newline, indent)
    return _comments(text, newline or "\n") + _dump(new, newline, indent)


def _update_items(text: str, new: Any, newline: str, indent: str) -> str:
    """Return the text of an object or array, with items changed, removed and appended to match `new`."""
    items, has_trailing_comma, tail = _split(text)
    if items:
        item_newline = _last_newline(items[-1].space)
    elif newline:
        item_newline = newline + indent
    else:
        item_newline = ""
    values, added = _match_object(items, new) if isinstance(new, dict) else _match_array(items, new)

    parts = []
    pending = ""  # whitespace and comments that are not written yet, such as the comments of removed items
    for item, value in zip(items, values, strict=True):
        space = _join(pending, item.space)
        if value is _REMOVED:
            pending = space + _comments(item.head + item.text + item.end, item_newline or "\n")
        else:
            pending = ""
            value_text = _update(item.text, item.value, value, item_newline, indent)
            parts.append(space + item.head + value_text + item.end)
    pending = _join(pending, tail)

    opening_bracket = text[0]
    closing_bracket = text[-1]
    if not new and not pending.strip():
        return opening_bracket + closing_bracket
    for head, value in added:  # after the comments, which are about earlier items
        inline_space = " " if parts else ""
        space = _join(pending, item_newline or inline_space)
        parts.append(space + head + _dump(value, item_newline, indent))
        pending = _last_newline(tail) if items else newline
    trailing_comma = "," if has_trailing_comma and parts else ""
    return opening_bracket + ",".join(parts) + trailing_comma + pending + closing_bracket


def _match_object(items: list[_Item], new: dict[Any, Any]) -> tuple[list[Any], list[tuple[str, Any]]]:
    """Return each item's new value or `_REMOVED`, and the head (`"key": `) and value of each item to append."""
    last_by_key = {item.key: item for item in items}
    values = []
    for item in items:
        if item.key not in new:
            values.append(_REMOVED)
        elif item is last_by_key[item.key]:
            values.append(new[item.key])
        else:  # agents ignore earlier duplicates of a key, so leave them as they are
            values.append(item.value)
    added = [(f"{json.dumps(key, ensure_ascii=False)}: ", new[key]) for key in new if key not in last_by_key]
    return values, added


def _match_array(items: list[_Item], new: list[Any]) -> tuple[list[Any], list[tuple[str, Any]]]:
    """Return each item's new value or `_REMOVED`, and the empty head and value of each item to append."""
    values = []
    unplaced = list(new)
    old_values = [item.value for item in items]
    for old_value in old_values:
        # An item takes the next new value, unless that value belongs to another item, whose text should be kept.
        if unplaced and (unplaced[0] == old_value or unplaced[0] not in old_values):
            values.append(unplaced.pop(0))
        else:
            values.append(_REMOVED)
    return values, [("", value) for value in unplaced]


def _split(text: str) -> tuple[list[_Item], bool, str]:
    """Return the items of an object or array, whether a comma ends them, and the text before the closing bracket."""
    items: list[_Item] = []
    strict = to_strict(text)
    start = 1  # after the opening bracket
    has_comma = False
    while True:
        head_start = _skip_space(text, start)
        if text[head_start] in "]}":
            return items, has_comma, text[start:-1]
        key = None
        value_start = head_start
        if text[0] == "{":
            key, key_end = _decode_at(strict, head_start)
            colon = _skip_space(text, key_end)
            value_start = _skip_space(text, colon + 1)
        value, value_end = _decode_at(strict, value_start)
        comma = _skip_space(text, value_end)
        has_comma = text[comma] == ","
        item = _Item(
            key,
            value,
            space=text[start:head_start],
            head=text[head_start:value_start],
            text=text[value_start:value_end],
            end=text[value_end:comma] if has_comma else "",
        )
        items.append(item)
        start = comma + 1 if has_comma else value_end


def _skip_space(text: str, position: int) -> int:
    """Return the position after the whitespace and comments that begin at `position`."""
    space = _SPACE.match(text, position)
    return space.end() if space else position


def _last_newline(space: str) -> str:
    """Return the last line break with its indentation, or ''."""
    newlines: list[str] = re.findall(r"\r?\n[ \t]*", space)
    return newlines[-1] if newlines else ""


def _comments(text: str, newline: str) -> str:
    """Return only the comments in `text`, each followed by `newline`."""
    return "".join(comment + newline for comment in _STRING_OR_COMMENT.findall(text) if comment)


def _join(comments: str, space: str) -> str:
    """Return `comments` followed by `space`, without doubling the whitespace between them."""
    if comments.strip() and not space.startswith(("\r", "\n")):
        return comments + space  # keep the line break that ends a `//` comment
    return comments.rstrip() + space


def _dump(value: Any, newline: str, indent: str) -> str:
    """Encode a value with `newline` between its lines, or on one line if `newline` is ''."""
    if not newline:
        return json.dumps(value, ensure_ascii=False)
    return json.dumps(value, indent=indent, ensure_ascii=False).replace("\n", newline)
