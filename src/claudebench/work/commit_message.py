"""Writes the commit message of a change.

The agent writes the message. Its subject and trailers are kept, and its body is wrapped. One trailer is added, which
names the task, its change and the revision:

    Task: t-3 (9f2c41d07be3.2)
"""

from __future__ import annotations

import re
import textwrap
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.change import CHANGE_ID_LENGTH
from claudebench.work.model import MESSAGES_BYTES_MAX, SUMMARY_BYTES_MAX, fit

if TYPE_CHECKING:
    from collections.abc import Sequence

LINE_LENGTH = 72
FULL_LINE_LENGTH = 60  # a shorter line was broken on purpose, so the next one is not joined to it
SUBJECT_LENGTH_MAX = 120  # a longer first line is prose
PRINTED_LENGTH_MAX = 4_000  # longer output is a log, of which only the end is kept
FOLLOW_UP = " (follow-up)"  # a marker in the subjects of stored commits; do not reword it
NEXT_MESSAGE = "\n\n[The next commit of this change:]\n\n"
MESSAGE_CUT = "\n[The rest of this message is cut off]"
REVISION = rf"(?P<change>[0-9a-f]{{{CHANGE_ID_LENGTH}}})\.(?P<revision>[1-9][0-9]{{0,5}})"
TASK_TRAILER = re.compile(rf"(?P<task>t-[0-9]{{1,18}}) \({REVISION}\)")
"""The value of our `Task` trailer."""
OUR_KEY = re.compile(r"\b((?i:Task)) ?:(?=\s*t-\d)")
"""The key of our trailer."""
TRAILER = re.compile(r"([A-Za-z][\w-]*|BREAKING CHANGE): \S")
PROSE_TRAILER = re.compile(r"(BREAKING[ -]CHANGE|(?!Fixes)[A-Za-z]+): ")  # tools read `Signed-off-by` from one line
LIST_MARKER = re.compile(r" {0,3}([-*+]|\d{1,9}[.)]) {1,4}")
MESSAGE_END = re.compile(r"(?m)^(---+|. -+ >8 -+)$")  # git ignores the trailers below such a line
CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
CONVENTIONAL_SUBJECT = re.compile(r"(feat|fix|docs|style|refactor|perf|test|build|ci|chore|revert)(\(.+\))?!?: \S")


class CommitStyle(NamedTuple):
    """How a project's maintainers write commit messages.

    Args:
        subjects: the target's recent subjects, newest first.
        sign_off: the user's `Signed-off-by` line, if most recent commits have such a line.
    """

    subjects: tuple[str, ...] = ()
    sign_off: str = ""


def read_printed_message(output: str) -> str:
    """Return the output of a user's program if all of it has the form of a commit message, or else ''.

    That is a subject, an empty line and a body, or only a subject as Conventional Commits defines it.
    """
    if len(output) > PRINTED_LENGTH_MAX:
        return ""
    message = _sanitise(output).strip()
    subject, _, rest = message.partition("\n")
    has_form = rest.startswith("\n") if rest else CONVENTIONAL_SUBJECT.match(subject)
    return message if has_form and len(subject) <= SUBJECT_LENGTH_MAX else ""


def default_message(task_text: str) -> str:
    """Return the message of a change for which nobody has written one: the task's first line, shortened."""
    line = " ".join(_sanitise(task_text).strip().partition("\n")[0].split())
    return line if len(line) <= LINE_LENGTH else f"{textwrap.wrap(line, LINE_LENGTH - 3)[0]}..."


def write_message(message: str, task_id: str, change_id: str, revision: int) -> str:
    """Return a revision's final message, with a wrapped body and our trailer."""
    text = MESSAGE_END.sub("", _sanitise(message))
    subject, _, body = re.sub(r"\n{3,}", "\n\n", text).strip().partition("\n")
    prose, trailers = _split_trailers(body.strip("\n"))
    trailers = [_wrap(line, indent="  ") if PROSE_TRAILER.match(line) else line for line in trailers]
    trailers.append(f"Task: {task_id} ({change_id}.{revision})")
    paragraphs = [subject or task_id, _wrap_prose(prose), "\n".join(trailers)]
    return "\n\n".join(filter(None, paragraphs))


def add_closing_line(message: str, line: str) -> str:
    """Return a message with a line such as `Closes #31` above its trailers, unless it has that line."""
    if not line or line in message.split("\n"):
        return message
    subject, _, body = fit(message, SUMMARY_BYTES_MAX - len(line) - 10).strip().partition("\n")
    prose, trailers = _split_trailers(body.strip("\n"))
    return "\n\n".join(filter(None, [subject, prose, line, "\n".join(trailers)]))


def keep_task_trailer(edited: str, *, original: str) -> str:
    """Return a hook's version of a final message, with the original's `Task` trailer in its trailer block."""
    if edited in {"", original}:
        return original
    trailer = TASK_TRAILER.fullmatch(original.rpartition("\nTask: ")[2])
    assert trailer
    return write_message(without_task_trailer(edited), trailer["task"], trailer["change"], int(trailer["revision"]))


def mark_follow_up(message: str) -> str:
    """Return a message whose subject shows that the change has an earlier commit."""
    subject, _, rest = message.partition("\n")
    return f"{subject.removesuffix(FOLLOW_UP)}{FOLLOW_UP}\n{rest}"


def without_task_trailer(message: str) -> str:
    """Return a commit's message without the trailer that the merge queue has added."""
    return "\n".join(line for line in message.split("\n") if not OUR_KEY.match(line)).strip()


def read_draft(message: str) -> str:
    """Return a landed commit's message as its author would edit it: without our trailer and the follow-up mark."""
    subject, newline, body = without_task_trailer(message).partition("\n")
    return subject.removesuffix(FOLLOW_UP) + newline + body


def read_summary(message: str, title: str) -> str:
    """Return a commit's message as a task's summary. The subject is left out if it only repeats the task's title."""
    summary = without_task_trailer(message)
    subject, _, body = summary.partition("\n")
    if subject.removesuffix(FOLLOW_UP) in {title, default_message(title)}:
        summary = body.strip()
    return fit(summary, SUMMARY_BYTES_MAX)


def join_messages(messages: Sequence[str]) -> str:
    """Return the messages of a change's commits for review. Each is verbatim, unless it is marked as cut off."""
    bytes_max = MESSAGES_BYTES_MAX // len(messages)  # a long message must not hide the next one
    shown = []
    for message in messages:
        start = fit(message, bytes_max)
        shown.append(start if len(start) >= len(message) else start + MESSAGE_CUT)
    return NEXT_MESSAGE.join(shown)


def _sanitise(text: str) -> str:
    """Return a bounded text without control characters, trailing spaces, or anything that looks like our trailer."""
    lines = CONTROL_CHARACTER.sub("", fit(text, SUMMARY_BYTES_MAX)).split("\n")
    return OUR_KEY.sub(r"\1 -", "\n".join(line.rstrip() for line in lines))


def _split_trailers(body: str) -> tuple[str, list[str]]:
    """Return a body's prose, and the lines of its last paragraph if that is a trailer block."""
    prose, _, last_paragraph = body.rpartition("\n\n")
    lines = last_paragraph.split("\n")
    has_only_trailers = TRAILER.match(lines[0]) and all(TRAILER.match(line) or line.startswith(" ") for line in lines)
    if has_only_trailers:
        return prose, lines
    # Git reads trailers only from the last paragraph. A sign-off directly below prose must move there.
    lines = body.split("\n")
    trailers: list[str] = []
    while lines and TRAILER.match(lines[-1]) and not PROSE_TRAILER.match(lines[-1]):
        trailers.insert(0, lines.pop())
    return "\n".join(lines), trailers


def _wrap_prose(prose: str) -> str:
    """Wrap the paragraphs and list items that have a long line. Code, quotes and tables stay as they are."""
    blocks: list[str] = []
    pending: list[str] = []  # the lines of the current paragraph or list item
    is_in_fence = False
    for line in [*prose.split("\n"), ""]:
        is_fence = line.lstrip().startswith("```")
        is_in_fence ^= is_fence
        is_verbatim = is_in_fence or is_fence or not line or line.startswith(("    ", "\t", ">", "|"))
        starts_block = is_verbatim or LIST_MARKER.match(line) or TRAILER.match(line)
        if pending and (starts_block or len(pending[-1]) < FULL_LINE_LENGTH):
            blocks.append(_wrap_block(pending))
            pending = []
        if is_verbatim:
            blocks.append(line)
        else:
            pending.append(line)
    return "\n".join(blocks).strip("\n")


def _wrap_block(lines: list[str]) -> str:
    if all(len(line) <= LINE_LENGTH for line in lines):
        return "\n".join(lines)
    marker = LIST_MARKER.match(lines[0])
    text = " ".join([lines[0], *(line.strip() for line in lines[1:])])
    return _wrap(text, indent=" " * marker.end() if marker else "")


def _wrap(text: str, indent: str) -> str:
    """Wrap a line without breaking a word or a URL."""
    # `#12` must not start a line, because `git commit --amend` would delete that line as a comment.
    glued = text.replace(" #", "\0#")
    wrapped = textwrap.fill(
        glued, LINE_LENGTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return wrapped.replace("\0", " ")
