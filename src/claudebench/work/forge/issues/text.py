"""Reads Markdown from a forge: what people see of it, what it quotes, and the issues that it depends on.

A writer can paste or quote a text without seeing all of it. An agent therefore gets only what the forge displays.
"""

from __future__ import annotations

import re
import unicodedata
from itertools import groupby

from claudebench.client.records.issue import BODY_LENGTH_MAX
from claudebench.work.forge.markdown_blocks import parse_blocks

DEPENDENCIES_MAX = 32
QUOTATION = "> (quotation left out)"
# Fillers and variation selectors count as printable, but have no shape.
SHAPELESS = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)
HIDDEN_MARKUP = re.compile(
    r"""
      (?P<literal>\\[\\`] | (?<!`)(?P<ticks>`++)[^`\n]++(?P=ticks)(?!`))
    | <!--.*?(?:-->|\Z)
    | <[?!][^<>]*+>
    | (?P<tag><[a-z][\w-]*+)\s(?=[^<>=]*+=)(?P<attributes>(?:"[^"]*+"|'[^']*+'|[^<>"'])*+)>
    | (?<=!\[)[^\[\]]++(?=\][(\[])                                   # an image's alternative text
    | (?P<link>\]\([^\s()]*+)\s++(?:"[^"]*+"|'[^']*+'|\([^()]*+\))(?=\s*+\))  # a link's title
    """,
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)
ADDRESS_ATTRIBUTE = re.compile(r'\b(?:src|href)="(?:https?://[^\s"]{1,2000}|/?attachments/[0-9a-f-]{36})"')
DEPENDENCY_PHRASE = re.compile(
    r"(?<!not )(?<!no longer )(?<!~~)\b(?:depends on|blocked by)((?:(?:[\s:*,&-]|and|\[[ x]\]){0,20}#\d{1,9}\b)+)",
    re.IGNORECASE,
)
CODE_BLOCKS = ("fence", "code_block")


def reveal_invisible(text: str) -> str:
    """Return a raw text for the user to approve. Each invisible character becomes an escape sequence."""
    shown = "".join(ascii(char)[1:-1] if _is_invisible(char) else char for char in text.replace("\r\n", "\n"))
    return re.sub(r"\s{100,}|\n\s*\n", "\n\n", shown)  # empty space could push a part out of view


def without_invisible(text: str) -> str:
    """Return a text without the characters that nobody can see."""
    return "".join(char for char in text if not _is_invisible(char))


def visible_text(markdown: str) -> str:
    """Return Markdown without its HTML comments and other hidden text. Code stays as it is."""
    lines = _split_lines(markdown)
    lower_case = markdown[:BODY_LENGTH_MAX].lower()
    for token in parse_blocks("\n".join(lines)):
        if token.type == "definition" and token.map:  # such as `[//]: # (hidden)`
            start, end = token.map
            label = f"[{token.meta['label']}]"
            lines[start:end] = [""] * (end - start)
            if lower_case.count(label.lower()) > 1:
                lines[start] = f"{label}: {token.meta['url']}"
    parts = [
        text if is_code else HIDDEN_MARKUP.sub(_keep_visible, text)
        for is_code, text in _split_blocks("\n".join(lines), CODE_BLOCKS)
    ]
    return without_invisible("\n".join(parts)).strip()


def without_quotes(markdown: str) -> str:
    """Return Markdown in which a note replaces each block quotation."""
    blocks = _split_blocks(markdown, ("blockquote_open",))
    return "\n".join(QUOTATION if is_quote else text for is_quote, text in blocks)


def find_dependencies(markdown: str) -> list[int]:
    """Return the issue numbers after `Depends on` and `Blocked by`, except in code, quotations and hidden text."""
    if not DEPENDENCY_PHRASE.search(markdown[:BODY_LENGTH_MAX]):  # saves parsing most issues
        return []
    blocks = _split_blocks(visible_text(markdown), (*CODE_BLOCKS, "blockquote_open"))
    prose = "\n".join(text for is_excluded, text in blocks if not is_excluded)
    references = " ".join(DEPENDENCY_PHRASE.findall(re.sub(r"`[^`\n]*`", "``", prose)))
    return list(dict.fromkeys(map(int, re.findall(r"\d+", references))))[:DEPENDENCIES_MAX]


def _is_invisible(char: str) -> bool:
    if char.isprintable():
        return bool(SHAPELESS.match(char))
    return char not in "\n\t" and unicodedata.category(char) != "Zs"


def _split_lines(markdown: str) -> list[str]:
    return re.split(r"\r\n?|\n", markdown[:BODY_LENGTH_MAX])


def _split_blocks(markdown: str, token_types: tuple[str, ...]) -> list[tuple[bool, str]]:
    """Split Markdown into runs of lines. Each comes with whether it is inside a block of one of the types."""
    lines = _split_lines(markdown)
    inside: set[int] = set()
    for token in parse_blocks("\n".join(lines)):
        if token.type in token_types and token.map:
            inside.update(range(*token.map))
    runs = groupby(range(len(lines)), key=lambda index: index in inside)
    return [(is_inside, "\n".join(lines[index] for index in run)) for is_inside, run in runs]


def _keep_visible(match: re.Match[str]) -> str:
    if match["tag"]:
        return " ".join([match["tag"], *ADDRESS_ATTRIBUTE.findall(match["attributes"])]) + ">"
    return match["literal"] or match["link"] or ""
