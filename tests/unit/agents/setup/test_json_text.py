"""Tests of changes in JSON texts."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claudebench.agents.setup.json_text import to_strict, update

VALUES = st.recursive(
    st.sampled_from([None, 1, 2.5, "", "a\n,}", "é", "//", "/*"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abc"), inner, max_size=3),
    max_leaves=8,
)
OBJECTS = st.dictionaries(st.sampled_from("abc"), VALUES, max_size=3)


@given(old=OBJECTS, new=OBJECTS, indent=st.sampled_from([None, 1, 4, "\t"]))
def test_the_new_text_has_the_new_value(old: Any, new: Any, indent: Any) -> None:
    """Whatever changes, the result is JSON with the new value, and an unchanged value keeps its text."""
    text = json.dumps(old, indent=indent)

    assert json.loads(update(text, new)) == new
    assert update(text, old) == text


@pytest.mark.parametrize(
    ("text", "new", "expected"),
    [
        ("", {"a": 1}, '{\n  "a": 1\n}\n'),
        ("", {}, ""),
        ("{\n}\n", {"a": [1]}, '{\n  "a": [\n    1\n  ]\n}\n'),
        (
            '{\n\t"a" : [1,2],\n\t"b": {}\n}',
            {"a": [1, 2], "b": {"c": 1}},
            '{\n\t"a" : [1,2],\n\t"b": {\n\t\t"c": 1\n\t}\n}',
        ),
        ('{\n  "a": [1, 2]\n}', {"a": [1, 2, 3], "b": 4}, '{\n  "a": [1, 2, 3],\n  "b": 4\n}'),
        ('{"a": 1}', {"a": 1, "b": [2]}, '{\n  "a": 1,\n  "b": [\n    2\n  ]\n}\n'),
        ('{\r\n  "a": 1\r\n}\r\n', {"b": 1}, '{\r\n  "b": 1\r\n}\r\n'),
    ],
)
def test_the_style_is_kept(text: str, new: Any, expected: str) -> None:
    """Additions use the indentation and line breaks of the text."""
    assert update(text, new) == expected


@given(old=OBJECTS, new=OBJECTS, data=st.data())
def test_no_comment_is_lost(old: Any, new: Any, data: st.DataObject) -> None:
    """Wherever comments and trailing commas are, the result has the new value and every comment."""
    spaces = st.sampled_from(["", "", " ", "\n  ", " // c{} ]\n", '/* c{} " */', "\r\n// c{}\r\n"])
    tokens = re.findall(r'"(?:[^"\\]|\\.)*"|[\w.]+|\S', json.dumps(old))
    text = data.draw(spaces).format("_")
    for index, token in enumerate(tokens):
        comma = "," if token in "]}" and tokens[index - 1] not in "[{" and data.draw(st.booleans()) else ""
        text += comma + token + data.draw(spaces).format(index)

    changed = update(text, new)

    assert json.loads(to_strict(changed)) == new
    assert sorted(re.findall(r" c\w+", changed)) == sorted(re.findall(r" c\w+", text))


@pytest.mark.parametrize(
    ("text", "added"),
    [
        ('{\n  "a": 1 // one\n}', '{\n  "a": 1, // one\n  "z": 2\n}'),
        ('{\n  "a": 1, // one\n}', '{\n  "a": 1, // one\n  "z": 2,\n}'),
        ('{\n  // "a": 1\n}', '{\n  // "a": 1\n  "z": 2\n}'),
        ('{\n  "a": 0,\n  "a": 1\n}', '{\n  "a": 0,\n  "a": 1,\n  "z": 2\n}'),
    ],
)
def test_comments_and_repeated_keys_stay_in_place(text: str, added: str) -> None:
    """A new item follows the comments of the last one, and removing it returns the old text."""
    old = json.loads(to_strict(text))

    assert update(text, old | {"z": 2}) == added
    assert update(added, old) == text
