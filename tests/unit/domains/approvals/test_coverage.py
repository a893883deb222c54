"""Which later calls an answer covers."""

from __future__ import annotations

from typing import Any

import pytest

from claudebench.core.checkouts import FileLocation
from claudebench.domains.approvals.coverage import Coverage, describe_call, describe_options, find_coverage
from claudebench.guard.model import ToolCall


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


def test_a_person_sees_what_else_changes_a_command() -> None:
    """An environment or a disabled sandbox is part of the question. A description and the folder are not."""
    options = {"description": "harmless", "workdir": "web", "env": {"PATH": "/tmp/tools"}}

    assert describe_options(ToolCall("Bash", {"command": "make", **options})) == ' (with {"env":{"PATH":"/tmp/tools"}})'
    assert describe_options(ToolCall("Bash", {"command": "make", "description": "harmless"})) == ""


def test_a_person_sees_how_much_of_a_call_is_missing() -> None:
    """A long call is cut off with its length, and secrets are masked."""
    call = ToolCall("Bash", {"command": f"export API_TOKEN=hunter2secret; {'x' * 3_000}"})
    shown = describe_call(call)

    assert "hunter2secret" not in shown
    assert shown.endswith("(the first 2048 of 3032 characters)")
