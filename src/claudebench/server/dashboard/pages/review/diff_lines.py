"""Writes a diff's lines as HTML. A template would be too slow for tens of thousands of spans."""

from __future__ import annotations

import re
from html import escape
from itertools import groupby, zip_longest
from math import ceil
from typing import TYPE_CHECKING, NamedTuple

from markupsafe import Markup

from claudebench.work.review.diff.highlighting import TextSpan

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.review.diff.highlighting import HunkSpans
    from claudebench.work.review.diff.model import PatchHunk, PatchLine

CHUNK_ROWS = 50  # the browser lays out only the chunks near the window
INDENT_WIDTH = 4
INDENT_LEVELS = 3  # review.css indents the continuation of a wrapped line by up to this many
UNUSUAL_RUN = re.compile(r"[^\t -~]+")
# Python calls these printable, but they have no shape: fillers, variation selectors and the like.
BLANK = re.compile(r"[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]")
COLOURS = {
    "c": "t-comment",
    "k": "t-keyword",
    "m": "t-constant",
    "s": "t-string",
    "dl": "t-string",
    "ow": "t-keyword",
    **dict.fromkeys(("kc", "no", "na"), "t-constant"),
    **dict.fromkeys(("nf", "fm", "nd", "nt", "gh", "gu"), "t-function"),
    **dict.fromkeys(("kt", "nb", "nc", "ne", "bp"), "t-type"),
}
"""The CSS class for a Pygments class, or for all that begin with a letter."""


class RenderedLine(NamedTuple):
    """A line, and its code as HTML."""

    line: PatchLine
    code: str


def render_hunks(hunks: list[PatchHunk], spans: list[HunkSpans] | None, *, is_split: bool) -> Markup:
    """Return the hunks of one file. Without `spans`, they have no colours."""
    # A carriage return matters only if some lines of the file lack it.
    is_crlf = all(line.text.endswith("\r") for hunk in hunks for line in hunk.lines)
    rows = []
    for index, hunk in enumerate(hunks):
        hunk_spans = spans[index] if spans else [[TextSpan(line.text)] for line in hunk.lines]
        codes = [_render_code(line_spans, is_crlf=is_crlf) for line_spans in hunk_spans]
        lines = list(map(RenderedLine, hunk.lines, codes))
        rows.append(f'<div class="hunk clip">{_render_text(hunk.header)}{" · CRLF" if is_crlf else ""}</div>')
        rows += _pair_lines(lines) if is_split else map(_render_line, lines)
    chunks = []
    for start in range(0, len(rows), CHUNK_ROWS):
        chunk = rows[start : start + CHUNK_ROWS]
        chunks.append(f'<div class="chunk">{"".join(chunk)}</div>')
    return Markup("".join(chunks))  # noqa: S704 - all text has been escaped


def _pair_lines(lines: list[RenderedLine]) -> Iterator[str]:
    """Yield the rows of the split view. An unchanged line is on the right, and has a twin on the left."""
    for is_context, group in groupby(lines, lambda rendered: rendered.line.kind == "same"):
        run = list(group)
        left = [_render_line(rendered, is_twin=is_context) for rendered in run if rendered.line.kind != "added"]
        right = [_render_line(rendered) for rendered in run if rendered.line.kind != "deleted"]
        for old, new in zip_longest(left, right, fillvalue="<div></div>"):
            yield f'<div class="pair">{old}{new}</div>'


def _render_line(rendered: RenderedLine, *, is_twin: bool = False) -> str:
    line = rendered.line
    numbers = f'data-old="{line.old_number or ""}" data-new="{line.new_number or ""}"'
    note = f"<small>{_render_text(line.note)}</small>" if line.note else ""
    classes: str = "twin" if is_twin else line.kind
    if indent := len(line.text) - len(line.text.lstrip(" ")):
        classes += f" indent-{min(ceil(indent / INDENT_WIDTH), INDENT_LEVELS)}"
    return f'<div class="ln {classes}" {numbers}><code>{rendered.code}</code>{note}</div>'


def _render_code(spans: list[TextSpan], *, is_crlf: bool) -> str:
    parts = []
    for number, span in enumerate(spans, 1):
        text = span.text.removesuffix("\r") if is_crlf and number == len(spans) else span.text
        if not text:
            continue
        classes = COLOURS.get(span.token_class) or COLOURS.get(span.token_class[:1], "")
        if span.is_changed:
            classes += " word"
        html = _render_text(text)
        parts.append(f'<span class="{classes}">{html}</span>' if classes else html)
    return "".join(parts) or "<br>"  # a copy would lack an empty element's line


def _render_text(text: str) -> str:
    return UNUSUAL_RUN.sub(_show_invisible, escape(text, quote=False))


def _show_invisible(run: re.Match[str]) -> str:
    parts = []
    for is_visible, characters in groupby(run[0], lambda char: char.isprintable() and not BLANK.match(char)):
        text = "".join(characters)
        parts.append(text if is_visible else f'<span class="unseen">{text.encode("unicode_escape").decode()}</span>')
    return "".join(parts)
