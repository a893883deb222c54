"""Which later calls an answer covers."""

from __future__ import annotations

from typing import Any

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.domains.approvals.coverage import CALL_MAX, Coverage, describe_call, find_coverage
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.repository.checkouts import FileLocation
from claudebench.errors import LimitReached


def shop(path: str = "", checkout: str = "shop") -> FileLocation:
    """Return the location of a path in a checkout of one repository."""
    return FileLocation("example.com/shop", path, f"host:/srv/{checkout}", "shop")


def shell(command: str, directory: FileLocation, rule: str = "push", **more: Any) -> Coverage:
    return find_coverage(ToolCall("Bash", {"command": command, **more}, cwd="/srv"), rule, directory, [])


def edit(path: str, checkout: str = "shop") -> Coverage:
    call = ToolCall("Edit", {"file_path": path}, cwd="/srv")
    return find_coverage(call, "", shop(checkout=checkout), [shop(path, checkout)])


@pytest.mark.parametrize(
    "equal", [shell("git push", shop(), description="again", timeout=5), shell("git push", shop(checkout="worktree"))]
)
def test_an_answer_covers_equal_command_lines(equal: Coverage) -> None:
    """A command is covered in every worktree of the repository, whatever its description is."""
    assert shell("git push", shop()).always == equal.always


@pytest.mark.parametrize(
    "other",
    [
        shell("git push", shop("web")),
        shell("git push --force", shop()),
        shell("git push", shop(), arguments="--force"),
        shell("git push", shop(), rule="another-agent"),
        shell("git push", shop(), dangerouslyDisableSandbox=True),
    ],
)
def test_an_answer_covers_no_other_command_line(other: Coverage) -> None:
    """Another directory, argument, sandbox or rule needs another answer."""
    assert shell("git push", shop()).always != other.always


def test_an_answer_about_a_file_covers_the_checkout_for_a_session() -> None:
    """For a session, an edit tool may change all files of its checkout; for always, only this file."""
    asked = edit("a.py")

    assert asked.session == edit("b.py").session != edit("a.py", "worktree").session
    assert asked.always == edit("a.py", "worktree").always != edit("b.py").always
    assert asked.covers.session == "Edit of all files in shop"
    assert asked.covers.always == "Edit of a.py in shop, by every agent"


def test_a_file_outside_the_checkout_is_covered_alone() -> None:
    """An answer about a file of the user does not cover the files of the repository."""
    call = ToolCall("Edit", {"file_path": "/home/dev/.zshrc"}, cwd="/srv")
    asked = find_coverage(call, "", shop(), [FileLocation("host", "/home/dev/.zshrc", "host:")])

    assert asked.session == asked.always != edit("a.py").session


@for_each_row(
    ("tool", "params", "shown"),
    [
        ("Bash", {"command": "make", "description": "harmless", "workdir": "web"}, "make"),
        ("Bash", {"command": "make", "env": {"PATH": "/tmp"}}, "make (with\n  env:\n    PATH: /tmp)"),
        ("Bash", {"command": f"echo {'x' * 16_000}; touch a"}, f"echo {'x' * 16_000}; touch a"),
        ("Bash", {"command": "export API_TOKEN=hunter2secret; make"}, "export API_TOKEN=***; make"),
        ("Bash", {"command": "ls\r#; a\u00a0#\u202e\x1b[2K\nb"}, "ls\\r#; a\\xa0#\\u202e\\x1b[2K\nb"),
        ("shell", {"command": ["git", "push"]}, "git push"),
        ("Read", {"file_path": "/srv/a"}, "Read /srv/a"),
        ("Write", {"file_path": "a", "content": "b\nc"}, "Write a\n  content:\n    b\n    c"),
        ("apply_patch", "*** Delete File: a", "apply_patch a\n  input: *** Delete File: a"),
        ("WebFetch", {"url": "https://a.example", "token": "abc"}, "WebFetch\n  url: https://a.example\n  token: ***"),
        ("mcp__db__drop", {"ids": [7], "all": True}, "mcp__db__drop\n  ids:\n    1: 7\n  all: true"),
    ],
)
def test_a_person_sees_the_whole_call(tool: str, params: object, shown: str) -> None:
    """Everything that changes what a call does is shown in plain lines, without secrets and control characters."""
    assert describe_call(ToolCall(tool, params)) == shown


@pytest.mark.parametrize("content", ["x" * CALL_MAX, "\u202e" * (CALL_MAX // 4)], ids=["long", "long when escaped"])
def test_a_call_that_cannot_be_shown_is_no_question(content: str) -> None:
    """A call is never cut off."""
    with pytest.raises(LimitReached, match="split the call"):
        describe_call(ToolCall("Write", {"file_path": "a", "content": content}))
