"""The Markdown of agents on the dashboard."""

from __future__ import annotations

import re
from html import escape

import pytest

from claudebench.server.dashboard.markdown import CHARACTERS_MAX, render_markdown


def test_usual_markdown_is_formatted() -> None:
    """A heading is only bold, and a name keeps its underscores."""
    html = render_markdown("# Plan\n3. **Read** __init__.py\n7. `<b>`")

    assert html == (
        '<div class="markdown"><p><strong>Plan</strong></p><ol>'
        '<li value="3"> <strong>Read</strong> __init__.py </li><li value="7"> <code>&lt;b&gt;</code> </li></ol></div>'
    )


def test_only_plain_web_addresses_are_links() -> None:
    """A link's text is its address, and an address that could pass for another one is no link."""
    text = """
    [docs](https://a.example/x_y?b=1&c=2), https://b.example. [x](javascript:alert(1)) [x](/login) [x](//c.example)
    https://bank.example@evil.example https://bank.example:1@evil.example https://b\u0430nk.example
    https://bank.example\\@evil.example https://bank.example\u3002evil.example [x](data:text/html,a)
    https://d.example/"onclick="a
    """

    links = re.findall(r'<a href="([^"]*)" target="_blank" rel="noreferrer">([^<]*)</a>', render_markdown(text))

    assert links == [
        (url, url) for url in ("https://a.example/x_y?b=1&amp;c=2", "https://b.example", "https://d.example/")
    ]


def test_invisible_characters_are_shown() -> None:
    """An entity cannot produce one either."""
    html = render_markdown("a\u202eb &#8238; [c](d&#8238;e) `\u200b`")

    assert "\u202e" not in html
    assert ("a\\u202eb" in html, "\\u200b" in html) == (True, True)


@pytest.mark.parametrize(
    "text",
    [
        '[a](https://a.example "hidden")',
        "| a |\n|---|\n| b | 5000 |",
        "> " * 50 + "hidden",
        "*a* " * (CHARACTERS_MAX // 4 + 1),
        "|a" * 60 + "|\n" + "|-" * 60 + "|\n" + "b\n" * 60,
    ],
    ids=["title", "cell", "depth", "size", "cells"],
)
def test_no_text_is_hidden_or_multiplied(text: str) -> None:
    """A text that would lose a word, or that is beyond a limit, is shown as it is."""
    assert render_markdown(text) == f'<div class="markdown"><p class="verbatim">{escape(text)}</p></div>'


def test_a_slow_text_is_shown_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    """Parsing ends at its deadline."""
    monkeypatch.setattr("claudebench.server.dashboard.markdown.PARSE_CPU_S_MAX", -1)

    assert "*slow*" in render_markdown("*slow*")
