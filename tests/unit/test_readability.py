"""The check for packed code."""

from __future__ import annotations

import ast

from scripts.readability import check_module
from tests.support.tables import for_each_row


@for_each_row(
    ("code", "is_refused"),
    [
        ("a, b = 1, 2", True),
        ("a, b = b, a", False),
        ("a, b = pair", False),
        ("[each for each in tasks]", True),
        ("lambda each: 1", True),
        ("a if b else c if d else e", True),
        ("a if b else c", False),
        ("if a and (b := c): pass", True),
        ("if b := c or d: pass", False),
        ("class Plan: '`only` has paths.'", True),
    ],
)
def test_packed_code_is_refused(code: str, *, is_refused: bool) -> None:
    """Each packed form is reported, but swaps, real unpacking and the simple forms are not."""
    assert any(check_module(ast.parse(code))) == is_refused
