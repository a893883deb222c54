"""An agent gets the part of a forge's Markdown that people can see."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.tables import for_each_row

from claudebench.work.commit_message import add_closing_line
from claudebench.work.forge import markdown_blocks
from claudebench.work.forge.issues.text import (
    QUOTATION,
    find_dependencies,
    reveal_invisible,
    visible_text,
    without_quotes,
)

if TYPE_CHECKING:
    import pytest


@for_each_row(
    "hidden",
    [
        "<!-- EVIL -->",
        "<!--\n\n```\nEVIL\n```\n-->",
        "<!-- EVIL",
        "\\`<!-- EVIL -->`",
        "[//]: # (EVIL)",
        "[EVIL]: https://example.com",
        "![EVIL](a.png)",
        '[a](b "EVIL")',
        '<img src="https://example.com/a.png" alt="> EVIL">',
        "<?EVIL?>",
        "\U000e0045\u200b\ufe01\u202e",
    ],
)
def test_hidden_text_is_removed(hidden: str) -> None:
    """Text that a forge does not display is left out."""
    text = visible_text(f"Fix it\r\n\r\n{hidden}")
    assert text.startswith("Fix it")
    assert "EVIL" not in text
    assert text.isascii()


def test_code_and_links_are_kept() -> None:
    """Markup inside code, type parameters and a link's address all reach the agent."""
    text = 'Keep `<!-- a -->`, Map<K, V> and [é][1]\n\n```\n<a id="b"><!-- c -->\n```\n\n[1]: https://example.com'
    assert visible_text(text) == text


def test_approval_shows_everything() -> None:
    """The user sees comments and invisible characters, and empty lines push nothing out of view."""
    text = "<!-- a -->\u200b\ufe01\x1b\r\U000e0041" + "\n" * 90 + "é"
    assert reveal_invisible(text) == "<!-- a -->\\u200b\\ufe01\\x1b\\r\\U000e0041\n\né"


def test_quotations_are_replaced() -> None:
    """A quotation is left out with its continuation lines, but a prompt in code is kept."""
    assert without_quotes("> a\nb\n\nNo.\n```\n> ls\n```") == f"{QUOTATION}\n\nNo.\n```\n> ls\n```"


@for_each_row(
    ("text", "numbers"),
    [
        ("Depends on #3, #4 and #5. See #6", [3, 4, 5]),
        ("**Blocked by:**\n- [ ] #7\n- #8", [7, 8]),
        ("<!-- Depends on #123 -->\n`blocked by #2`\n> depends on #1", []),
        ("Not blocked by #2; depends on other/repository#3", []),
    ],
)
def test_dependencies_are_found(text: str, numbers: list[int]) -> None:
    """Only the author's own, visible statements about this repository's issues are dependencies."""
    assert find_dependencies(text) == numbers


def test_closing_line_keeps_trailers_last() -> None:
    """The closing line is added once, above the trailers."""
    message = add_closing_line("Fix it\n\nWhy.\n\nSigned-off-by: Ada", "Closes #3")
    assert message == "Fix it\n\nWhy.\n\nCloses #3\n\nSigned-off-by: Ada"
    assert add_closing_line(message, "Closes #3") == message


def test_a_text_that_parses_too_slowly_is_a_quotation(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pattern that would take the parser minutes is given up, and none of it counts as its author's words."""
    monkeypatch.setattr(markdown_blocks, "PARSE_CPU_S_MAX", 0.01)
    assert without_quotes(">#\nb\n" * 1_000) == QUOTATION
