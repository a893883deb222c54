"""A sandbox has limits on processes and temporary files, and reaching one is reported as such."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import scratch_repository
from tests.integration.work.programs.sandbox.test_confinement import run, task

from claudebench.work.programs.sandbox import limits, sandbox
from claudebench.work.programs.sandbox.limits import SandboxLimits

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.needs("bwrap")
MIB = 1024**2
SMALL = SandboxLimits(processes=40, temporary_bytes=8 * MIB, shared_memory_bytes=4 * MIB)
START_THREADS = """
import os, threading
for _ in range(100):
    try:
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    except RuntimeError:
        print("refused", flush=True)
        break
while not os.path.exists("measured"):
    pass
raise SystemExit(1)
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A checkout whose sandboxes have small limits."""
    monkeypatch.setattr(sandbox, "choose_limits", lambda: SMALL)
    return scratch_repository(tmp_path / "shop", {"threads.py": START_THREADS})


@pytest.mark.parametrize(
    ("folder", "name"), [("/tmp", "/tmp"), ("/var/tmp", "/tmp"), ("", "/tmp"), ("/dev/shm", "/dev")]
)
async def test_a_full_folder_is_reported(shop: Path, folder: str, name: str) -> None:
    """Writing stops at the limit, and the output names it although the program has printed no error."""
    if "--size" not in limits.list_memory_mounts("bwrap", SMALL):
        pytest.skip("bubblewrap 0.6 cannot set a size")
    async with task(shop) as worktree:
        output = await run(worktree, f"head -c {9 * MIB} /dev/zero > {folder}/file 2> /dev/null")
    assert output.startswith("[ClaudeBench: the sandbox has filled its")
    assert f"GiB for {name}" in output


async def test_no_other_folder_in_memory_is_writable(shop: Path) -> None:
    """`/dev` and the folders that hide a path would have no limit."""
    async with task(shop, sandbox_read=(str(shop.parent),)) as worktree:
        assert (
            await run(worktree, f"for folder in /dev {shop} /tmp; do test -w $folder && echo $folder; done") == "/tmp"
        )


async def test_an_error_text_reports_no_limit(shop: Path) -> None:
    """Only a measurement does."""
    async with task(shop) as worktree:
        assert await run(worktree, "echo No space left on device; exit 137") == "No space left on device"


async def test_too_many_threads_are_stopped_and_reported(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel refuses an ordinary user's next thread, and the worker kills root's sandbox."""
    is_root = os.getuid() == 0
    count_threads = limits._count_threads

    def count_and_release(proc: int) -> int:
        """Let the program end once it has been seen at its limit."""
        count = count_threads(proc)
        if count >= SMALL.processes and not is_root:
            (worktree.path / "measured").touch()
        return count

    monkeypatch.setattr(limits, "_count_threads", count_and_release)
    async with task(shop) as worktree:
        output = await run(worktree, f"{sys.executable} threads.py")
    assert "has reached its limit of 40 processes and threads" in output
    assert ("refused" in output) is not is_root


async def test_the_kernel_kills_a_sandbox_first(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Programs have the highest score, and a rise of the kernel's counter during a failed run is reported."""
    async with task(shop) as worktree:
        monkeypatch.setattr(limits, "_count_memory_kills", lambda: int((worktree.path / "killed").exists()))
        output = await run(worktree, "cat /proc/self/oom_score_adj; touch killed; exit 137")
    assert output.startswith("1000\n[ClaudeBench: memory has run out")


async def test_the_user_learns_of_a_programs_limit(backlog: Backlog) -> None:
    """The worker prints a line, and leaves a comment on the task."""
    backlog.constants["claudebench.work.programs.sandbox.limits.NEARLY"] = 1e-6
    await backlog.add(f"head -c {MIB} /dev/zero > /dev/shm/file; touch result")
    await backlog.work("--sandbox")
    assert any("for /dev/shm" in str(event) for event in backlog.events if event["event"] == "sandbox limit")
    comments = (await backlog.client.call("task.get", id="t-1"))["comments"]
    assert "for /dev/shm" in comments[0]["text"]
