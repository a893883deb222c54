"""Reads a changelog in Markdown, reStructuredText or plain text as a tree of headings and entries."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

HASH_HEADING = re.compile(r"(#{1,6})[ \t]")
UNDERLINE = re.compile(r"""([-=~^+*#"'])\1{2,}\s*$""")
PLAIN_RELEASE = re.compile(
    r"((version |release |v)?\d+\.\d\S{0,20}( [-(\d].{0,30})?|\[?unreleased\]?:?)\s*$", re.IGNORECASE
)
PLAIN_LABEL = re.compile(r"(\*\*[\w :]{1,30}\*\*:?|\w{1,15}( \w{1,15}){0,2}:)\s*$")  # `**Added**` or `Bug fixes:`
BULLET = re.compile(r"\s*([-*+•]|\d{1,3}[.)])\s")
FENCE = re.compile(r"\s*(```[^`]*|~~~\w*\s*)$")
LINK_TARGET = re.compile(r"\[[^\]]+\]: |\.\. _[^:]+: ")
UNRELEASED = re.compile(
    r"\b(unreleased|not yet released|upcoming|in development|tbd)\b|^(v?next( release| version)?|dev|main|master|head)$"
)
VERSION = re.compile(r"\d{1,9}(\.\d{1,9})+")

# A block contains the following blocks of a greater depth. Headings with markup have the depths from 1.
FOOTER_DEPTH = 0
PLAIN_RELEASE_DEPTH = 30
PLAIN_LABEL_DEPTH = 31
ENTRY_DEPTH = 32  # plus the indentation
INDENT_MAX = 24  # limits the recursion


class BlockKind(Enum):
    """What a block is."""

    FILE = auto()
    HEADING = auto()
    BULLET = auto()
    LINE = auto()  # of a paragraph, or of a list without bullets


class BlockShape(NamedTuple):
    """The kind and depth of a block. The items of one list have the same shape."""

    kind: BlockKind
    depth: int


FILE_SHAPE = BlockShape(BlockKind.FILE, -1)


@dataclass(eq=False, slots=True)
class OutlineBlock:
    """A heading with its underline, or an entry with its indented lines.

    Args:
        title: the text without differences that do not matter, such as line wrapping or a heading's markup.
        gap: the blank lines before the block.
        follows: the shape of the block before that gap.
        topic: the titles of the blocks that contain it, except releases. For example, `changelog` and `added`.
        is_unreleased: whether it is the heading of the next release.
        version: the number of the past release that it is, or is part of; otherwise ''.
    """

    shape: BlockShape
    text: str = ""
    title: str = ""
    gap: str = ""
    follows: BlockShape = FILE_SHAPE
    topic: tuple[str, ...] = ()
    is_unreleased: bool = False
    version: str = ""
    children: list[OutlineBlock] = field(default_factory=list)

    @property
    def is_heading(self) -> bool:
        """Whether it is a heading."""
        return self.shape.kind is BlockKind.HEADING

    @property
    def is_release(self) -> bool:
        """Whether it is the heading of a past release or of the next one."""
        return self.is_unreleased or bool(self.named_version)

    @property
    def named_version(self) -> str:
        """The version number in a heading, or ''."""
        match = VERSION.search(self.title) if self.is_heading else None
        return match[0] if match else ""

    @property
    def content(self) -> str:
        """Its text with everything below it."""
        return self.text + "".join(block.gap + block.text for block in self.descendants())

    def descendants(self) -> Iterator[OutlineBlock]:
        """Yield all blocks below it, in the order of the file."""
        for child in self.children:
            yield child
            yield from child.descendants()


def parse_outline(lines: list[str], underlines: list[str]) -> OutlineBlock:
    """Return the tree of a file. Each line ends with a line break.

    `underlines` collects the styles of underlined headings, whose order gives their depth. Versions of a file share it.
    """
    blocks = _split_blocks(lines, underlines)
    for block in reversed(blocks):  # link targets at the end belong to the file, not to its last section
        if not LINK_TARGET.match(block.text):
            break
        block.shape = BlockShape(BlockKind.LINE, FOOTER_DEPTH)

    root = OutlineBlock(FILE_SHAPE)
    parents = [root]
    for block in blocks:
        previous = parents[-1]
        _read_title(block, previous)
        block.follows = previous.shape
        while parents[-1].shape.depth >= block.shape.depth:
            parents.pop()
        parent = parents[-1]
        block.topic = parent.topic if parent.is_release else (*parent.topic, parent.title)
        block.version = "" if block.is_unreleased else block.named_version or parent.version
        parent.children.append(block)
        parents.append(block)
    return root


def _read_title(block: OutlineBlock, previous: OutlineBlock) -> None:
    """Set a block's title, and mark the heading of the next release."""
    if not block.is_heading:
        block.title = " ".join(block.text.split())
        return
    words = [word.strip("[]():*#") for word in block.text.lower().split() if not UNDERLINE.match(word)]
    block.title = " ".join(filter(None, words))
    is_plain = block.shape.depth == PLAIN_RELEASE_DEPTH
    if is_plain and block.title == "unreleased" and previous.named_version:  # in place of that version's date
        block.shape = BlockShape(BlockKind.LINE, ENTRY_DEPTH)
        previous.is_unreleased = True
        previous.version = ""
    else:
        block.is_unreleased = bool(UNRELEASED.search(block.title))


def _split_blocks(lines: list[str], underlines: list[str]) -> list[OutlineBlock]:
    blocks = []
    end = 0
    for start, line in enumerate(lines):
        if start < end or line.isspace():
            continue
        gap = "".join(lines[end:start])
        depth, line_count = _read_heading(lines[start : start + 3], underlines)
        if line_count:
            shape = BlockShape(BlockKind.HEADING, depth)
            end = start + line_count
        else:
            kind = BlockKind.BULLET if BULLET.match(line) else BlockKind.LINE
            shape = BlockShape(kind, ENTRY_DEPTH + min(_indent(line), INDENT_MAX))
            end = _find_entry_end(lines, start)
        blocks.append(OutlineBlock(shape, "".join(lines[start:end]), gap=gap))
    return blocks


def _read_heading(lines: list[str], underlines: list[str]) -> tuple[int, int]:
    """Return the depth and the number of lines of the heading with which `lines` begin. Both are 0 without one."""
    first, second, third, *_ = *lines, "", ""
    if hashes := HASH_HEADING.match(first):
        return len(hashes[1]), 1
    has_overline = UNDERLINE.match(first) and second.strip() and third == first
    has_underline = UNDERLINE.match(second) and not BULLET.match(first)
    if has_overline or has_underline:
        style = first[:2] if has_overline else second[0]
        if style not in underlines:
            underlines.append(style)
        return underlines.index(style) + 1, 3 if has_overline else 2
    if PLAIN_RELEASE.match(first):
        return PLAIN_RELEASE_DEPTH, 1
    if PLAIN_LABEL.match(first):
        return PLAIN_LABEL_DEPTH, 1
    return 0, 0


def _find_entry_end(lines: list[str], start: int) -> int:
    """Return the index after an entry's last line. Code blocks and indented text belong to it, but no other bullet."""
    end = start + 1
    indent = _indent(lines[start])
    is_in_code = bool(FENCE.match(lines[start]))
    for index in range(start + 1, len(lines)):
        line = lines[index]
        if line.isspace():
            continue
        if FENCE.match(line):
            is_in_code = not is_in_code
        elif not is_in_code and (BULLET.match(line) or _indent(line) <= indent):
            break
        end = index + 1
    return end


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip())
