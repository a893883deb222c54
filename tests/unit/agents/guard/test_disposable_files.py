"""A change that ends with its task needs no approval. As on a remote server, no path exists."""

from __future__ import annotations

from msgspec.structs import replace
from tests.unit.agents.guard.test_own_worktree import WORKTREE

from claudebench.agents.guard.agent_scripts.files import UNKNOWN_LINE
from claudebench.agents.guard.confinement.disposable import uses_only_disposable_files
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import TaskWorktree, ToolCall, WrittenScript
from claudebench.agents.guard.rules.rule_layers import builtin_rules

GUARD = Guard(builtin_rules())
SANDBOXED = replace(WORKTREE, is_sandboxed=True, lasting=("/home/ada/.claude", "/home/ada/data/shared"))
CONFINED = """
    rm -rf ~/experiment
    rm -rf ~/data/own*
    find ~/notes -delete
    echo 'export A=1' >> ~/.bashrc
    echo 'Host x' > ~/.ssh/config
    rm -rf ~/clone/.git
    rm /srv/file ~/clone/.env
"""
NOT_CONFINED = """
    rm -rf ~/data/shared/set
    rm -rf ~/data
    rm -rf ~/data/*
    rm -rf ~/experiment ~/data/shared
    rm -rf ~/data/$(cat name)
    rm ~/.claude/login/.credentials.json
    rm -rf .git/../*
    ssh build rm -rf /srv/experiment
    rsync -a --delete empty/ build:images
    cat ~/.aws/credentials > /tmp/copy; cat ~/.aws/credentials
    rm -rf ~/experiment; terraform destroy -auto-approve
"""


def make_call(worktree: TaskWorktree, tool: str, **params: str) -> ToolCall:
    """Return a call in the worktree."""
    return ToolCall(tool, params, cwd=worktree.path, home=worktree.home, root=worktree.path, worktree=worktree)


def decide(worktree: TaskWorktree, line: str) -> str:
    """Return the verdict on a command line."""
    return GUARD.decide(make_call(worktree, "Bash", command=line)).decision


def test_what_the_sandbox_confines_needs_no_approval() -> None:
    """These lines need approval only without a sandbox, or if its worker has not stated what it shares."""
    for line in CONFINED.strip().splitlines():
        assert decide(SANDBOXED, line) == "allow", line
        assert decide(WORKTREE, line) == "ask", line
        assert decide(replace(SANDBOXED, lasting=()), line) == "ask", line


def test_what_reaches_beyond_the_sandbox_still_counts() -> None:
    """Shared folders, the login, the worktree, secrets and other machines get the same verdict as without a sandbox."""
    for line in NOT_CONFINED.strip().splitlines():
        assert decide(SANDBOXED, line) == decide(WORKTREE, line) != "allow", line


def test_a_file_tool_can_write_the_private_home() -> None:
    """It gets neither a question nor a warning, unless it belongs to an MCP server."""
    profile = {"file_path": "/home/ada/.bashrc", "content": "A=1"}
    decision = GUARD.decide(make_call(SANDBOXED, "Write", **profile))
    assert (decision.decision, decision.warnings) == ("allow", ())
    assert GUARD.decide(make_call(SANDBOXED, "mcp__server__write_file", **profile)).decision == "ask"


def test_the_temporary_folder_is_disposable_without_a_sandbox() -> None:
    """That holds wherever the folder lies, and for nothing beside it."""
    worktree = replace(WORKTREE, temporary="/scratch/cb-1")
    assert decide(worktree, "rm -rf /scratch/cb-1/build") == "allow"
    assert decide(worktree, "rm -rf /scratch/cb-1/../cb-2") == "ask"
    assert uses_only_disposable_files(make_call(worktree, "Write", file_path="/scratch/cb-1/a.py"), worktree)
    assert not uses_only_disposable_files(make_call(worktree, "Write", file_path="/tmp/a.py"), worktree)


def test_an_agents_own_question_is_answered_only_for_disposable_files() -> None:
    """The user's permission rules still decide about the worktree, shared folders and other tools."""
    calls = {
        ("Write", "/tmp/a.py"): True,
        ("Read", "/var/tmp/page.png"): True,
        ("Edit", "/home/ada/notes"): True,
        ("Write", "/home/ada/data/shared/a"): False,
        ("Write", "migrations/1.sql"): False,
        ("Write", "/home/ada/shop/a"): False,
        ("Upload", "/tmp/a.py"): False,
    }
    for (tool, path), is_answered in calls.items():
        assert uses_only_disposable_files(make_call(SANDBOXED, tool, file_path=path), SANDBOXED) is is_answered, path


def test_an_unreadable_script_causes_no_warning_in_a_sandbox() -> None:
    """The warning is about changes outside the repository, which only an agent without a sandbox can make."""
    scripts = (WrittenScript(f"{WORKTREE.path}/check.sh", UNKNOWN_LINE),)
    for worktree, count in ((WORKTREE, 1), (SANDBOXED, 0)):
        call = replace(make_call(worktree, "Bash", command="sh -e check.sh"), scripts=scripts)
        assert len(GUARD.decide(call).warnings) == count
