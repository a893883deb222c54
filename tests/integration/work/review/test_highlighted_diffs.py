"""Syntax colours and changed words, with the real lexer process."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.work.review.diff import highlighting
from claudebench.work.review.diff.highlighting import HunkSpans, TextSpan, highlight
from claudebench.work.review.diff.parser import parse_diff

if TYPE_CHECKING:
    import pytest


def highlight_hunks(hunks: dict[str, str]) -> list[HunkSpans]:
    """Highlight one hunk from the middle of each file, and check that no character is lost."""
    files = parse_diff("".join(f"diff --git a/{path} b/{path}\n@@ -9 +9 @@\n{hunk}\n" for path, hunk in hunks.items()))
    spans = [file[0] for file in highlight(files)]
    for text, lines in zip(hunks.values(), spans, strict=True):
        assert ["".join(span.text for span in line) for line in lines] == [line[1:] for line in text.split("\n")]
    return spans


def test_colours_and_changed_words() -> None:
    """Both sides get colours, only the edited word is marked, and odd characters shift nothing."""
    [(_, old, new)] = highlight_hunks({"a.py": " \ufeffa\r\f\0\r\n-return price * 10\n+return price * 100"})
    assert old[0] == new[0] == TextSpan("return", "k")
    assert [span.text for span in old + new if span.is_changed] == ["10", "100"]


def test_a_hunk_that_starts_in_a_docstring_or_comment() -> None:
    """The prose is not coloured as code, nor the code as a string."""
    hunks = {
        "ends.py": ' if it fails.\n """\n+return 1',
        "starts.py": ' x = """\n if it fails"""\n+return 1',
        "ends.ts": "  * if it's late\n  */\n+return 1",
    }
    for lines in highlight_hunks(hunks):
        assert [span.text for line in lines for span in line if span.token_class == "k"] == ["return"]


def test_a_lexer_that_backtracks() -> None:
    """Its file stays plain, and the next file still gets colours."""
    hostile, ordinary = highlight_hunks({"a.java": "\n".join(["+" + "a " * 400] * 200 + ["+1"]), "b.py": "+return"})
    assert hostile[-1] == [TextSpan("1")]
    assert ordinary == [[TextSpan("return", "k")]]


def test_without_the_lexer_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """The text is plain."""
    monkeypatch.setattr(highlighting, "LEXER_PROGRAM", "/missing")
    assert highlight_hunks({"a.py": "+return"}) == [[[TextSpan("return")]]]
