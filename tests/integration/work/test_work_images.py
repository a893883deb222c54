"""The images that a task names reach its agent as files, or the task states why not."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.images import PNG

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


async def read_missing(backlog: Backlog, task_id: str = "t-1") -> dict[str, str]:
    """Return the reason for each image that a task's agent did not get, by its file's name."""
    missing = (await backlog.get(task_id))["metadata"]["missingImages"]
    return {Path(image["source"]).name: image["reason"] for image in missing}


async def test_only_real_images_are_lent(backlog: Backlog) -> None:
    """They are in no commit. The agent, the task and the worker's screen name each one that is missing."""
    (backlog.home / "shot.png").write_bytes(PNG)
    (backlog.home / "key.png").write_text("secret")
    (backlog.home / "huge.png").write_bytes(PNG + bytes(10 * 2**20))
    names = f"~/shot.png ~/key.png ~/huge.png ~/gone.png {backlog.address[1]}/a.png https://localhost/b.png new.png"
    await backlog.add(f"cmp .claudebench-logs/image-1.* ~/shot.png && touch same; git add -f . # {names}")

    assert await backlog.work() == 0

    assert sorted(backlog.files) == ["list", "same"]
    assert await read_missing(backlog) == {
        "key.png": "it is not a PNG, JPEG, GIF or WebP image",
        "huge.png": "it is larger than 10 MB",
        "gone.png": "the worker cannot read this file",
        "a.png": "it is not at a public https:// address",
        "b.png": "it is not at a public https:// address",
    }
    assert ".claudebench-logs/image-1.png is ~/shot.png" in backlog.prompt("t-1")
    assert "- ~/gone.png: the worker cannot read this file" in backlog.prompt("t-1")
    assert len(backlog.texts("no image")) == 5


@pytest.mark.needs("bwrap")
async def test_only_the_user_brings_a_private_picture_into_the_sandbox(backlog: Backlog) -> None:
    """A task's text reaches only the checkout, and a sandboxed agent's text or comment reaches nothing."""
    for path in (backlog.home / "private.png", backlog.home / "sent.png", backlog.shop / "shot.png"):
        path.write_bytes(PNG)
    (backlog.shop / "link.png").symlink_to(backlog.home / "private.png")
    backlog.program = ("--", "sh", "-c", "cat .claudebench-logs/image* | grep -ao IHDR | wc -l > $CLAUDEBENCH_TASK")
    await backlog.add("shot.png ~/private.png ![](link.png) ![](../private.png)")
    await backlog.client.call("task.comment", id="t-1", text=f"{backlog.home}/private.png")
    await backlog.decide("task.comment", "t-1", text="Also see ~/sent.png")
    await backlog.add("![](shot.png) https://example.com/secret.png", requires=["sandbox"])

    assert await backlog.work("--sandbox") == 0

    assert (backlog.read("t-1"), backlog.read("t-2")) == ("2", "0")
    assert (await read_missing(backlog)).keys() == {"private.png", "link.png"}
    assert (await read_missing(backlog, "t-2")).keys() == {"shot.png", "secret.png"}


async def test_a_part_gets_the_images_of_its_parent(backlog: Backlog) -> None:
    """Its own text, which an agent may have written, reads no file. The number of images is limited."""
    for name in ("shot.png", "private.png"):
        (backlog.home / name).write_bytes(PNG)
    others = " ".join(f"/gone/{number}.png" for number in range(10))
    await backlog.add(f"touch parent # ~/shot.png {others}")
    await backlog.add("ls .claudebench-logs > seen # ~/private.png", parentId="t-1")

    assert await backlog.work() == 0

    assert backlog.read("seen") == "image-2.png"
    assert (await read_missing(backlog, "t-2")).keys() > {"private.png", "all further images"}
