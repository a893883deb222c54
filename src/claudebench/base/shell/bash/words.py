"""Words: brace expansion and splitting. Expansions that begin with `$` are in `expansions`."""

from __future__ import annotations

import re
from itertools import chain, pairwise
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.arrays import expand_quoted_array
from claudebench.base.shell.command_builder import ExpandedWord
from claudebench.base.shell.limits import BRACES_MAX, EXPANDED_CHARS_MAX, WORD_CHARS_MAX, WORDS_MAX
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, has_unknown
from claudebench.base.shell.quoting import remove_marks, split_fields
from claudebench.base.shell.syntax.nodes import ParameterExpansion

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.base.shell.syntax.nodes import ShellWord
    from claudebench.base.shell.visitor import Visitor

_NUMBERS = re.compile(r"-?\d+\.\.-?\d+(\.\.-?\d+)?")
_LETTERS = re.compile(r"\w\.\.\w(\.\.-?\d+)?")


def expand_word(visitor: Visitor, word: ShellWord) -> list[ExpandedWord]:
    """Expand a word and split the result into words. An empty word disappears unless it has quotes."""
    if visitor.state.exceeds_step_limit():
        return []
    if word.plain is not None:
        visitor.state.chars += len(word.plain)
        return [ExpandedWord(word.plain, word.start)]
    part = word.parts[0] if len(word.parts) == 1 else None
    if isinstance(part, ParameterExpansion) and part.is_quoted:
        listed = expand_quoted_array(visitor, part.source)
        if listed is not None:
            return [ExpandedWord(item.text, word.start, item.sure) for item in listed]
    first = len(visitor.state.commands)
    raw, sure = _expand_with_certainty(visitor, word)
    substitutions = visitor.state.commands_since(first)
    texts = expand_braces(raw) if 0 < raw.count("{") <= BRACES_MAX else [raw]
    if len(texts) > WORDS_MAX or raw.count("{") > BRACES_MAX:
        visitor.state.mark_partial("a brace expansion has too many words")
    pieces: Iterable[str] = chain.from_iterable(map(split_fields, texts[:WORDS_MAX]))
    if sure and not any(part.is_quoted for part in word.parts):
        pieces = filter(None, pieces)
    return [
        ExpandedWord(remove_marks(piece), word.start, sure and not has_unknown(piece), substitutions)
        for piece in pieces
    ]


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
        depth = 0
        delimiters = [start]
        for index in range(start, len(raw)):
            depth += {"{": 1, "}": -1}.get(raw[index], 0)
            if depth == 1 and raw[index] == ",":
                delimiters.append(index)
            if depth == 0:
                content = raw[start + 1 : index]
                if len(delimiters) > 1:
                    delimiters.append(index)
                    return start, index + 1, [raw[left + 1 : right] for left, right in pairwise(delimiters)]
                if _NUMBERS.fullmatch(content) or _LETTERS.fullmatch(content):
                    # A range such as `{1..9}` is not enumerated: it becomes one unknown word.
                    return start, index + 1, [UNKNOWN_NONEMPTY]
                break
    return None


def expand_unsplit(visitor: Visitor, word: ShellWord) -> ExpandedWord:
    """Expand a word that is neither split nor brace-expanded, such as the value of an assignment or a heredoc."""
    first = len(visitor.state.commands)
    raw, sure = _expand_with_certainty(visitor, word)
    substitutions = visitor.state.commands_since(first)
    return ExpandedWord(remove_marks(raw), word.start, sure and not has_unknown(raw), substitutions)


def _expand_with_certainty(visitor: Visitor, word: ShellWord) -> tuple[str, bool]:
    """Return the expanded word, with quoted special characters marked, and whether its value is certain."""
    before = visitor.sure
    visitor.sure = True
    raw = visitor.expand_parts(word.parts)
    sure = visitor.sure
    visitor.sure = before
    visitor.state.chars += len(raw)
    if len(raw) > WORD_CHARS_MAX or visitor.state.chars > EXPANDED_CHARS_MAX:
        visitor.state.mark_partial("a word becomes too long after expansion")
        return UNKNOWN, False
    return raw, sure
