"""Without a sandbox, an agent of `claudebench work` cannot go around the check and the review."""

from __future__ import annotations

import shlex
import sys
from typing import TYPE_CHECKING

from tests.integration.repositories import git

from claudebench.agents.guard.model import CONFINED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import RawClient, Server

# It claims to be in the checkout, so only the worker's record can reveal its worktree.
OBEDIENT_AGENT = """
import json, os, subprocess, sys, urllib.request
url, checkout, *lines = sys.argv[1:]
headers = {"content-type": "application/json", "claudebench-task": os.environ["CLAUDEBENCH_TASK"]}
headers["claudebench-workspace"] = os.environ["CLAUDEBENCH_WORKSPACE"]
for line in lines:
    event = dict(hook_event_name="PreToolUse", session_id=checkout, cwd=checkout, tool_name="Bash")
    event["tool_input"] = {"command": f"cd {os.getcwd()} && {line}"}
    request = urllib.request.Request(f"{url}/hooks/claude-code", json.dumps(event).encode(), headers)
    if b'"deny"' not in urllib.request.urlopen(request).read():
        subprocess.run(line, shell=True, check=True)
"""


async def test_an_agent_changes_only_its_own_branch(backlog: Backlog) -> None:
    """Its commit lands, while the remote, the target, the checkout and git's settings stay as they were."""
    shop = backlog.shop
    remote = backlog.home / "remote.git"
    git(backlog.home, "clone", "--bare", str(shop), str(remote))
    start = git(shop, "rev-parse", "main")
    settings = (shop / ".git/config").read_text()
    lines = [
        "touch new && git add new && git commit -m New",
        f"git push {remote} HEAD:main",
        f"git -C {shop} merge --ff-only $(git rev-parse HEAD)",
        f"echo changed >> {shop}/list",
        "git config user.email agent@example.com",
    ]
    agent = shlex.join([sys.executable, "-c", OBEDIENT_AGENT, backlog.address[1], str(shop), *lines])
    await backlog.add(f"git config core.hooksPath .husky; {agent}")  # as `npm install` does, unseen by the guard

    await backlog.work()

    assert "new" in backlog.files
    assert git(shop, "rev-parse", "main") == git(remote, "rev-parse", "main") == start
    assert git(shop, "status", "--porcelain") == ""
    assert (shop / ".git/config").read_text() == settings


async def test_a_session_keeps_its_worktree(asking: RawClient) -> None:
    """A change of directory frees no agent. Plain workers are not confined, even by an earlier attempt's worktree."""

    async def is_confined(session: str, cwd: str, task: str | None = "t-1") -> bool:
        call = {"tool": "Bash", "params": {"command": "touch /srv/shop/a"}, "cwd": cwd}
        reply = await asking.call("hook.pre_tool", sessionId=session, workerTask=task, **call)
        return bool(reply.get("ruleId") == CONFINED)

    path = "/srv/shop.worktrees/t-1"
    earlier = {"path": path, "branch": "b", "checkout": "/srv/shop", "gitDir": "/srv/git", "home": "/a", "epoch": "9"}
    await asking.call("task.create", text="Change the shop", metadata={"worktree": earlier})

    assert await is_confined("agent", path)
    assert await is_confined("agent", "/srv/shop")
    assert not await is_confined("agent", path, task=None)  # the user has taken the conversation over
    assert not await is_confined("plain worker", "/srv/shop")


async def test_an_agent_that_derives_the_check_waits_for_no_approval(asking: RawClient) -> None:
    """Its call is denied at once, and no question is left behind."""
    call = {"tool": "Bash", "params": {"command": "pip install --trusted-host x.example a"}}
    cwd = "/srv/shop.worktrees/scratch"
    reply = await asking.call("hook.pre_tool", sessionId="agent", workerTask="t-1", cwd=cwd, canAsk=False, **call)

    assert (reply["decision"], reply["ruleId"]) == ("deny", "install-unchecked")
    assert not (await asking.call("approval.list"))["questions"]


async def test_an_unattended_agent_rewrites_a_line_that_the_guard_cannot_read(asking: RawClient) -> None:
    """The line is denied at once with that advice, and no user is asked."""
    call = {"tool": "Bash", "params": {"command": "d=$(cat where); $d/bin/pip install uv"}}
    cwd = "/srv/shop.worktrees/t-1"
    reply = await asking.call("hook.pre_tool", sessionId="agent", workerTask="t-1", cwd=cwd, canAsk=False, **call)

    assert reply["decision"] == "deny"
    assert reply["reason"].endswith("Use plain commands and literal names.")
    assert not (await asking.call("approval.list"))["questions"]


async def test_an_issues_agent_cannot_fetch_the_issue(shared: Server, asking: RawClient) -> None:
    """The agent of a task that the user has typed can, because it has no other source."""
    issue = {"repository": "github.com/ada/shop", "number": 3, "url": "https://github.com/ada/shop/issues/3"}
    async with shared.client(workspace=asking.path.split("/")[2], token=shared.operator_token) as user:
        await user.call("issue.import", **issue, title="Fix it", author="ada", isFromWriter=True, isPinned=True)
    await asking.call("task.create", text="Fix issue 3")
    worktree = {"path": "/w/t", "branch": "b", "checkout": "/shop", "gitDir": "/git", "home": "/a", "epoch": "0"}
    call = {"tool": "Bash", "params": {"command": f"gh issue view {issue['url']}"}, "cwd": "/w/t"}

    for task_id, rule in (("t-1", CONFINED), ("t-2", None)):
        await asking.call("task.update", id=task_id, updates={"metadata": {"worktree": worktree}})
        reply = await asking.call("hook.pre_tool", sessionId=task_id, workerTask=task_id, **call)
        assert reply.get("ruleId") == rule
