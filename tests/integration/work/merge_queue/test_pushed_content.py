"""What a push sends: LFS objects with their commits, and no commit with a secret."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git
from tests.integration.work.merge_queue.landing_shop import Shop, Team, write_script

from claudebench.work.git.lfs import object_path
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path

TOKEN = "gh" + "p_" + hashlib.sha256().hexdigest()[:36]
VIDEO_ID = hashlib.sha256(b"frames").hexdigest()
LFS_FILES = {
    ".gitattributes": "video filter=lfs -diff\n",
    "video": f"version https://git-lfs.github.com/spec/v1\noid sha256:{VIDEO_ID}\nsize 6\n",
}


def store_video(shop: Shop) -> None:
    """Give a clone the object that `LFS_FILES` points to."""
    path = object_path(shop.path / ".git/lfs", VIDEO_ID)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("frames")


async def test_a_commit_by_hand_is_screened(team: Team) -> None:
    """A secret on the local landing branch is set aside, and no saved branch carries it to the remote."""
    remote, one, _ = team
    leak = one.commit_on(one.git("rev-parse", "main"), {"settings": TOKEN}, f"Use {TOKEN}")
    one.git("branch", LANDED, one.commit_on(leak, {"settings": "cleaned"}))

    await one.land("t-1", {"x": "x"})

    changes = await one.client.call("change.list")
    assert sorted(change["state"] for change in changes["changes"]) == ["landed", "set_aside", "set_aside"]
    assert TOKEN not in git(remote, "log", "--all", "--patch")
    assert one.git("branch", "--contains", leak)


@pytest.mark.needs("git-lfs")
async def test_lfs_objects_travel_with_their_commits(team: Team) -> None:
    """Another clone gets a landed change's object, and can replay the change."""
    _, one, two = team
    store_video(one)
    await one.land("t-1", LFS_FILES)
    commit_files(two.path, {"mine": ""})
    two.git("push")

    await two.tip()

    assert object_path(two.path / ".git/lfs", VIDEO_ID).read_text() == "frames"
    assert one.git("status", "--porcelain") == two.git("status", "--porcelain") == ""


@pytest.mark.needs("git-lfs")
async def test_a_failed_upload_publishes_nothing(team: Team) -> None:
    """A pointer without an object goes back to its agent."""
    remote, one, _ = team
    one.git("config", "lfs.allowIncompletePush", "true")
    assert await one.submit_for_kinds(await one.write("t-1", LFS_FILES)) == ["push refused"]
    assert "video" not in git(remote, "log", "--all", "--name-only")


async def test_git_lfs_is_missing(team: Team, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The merge queue pauses, and names the program to install."""
    write_script(tmp_path / "git-lfs", "exit 1")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(MergeQueuePaused, match="Install git-lfs"):
        await team.one.land("t-1", LFS_FILES)
