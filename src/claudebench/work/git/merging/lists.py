"""Merges a changelog, or another list, entry by entry.

The three versions are read as outlines. Whatever `theirs` has added to a section or deleted from it is then added to or
deleted from the same section of `ours`. If `ours` lacks the section, it gets the heading with the new entries only.
That covers both a dropped change that had added the heading, and a release that has renamed `Unreleased`.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict, deque
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from claudebench.work.git.merging.outline import (
    FILE_SHAPE,
    FOOTER_DEPTH,
    HASH_HEADING,
    UNDERLINE,
    BlockKind,
    OutlineBlock,
    parse_outline,
)

if TYPE_CHECKING:
    from collections.abc import Hashable

LINES_MAX = 10_000  # of a version, without the end that all versions share
CONTEXT_LINES = 100  # the part of that end which is parsed, to learn the file's style
NOT_A_LIST = re.compile(r"\A#!|\x00|^<{7} ", re.MULTILINE)  # a script, binary data, or an unresolved conflict
PLACEHOLDER = re.compile(r"[\W_]*(nothing|none|n/a|tbd|no (unreleased )?changes)( yet)?[\W_]*", re.IGNORECASE)
FILE_TITLE = re.compile(r"change ?log|^changes$|history|news|release")
BYTE_ORDER_MARK = "\ufeff"

Value = TypeVar("Value")
BlockPairs = dict[OutlineBlock, OutlineBlock]


class EditsOverlap(Exception):
    """Both sides have changed the same entry, or their edits cannot be combined safely."""


def merge_list(base: str, ours: str, theirs: str) -> str | None:
    """Apply the difference between `base` and `theirs` to `ours`. Return None if the edits cannot be combined.

    New entries follow those that `ours` has added at the same place. At the top of a list, they come first.
    """
    if not ours:  # a file without content has no line endings to follow
        ours = "\r\n" if _is_crlf(theirs) else "\n"
    texts = [text.removeprefix(BYTE_ORDER_MARK) for text in (base, ours, theirs)]
    if any(NOT_A_LIST.search(text) for text in texts):
        return None
    has_mixed_endings = "\r\n" in ours and not _is_crlf(ours)
    if not has_mixed_endings:
        texts = [text.replace("\r\n", "\n") for text in texts]
    try:
        merged = _merge_lines([[f"{line}\n" for line in text.rstrip().split("\n")] for text in texts])
    except EditsOverlap:
        return None

    final_whitespace = [text[len(text.rstrip()) :] for text in texts]
    merged = merged.rstrip() + _choose(*final_whitespace)
    if _is_crlf(ours):
        merged = merged.replace("\n", "\r\n")
    return BYTE_ORDER_MARK + merged if ours.startswith(BYTE_ORDER_MARK) else merged


def has_past_release(text: str) -> bool:
    """Return whether a changelog has a section for a released version."""
    outline = parse_outline(text.splitlines(keepends=True)[:LINES_MAX], underlines=[])
    return any(block.version for block in outline.descendants())


def _is_crlf(text: str) -> bool:
    return text.count("\r\n") == text.count("\n") > 0


def _choose(base: Value, ours: Value, theirs: Value) -> Value:
    """Return the value that has changed. If both have, return ours."""
    return theirs if ours == base else ours


def _merge_lines(versions: list[list[str]]) -> str:
    """Merge the lines of base, ours and theirs. Old releases, which are most of a changelog, are not parsed."""
    shared_end = _find_shared_end(versions)
    parsed_count = CONTEXT_LINES
    while parsed_count < len(shared_end) and shared_end[parsed_count - 1].isspace():
        parsed_count += 1  # an outline has no blank lines at its end
    skipped = shared_end[parsed_count:]
    versions = [lines[: len(lines) - len(skipped)] for lines in versions]
    if any(len(lines) > LINES_MAX for lines in versions):
        raise EditsOverlap

    underlines: list[str] = []
    base, ours, theirs = (parse_outline(lines, underlines) for lines in versions)
    merged = OutlineMerge(base, ours).merge_block(base, ours, theirs)
    expected_releases = _count_releases(ours) | _count_releases(theirs) | Counter(["unreleased"])
    if _count_releases(merged) - expected_releases:
        raise EditsOverlap  # a release is there twice, because the sides have it at different depths
    text = _render(merged, examples=[*ours.descendants(), *theirs.descendants()])
    if skipped and not text.endswith(shared_end[parsed_count - 1]):
        raise EditsOverlap  # something was appended to a section of which only a part was parsed
    return text + "".join(skipped)


def _find_shared_end(versions: list[list[str]]) -> list[str]:
    shared = []
    for base, ours, theirs in zip(*map(reversed, versions), strict=False):
        if not base == ours == theirs:
            break
        shared.append(base)
    return shared[::-1]


def _count_releases(root: OutlineBlock) -> Counter[str]:
    return Counter(block.title for block in root.descendants() if block.is_release)


def _count_bullets(root: OutlineBlock) -> Counter[tuple[str, ...]]:
    return Counter((*block.topic, block.title) for block in root.descendants() if block.shape.kind is BlockKind.BULLET)


class OutlineMerge:
    """One merge of three outlines. Its methods raise `EditsOverlap`."""

    def __init__(self, base: OutlineBlock, ours: OutlineBlock) -> None:
        self._our_new_bullets = _count_bullets(ours) - _count_bullets(base)
        self._our_versions = {block.version for block in ours.descendants() if block.version}

    def merge_block(self, base: OutlineBlock, ours: OutlineBlock, theirs: OutlineBlock) -> OutlineBlock:
        """Return the merge of three versions of a block, with everything below it."""
        if theirs.text != base.text and ours.text not in {base.text, theirs.text}:
            raise EditsOverlap
        merged = replace(ours, text=_choose(base.text, ours.text, theirs.text))
        merged.follows, merged.gap = _choose(*((block.follows, block.gap) for block in (base, ours, theirs)))
        if theirs.content != base.content:
            merged.children = self._merge_children(base.children, ours.children, theirs.children)
        return merged

    def _merge_children(
        self, base: list[OutlineBlock], ours: list[OutlineBlock], theirs: list[OutlineBlock]
    ) -> list[OutlineBlock]:
        in_ours = _pair(base, ours)
        in_theirs = _pair(base, theirs)
        originals = {block: original for original, block in in_theirs.items()}
        kept = [block for block in theirs if block in originals]
        if kept != [in_theirs[block] for block in base if block in in_theirs]:
            raise EditsOverlap  # theirs has changed the order
        deleted = _find_deleted([block for block in base if block not in in_theirs], in_ours)
        our_additions = set(ours) - set(in_ours.values())
        twins = _pair_additions(
            [block for block in theirs if block not in originals], [block for block in ours if block in our_additions]
        )
        prepended = _find_prepended(base, theirs, in_theirs)

        blocks = list(ours)
        merged = {}
        position = 0
        for block in theirs:
            original = originals.get(block)
            our_block = in_ours.get(original) if original else twins.get(block)
            if our_block:
                merged[our_block] = self.merge_block(original or _emptied(block), our_block, block)
                position = blocks.index(our_block) + 1
            elif addition := self._extract_addition(original, block):
                position = _find_place(blocks, position, addition, our_additions, is_prepended=block in prepended)
                blocks.insert(position, addition)
                position += 1
        return [merged.get(block, block) for block in blocks if block not in deleted]

    def _extract_addition(self, original: OutlineBlock | None, block: OutlineBlock) -> OutlineBlock | None:
        """Return what is new in a block that ours lacks at this place, or None. `original` is the block in the base."""
        if original and original.content == block.content:
            return None
        if original and (not block.is_heading or original.text != block.text):
            raise EditsOverlap
        addition = self.merge_block(original or _emptied(block), _emptied(block), block)
        if block.is_heading:
            is_needed = not original and not block.children
        else:  # ours may have the entry in a section that it has released
            is_needed = bool(block.version) or (*block.topic, block.title) not in self._our_new_bullets
        if not is_needed and not addition.children:
            return None
        if block.is_unreleased and block.named_version in self._our_versions:
            return replace(addition, text=_unreleased_heading(block.text), title="unreleased")
        return addition


def _emptied(block: OutlineBlock) -> OutlineBlock:
    return replace(block, children=[])


def _unreleased_heading(example: str) -> str:
    """Return the heading `Unreleased` in the markup of another heading."""
    title = "Unreleased"
    if hashes := HASH_HEADING.match(example):
        return f"{hashes[0]}{title}\n"
    lines = [line[0] * len(title) if UNDERLINE.match(line) else title for line in example.splitlines()]
    return "\n".join(lines) + "\n"


def _pair(blocks: list[OutlineBlock], others: list[OutlineBlock], *, finds_renames: bool = True) -> BlockPairs:
    """Return the counterpart of each block that has one among `others`. The strongest evidence is used first."""
    keys = [_content_key, _title_key, _role_key]
    if finds_renames:
        keys += [_version_key, _first_entry_key, _last_entry_key]
    pairs: BlockPairs = {}
    for key_of in keys:
        taken = set(pairs.values())
        candidates: dict[Hashable, deque[OutlineBlock]] = defaultdict(deque)
        for other in others:
            if other not in taken:
                candidates[other.shape, other.is_unreleased, key_of(other)].append(other)
        for block in blocks:
            key = "" if block in pairs else key_of(block)
            matches = candidates.get((block.shape, block.is_unreleased, key))
            if key and matches:
                pairs[block] = matches.popleft()
    return pairs


def _content_key(block: OutlineBlock) -> str:
    return block.content


def _title_key(block: OutlineBlock) -> str:
    return block.title


def _role_key(block: OutlineBlock) -> str:
    """Identify the headings that a changelog has only once, however they are worded."""
    if block.is_unreleased:
        return "next release"
    is_first_heading = block.is_heading and block.follows == FILE_SHAPE
    return "file title" if is_first_heading and not block.is_release and FILE_TITLE.search(block.title) else ""


def _version_key(block: OutlineBlock) -> str:
    return block.named_version


def _first_entry_key(block: OutlineBlock) -> str:
    return "".join(_entry_titles(block)[:1])


def _last_entry_key(block: OutlineBlock) -> str:
    return "".join(_entry_titles(block)[-1:])


def _entry_titles(block: OutlineBlock) -> list[str]:
    """Return the entries under a heading, by which it is recognised after a rename."""
    return [entry.title for entry in block.descendants() if block.is_heading and not entry.is_heading]


def _pair_additions(theirs: list[OutlineBlock], ours: list[OutlineBlock]) -> BlockPairs:
    """Return the blocks that both sides have added. Paragraphs that share only some of their lines are different."""
    twins = _pair(theirs, ours, finds_renames=False)
    paragraphs: list[list[OutlineBlock]] = []
    for block in theirs:
        if paragraphs and block.shape.kind is BlockKind.LINE and not block.gap and block.shape.depth != FOOTER_DEPTH:
            paragraphs[-1].append(block)
        else:
            paragraphs.append([block])
    shared = [paragraph for paragraph in paragraphs if all(block in twins for block in paragraph)]
    return {block: twins[block] for paragraph in shared for block in paragraph}


def _find_deleted(originals: list[OutlineBlock], in_ours: BlockPairs) -> set[OutlineBlock]:
    """Return our counterparts of the blocks that theirs has deleted or rewritten. Ours must not have touched them."""
    deleted = set()
    for original in originals:
        our_block = in_ours.get(original)
        if our_block and our_block.content == original.content:
            deleted.add(our_block)
        elif not PLACEHOLDER.fullmatch(original.content):  # each side replaces "Nothing yet" by its entry
            raise EditsOverlap
    return deleted


def _find_prepended(base: list[OutlineBlock], theirs: list[OutlineBlock], in_theirs: BlockPairs) -> set[OutlineBlock]:
    """Return the blocks that theirs has put at the top of a list, which suggests that the newest come first."""
    old_tops = {block.shape: block for block in reversed(base)}
    prepended = set()
    for shape in {block.shape for block in theirs}:
        items = [block for block in theirs if block.shape == shape]
        if shape in old_tops and old_tops[shape] in in_theirs:
            prepended.update(items[: items.index(in_theirs[old_tops[shape]])])
        if items[0].is_unreleased:
            prepended.add(items[0])
    return prepended


def _find_place(
    blocks: list[OutlineBlock], start: int, new: OutlineBlock, our_additions: set[OutlineBlock], *, is_prepended: bool
) -> int:
    """Return the index for a new block. `start` is the index after the block that precedes it in theirs."""
    for index in range(start, len(blocks)):
        block = blocks[index]
        if block.shape.depth == new.shape.depth:
            is_older_item = is_prepended and block.shape == new.shape and not block.is_unreleased
            if is_older_item or block not in our_additions:
                return index
        elif block.shape.depth < new.shape.depth:  # after that block, the new one would become a part of it
            return index
    return len(blocks)


def _render(root: OutlineBlock, examples: list[OutlineBlock]) -> str:
    """Return an outline's text. A block with a new kind of neighbour gets the blank lines of the first such example."""
    gaps = {(block.follows, block.shape): block.gap for block in reversed(examples)}
    parts = []
    previous = FILE_SHAPE
    for block in root.descendants():
        if block.follows == previous:
            gap = block.gap
        else:
            continues_list = block.shape.kind is previous.kind and not block.is_heading
            usual_gap = "" if continues_list or previous == FILE_SHAPE else "\n"
            gap = gaps.get((previous, block.shape), usual_gap)
        parts.append(gap + block.text)
        previous = block.shape
    return "".join(parts)
