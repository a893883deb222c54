"""The files for Prometheus and Grafana that the command line prints, and the metrics that they need."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_server_has_each_metric_of_the_printed_files(shared: Server, tmp_path: Path) -> None:
    """Each metric that the alert rules and the dashboard name is in `/metrics`."""
    async with shared.client() as client:
        metrics = set(re.findall(r"# TYPE (\w+)", (await client.get("/metrics")).body.decode()))
    for file in ("alerts", "grafana"):
        printed = await run_command(tmp_path, "server", "metrics", file)
        named = {re.sub("_(bucket|count|sum)$", "", name) for name in re.findall(r"claudebench_\w+", printed.out)}
        assert len(named) > 10
        assert named <= metrics
