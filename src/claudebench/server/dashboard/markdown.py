"""Renders hostile Markdown as HTML that loads nothing and hides nothing.

There is no raw HTML, no image and no heading element. A link's text is always its own address, so `[docs](URL)` becomes
`docs (URL)`. A text is shown as it is if it is too large or too slow, or if rendering would drop one of its words.
"""

from __future__ import annotations

import re
from collections import Counter
from functools import lru_cache
from html import escape
from time import thread_time
from typing import TYPE_CHECKING

from markdown_it import MarkdownIt
from markupsafe import Markup

from claudebench.server.dashboard.formats import show_controls

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from markdown_it.rules_block import StateBlock
    from markdown_it.rules_inline import StateInline
    from markdown_it.token import Token

CHARACTERS_MAX = 20_000
TAGS_MAX = 6_000  # a table fills up its short rows, so a small text can have many cells
PARSE_CPU_S_MAX = 0.25
TEXTS_CACHED = 500  # an open page is requested again after every event
# Without `entity` and `escape`, each character stands for itself.
RULES = ("backticks", "blockquote", "emphasis", "fence", "heading", "hr", "image", "link", "list", "newline", "table")
WORD = re.compile(r"[^\W_]+")
# Only ASCII, and no `user@`, with which an address could look like another one.
ADDRESS = re.compile(
    r"""(
      \bhttps?://(?>[a-z0-9-]+(?:\.[a-z0-9-]+)*(?::[0-9]+)?)  # Python 3.11.2 gets possessive groups wrong
      (?: [/?\#](?:[\w/?\#%&=+~@$*.,:;!-]*[\w/\#=-])? | (?=[.,:;!]?(?:[\s)>"']|$)) )
    )""",
    re.ASCII | re.VERBOSE,
)
REPLACED_TAGS = {
    "heading_open": "<p><strong>",
    "heading_close": "</strong></p>",
    "table_open": '<table tabindex="0">',  # it can scroll
    "softbreak": "<br>",
}


class TolerantParser(MarkdownIt):
    """Leaves a link's destination as it was written. `_link_addresses` decides what can be clicked."""

    def normalizeLink(self, url: str) -> str:  # noqa: N802
        return url

    def validateLink(self, url: str) -> bool:  # noqa: N802, ARG002
        return True


def _check_deadline(state: StateBlock | StateInline, *_: object) -> bool:
    if thread_time() > state.env["deadline_s"]:
        raise TimeoutError
    return False


_PARSER = TolerantParser("zero").enable(RULES)
_PARSER.block.ruler.before("table", "deadline", _check_deadline, {"alt": ["paragraph", "blockquote"]})
_PARSER.inline.ruler.before("text", "deadline", _check_deadline)


@lru_cache(maxsize=TEXTS_CACHED)
def render_markdown(text: str) -> Markup:
    """Return a text as one `div`. Do not use it for a text that the user approves, which must stay verbatim."""
    html = "".join(_write_tokens(_parse(text)))
    is_incomplete = Counter(WORD.findall(text)) - Counter(WORD.findall(html))
    if is_incomplete or not html or html.count("<") > TAGS_MAX:
        html = f'<p class="verbatim">{escape(text)}</p>'
    html = html.replace("<th></th>", "<td></td>")  # a screen reader would announce a header without a name
    return Markup(f'<div class="markdown">{show_controls(html)}</div>')  # noqa: S704 - all text is escaped


def _parse(text: str) -> list[Token]:
    """Return a text's tokens, or none if it is beyond the limits."""
    if len(text) > CHARACTERS_MAX:
        return []
    try:
        return _PARSER.parse(text, {"deadline_s": thread_time() + PARSE_CPU_S_MAX})
    except (TimeoutError, RecursionError):
        return []


def _write_tokens(tokens: Iterable[Token]) -> Iterator[str]:
    destination = ""  # of the open link
    for token in tokens:
        match token.type:
            case "inline":
                yield from _write_tokens(token.children or ())
            case "link_open":
                destination = str(token.attrs["href"])
            case "link_close":
                yield f" ({_link_addresses(destination)})"
            case "image":
                yield f"Image: {escape(token.content)} ({_link_addresses(str(token.attrs['src']))})"
            case _:
                yield " " if token.hidden else _write_token(token)  # the paragraphs of a tight list are hidden


def _write_token(token: Token) -> str:
    match token.type:
        case "text":
            return _link_addresses(token.content)
        case "code_inline":
            return f"<code>{escape(token.content)}</code>"
        case "fence":
            return f'<pre><span class="language">{escape(token.info)}</span>{escape(token.content)}</pre>'
        case "list_item_open" if token.info:  # a browser would count, and so change the numbers
            return f'<li value="{escape(token.info)}">'
        case "em_open" | "em_close" | "strong_open" | "strong_close" if "_" in token.markup:
            return token.markup  # more often a name such as `__init__.py` than emphasis
    return REPLACED_TAGS.get(token.type) or (f"</{token.tag}>" if token.nesting < 0 else f"<{token.tag}>")


def _link_addresses(text: str) -> str:
    parts = list(map(escape, ADDRESS.split(text)))
    parts[1::2] = [f'<a href="{url}" target="_blank" rel="noreferrer">{url}</a>' for url in parts[1::2]]
    return "".join(parts)
