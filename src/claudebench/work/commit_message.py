"""Turns an agent's summary into a commit message in the project's style.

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
CHAT = re.compile(
    r"(I|I['\u2019]\w+|Here|Done|Perfect|Great|Sure|OK|Okay|All (\d+ )?(tests|checks|done)|Summary|The task)\b(?![/-])"
    r"|(What (has |I )?changed|Changes made)$|#+ |[-*>|] |```|.*[:!?]$"
)
"""A first line that addresses the user, or begins a Markdown report."""
MESSAGE_HEADING = re.compile(r"(?im)^(?:[#* ]*commit message[*]*|.{0,200}\bcommit message[*]*:[*]*) *\n")
REPLY_HEADING = re.compile(r"(?m)^[#* ]*Reply[*]*:[*]*")
FENCED_MESSAGE = re.compile(r"```[\w-]*\n(.*?)\n```(?!.*```)", re.DOTALL)
PREAMBLE = re.compile(r".*[.!:]\n\n(---+\n+)?")
"""A remark such as `All tests pass.`, with which a model often begins its last message."""
REPORTS_PROGRESS = re.compile(r"\b(pass(es|ed|ing)?|green|done|complete|finished|in place|ready|works)\b")
MARKDOWN_EMPHASIS = re.compile(
    r"(?m)(?P<code>```(?s:.*?)```|`[^`\n]+`|^(?: {4}|\t).*)"
    r"|^#{2,6} +"
    r"|(?<!\S)\*\*(?P<bold>\w[^*\n]*[\w:.])\*\*(?![\w/])"
)
"""A heading's marker or bold text. Code matches first, so that it can be kept as it is."""
CLOSING_OFFER = re.compile(
    r"(?m)(^|(?<=[.!?] ))"
    r"(Want me to|(Do you|Would you) (also )?(want|like)|(Should|Shall) I|Let me know if"
    r"|(Is there a|A)nything else(?=[^.!\n]{0,300}\?))\b"
    r"((?![.!?]\s|\n\n)[\s\S]){0,300}\Z"
)
"""A last sentence such as `Want me to add a test?`."""


class CommitStyle(NamedTuple):
    """How a project's maintainers write commit messages.

    Args:
        subjects: the target's recent subjects, newest first.
        sign_off: the user's `Signed-off-by` line, if most recent commits have such a line.
    """

    subjects: tuple[str, ...] = ()
    sign_off: str = ""

    @property
    def has_full_stops(self) -> bool:
        """Whether subjects commonly end with a full stop."""
        return sum(subject.endswith(".") for subject in self.subjects) > len(self.subjects) / 4


def split_reply(summary: str) -> tuple[str, str]:
    """Return a summary without its reply to reviewers, and that reply or ''."""
    message, *replies = REPLY_HEADING.split(summary)
    return message.strip(), "".join(replies).strip()


def split_offer(text: str) -> tuple[str, str]:
    """Return a text without its closing offer to the user, and that offer or ''."""
    offer = CLOSING_OFFER.search(text)
    return (text[: offer.start()].rstrip(), offer[0]) if offer else (text, "")


def without_chat(body: str) -> str:
    """Return a commit body without Markdown emphasis, and without a closing offer above or below its trailers."""
    plain = MARKDOWN_EMPHASIS.sub(r"\g<code>\g<bold>", body.rstrip())
    plain, _ = split_offer(plain)
    prose, trailers = _split_trailers(plain)
    prose, offer = split_offer(prose)
    if not offer:
        return plain
    return "\n\n".join([prose, "\n".join(trailers)]).strip("\n")


def find_message(summary: str, style: CommitStyle, *, is_log: bool = False) -> str:
    """Return the commit message in a summary, or '' if the summary has no subject line.

    `is_log` means that the summary is a plain program's output. A single line such as `3 files changed` is then no
    subject.
    """
    message = MESSAGE_HEADING.split(_sanitise(summary), maxsplit=1)[-1].strip()
    if found := _read_message(message, style, is_log=is_log):
        return found
    preamble = PREAMBLE.match(message)
    if is_log or not preamble:
        return ""
    # A report's heading or code sample can follow a remark too, so a subject needs more evidence here.
    rest = message[preamble.end() :]
    found = _read_message(rest, style, is_log=True)
    if CONVENTIONAL_SUBJECT.match(found):
        return found
    # Any other sentence may itself be the subject, with a full stop that the project does not use.
    is_remark = CHAT.match(preamble[0].partition("\n")[0]) or REPORTS_PROGRESS.search(preamble[0])
    return found if is_remark and rest[:1].isalpha() else ""


def has_message_heading(summary: str) -> bool:
    """Return whether a summary introduces its commit message with a line such as `Commit message:`."""
    return bool(MESSAGE_HEADING.search(_sanitise(summary)))


def has_full_message(summary: str) -> bool:
    """Return whether a summary has a commit message that cannot be mistaken for a short remark."""
    message = find_message(summary, CommitStyle())
    return "\n" in message or bool(CONVENTIONAL_SUBJECT.match(message))


def _read_message(message: str, style: CommitStyle, *, is_log: bool) -> str:
    if fenced := FENCED_MESSAGE.match(message):
        message = fenced[1].strip()
    subject, _, body = message.partition("\n")
    subject = re.sub(r"^(\*\*|`)([^*`]+)\1$", r"\2", subject.strip())
    if len(subject) > SUBJECT_LENGTH_MAX:
        return ""
    if not CONVENTIONAL_SUBJECT.match(subject):
        stands_alone = body.startswith("\n") if body else not is_log
        is_sentence = subject.endswith(".") and not style.has_full_stops
        if not stands_alone or is_sentence or " " not in subject or CHAT.match(subject):
            return ""
    return "\n\n".join([subject, without_chat(body.lstrip("\n"))]).strip()


def default_message(task_text: str, summary: str) -> str:
    """Return a message for a summary without a subject. The task's first line becomes the subject."""
    body = without_chat(summary.strip())
    return f"{_subject_for(task_text)}\n\n{body}".strip()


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


def read_summary(message: str, title: str) -> str:
    """Return a commit's message as a task's summary. The subject is left out if it only repeats the task's title."""
    summary = without_task_trailer(message)
    subject, _, body = summary.partition("\n")
    if subject.removesuffix(FOLLOW_UP) in {title, _subject_for(title)}:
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


def _subject_for(task_text: str) -> str:
    line = " ".join(_sanitise(task_text).strip().partition("\n")[0].split())
    return line if len(line) <= LINE_LENGTH else f"{textwrap.wrap(line, LINE_LENGTH - 3)[0]}..."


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
