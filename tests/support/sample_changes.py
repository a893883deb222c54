"""Tasks as a worker leaves them for review, without any repository."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from claudebench.client.records.change import change_id_of
from claudebench.client.records.pull_request import PullRequestRecord, PullRequestState
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from claudebench.testing import RawClient

WORKER = "worker-1"
SERIES = "clone/0123456789abcdef"
PULL_URL = "https://github.com/acme/shop/pull/40"
PASSED = {"state": "passed", "command": "pytest -q", "seconds": 4.2, "output": "." * 48 + "\n48 passed in 3.91s"}
FAILED = {
    "state": "failed",
    "command": "pytest -q",
    "seconds": 5.1,
    "output": "FAILED tests/test_slug.py::test_max_length - assert 'one-two-' == 'one-two'\n1 failed, 48 passed",
}
SLUG_DIFF = '''\
diff --git a/src/slug.py b/src/slug.py
index 1111111..2222222 100644
--- a/src/slug.py
+++ b/src/slug.py
@@ -21,2 +21,7 @@ def slugify(text: str) -> str:
     words = WORD.findall(text.lower())
     return "-".join(words)
+
+
+def is_slug(text: str) -> bool:
+    """Return whether slugify would leave a text as it is."""
+    return bool(text) and slugify(text) == text
diff --git a/tests/test_slug.py b/tests/test_slug.py
index 3333333..4444444 100644
--- a/tests/test_slug.py
+++ b/tests/test_slug.py
@@ -8,2 +8,3 @@
-def test_empty_text():
-    assert slugify("") == ""
+def test_is_slug():
+    assert is_slug("one-two")
+    assert not is_slug("One two")
'''
SEPARATOR_DIFF = """\
diff --git a/src/slug.py b/src/slug.py
@@ -20,3 +20,3 @@
-def slugify(text: str) -> str:
+def slugify(text: str, separator: str = "-") -> str:
     words = WORD.findall(text.lower())
-    return "-".join(words)
+    return separator.join(words)
"""


def sample_change(**fields: Any) -> dict[str, Any]:
    """Return the details of a change."""
    files = [
        {"path": "src/slug.py", "added": 5, "deleted": 0},
        {"path": "tests/test_slug.py", "added": 3, "deleted": 2},
    ]
    size = {"files": files, "fileCount": 2, "added": 8, "deleted": 2}
    return {**size, "diff": SLUG_DIFF, "check": PASSED, "agent": "claude", **fields}


async def begin_task(client: RawClient, text: str, **metadata: Any) -> dict[str, Any]:
    """Create a task and claim it. Return the parameters with which its holder ends it."""
    await client.call("system.register", instanceId=WORKER, roles=[], deadAfterMs=3_600_000)
    await client.call("task.create", text=text, metadata=metadata, priority=100)
    task = (await client.call("task.claim", instanceId=WORKER))["task"]
    return {"id": task["id"], "instanceId": WORKER, "epoch": task["epoch"]}


async def record_outcome(client: RawClient, id_: str, state: str, **fields: Any) -> None:
    """Record what a rebuild has done to a task's change, or to the change with this id."""
    if id_.startswith("t-"):
        fields["taskId"] = id_
        id_ = change_id_of(id_, (await client.call("task.get", id=id_))["createdAt"])
    term = (await client.call("change.begin_rebuild", series=SERIES))["term"]
    outcome = {"id": id_, "state": state, "revision": 1, **fields}
    await client.call("change.record", series=SERIES, term=term, outcomes=[outcome])


async def report_change(client: RawClient, held: dict[str, Any], state: str, **fields: Any) -> None:
    """Record the progress of a task's first revision, as its holder does."""
    holder = {"taskId": held["id"], "epoch": held["epoch"]}
    await client.call("change.update", **holder, series=SERIES, state=state, revision=1, **fields)


async def add_landed(client: RawClient, text: str, change: Any) -> str:
    """Add a task that has landed, and return its commit."""
    commit = sha256(text.encode()).hexdigest()[:40]
    held = await begin_task(client, text)
    await record_outcome(client, held["id"], "landed", commits=[commit], details=change)
    await client.call("task.complete", **held, result={"commit": commit, "branch": LANDED, "check": "passed"})
    return commit


async def add_pull_request(user: RawClient) -> PullRequestRecord:
    """Add a completed task whose pull request is open, with passed CI. This needs a user's own token."""
    records = PullRequestRecords(ForwardedCommands(user.call))
    held = await begin_task(user, "Accept durations")
    record = await records.assign(held["id"], held["epoch"], "github.com/acme/shop", "main")
    assert record
    series = record.series
    change = await user.call("change.update", taskId=held["id"], epoch=held["epoch"], series=series, state="queued")
    term = (await user.call("change.begin_rebuild", series=series))["term"]
    outcome = {"id": change["id"], "taskId": held["id"], "state": "landed", "revision": 1}
    await user.call("change.record", series=series, term=term, outcomes=[outcome])
    await user.call("task.complete", **held)
    return await records.record(replace(record, state=PullRequestState.OPEN, number=40, url=PULL_URL, ci="passed"))


async def pause_worker(client: RawClient) -> None:
    """Report that the queue is paused."""
    await client.call("instance.set_pause", instanceId=WORKER, reason="the check fails on main")


async def add_backlog(client: RawClient) -> None:
    """Add t-1 to t-7: two that have landed, and one of each other kind that the server knows."""
    summary = "Added is_slug, which compares a text with its own slug. An empty text is no slug."
    warnings = ["Tests are removed, so the check covers less: tests/test_slug.py (1)"]
    message = f"slug: add is_slug\n\n{summary}\n\nTask: t-1 (4354a4c46406.1)"
    await add_landed(client, "Add is_slug", sample_change(summary=summary, message=message, warnings=warnings))
    summary = "The new option replaces the hyphen. The default is unchanged."
    files = [{"path": "src/slug.py", "added": 2, "deleted": 2}]
    change = sample_change(summary=summary, agent="codex", diff=SEPARATOR_DIFF, files=files, fileCount=1, added=2)
    await add_landed(client, "Let callers choose the separator", change)
    held = await begin_task(client, "Transliterate German umlauts")
    await client.call("task.ask", **held, question='Should "ä" become "ae" by default, or as an option?')
    kept = {"path": "/home/ada/slug.worktrees/t-4", "branch": "claudebench/t-4"}
    held = await begin_task(client, "Cut slugs at a word", worktree=kept)
    await report_change(client, held, "check_failed", details=sample_change(check=FAILED))
    await client.call("task.fail", **held, error={"message": "the check still fails after 3 rounds"})
    held = await begin_task(client, "Make slugify reversible")
    await client.call("task.ask", **held, question="This cannot be done: a slug has lost its case.", kind="no change")
    await client.call("task.create", text="Describe max_length in the README", dependsOn=["t-4"])
    result = {"summary": "Fixed two broken links.", "files": ["README.md"], "check": "unchecked"}
    await client.call("task.complete", **await begin_task(client, "Mend the links of the README"), result=result)


async def land_revision(client: RawClient, revision: int, change: Any) -> None:
    """Claim the task that the user has sent back, and land its next revision."""
    task = (await client.call("task.claim", instanceId=WORKER))["task"]
    commit = f"{revision:040x}"
    await record_outcome(client, task["id"], "landed", revision=revision, commits=[commit], details=change)
    result = {"commit": commit, "branch": LANDED, "check": "passed"}
    await client.call("task.complete", id=task["id"], instanceId=WORKER, epoch=task["epoch"], result=result)


async def report_executor(client: RawClient, lease_ms: int = 60_000) -> None:
    """Report that a process carries out decisions, or with 0 that it has stopped."""
    await client.call("change.heartbeat", series=SERIES, executor="e", clone="c", target="main", leaseMs=lease_ms)
