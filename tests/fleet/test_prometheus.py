"""Prometheus watches three servers of one store, which are under load. `docs/how-to/monitoring.md` configures it."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
from asyncio.subprocess import DEVNULL
from itertools import count, product
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import pytest_asyncio
from tests.integration.core.tasks.test_tasks import free_port

from claudebench.server.metrics.alerts import ALERTS, rule_file
from claudebench.server.metrics.grafana import dashboard
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.fleet
in_one_loop = pytest.mark.asyncio(loop_scope="session")

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "monitoring.md").read_text()
CONFIGURATIONS = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
TOKEN = "a-long-secret-for-all"
PATIENCE_S = 60.0  # Prometheus asks twice a second, and less often on a busy machine
NO_DATA_WHILE_WELL = {
    *("Alerts", "Errors per minute", "claudebench_circuits_not_closed"),
    *("claudebench_tasks_stuck", "claudebench_task_dead_letters", "claudebench_event_dead_letters"),
}
NO_DATA_WITHOUT_CHANGES = {"Mean check time and wait"}
NO_DATA_WITHOUT_OWN_STORE = {"Changes not on disk yet", "claudebench_store_aof_ok"}


class Fleet(NamedTuple):
    """Three servers and the Prometheus that watches them."""

    servers: list[Server]
    prometheus: str

    async def request(self, path: str, **query: str) -> Any:
        """Return the `data` of a reply of Prometheus."""
        return await asyncio.to_thread(self._request, f"{self.prometheus}/api/v1/{path}?{urlencode(query)}")

    async def query(self, expression: str) -> dict[str, float]:
        """Return the results by the values of their labels."""
        result = (await self.request("query", query=expression))["result"]
        return {" ".join(each["metric"].values()): float(each["value"][1]) for each in result}

    async def firing(self) -> set[str]:
        """Return the names of the alerts that fire."""
        alerts = (await self.request("alerts"))["alerts"]
        return {each["labels"]["alertname"] for each in alerts if each["state"] == "firing"}

    @staticmethod
    def _request(url: str) -> Any:
        with urlopen(url) as reply:
            return json.load(reply)["data"]


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def fleet(tmp_path_factory: pytest.TempPathFactory, store_socket: str) -> AsyncIterator[Fleet]:
    """The fleet, whose workers have completed tasks on each server. Alerts fire after a second."""
    folder = tmp_path_factory.mktemp("fleet")
    options = ("--redis-url", f"unix://{store_socket}")
    env = {"CLAUDEBENCH_TOKEN": TOKEN}
    for name, file in product("123", ("token", "hook-token")):
        (folder / name).mkdir(mode=0o700, exist_ok=True)
        (folder / name / file).write_text(f"the {file} of all servers")
    async with (
        serve(folder / "1", *options, env=env) as one,
        serve(folder / "2", *options, env=env) as two,
        serve(folder / "3", *options, env=env) as three,
    ):
        servers = [one, two, three]
        port = free_port()
        _configure(folder, servers)
        flags = ("--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address=127.0.0.1:{port}")
        prometheus = await asyncio.create_subprocess_exec("prometheus", *flags, cwd=folder, stderr=DEVNULL)
        work = [asyncio.create_task(_work(server, f"worker-{at}")) for at, server in enumerate(servers)]
        try:
            watched = Fleet(servers, f"http://127.0.0.1:{port}")
            await eventually(lambda: _is_watched(watched), PATIENCE_S)
            yield watched
        finally:
            prometheus.terminate()
            await prometheus.wait()
            for each in work:
                each.cancel()
            await asyncio.gather(*work, return_exceptions=True)


def _configure(folder: Path, servers: list[Server]) -> None:
    """Write the files of the page, with these servers and shorter times."""
    one_server, several_servers = CONFIGURATIONS
    targets = json.dumps([server.url.removeprefix("http://") for server in servers])
    general = one_server.partition("scrape_configs")[0].replace("15s", "500ms")
    (folder / "prometheus.yml").write_text(general + re.sub(r'\["one.*]', targets, several_servers))
    (folder / "claudebench.token").write_text(TOKEN)
    (folder / "claudebench.rules.yml").write_text(re.sub(r"for: \w+", "for: 1s", rule_file()))


async def _is_watched(fleet: Fleet) -> bool:
    return len(await fleet.query("rate(claudebench_command_seconds_count{command='task.complete'}[10s]) > 0")) == 3


async def _work(server: Server, name: str) -> None:
    async with server.client(workspace="load", token=TOKEN) as client:
        await client.call("system.register", id=name, roles=[])
        for number in count():
            await client.call("task.create", text=f"{name}: count to {number}")
            for task in (await client.call("task.claim", instanceId=name))["tasks"]:
                await client.call("task.complete", id=task["id"], instanceId=name, epoch=task["epoch"])
            await asyncio.sleep(0.05)  # a paced load, below the rate limits


@in_one_loop
async def test_the_alert_for_a_stuck_backlog_fires_and_clears(fleet: Fleet) -> None:
    """The alert fires while a task waits for a failed one. Three servers do not count the task three times."""
    await eventually(lambda: _is_firing(fleet, expected=False), PATIENCE_S)
    async with fleet.servers[0].client(workspace="stuck", token=TOKEN) as client:
        await client.call("system.register", id="trainer", roles=[])
        failed = (await client.call("task.create", text="Train the model"))["id"]
        await client.call("task.create", text="Test the model", dependsOn=[failed])
        await client.call("task.claim", instanceId="trainer")
        await client.call("task.fail", id=failed, instanceId="trainer")
        await eventually(lambda: _is_firing(fleet, expected=True), PATIENCE_S)
        counted = await fleet.query(_queries()["Tasks that nobody takes"][0])
        await client.call("task.retry", id=failed)

    assert counted == {"": 1}
    await eventually(lambda: _is_firing(fleet, expected=False), PATIENCE_S)


async def _is_firing(fleet: Fleet, *, expected: bool) -> bool:
    return ("ClaudeBenchTasksStuck" in await fleet.firing()) is expected


@in_one_loop
async def test_dashboard_and_alerts_have_data(fleet: Fleet) -> None:
    """Prometheus has data for each panel of the dashboard, and each metric that an alert names."""
    names = {name for alert in ALERTS for name in re.findall(r"claudebench_\w+", alert.condition)}
    queries = _queries() | {name: [name] for name in names}
    async with fleet.servers[0].client(workspace="slow", token=TOKEN) as client:
        await client.call("system.register", id="slow-worker", roles=[])
        await client.call("task.create", text="Wait for the slow worker")
        await eventually(lambda: fleet.query("claudebench_queue_waiting_seconds > 0"), PATIENCE_S)
        empty = {title for title, wanted in queries.items() if not any([await fleet.query(each) for each in wanted])}
    assert empty <= NO_DATA_WHILE_WELL | NO_DATA_WITHOUT_CHANGES | NO_DATA_WITHOUT_OWN_STORE


def _queries() -> dict[str, list[str]]:
    """Return the queries of each panel, as Grafana sends them."""
    return {
        panel["title"]: [
            target["expr"].replace("$job", "claudebench").replace("$__rate_interval", "10s")
            for target in panel["targets"]
        ]
        for panel in json.loads(dashboard())["panels"]
        if "targets" in panel
    }


def test_the_configuration_for_one_server_is_valid(tmp_path: Path) -> None:
    """Prometheus accepts the first configuration of the page."""
    (tmp_path / "prometheus.yml").write_text(CONFIGURATIONS[0])
    (tmp_path / "claudebench.rules.yml").write_text(rule_file())
    subprocess.run(("promtool", "check", "config", "prometheus.yml"), cwd=tmp_path, check=True)
