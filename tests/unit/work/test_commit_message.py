"""How a summary becomes a commit message."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claudebench.work.commit_message import (
    CommitStyle,
    default_message,
    find_message,
    join_messages,
    mark_follow_up,
    write_message,
)
from claudebench.work.merge_queue.history import QUOTED_REVISION
from claudebench.work.programs.last_message import needs_user

ID = "0123456789ab"
OURS = f"Task: t-1 ({ID}.2)"
MESSAGE = "Add the tax\n\nIt is 20 percent."


def write(message: str) -> str:
    """Return the final message of one revision."""
    return write_message(message, "t-1", ID, 2)


@pytest.mark.parametrize("form", ["{}", "```text\n{}\n```", "Done. Here is the commit message:\n\n```\n{}\n```\nBye"])
def test_the_message_is_found(form: str) -> None:
    """A code fence and an introduction are not part of the message."""
    assert find_message(form.format(MESSAGE), CommitStyle()) == MESSAGE


def test_chat_and_logs_are_no_subjects() -> None:
    """A reply to the user or a program's output does not become a subject, unless it has the project's style."""
    for summary in ("", "done", "I've added it\n\nMore", "## What changed\n\nIt", "Fixed #1 -- Added it.", "a b\nc d"):
        assert not find_message(summary, CommitStyle())
    assert not find_message("3 files changed", CommitStyle(), is_log=True)
    assert find_message("feat(tax): add it", CommitStyle(), is_log=True)
    assert find_message("Fixed #1 -- Added it.", CommitStyle(("Refs #2 -- Removed it.",)))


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


@pytest.mark.parametrize(
    ("last_message", "message", "is_waiting"),
    [
        ("All tests pass.\n\nFix the login\n\nIt hung.", "Fix the login\n\nIt hung.", False),
        ("Done!\n\n---\n\n```\nfix: login\n```", "fix: login", False),
        ("I've fixed it.\n\n**What changed**\n\n- the login", "", False),
        ("It works now. Anything else?", "", False),
        ("I've added it, and all tests pass. Want me to update `a.md`?", "", False),
        ("It works.\n\nShould I also rename it?", "", False),
        ("No change is needed.\n\nWould you like me to add a test?", "", False),
        ("The table is in the way. Do you want me to drop it?", "", True),
        ("Not all tests pass. Want me to skip them?", "", True),
        ("All tests pass after step 1. Want me to continue?", "", True),
        ("All tests pass. Do you want me to use 5 or 10?", "", True),
        ("There are two. Which one do you mean? Let me know if you need details.", "", True),
        ("Reply: I cannot do that. Why not this?", "", False),
        ("There are two logins.\n\nWhich one do you mean?", "", True),
        ("I couldn't finish, because the key is missing.", "", True),
        ("Which database should I use?\n\n1. PostgreSQL\n2. SQLite", "", True),
        ("Need a choice\n\nWhich database do you use?", "Need a choice\n\nWhich database do you use?", True),
        ("**Decision needed**\n\nShould I drop the table?", "Decision needed", True),
        ("Missing key\n\nI cannot proceed without it.", "Missing key\n\nI cannot proceed without it.", True),
        ("Blocked: no credentials", "Blocked: no credentials", True),
        ("Fix the login\n\nIt hung. Want me to add a test?", "Fix the login\n\nIt hung.", False),
        ("The fix is in place.\n\nFix the login\n\nIt hung.", "Fix the login\n\nIt hung.", False),
        ("Everything is in place.\n\nWhat changed\n\n- the login", "", False),
        ("Fix the crash.\n\nThe parser indexed an empty list\n\nAdd a test.", "", False),
    ],
)
def test_a_last_message_is_a_commit_message_or_chat(last_message: str, message: str, *, is_waiting: bool) -> None:
    """An opening remark is skipped, a report gives no subject, and a question in prose waits for the user."""
    assert find_message(last_message, CommitStyle()) == message
    assert needs_user(last_message) == is_waiting


@pytest.mark.parametrize(
    ("written", "body"),
    [
        ("## Why\n\nIt is an **alias**.", "Why\n\nIt is an alias."),
        ("It hung. Let me know if you need more.", "It hung."),
        ("It hung.\n\nAcked-by: A\n\nWant me to also\nfix `a.py`?", "It hung.\n\nAcked-by: A"),
        ("It hung.\n\nWant me to add a test?\n\nAcked-by: A", "It hung.\n\nAcked-by: A"),
        ("Pass **kwargs to **/a/** and `a **bc** d`.\n\n```\n## a\n```\n\n    a **bc** d", None),
        ("Should I retry? The FAQ now answers that.", None),
        ("Accept 1 to 65535. Anything else raises ValueError.", None),
        ("It hung. Anything else that you need?", "It hung."),
    ],
)
def test_a_body_has_no_chat(written: str, body: str | None) -> None:
    """Emphasis and a closing offer are removed, with or without a subject. Code and trailers stay."""
    expected = f"Fix it\n\n{body or written}"
    assert find_message(f"Fix it\n\n{written}", CommitStyle()) == expected
    assert default_message("Fix it", written) == expected


def test_a_long_message_does_not_hide_the_next() -> None:
    """Review shows the message of each commit of a change, and marks a cut."""
    shown = join_messages(["Add it\n\n" + "word " * 10_000, MESSAGE])

    assert shown.startswith("Add it\n\nword")
    assert shown.endswith(f"is cut off]\n\n[The next commit of this change:]\n\n{MESSAGE}")
