"""Changes values in a JSON text. Whatever keeps its value keeps its text, and no comment is lost."""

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


class _Member(NamedTuple):
    """An entry of an object or array. Its text is `space`, `head` (the key), `text` (the value) and `end`."""

    key: str | None
    value: Any
    space: str
    head: str
    text: str
    end: str


def to_strict(text: str, *, comments: bool = True, commas: bool = True) -> str:
    """Return a text in which comments and trailing commas are blanked. Positions and line numbers stay."""
    for pattern in [_STRING_OR_COMMENT] * comments + [_STRING_OR_LAST_COMMA] * commas:
        text = pattern.sub(lambda found: re.sub(r"[^\n]", " ", found[0]) if found[1] else found[0], text)
    return text


def update(text: str, new: Any) -> str:
    """Return `text` with the value `new`. A text of one short line gets a line for each entry.

    Raises:
        ValueError: the text is not JSON, apart from comments and trailing commas.
    """
    strict = to_strict(text)
    old = json.loads(strict) if strict.strip() else {}
    if old == new:
        return text
    line = "\r\n" if "\r\n" in text else "\n"
    if not strict.strip() or (strict == text and "\n" not in text.strip() and len(text) < _SHORT_LINE_CHARS):
        return _comments(text, line) + _dump(new, line, _DEFAULT_INDENTATION) + line
    start = _skip(text, 0)
    end = len(strict.rstrip())
    found = _INDENTATION.search(strict)
    unit = found[1] if found else _DEFAULT_INDENTATION
    return text[:start] + _update(text[start:end], old, new, line, unit) + text[end:]


def _update(text: str, old: Any, new: Any, line: str, unit: str) -> str:
    """Return the text of one value. `line` is a line break and the indentation of this value, or '' for one line."""
    if old == new:
        return text
    if type(old) is not type(new) or not isinstance(old, dict | list):
        return _comments(text, line or "\n") + _dump(new, line, unit)
    members, has_last_comma, tail = _split(text)
    inner = _line_of(members[-1].space) if members else line and line + unit
    values, added = _match(members, new)
    parts, left = [], ""  # `left` has the comments of removed members
    for member, value in zip(members, values, strict=True):
        space = _join(left, member.space)
        left = ""
        if value is _REMOVED:
            left = space + _comments(member.head + member.text + member.end, inner or "\n")
        else:
            parts.append(space + member.head + _update(member.text, member.value, value, inner, unit) + member.end)
    left = _join(left, tail)
    if not new and not left.strip():
        return text[0] + text[-1]
    for head, value in added:  # after the comments, which are about earlier members
        parts.append(_join(left, inner or " " * bool(parts)) + head + _dump(value, inner, unit))
        left = _line_of(tail) if members else line
    return text[0] + ",".join(parts) + "," * (has_last_comma and bool(parts)) + left + text[-1]


def _match(members: list[_Member], new: Any) -> tuple[list[Any], list[tuple[str, Any]]]:
    """Return the new value of each member, and the head and the value of each further one."""
    if isinstance(new, dict):
        last = {member.key: member for member in members}  # agents ignore earlier members with the same key
        values = [
            each.value if each.key in new and last[each.key] is not each else new.get(each.key, _REMOVED)
            for each in members
        ]
        return values, [(f"{json.dumps(key, ensure_ascii=False)}: ", new[key]) for key in new if key not in last]
    values = []
    rest = list(new)
    old = [member.value for member in members]
    for value in old:
        stays = rest and (rest[0] == value or rest[0] not in old)
        values.append(rest.pop(0) if stays else _REMOVED)
    return values, [("", value) for value in rest]


def _split(text: str) -> tuple[list[_Member], bool, str]:
    """Return the members of an object or array, whether a comma ends them, and the text before the closing bracket."""
    members = []
    strict = to_strict(text)
    start = 1
    has_comma = False
    while text[head := _skip(text, start)] not in "]}":
        key = None
        at = head
        if text[0] == "{":
            key, at = _decode_at(strict, at)
            at = _skip(text, _skip(text, at) + 1)
        value, end = _decode_at(strict, at)
        has_comma = text[comma := _skip(text, end)] == ","
        after = text[end:comma] if has_comma else ""
        members.append(_Member(key, value, text[start:head], text[head:at], text[at:end], after))
        start = comma + 1 if has_comma else end
    return members, has_comma, text[start:-1]


def _skip(text: str, at: int) -> int:
    found = _SPACE.match(text, at)
    return found.end() if found else at


def _line_of(space: str) -> str:
    """Return the last line break with its indentation, or ''."""
    return "".join(re.findall(r"\r?\n[ \t]*", space)[-1:])


def _comments(text: str, line: str) -> str:
    return "".join(comment + line for comment in _STRING_OR_COMMENT.findall(text) if comment)


def _join(comments: str, space: str) -> str:
    """Return comments followed by `space`. The line break that ends a `//` comment stays."""
    return (comments if comments.strip() and not space.startswith(("\r", "\n")) else comments.rstrip()) + space


def _dump(value: Any, line: str, unit: str) -> str:
    if not line:
        return json.dumps(value, ensure_ascii=False)
    return json.dumps(value, indent=unit, ensure_ascii=False).replace("\n", line)
