"""Words: quotes, escapes and braces. Expansions that begin with `$` are in `expansions`."""

from __future__ import annotations

import re
from functools import partial
from itertools import chain, pairwise
from typing import TYPE_CHECKING

from claudebench.shell.bash.arrays import expand_quoted_array
from claudebench.shell.command_builder import ExpandedWord
from claudebench.shell.limits import BRACES_MAX, EXPANDED_CHARS_MAX, WORD_CHARS_MAX, WORDS_MAX
from claudebench.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.shell.quoting import decode_ansi, mark_quoted, remove_marks, split_fields
from claudebench.shell.unparsed import follows_escaped_blank, has_operator, has_substitution, is_one_ansi_string

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from tree_sitter import Node

    from claudebench.shell.visitor import Visitor

is_plain = re.compile(r"[A-Za-z0-9_./:=,@%+^-]+").fullmatch
_QUOTES = frozenset({"string", "raw_string", "ansi_c_string", "translated_string"})
_NUMBERS = re.compile(r"-?\d+\.\.-?\d+(\.\.-?\d+)?")
_LETTERS = re.compile(r"\w\.\.\w(\.\.-?\d+)?")
_ESCAPE_IN_QUOTES = re.compile(r'\\([$`"\\])|\\\n')


def expand_word(visitor: Visitor, node: Node) -> list[ExpandedWord]:
    if visitor.state.exceeds_step_limit():
        return []
    if visitor.has_escaped_blank and follows_escaped_blank(visitor.source, node.start_byte):
        visitor.state.mark_uncertain("a word begins with an escaped space")
    if node.type == "word":
        text = visitor.text(node)
        if is_plain(text):
            return [ExpandedWord(text, node.start_byte)]
    elif node.type == "number":
        return [ExpandedWord(visitor.text(node), node.start_byte)]
    return _expand(visitor, node)


def _expand(visitor: Visitor, node: Node) -> list[ExpandedWord]:
    if node.type == "string" and (listed := expand_quoted_array(visitor, node)) is not None:
        return listed
    return expand_and_split(
        visitor, node.start_byte, partial(visitor.expand_part, node, quoted=False), has_quotes=_has_quotes(node)
    )


def expand_and_split(
    visitor: Visitor, start: int, expand: Callable[[], str], *, has_quotes: bool
) -> list[ExpandedWord]:
    """Expand a word and split the result into words. `expand` returns the text with quoted special characters marked.

    An empty word disappears unless it has quotes.
    """
    first = len(visitor.state.commands)
    raw, sure = _resolve(visitor, expand)
    inner = visitor.state.commands_since(first)
    texts = _expand_word_braces(visitor, raw) if "{" in raw else [raw]
    if len(texts) > WORDS_MAX:
        visitor.state.mark_uncertain("a brace expansion has too many words")
    pieces: Iterable[str] = chain.from_iterable(map(split_fields, texts[:WORDS_MAX]))
    if sure and not has_quotes:
        pieces = filter(None, pieces)
    return [ExpandedWord(remove_marks(p), start, sure and _is_known(p), inner, p in ("{", "}")) for p in pieces]


def _has_quotes(node: Node) -> bool:
    return node.type in _QUOTES or (node.type == "concatenation" and any(c.type in _QUOTES for c in node.children))


def _expand_word_braces(visitor: Visitor, raw: str) -> list[str]:
    if raw.count("{") <= BRACES_MAX:
        return expand_braces(raw)
    visitor.state.mark_uncertain("a word has too many braces")
    return [raw]


def expand_braces(raw: str) -> list[str]:
    """Return the words of a brace expansion, at most `WORDS_MAX + 1`. The range `{1..9}` becomes one unknown word."""
    group = _first_brace_group(raw)
    if group is None:
        return [raw]
    start, end, options = group
    tails = expand_braces(raw[end:])
    words = [
        raw[:start] + expanded + tail for option in options for expanded in expand_braces(option) for tail in tails
    ]
    return words[: WORDS_MAX + 1]


def _first_brace_group(raw: str) -> tuple[int, int, list[str]] | None:
    """Return start, end and alternatives of the first group that expands."""
    for start in (index for index, char in enumerate(raw) if char == "{"):
        depth, commas = 0, [start]
        for index in range(start, len(raw)):
            depth += {"{": 1, "}": -1}.get(raw[index], 0)
            if depth == 1 and raw[index] == ",":
                commas.append(index)
            if depth == 0:
                content = raw[start + 1 : index]
                if len(commas) > 1:
                    commas.append(index)
                    return start, index + 1, [raw[a + 1 : b] for a, b in pairwise(commas)]
                if _NUMBERS.fullmatch(content) or _LETTERS.fullmatch(content):
                    return start, index + 1, [UNKNOWN_NONEMPTY]
                break
    return None


def expand_unsplit(visitor: Visitor, expand: Callable[[], str]) -> ExpandedWord:
    """Expand the value of an assignment, which is neither split nor brace-expanded."""
    first = len(visitor.state.commands)
    raw, sure = _resolve(visitor, expand)
    return ExpandedWord(
        remove_marks(raw), sure=sure and _is_known(raw), substitutions=visitor.state.commands_since(first)
    )


def _is_known(raw: str) -> bool:
    return not has_unknown(raw)


def _resolve(visitor: Visitor, expand: Callable[[], str]) -> tuple[str, bool]:
    """Return the expanded word, with quoted special characters marked, and whether its value is certain."""
    before, visitor.sure = visitor.sure, True
    raw = expand()
    sure, visitor.sure = visitor.sure, before
    visitor.state.chars += len(raw)
    if len(raw) > WORD_CHARS_MAX or visitor.state.chars > EXPANDED_CHARS_MAX:
        visitor.state.mark_uncertain("a word becomes too long after expansion")
        return UNKNOWN, False
    return raw, sure


def expand_plain(visitor: Visitor, node: Node, *, quoted: bool) -> str:
    text = visitor.text(node)
    if has_operator(text) or node.is_missing:
        visitor.state.mark_uncertain("a word contains an operator that cannot be parsed")
    if "\\" not in text:
        return mark_quoted(text) if quoted else text
    return re.sub(r"\\(.)|\\\n", lambda m: mark_quoted(m[1] or ""), text, flags=re.DOTALL)


def expand_concatenation(visitor: Visitor, node: Node, *, quoted: bool) -> str:
    end = node.start_byte
    pieces = []
    for child in node.children:
        if child.start_byte != end:
            visitor.state.mark_uncertain("the end of a word is unclear")
        end = child.end_byte
        pieces.append(expand_dollar(visitor, child) if child.type == "$" else visitor.expand_part(child, quoted=quoted))
    return "".join(pieces)


def expand_dollar(visitor: Visitor, node: Node) -> str:
    """Return a lone `$` as text. Before a string it only requests a translation."""
    text = visitor.text(node)
    return text[:-1] if visitor.source[node.end_byte : node.end_byte + 1] == b'"' else text


def expand_string(visitor: Visitor, node: Node, *, quoted: bool) -> str:  # noqa: ARG001 - always quoted
    """Expand a double-quoted string. Text between its child nodes belongs to it."""
    pieces: list[str] = []
    index = node.start_byte + 1
    for child in node.children:
        if child.type == '"' or (not child.is_named and child.type != "$"):
            continue
        pieces += [
            _quoted_text(visitor, index, child.start_byte + leading_blanks(visitor, child)),
            "$" if child.type == "$" else visitor.expand_part(child, quoted=True),
        ]
        index = child.end_byte
    return "".join([*pieces, _quoted_text(visitor, index, node.end_byte - 1)])


def leading_blanks(visitor: Visitor, node: Node) -> int:
    """Return the number of blanks that tree-sitter includes at the start of an expansion."""
    return 0 if node.type == "string_content" else len(text := visitor.text(node)) - len(text.lstrip(" \t\n"))


def _quoted_text(visitor: Visitor, start: int, end: int) -> str:
    text = visitor.source[start:end].decode("utf-8", "surrogatepass") if end > start else ""
    if has_substitution(text):
        visitor.state.mark_uncertain("a string contains a substitution that cannot be parsed")
    return unescape_quoted(text) if text else ""


def unescape_quoted(text: str) -> str:
    """Return the text between double quotes without its escapes, with special characters marked."""
    return mark_quoted(_ESCAPE_IN_QUOTES.sub(r"\1", text) if "\\" in text else text)


def expand_string_content(visitor: Visitor, node: Node, *, quoted: bool) -> str:  # noqa: ARG001 - always quoted
    return _quoted_text(visitor, node.start_byte, node.end_byte)


def expand_raw_string(visitor: Visitor, node: Node, *, quoted: bool) -> str:  # noqa: ARG001 - always quoted
    return mark_quoted(visitor.text(node)[1:-1])


def expand_ansi_string(visitor: Visitor, node: Node, *, quoted: bool) -> str:  # noqa: ARG001 - always quoted
    text = visitor.text(node)
    if not is_one_ansi_string(text):
        visitor.state.mark_uncertain("the end of a quoted string is unclear")
    return mark_quoted(decode_ansi(text[2:-1]))


def expand_translated_string(visitor: Visitor, node: Node, *, quoted: bool) -> str:
    return "".join(visitor.expand_part(child, quoted=quoted) for child in node.named_children)
