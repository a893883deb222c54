"""Tests the app of the page on subscribers."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.integration.core.apps.test_app_handlers import paths

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from claudebench.testing import RawClient

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "own-handlers.md"
FILE = re.compile(r"`(tally/[a-z/]+\.(?:py|lua))`:\n\n```(?:python|lua)\n(.*?)```", re.DOTALL)


async def events_of(client: RawClient, type_: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = (await client.call("event.list", types=[type_]))["events"]
    return found


async def test_the_app_of_the_page_works(tmp_path: Path) -> None:
    """The app loads, and counts each finished task once."""
    files = FILE.findall(PAGE.read_text(encoding="utf-8"))
    assert len(files) == 2
    for name, text in files:
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    (tmp_path / "tally" / "__init__.py").touch()
    running = serve(tmp_path / "data", "--app", str(tmp_path / "tally" / "handlers.py"), env=paths(tmp_path))
    async with running as server, server.client() as client:
        await client.call("system.register", instanceId="w", roles=["worker"])
        for _ in range(2):
            await client.call("task.create", text="one")
        claimed = await client.call("task.claim", instanceId="w", maxTasks=2)
        one, two = (each["id"] for each in claimed["tasks"])
        await client.call("task.complete", id=one, instanceId="w")
        await client.call("task.fail", id=two, instanceId="w", error="no", retryable=False)

        counted = await eventually(lambda: _two(client))
        assert sorted(each["subject"] for each in counted) == ["task.completed", "task.failed"]
        assert (await client.call("event.dead.list"))["deadLetters"] == []
        groups = {each["group"] for each in (await client.call("event.lag"))["groups"]}
        assert "tally.handlers.count" in groups


async def _two(client: RawClient) -> list[dict[str, Any]]:
    found = await events_of(client, "x.tally.counted")
    return found if len(found) == 2 else []
