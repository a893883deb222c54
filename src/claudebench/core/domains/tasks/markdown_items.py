"""Finds the list items of a Markdown backlog, with the headings and the text above them.

markdown-it-py finds the blocks (CommonMark 0.31). Their text is then cut from the source by line number, so that an
agent reads it as the user wrote it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from textwrap import dedent
from typing import TYPE_CHECKING

from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from markdown_it.tree import SyntaxTreeNode

LINES_MAX = 20_000
LISTS_MAX = 1_000  # each has its own copy of the context
NESTED_LISTS_MAX = 9
HEADING_CHARACTERS_MAX = 200
CONTEXT_CHARACTERS_MAX = 10_000
_LISTS = ("bullet_list", "ordered_list")
_FRONT_MATTER = re.compile(r"--- *\n[\w-]+ *:.*?\n(---|\.\.\.) *$", re.DOTALL | re.MULTILINE)
_FIRST_LINE = re.compile(r" *\S+ *(?P<checkbox>\[[ xX-]?\](?!\())?(?P<text>.*)")
_LOOKS_LIKE_ITEM = re.compile(r" *([-*+]|\d{1,3}[.)]) +(?!\[[xX]\])\S")
_AFTER = re.compile(r"\(after:((?:[^()]|\([^()]*\))*)\)", re.IGNORECASE)
_AGENT = re.compile(r"(?<![\w`])\(agent:([^()]*)\)", re.IGNORECASE)  # not code such as `run(agent: str)`
_FINISHED_HEADING = re.compile(r"[\W_]*(done|completed|finished)[\W\d_]*", re.IGNORECASE)


@dataclass(eq=False)
class ListItem:
    """A top-level item of a Markdown list.

    Attributes:
        line: the number of its first line, from 1.
        text: its first line, without marker, checkbox and annotations.
        number: its number in an ordered list, or ''.
        heading: the nearest heading above it, unless that is the document's title.
        context: the text above its list.
        details: its remaining lines, including nested lists.
        references: the dependencies as written in `(after: ...)`.
        after: the resolved dependencies: other items, and task ids.
        agent_annotations: the content of each `(agent: ...)`.
        agent: the validated agent and model, or ''.
    """

    line: int
    text: str
    number: str
    has_checkbox: bool
    is_finished: bool
    heading: str
    context: str
    details: list[str] = field(default_factory=list)
    references: list[str] = field(default_factory=list)
    after: list[ListItem | str] = field(default_factory=list)
    agent_annotations: list[str] = field(default_factory=list)
    agent: str = ""

    @property
    def description(self) -> str:
        """The task's description: the item's details, its heading, and the text above its list."""
        parts = [dedent("\n".join(self.details)).strip("\n")]
        if self.heading:
            parts.append(f"Listed under: {self.heading}")
        if self.context:
            parts.append(f"Context from the backlog, shared with other tasks:\n{self.context}")
        return "\n\n".join(part for part in parts if part)


@dataclass
class BacklogSection:
    """A heading and the prose below it. Level 1 is `#`, and level 0 is the whole document."""

    level: int
    title: str = ""
    is_finished: bool = False
    has_items: bool = False
    prose: str = ""

    def add_prose(self, text: str) -> None:
        """Append text. Once the prose is too long to be a list's context, the rest is not needed."""
        if len(self.prose) <= CONTEXT_CHARACTERS_MAX:
            self.prose += text


def line_error(line: int, problem: str) -> InvalidParams:
    """Return the error that refuses a whole backlog because of one line."""
    return InvalidParams(f"line {line}: {problem}. Nothing was imported", line=line)


def find_items(markdown: str) -> list[ListItem]:
    """Return all top-level list items, open or finished, in the order of the file.

    Raises:
        InvalidParams: an item is outside any list, or the file exceeds a limit on lines, context or nesting.
    """
    source = re.sub(r"\r\n?", "\n", markdown.removeprefix("\ufeff"))
    if source.count("\n") > LINES_MAX:
        raise line_error(LINES_MAX + 1, f"a backlog can have {LINES_MAX} lines; split the file")
    source = dedent(source.expandtabs(4))
    if front_matter := _FRONT_MATTER.match(source):
        # Blank lines take its place, so that line numbers stay correct.
        source = "\n" * front_matter[0].count("\n") + source[front_matter.end() :]
    return BacklogReader(source.split("\n")).read(_parse_blocks(source))


def _parse_blocks(source: str) -> list[SyntaxTreeNode]:
    """Return the top-level blocks of a Markdown text. Raise if its lists are too many or nested too deeply."""
    from markdown_it import MarkdownIt  # noqa: PLC0415 - would slow down each start of the server
    from markdown_it.tree import SyntaxTreeNode  # noqa: PLC0415

    levels_max = 2 * NESTED_LISTS_MAX  # a list and its item are one level each
    parser = MarkdownIt("commonmark", {"maxNesting": levels_max + 1})
    # These rules find no tasks, and a hostile text can make block quotes take quadratic time.
    parser.disable(["inline", "reference", "blockquote"])
    tokens = parser.parse(source)
    for token in tokens:
        # Beyond its nesting limit, the parser silently drops the rest of the file.
        if token.type == "list_item_open" and token.level > levels_max and token.map:
            raise line_error(token.map[0] + 1, f"lists can be nested {NESTED_LISTS_MAX} deep; flatten this one")
    blocks = SyntaxTreeNode(tokens).children
    lists = [block for block in blocks if block.type in _LISTS]
    if len(lists) > LISTS_MAX:
        raise line_error(_line_number(lists[LISTS_MAX]), f"a backlog can have {LISTS_MAX} lists; split the file")
    return blocks


class BacklogReader:
    """Walks the top-level blocks of one document, and tracks the sections that enclose the current block."""

    def __init__(self, lines: list[str]) -> None:
        self._lines = lines
        self._sections = [BacklogSection(level=0)]
        self._items: list[ListItem] = []
        self._open_item: ListItem | None = None  # the last item, until a heading or prose follows it
        self._open_item_indentation = 0

    def read(self, blocks: list[SyntaxTreeNode]) -> list[ListItem]:
        """Return the items in these blocks."""
        first_checklist = next((index for index, block in enumerate(blocks) if self._is_checklist(block)), 0)
        for index, block in enumerate(blocks):
            if block.type == "heading":
                self._start_section(block)
            elif block.type in _LISTS:
                self._add_items(block)
                if index < first_checklist:  # plain bullets above a checklist, such as rules for all tasks
                    self._add_prose(block)
                else:
                    self._mark_sections_with_items()
            elif self._continues_item(block):
                self._extend_item(block)
            elif block.type == "hr":
                self._open_item = None
            elif not self._is_comment(block):
                self._refuse_misplaced_items(block)
                self._refuse_heading_in_html(block)
                self._add_prose(block)
        return self._items

    def _start_section(self, heading: SyntaxTreeNode) -> None:
        """End the open sections at the heading's level or deeper, and open one. Subsections of "Done" are finished."""
        self._open_item = None
        level = int(heading.tag.removeprefix("h"))
        while self._sections[-1].level >= level:
            self._end_section()
        title = heading.children[0].content[:HEADING_CHARACTERS_MAX]
        is_finished = self._sections[-1].is_finished or bool(_FINISHED_HEADING.fullmatch(title))
        self._sections.append(BacklogSection(level, title, is_finished))

    def _end_section(self) -> None:
        section = self._sections.pop()
        # A section without tasks, such as "Conventions", is about the tasks that follow it.
        if section.prose and not section.has_items and not section.is_finished:
            self._sections[-1].add_prose(f"{'#' * section.level} {section.title}\n\n{section.prose}")

    def _mark_sections_with_items(self) -> None:
        for section in self._sections:
            section.has_items = True

    def _refuse_misplaced_items(self, block: SyntaxTreeNode) -> None:
        """Raise an error for a line that looks like an open item, but that CommonMark reads as prose or code.

        An example is `3. Publish` directly below a line of text. Its task would otherwise be lost silently.
        """
        if block.type == "fence" or self._sections[-1].is_finished:
            return
        for number, line in enumerate(self._source(block), _line_number(block)):
            if _LOOKS_LIKE_ITEM.match(line):
                raise line_error(
                    number,
                    "Markdown does not read this line as a list item. If it is a task, put a blank line above it "
                    "and remove its indentation; if not, put it between ``` lines",
                )

    def _refuse_heading_in_html(self, block: SyntaxTreeNode) -> None:
        """Raise an error for a heading directly below an HTML tag. Its items would count for the previous section."""
        if block.type != "html_block":
            return
        for number, line in enumerate(self._source(block), _line_number(block)):
            if re.match(r"#{1,6} ", line):
                raise line_error(number, "Markdown reads this heading as HTML; put a blank line above it")

    def _add_prose(self, block: SyntaxTreeNode) -> None:
        self._open_item = None
        self._sections[-1].add_prose("\n".join(self._source(block)).rstrip() + "\n\n")

    def _add_items(self, list_block: SyntaxTreeNode) -> None:
        """Add a list's items to the result. An indented one extends the item above it; one without words is skipped."""
        section = self._sections[-1]
        context = "" if section.is_finished else self._context(list_block)
        for node in list_block.children:
            if self._continues_item(node):
                self._extend_item(node)
                continue
            checkbox, title = self._split_first_line(node)
            details = self._source(node)[1:]
            if not re.search(r"\w", title):
                if any(details) and not section.is_finished:
                    raise line_error(_line_number(node), "the item's first line names no task; write the task there")
                continue
            # The task's text is the title without its annotations.
            title = _AGENT.sub(" ", title)
            text = " ".join(_AFTER.sub(" ", title).split())
            is_checked = bool(checkbox.strip("[ ]"))
            self._open_item = ListItem(
                line=_line_number(node),
                text=text or "?",
                number=node.info,
                has_checkbox=bool(checkbox),
                is_finished=is_checked or text.startswith("~~") or section.is_finished,
                heading=section.title if section.level > 1 else "",
                context=context,
                details=details,
                references=_find_annotations(node, _AFTER),
                agent_annotations=_find_annotations(node, _AGENT),
            )
            self._open_item_indentation = _indentation(self._source(node)[0])
            self._items.append(self._open_item)

    def _context(self, list_block: SyntaxTreeNode) -> str:
        """Return the prose of all sections that enclose a list."""
        context = "".join(section.prose for section in self._sections)
        if len(context) > CONTEXT_CHARACTERS_MAX:
            raise line_error(
                _line_number(list_block),
                f"each task gets the text above its list, which has more than {CONTEXT_CHARACTERS_MAX} characters; "
                "move that text into another file, and mention the file",
            )
        return context.strip()

    def _continues_item(self, block: SyntaxTreeNode) -> bool:
        """Return whether a block belongs to the item above it, although CommonMark wants more indentation.

        People indent by two spaces below `1.`, and often do not indent a code block at all.
        """
        if not self._open_item:
            return False
        return block.type == "fence" or _indentation(self._source(block)[0]) >= self._open_item_indentation + 2

    def _extend_item(self, block: SyntaxTreeNode) -> None:
        assert self._open_item
        self._open_item.details += self._source(block)
        self._open_item.references += _find_annotations(block, _AFTER)
        self._open_item.agent_annotations += _find_annotations(block, _AGENT)

    def _is_checklist(self, block: SyntaxTreeNode) -> bool:
        """Return whether a block is an unindented list in which at least one item has a checkbox."""
        if block.type not in _LISTS or _indentation(self._source(block)[0]) > 1:
            return False
        return any(checkbox for checkbox, _ in map(self._split_first_line, block.children))

    def _is_comment(self, block: SyntaxTreeNode) -> bool:
        return block.type == "html_block" and block.content.lstrip().startswith("<!--")

    def _split_first_line(self, item: SyntaxTreeNode) -> tuple[str, str]:
        """Return an item's checkbox, or '', and the rest of its first line."""
        match = _FIRST_LINE.match(self._source(item)[0])
        assert match
        return match["checkbox"] or "", match["text"]

    def _source(self, block: SyntaxTreeNode) -> list[str]:
        assert block.map
        start, end = block.map
        return [line.rstrip() for line in self._lines[start:end]]


def _find_annotations(block: SyntaxTreeNode, annotation: re.Pattern[str]) -> list[str]:
    """Return the names in a block's `(after: ...)` or `(agent: ...)`, except in code blocks and comments."""
    found = []
    for node in block.walk():
        if node.type == "inline":
            for names in annotation.findall(node.content):
                found += [name.strip() for name in names.split(",")]
    return found


def _line_number(block: SyntaxTreeNode) -> int:
    assert block.map
    return block.map[0] + 1


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip(" "))
