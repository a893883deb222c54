"""`claudebench demo server` as a real process, with a home directory and a temporary directory of its own."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from subprocess import PIPE
from typing import TYPE_CHECKING

import psutil
import pytest

from claudebench.bench.demo import WIDTH, DemoFailed
from claudebench.bench.tour import run
from claudebench.bench.tour.fleet import TourFleet
from claudebench.bench.tour.terminal import open_terminal
from claudebench.client.client import Client
from claudebench.testing.client import RawClient
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from asyncio.subprocess import Process
    from collections.abc import AsyncIterator

ROOT = Path(__file__).parents[3]
# The tests may run in the background or under `nohup`, where these signals are ignored.
PROGRAM = """\
import runpy, signal
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGHUP, signal.SIG_DFL)
runpy.run_module("claudebench")
"""
USER_SETTINGS = {
    "CLAUDEBENCH_URL": "http://127.0.0.1:1",
    "CLAUDEBENCH_TOKEN_FILE": "/missing",
    "CLAUDEBENCH_WORKSPACE": "not a name",
    "CLAUDEBENCH_LIMITS": "off",
}


@asynccontextmanager
async def start_tour(folder: Path, *options: str) -> AsyncIterator[Process]:
    """Run the tour in its own process group, for a user whose settings would break it. `false` is the browser."""
    (folder / "tmp").mkdir()
    config = folder / "home/.config/claudebench/config.toml"
    config.parent.mkdir(parents=True)
    config.write_text("not TOML")
    environment = {
        **{name: value for name, value in os.environ.items() if "DISPLAY" not in name and name != "TERM"},
        **USER_SETTINGS,
        "HOME": str(folder / "home"),
        "XDG_CONFIG_HOME": str(folder / "home/.config"),
        "XDG_DATA_HOME": str(folder / "home/data"),
        "TMPDIR": str(folder / "tmp"),
        "BROWSER": "false",
    }
    tour = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-c", PROGRAM, "demo", "server", *options,
        env=environment, stdout=PIPE, stderr=PIPE, start_new_session=True,
    )  # fmt: skip
    try:
        yield tour
    finally:
        with suppress(ProcessLookupError):
            tour.kill()
        await tour.communicate()


async def read_until(stream: asyncio.StreamReader | None, pattern: str) -> str:
    """Return the output up to the end of the first line that matches."""
    assert stream
    text = ""
    while line := (await stream.readline()).decode():
        text += line
        if re.match(pattern, line):
            return text
    pytest.fail(f"the tour ended without {pattern!r}:\n{text}")


def find_leftovers(folder: Path, processes: list[psutil.Process]) -> list[object]:
    """Return the temporary files that still exist, and the processes that still run."""
    leftovers: list[object] = [*(folder / "tmp").iterdir()]
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            if process.is_running() and process.status() != psutil.STATUS_ZOMBIE:
                leftovers.append(process)
    return leftovers


def test_the_code_of_each_step_exists() -> None:
    """Each step names a file of the package."""
    assert [step.code for step in run.STEPS if not (ROOT / "src/claudebench" / step.code).is_file()] == []


async def test_the_tour_passes_and_keeps_serving_the_patterns_page(tmp_path: Path) -> None:
    """The tour passes despite the user's settings, and with `--keep` its link opens the Patterns page until Ctrl-C."""
    async with start_tour(tmp_path, "--keep", "--json") as tour:
        *transcript, link = (await read_until(tour.stderr, "http://")).splitlines()
        result = json.loads(await read_until(tour.stdout, "{"))
        async with RawClient(result["url"]) as browser:
            login = await browser.get(link.removeprefix(result["url"]))
            cookie = login.headers["set-cookie"].partition(";")[0]
            page = await browser.get(link.partition("&next=")[2], {"Cookie": cookie, "Accept": "text/html"})
        processes = psutil.Process(tour.pid).children(recursive=True)
        os.killpg(tour.pid, signal.SIGINT)
        await tour.wait()

    assert [step["component"] for step in result["steps"]] == [step.component for step in run.STEPS]
    assert [line for line in transcript if len(line) > WIDTH and "PATH=" not in line] == []
    assert (page.status, "Patterns · ClaudeBench".encode() in page.body) == (200, True)
    assert find_leftovers(tmp_path, processes) == []
    assert [path.name for path in (tmp_path / "home").rglob("*") if path.is_file()] == ["config.toml"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGKILL])
async def test_an_interrupted_tour_leaves_nothing(tmp_path: Path, number: signal.Signals) -> None:
    """A signal to the tour's process group, while workers run programs, leaves no process, file or traceback."""
    async with start_tour(tmp_path) as tour:
        await read_until(tour.stdout, r"\$ claudebench task list")
        processes = psutil.Process(tour.pid).children(recursive=True)
        os.killpg(tour.pid, number)
        _, errors = await tour.communicate()

    if number is signal.SIGKILL:  # the tour cannot wait for its helper
        await eventually(lambda: not find_leftovers(tmp_path, processes))
    else:
        assert tour.returncode == 128 + number
    assert (errors, find_leftovers(tmp_path, processes)) == (b"", [])


def test_a_failed_check_names_its_step(monkeypatch: pytest.MonkeyPatch) -> None:
    """If a task's program has run twice, the tour fails with the step and the task."""
    monkeypatch.setattr("claudebench.bench.tour.fleet.TourFleet.read_done", lambda _fleet: ["t-6", "t-6"])

    with (
        pytest.raises(DemoFailed, match=r"step 2 .*InstanceManager.* t-6 has run 2 times"),
        open_terminal(show=lambda _text: None) as terminal,
    ):
        run.run_steps(terminal)


def test_the_tour_finds_an_event_behind_many_others() -> None:
    """A check sees an event even if a whole page of the log before it has no match."""
    with open_terminal(show=lambda _text: None) as terminal:
        fleet = TourFleet(terminal)
        fleet.start_servers()
        with Client(fleet.servers[0].url, workspace="", token="") as client:
            for _ in range(3):
                client.batch([("event.emit", {"type": "x.noise"})] * 1_000)
        fleet.call("event.emit", type="x.wanted")

        assert len(fleet.list_events("x.wanted")) == 1
