"""A rejection that the user writes in an editor, between the quoted lines of a diff, as in a reply to an email."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Literal, NamedTuple

import msgspec

from claudebench.cli import output
from claudebench.client.records.change import LINE_COMMENT_CODE_MAX, LineComment
from claudebench.work.model import FOLLOW_UP_HEADING
from claudebench.work.review.diff.model import SIGNS

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from claudebench.work.review.diff.model import PatchFile

INSTRUCTIONS = (
    "> Write each comment on new lines, below the line or the file name that it is about.",
    "> Text above the first file is about the whole change. To send nothing, write nothing.",
)


class QuotedLine(NamedTuple):
    """A line that the draft starts out with, and the place that a comment below it is about."""

    text: str
    path: str = ""  # '' for the whole change
    line: int = 0  # 0 for the whole file
    side: Literal["old", "new"] = "new"
    code: str = ""


class WrittenRejection(NamedTuple):
    """What the user has written in a draft."""

    reason: str
    comments: list[LineComment]


class RejectionDraft:
    """The file that the user edits. It stays on disk until it is sent, so an error loses nothing."""

    def __init__(self, file: Path) -> None:
        self.file = file
        # The quoted lines are saved too, because a rebuild can alter the diff before the user continues.
        self._quotes_file = file.with_suffix(".json")

    @property
    def has_text(self) -> bool:
        """Whether the user has written anything."""
        return self.file.exists() and any(self.read())

    def prepare(self, files: Sequence[PatchFile]) -> None:
        """Fill the file with a quoted diff, unless the user has already written in it."""
        if self.has_text:
            return
        quotes = [QuotedLine(line) for line in INSTRUCTIONS]
        quotes += [quote for file in files for quote in _quote_file(file)]
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self._quotes_file.write_bytes(msgspec.json.encode(quotes))
        self.file.write_text("".join(f"{quote.text}\n" for quote in quotes), encoding="utf-8")

    def add_reason(self, reason: str) -> None:
        """Add a text about the whole change."""
        self.file.write_bytes(f"{reason}\n".encode(errors="replace") + self.file.read_bytes())

    def read(self) -> WrittenRejection:
        """Return what the user has written: every line that is not one of the quoted ones."""
        quotes = self._read_quotes()
        positions = defaultdict(list)
        for index, quote in enumerate(quotes):
            positions[quote.text.rstrip()].append(index)  # editors trim lines
        written = defaultdict(list)
        position = 0
        for line in self.file.read_text(encoding="utf-8-sig", errors="replace").split("\n"):
            if line.strip() and line.rstrip() in positions:
                # The user may have deleted quoted lines.
                candidates = positions[line.rstrip()]
                position = next((index for index in candidates if index > position), candidates[0])
            else:
                written[quotes[position]].append(line)

        reasons = []
        comments = []
        for quote, lines in written.items():
            text = "\n".join(lines).strip()
            if text and quote.path:
                comment = LineComment(path=quote.path, line=quote.line, side=quote.side, code=quote.code, text=text)
                comments.append(comment)
            elif text:
                reasons.append(text)
        return WrittenRejection("\n".join(reasons), comments)

    def delete(self) -> None:
        self.file.unlink(missing_ok=True)
        self._quotes_file.unlink(missing_ok=True)

    def _read_quotes(self) -> list[QuotedLine]:
        try:
            return msgspec.json.decode(self._quotes_file.read_bytes(), type=list[QuotedLine])
        except (FileNotFoundError, msgspec.DecodeError):
            return [QuotedLine(line) for line in INSTRUCTIONS]


def _quote_file(file: PatchFile) -> Iterator[QuotedLine]:
    yield QuotedLine("")
    if file.is_follow_up:
        yield QuotedLine(f"> {FOLLOW_UP_HEADING}", file.path)
    yield QuotedLine(f"> ===== {output.format_cell(file.path)}", file.path)
    for note in file.notes:
        yield QuotedLine(f"> {output.format_cell(note)}", file.path)
    for hunk in file.hunks:
        yield QuotedLine(f"> {output.format_cell(hunk.header)}", file.path)
        for line in hunk.lines:
            number = line.new_number or line.old_number or 0
            text = f"> {number:>4} {SIGNS[line.kind]}{output.escape_controls(line.text)}"
            code = line.text[:LINE_COMMENT_CODE_MAX]
            yield QuotedLine(text, file.path, number, "old" if line.kind == "deleted" else "new", code)
