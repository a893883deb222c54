"""Redirections: files, here-strings and heredocs."""

from __future__ import annotations

import re
from itertools import chain, zip_longest
from typing import TYPE_CHECKING

from claudebench.shell.bash.expansions import expand_value
from claudebench.shell.bash.words import expand_word, leading_blanks
from claudebench.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.shell.limits import EXPANDED_CHARS_MAX
from claudebench.shell.model import EMPTY_RANGE, UNKNOWN, Redirect, has_unknown
from claudebench.shell.quoting import remove_marks
from claudebench.shell.unparsed import ends_in_continuation, has_substitution

if TYPE_CHECKING:
    from tree_sitter import Node

    from claudebench.shell.visitor import Visitor

_DESCRIPTOR_ENDS = frozenset({b"%d" % digit for digit in range(10)} | {b"}"})
_UNPARSED_BRACES = re.compile(r"(?<!\\)(?:\\\\)*\$\{")
_ESCAPE_OR_VARIABLE = re.compile(r"\\([$`\\])|\\\n|\$([A-Za-z_]\w*|[\d@*#?$!-])")
_NAMED_DESCRIPTOR = re.compile(r"\{\w+\}")
_LIST_CONTINUES = re.compile(rb"[^\n]*(\||&&)[ \t]*(#[^\n]*)?\n")
REDIRECTS = frozenset({"file_redirect", "heredoc_redirect", "herestring_redirect"})
_BLANKS_MAX = 256  # before a heredoc operator


def add_redirect(visitor: Visitor, node: Node, command: CommandBuilder) -> None:
    _add_dropped_dash(visitor, node, command)
    if node.type != "file_redirect" and visitor.source[node.start_byte - 1 : node.start_byte] in _DESCRIPTOR_ENDS:
        visitor.state.mark_uncertain("a heredoc or here-string has a file descriptor that cannot be parsed")
    if node.type == "heredoc_redirect":
        _add_heredoc(visitor, node, command)
    elif node.type == "herestring_redirect":
        _add_herestring(visitor, node, command)
    else:
        _add_file_redirect(visitor, node, command)


def _add_file_redirect(visitor: Visitor, node: Node, command: CommandBuilder) -> None:
    first = len(visitor.state.commands)
    operator, has_target, descriptor = "", False, _take_descriptor(visitor, node, command)
    for child in node.children:
        if child.type == "file_descriptor":
            descriptor = visitor.text(child)
            continue
        if not child.is_named and child.type[0] in "<>&":
            operator = child.type
            continue
        words = expand_word(visitor, child)
        if has_target:
            command.words += words  # tree-sitter attaches words after the target to the redirection
            continue
        has_target = True
        command.redirects += [Redirect(operator, word.text) for word in words]
    source = visitor.state.commands_since(first)
    if descriptor == "0" and operator in ("<", "<&", "<>"):
        file = command.redirects[-1].target if operator == "<" and source == EMPTY_RANGE and command.redirects else ""
        command.stdin = Stdin(source=source, unknown=source != EMPTY_RANGE or operator == "<&", file=file)


def _take_descriptor(visitor: Visitor, node: Node, command: CommandBuilder) -> str:
    """Remove and return the descriptor if tree-sitter parsed it as a word of the command."""
    before, operator = visitor.source[node.start_byte - 1 : node.start_byte], visitor.source[node.start_byte :][:1]
    last = command.words[-1] if len(command.words) > 1 and operator in (b"<", b">") else ExpandedWord("")
    word = last.text
    is_plain = visitor.source[last.start : node.start_byte] == word.encode("utf-8", "surrogatepass")  # not `\2>`
    if (is_plain and before.isdigit() and word.isdigit()) or (before == b"}" and _NAMED_DESCRIPTOR.fullmatch(word)):
        return command.words.pop().text
    return "0"


def _add_herestring(visitor: Visitor, node: Node, command: CommandBuilder) -> None:
    for child in node.named_children:
        words = expand_word(visitor, child)
        text = " ".join(word.text for word in words)
        sure = all(word.sure for word in words)
        source = next((word.substitutions for word in words if word.substitutions != EMPTY_RANGE), EMPTY_RANGE)
        command.stdin = Stdin(text + "\n" if sure else None, source, unknown=not sure, likely=text + "\n")


def _add_heredoc(visitor: Visitor, node: Node, command: CommandBuilder) -> None:
    first = len(visitor.state.commands)
    start = end = ""
    body: Node | None = None
    for child in node.children:
        if child.type == "heredoc_start":
            start = visitor.text(child)
        elif child.type == "heredoc_body":
            body = child
        elif child.type == "heredoc_end":
            end = _heredoc_delimiter(visitor, child)
        else:
            _visit_heredoc_rest(visitor, child, command)
    delimiter = re.sub(r"[\"'\\]", "", start)
    lines = visitor.text(body).split("\n") if body and delimiter in visitor.text(body) else []
    ends_earlier = any(line.lstrip("\t") == delimiter for line in lines)
    if not start or end != delimiter or ends_earlier:
        visitor.state.mark_uncertain("the end of a heredoc is unclear")
    if _LIST_CONTINUES.match(visitor.source, node.start_byte):
        visitor.state.mark_uncertain("a command list continues after a heredoc")
    before, visitor.sure = visitor.sure, True
    text = _heredoc_text(visitor, body, literal=delimiter != start) if body else ""
    is_certain = visitor.sure and text is not None and not has_unknown(text)
    visitor.sure = before
    source = visitor.state.commands_since(first)
    command.stdin = Stdin(text if is_certain else None, source, unknown=not is_certain, likely=text)


def _add_dropped_dash(visitor: Visitor, node: Node, command: CommandBuilder) -> None:
    """Add the word `-` of `make -f - <<EOF`, which tree-sitter leaves out of the tree."""
    before = visitor.source[max(0, node.start_byte - _BLANKS_MAX) : node.start_byte]
    start = node.start_byte - len(before) + len(before.rstrip(b" \t")) - 1
    is_dash = visitor.source[start - 1 : start + 1] in (b" -", b"\t-")
    if is_dash and command.words and command.words[-1].start < start:
        command.words.append(ExpandedWord("-", start))


def _visit_heredoc_rest(visitor: Visitor, node: Node, command: CommandBuilder) -> None:
    """Visit the words and redirections that follow a heredoc operator on its line."""
    if node.type in REDIRECTS:
        add_redirect(visitor, node, command)
    elif node.type == "comment":
        visitor.grammar.statements["comment"](visitor, node)
    elif node.type == "ERROR" or node.is_missing:
        visitor.visit_error(node)
    elif node.is_named and node.type not in visitor.grammar.statements:
        command.words += expand_word(visitor, node)


def _heredoc_delimiter(visitor: Visitor, node: Node) -> str:
    """Return the closing delimiter, or "" if it is not alone on its line."""
    text = visitor.text(node).strip("\t\n")
    after = visitor.source[node.start_byte + len(text.encode("utf-8", "surrogatepass")) :]
    before = visitor.source[: node.start_byte].rstrip(b"\t")
    return text if after[:1] in (b"", b"\n") and before.endswith(b"\n") else ""


def _heredoc_text(visitor: Visitor, body: Node, *, literal: bool) -> str | None:
    """Return the text of a heredoc after expansion, or None if it is unclear."""
    before = visitor.source[: body.start_byte]
    skipped = len(before) - len(before.rstrip(b"\n")) - 1  # tree-sitter omits empty lines at the start
    text = "\n" * skipped + visitor.text(body)
    if literal:
        return text
    if ends_in_continuation(text):
        visitor.state.mark_uncertain("a heredoc ends with a line continuation")
    gaps, values = _split_heredoc(visitor, body)
    plain = "\n".join(gaps)
    if has_substitution(plain) or (not body.named_children and "`" in plain):
        visitor.state.mark_uncertain("a heredoc contains a substitution that cannot be parsed")
        return None
    if _UNPARSED_BRACES.search(plain):
        return None
    texts = [_expand_text(visitor, gap) for gap in ("\n" * skipped + gaps[0], *gaps[1:])]
    return "".join(chain.from_iterable(zip_longest(texts, values, fillvalue="")))


def _expand_text(visitor: Visitor, text: str) -> str:
    """Remove escapes, and expand variables that tree-sitter has not recognised."""
    return _ESCAPE_OR_VARIABLE.sub(
        lambda match: _limit(visitor, expand_value(visitor, match[2], quoted=True)) if match[2] else match[1] or "",
        text,
    )


def _limit(visitor: Visitor, value: str) -> str:
    """Count the characters of an expansion. Beyond the limit, it is unknown text."""
    value = remove_marks(value)
    visitor.state.chars += len(value)
    return value if visitor.state.chars <= EXPANDED_CHARS_MAX else UNKNOWN


def _split_heredoc(visitor: Visitor, body: Node) -> tuple[list[str], list[str]]:
    """Return the texts between the expansions of a heredoc, and the values of the expansions."""
    gaps, values, index = [], [], body.start_byte
    for child in body.named_children:
        if child.type == "heredoc_content":
            visitor.find_commands(child)
            continue
        start = child.start_byte + leading_blanks(visitor, child)
        gaps.append(visitor.source[index:start].decode("utf-8", "surrogatepass"))
        values.append(_limit(visitor, visitor.expand_part(child, quoted=True)))
        index = child.end_byte
    gaps.append(visitor.source[index : body.end_byte].decode("utf-8", "surrogatepass"))
    return gaps, values
