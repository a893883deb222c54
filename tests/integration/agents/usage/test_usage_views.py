"""The command line, the dashboard and the metrics show the same usage, and what is unknown as unknown."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime
from html import unescape
from time import time
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.colleagues import Colleague
from tests.support.pages import read_page

from claudebench.agents.domains.usage.uncounted import describe_reason
from claudebench.agents.protocol.transcripts import MISSING
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="session")


def request(name: str, tokens: int, microdollars: int) -> dict[str, Any]:
    """Return a request that was just sent."""
    return {"id": name, "atMs": int(time() * 1000), "model": "m", "input": tokens, "microdollars": microdollars}


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def used(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server on which three agents have a task each. It is noon there, so that the day does not end."""
    folder = tmp_path_factory.mktemp("views")
    limit = {"minutes": 300, "percent": 62, "resetsAtMs": int(time() * 1000) + 3_600_000}
    reports = {
        "codex": {"requests": [request("a", 2_900_000, 1_300_000)], "limits": [limit]},
        "claude-code": {"requests": [request("b", 1_200_000, 4_900_000)]},
        "gemini": {"unknown": "its transcript is unreadable"},
    }
    zone = {"TZ": f"NOON{datetime.now(UTC).hour - 12}"}
    async with serve(folder / "data", env=zone, fresh=True) as server, server.client(workspace="shop") as client:
        for agent, report in reports.items():
            await client.call("task.create", text=f"Work of {agent}")
            colleague = await Colleague(client, folder, agent).join()
            await colleague.use("next_task")
            await colleague.hook("Usage", claudebench_usage=report)

        async def is_counted() -> bool:
            return len((await client.call("usage.list", by=["agent"]))["rows"]) == len(reports)

        await eventually(is_counted)
        yield server


async def test_the_summary_has_vendors_and_the_costliest_tasks(used: Server, tmp_path: Path) -> None:
    """Tasks are ordered by their cost, and a sum that lacks an agent is marked."""
    result = await run_command(tmp_path, "usage", "--url", used.url)

    vendors = "claude $4.90 · codex $1.30 (62 % of its 5-hour limit, resets TIME) · gemini unknown"
    assert re.sub(r"\d\d:\d\d", "TIME", result.out).splitlines() == [
        f"today    4.1 M+ tokens   about $6.20+   {vendors}",
        "t-2      1.2 M tokens    about $4.90    shop, in_progress: Work of claude-code",
        "t-1      2.9 M tokens    about $1.30    shop, in_progress: Work of codex",
        "t-3      unknown         cost unknown   shop, in_progress: Work of gemini",
    ]
    assert "its transcript is unreadable" in result.err


async def test_rows_of_sessions_name_their_workspace(used: Server, tmp_path: Path) -> None:
    """`--by` prints a row for each group, without zeros for unknown counts, and `--json` the exact numbers."""
    table = await run_command(tmp_path, "usage", "--url", used.url, "--by", "session")
    exact = await run_command(tmp_path, "usage", "--url", used.url, "--workspace", "shop", "--json")

    assert table.out.splitlines()[2:] == [
        "shop\tcodex-1\t1\t2900000\t0\t0\t0\t2.9 M\tabout $1.30",
        "shop\tgemini-1\t\t\t\t\t\tunknown\tcost unknown",
    ]
    assert json.loads(exact.out)["total"]["microdollars"] == 6_200_000


async def test_the_dashboard_shows_usage(used: Server) -> None:
    """The first page has a chart for each vendor, and the lists of tasks and agents have a column."""
    async with used.client() as browser:
        now, *lists = [unescape(await read_page(browser, path)) for path in ("/", "/tasks", "/agents")]

    assert "Today: 2.9 M tokens, about $1.30" in now
    assert "Today: unknown, cost unknown" in now
    assert now.count("in the last 14 days") == 3
    for page in lists:
        cells = [re.sub(r"<.*?>", "", each) for each in re.findall(r'<td class="c-usage num">(.*?)</td>', page)]
        assert sorted(cells) == ["1.2 M tokens ≈ $4.90", "2.9 M tokens ≈ $1.30", "unknown tokens"]


async def test_metrics_have_no_series_for_unknown_usage(used: Server) -> None:
    """Each agent program with counts has its tokens and dollars of today."""

    async def read() -> list[str]:
        async with used.client() as client:
            return sorted(re.findall(r"(?m)^claudebench_(\w+_today.*)", (await client.get("/metrics")).body.decode()))

    assert await eventually(read) == [
        'dollars_today{agent="claude-code"} 4.9',
        'dollars_today{agent="codex"} 1.3',
        'tokens_today{agent="claude-code"} 1200000',
        'tokens_today{agent="codex"} 2900000',
    ]


async def test_the_sentence_of_an_older_version_keeps_its_meaning(tmp_path: Path) -> None:
    """An older version's reason for a missing transcript is shown in today's words, until a request is counted."""
    async with serve(tmp_path / "data") as server, server.client(workspace="older") as client:
        colleague = await Colleague(client, tmp_path, "codex").join()

        async def read_total() -> dict[str, Any]:
            return dict((await client.call("usage.list"))["total"])

        async def list_reasons() -> list[str]:
            return list((await read_total())["unknown"])

        async def is_counted() -> bool:
            return bool((await read_total())["requests"])

        await colleague.hook("Usage", claudebench_usage={"unknown": "its transcript was not found"})
        assert await eventually(list_reasons) == [describe_reason(MISSING)]
        await colleague.hook("Usage", claudebench_usage={"requests": [request("older", 1, 0)]})
        await eventually(is_counted)

        assert await list_reasons() == []
