"""The commit message of a change."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from claudebench.work.commit_message import (
    join_messages,
    mark_follow_up,
    read_printed_message,
    write_message,
)
from claudebench.work.merge_queue.history import QUOTED_REVISION

ID = "0123456789ab"
OURS = f"Task: t-1 ({ID}.2)"
MESSAGE = "Add the tax\n\nIt is 20 percent."


def write(message: str) -> str:
    """Return the final message of one revision."""
    return write_message(message, "t-1", ID, 2)


def test_only_output_in_the_form_of_a_message_is_one() -> None:
    """A program's output is its commit message if it has Git's form. A remark or a log is not."""
    assert read_printed_message(f"{MESSAGE}\n") == MESSAGE
    assert read_printed_message("feat(tax): add it") == "feat(tax): add it"
    for output in ("", "3 files changed", "a b\nc d", f"{'long ' * 30}\n\nbody", f"{MESSAGE}{'.' * 5_000}"):
        assert not read_printed_message(output)


def test_subject_and_trailers_are_kept() -> None:
    """A long subject stays whole, and our trailer joins the agent's trailers."""
    trailers = f"Task: 1234\nSigned-off-by: {'Name ' * 20}<a@example.com>"
    message = f"{'word ' * 18}end\n\nBody.\n\n{trailers}"
    assert write(message) == f"{message}\n{OURS}"
    assert write("Add it\n\nBody.\nAcked-by: A") == f"Add it\n\nBody.\n\nAcked-by: A\n{OURS}"
    assert mark_follow_up(mark_follow_up(MESSAGE)) == "Add the tax (follow-up)\n\nIt is 20 percent."


def test_the_body_is_wrapped() -> None:
    """Prose and list items are wrapped at 72 columns. Code and URLs are not, and no line becomes a comment."""
    words = "word " * 13
    verbatim = f"    {words * 2}code\n\nhttps://example.com/{'a-' * 50}"
    body = f"{words}see #1234 now\nand then\n- {words}one two\n- three\n\n{verbatim}"
    wrapped = f"{words.strip()}\nsee #1234 now and then\n- {words}one\n  two\n- three\n\n{verbatim}"
    assert write(f"Add it\n\n{body}") == f"Add it\n\n{wrapped}\n\n{OURS}"


@given(st.lists(st.sampled_from(["Task:", "t-9", f"({ID}.9)", f"{ID}.9", " ", "\n", "\a", "x" * 70])))
def test_no_trailer_can_be_forged(parts: list[str]) -> None:
    """Only our trailer names a revision, however the agent's text is wrapped."""
    message = write("".join(parts) + f"\n\n{'x' * 70} Task:\nt-9 ({ID}.9)")
    assert QUOTED_REVISION.findall(message) == [(ID, "2")]


def test_hostile_bodies_are_harmless() -> None:
    """Padding does not multiply a message's size, and git finds our trailer and no imitation of it."""
    padded = f"Add it\n\n-{' ' * 3000}{'a ' * 2000}"
    assert len(write(padded)) < 2 * len(padded)
    assert write(f"Add it\n\n# {'-' * 24} >8 {'-' * 24}") == f"Add it\n\n{OURS}"
    assert write("Add it\n\ntask: t-9") == f"Add it\n\ntask - t-9\n\n{OURS}"


def test_a_long_message_does_not_hide_the_next() -> None:
    """Review shows the message of each commit of a change, and marks a cut."""
    shown = join_messages(["Add it\n\n" + "word " * 10_000, MESSAGE])

    assert shown.startswith("Add it\n\nword")
    assert shown.endswith(f"is cut off]\n\n[The next commit of this change:]\n\n{MESSAGE}")
