"""Regular expressions behave the same in all supported versions of Python."""

from __future__ import annotations

import re
from pathlib import Path

import claudebench

POSSESSIVE_GROUP = re.compile(r"^.*rf?[\"'].*\)(?:[*+?]|\{[\d,]+\})\+.*$", re.MULTILINE)


def test_no_group_has_a_possessive_quantifier() -> None:
    """Python before 3.11.5 matches `(?:a|b)*+` wrongly. `(?>(?:a|b)*)` has the same meaning."""
    sources = Path(claudebench.__file__).parent.rglob("*.py")
    assert [match for path in sources for match in POSSESSIVE_GROUP.findall(path.read_text())] == []
