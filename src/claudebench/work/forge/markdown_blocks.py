"""Splits untrusted Markdown into blocks, in bounded time."""

from __future__ import annotations

from time import thread_time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from markdown_it.token import Token

PARSE_CPU_S_MAX = 0.2  # some patterns of quotations take quadratic time
UNTIMED_LINES_MAX = 200  # these are fast in any case, and a garbage collection must not make them fail


def parse_blocks(markdown: str, *disabled_rules: str) -> list[Token]:
    """Return the block tokens of a text. A text that takes too long counts as one quotation, which is least trusted."""
    from markdown_it import MarkdownIt, token  # noqa: PLC0415 - would slow down each start of the server

    line_count = markdown.count("\n") + 1
    deadline_s = thread_time() + PARSE_CPU_S_MAX

    def check_deadline(*_state: object) -> bool:
        if line_count > UNTIMED_LINES_MAX and thread_time() > deadline_s:
            raise TimeoutError
        return False

    parser = MarkdownIt("commonmark", {"inline_definitions": True}).disable(["inline", *disabled_rules])
    # With `alt`, the rule also runs while these blocks look for their end.
    parser.block.ruler.before("code", "deadline", check_deadline, {"alt": ["paragraph", "reference", "blockquote"]})
    try:
        return parser.parse(markdown)
    except TimeoutError:
        return [token.Token("blockquote_open", "blockquote", nesting=1, map=[0, line_count])]
