"""Calls that wait in a dialog, whose end is never reported, or whose worktree is gone."""

from __future__ import annotations

from time import time
from typing import TYPE_CHECKING, Any
from unittest.mock import AsyncMock

import pytest
from tests.support.git import git
from tests.support.undo import Developer, describe_steps, list_calls, run_shell, undo
from tests.support.undo_requests import LIMITS

from claudebench.agents.domains.undo.undo import UndoEvents
from claudebench.agents.undo.model import CallStart
from claudebench.agents.undo.snapshots import LATENCY_S, Snapshots
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Conflict, Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient


@pytest.mark.parametrize("event", ["Notification", "Stop", "SessionEnd"])
async def test_a_refused_call_has_no_changes(agents: RawClient, operator: RawClient, shop: Path, event: str) -> None:
    """What a user writes after refusing calls stays, also in a file that they name. The next call is undone."""
    gemini = await Developer(agents, shop, "gemini").join()
    for name in ("src/auth.py", "run.sh"):
        await gemini.hook("PreToolUse", tool_name="write_file", tool_input={"file_path": name, "content": ""})
    await gemini.hook("PreToolUse", tool_name="run_shell_command", tool_input={"command": "./tidy"})
    await run_shell(shop, "echo mine >> src/auth.py; rm docs/a.md")
    call: dict[str, Any] = {"tool_name": "run_shell_command", "tool_input": {"command": "echo formatted >> run.sh"}}
    await gemini.hook("PreToolUse", **call)
    await run_shell(shop, "echo formatted >> run.sh")
    await gemini.hook("PostToolUse", **call)
    await gemini.hook(event)

    plan = await undo(operator, gemini.name)

    assert describe_steps(plan) == {"src/auth.py": "unsure", "docs/a.md": "restore", "run.sh": "restore"}


async def test_calls_without_ids_end_by_their_file(agents: RawClient, operator: RawClient, shop: Path) -> None:
    """Two edits that were announced together, and run one after the other, are both undone."""
    gemini = await Developer(agents, shop, "gemini").join()
    for event in ("PreToolUse", "PostToolUse"):
        for name in ("one", "two"):
            if event == "PostToolUse":
                (shop / name).touch()
            await gemini.hook(event, tool_name="write_file", tool_input={"file_path": name, "content": ""})
            await operator.call("undo.list")

    assert describe_steps(await undo(operator, gemini.name)) == {"one": "remove", "two": "remove"}


async def test_a_denial_ends_no_other_call(agents: RawClient, operator: RawClient, shop: Path, ada: Developer) -> None:
    """Gemini's commands have no ids. A running one keeps its changes when a second one is denied."""
    gemini = await Developer(agents, shop, "gemini").join()
    await ada.write("src/auth.py", "leased\n")
    running: dict[str, Any] = {"tool_name": "run_shell_command", "tool_input": {"command": "touch new.py"}}
    await gemini.hook("PreToolUse", **running)

    denied = await gemini.hook("PreToolUse", tool_name="run_shell_command", tool_input={"command": "rm src/auth.py"})
    await list_calls(operator)
    await run_shell(shop, "touch new.py")
    await gemini.hook("PostToolUse", **running)

    assert denied["decision"] == "deny"
    assert describe_steps(await undo(operator, gemini.name)) == {"new.py": "remove"}


async def test_a_patch_in_the_shell_is_one_call(agents: RawClient, operator: RawClient, shop: Path) -> None:
    """Codex announces the command and then the patch, and ends only the patch. Later saves belong to neither."""
    codex = await Developer(agents, shop, "codex").join()
    patch = "*** Begin Patch\n*** Add File: new.py\n+x\n*** End Patch"
    command = f"apply_patch <<'END'\n{patch}\nEND"
    await codex.hook("PreToolUse", tool_name="Bash", tool_input={"command": command}, tool_use_id="u1")
    async with codex.calling("apply_patch", {"command": patch}):
        await run_shell(shop, "echo x > new.py")
    await run_shell(shop, "rm run.sh")

    assert describe_steps(await undo(operator, codex.name)) == {"new.py": "remove"}


async def test_changes_during_a_dialog_stay(ada: Developer, operator: RawClient, shop: Path) -> None:
    """A call has only what was changed after the answer, which includes old files in a directory that it has moved."""
    call: dict[str, Any] = {"tool_name": "Bash", "tool_input": {"command": "mv docs old; ./tidy"}}
    await ada.hook("PreToolUse", **call, tool_use_id="asked")
    await ada.hook("PermissionRequest", **call)
    await run_shell(shop, "echo mine > idea.md; rm src/auth.py")
    await eventually(lambda: time() - (shop / "src").stat().st_ctime > LATENCY_S * 1.2)
    answered_s = time()
    await run_shell(shop, "mv docs old; touch old/new")
    await ada.hook("PostToolUse", **call, tool_use_id="asked", duration_ms=(time() - answered_s) * 1000)

    await undo(operator, ada.name)

    names = ("idea.md", "docs/a.md", "src/auth.py", "old")
    assert [(shop / name).exists() for name in names] == [True, True, False, False]
    (outside,) = await list_calls(operator, only=[str(shop / "src/auth.py")])
    assert outside["instanceId"] == ""


async def test_a_removed_worktree_stays_removed(agents: RawClient, operator: RawClient, shop: Path) -> None:
    """The undo of work in a worktree that somebody else has removed is refused, and creates no part of it."""
    git(shop, "worktree", "add", "--quiet", str(worktree := shop.with_name("t-1")))
    ada = await Developer(agents, worktree).join()
    await ada.execute("rm -r src")
    await operator.call("undo.list")
    git(shop, "worktree", "remove", "--force", str(worktree))

    with pytest.raises(Conflict, match="claudebench review reject"):
        await undo(operator, ada.name)


async def test_a_call_ends_while_the_store_is_down(tmp_path: Path) -> None:
    """The scan after a call runs although the call's task cannot be looked up."""
    unconnected = Connection(StoreAddress(socket=str(tmp_path / "missing.sock")))
    events = UndoEvents(unconnected, str, list_cache={})
    snapshots = Snapshots(tmp_path, LIMITS, events, is_on=True)
    scan = AsyncMock(return_value=None)

    with pytest.raises(Unavailable):
        await events.record_call(CallStart(workspace="w", agent="ada", summary=""), scan(), snapshots)

    scan.assert_awaited_once()
