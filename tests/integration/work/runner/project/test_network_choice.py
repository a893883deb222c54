"""The hosts and ports that `claudebench work` offers at its start."""

from __future__ import annotations

import sys
from ipaddress import ip_address
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.repositories import commit_files
from tests.support.stream_server import stream_server

from claudebench.base.machine.project import (
    SandboxNetwork,
    SandboxSettings,
    load_sandbox_settings,
    remember_sandbox,
    remember_sandbox_network,
)
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox import server_route
from claudebench.work.programs.sandbox.allowed_hosts import allow_hosts
from claudebench.work.programs.sandbox.network import outbound, rules
from claudebench.work.programs.sandbox.network.proxy import PROXY_VARIABLES
from claudebench.work.runner.project.variable_ports import find_variable_ports
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    import asyncio
    from collections.abc import AsyncIterator

    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.needs("bwrap")]
FETCH = "import socket, sys; assert socket.create_connection(sys.argv[1].split(':')).recv(9)"


def fetch(entry: str) -> str:
    """Return a command that fails unless a service replies."""
    return f"{sys.executable} -S fetch.py {entry}"


@pytest_asyncio.fixture(loop_scope="session")
async def port(user: ScriptedUser, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[int]:
    """Yield the port of a service on loopback, in a sandboxed repository."""

    async def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"hello")

    for name in PROXY_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(server_route, "_route", None)
    commit_files(user.backlog.shop, {"fetch.py": FETCH})
    remember_sandbox(user.backlog.shop, is_on=True)
    async with stream_server(greet) as service_port:
        yield service_port


@pytest.fixture
def registry(port: int, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the entry of a service that counts as a public host."""
    monkeypatch.setattr(outbound, "resolve_host", lambda _name: [ip_address("127.0.0.1")])
    monkeypatch.setattr(outbound, "_is_loopback", lambda _address: False)
    monkeypatch.setattr(rules, "is_own_address", lambda _address: False)
    for module in (rules, outbound):
        monkeypatch.setattr(module, "is_private", lambda _address: False)
    return f"packages.example.com:{port}"


def download_once(entry: str) -> str:
    """Return a setup that needs the network only while its cache and its home are empty."""
    return f"test -e ~/.cache/package || test -e ~/package || {fetch(entry)} && touch ~/.cache/package ~/package"


async def test_issues_get_the_hosts_of_an_empty_cache(user: ScriptedUser, backlog: Backlog, registry: str) -> None:
    """Enter confirms them, although earlier runs have filled the cache. The list then binds an earlier worker too."""
    earlier = await user.start(setup=download_once(registry), check="true")
    choice = await user.start("", takes_issues=True, setup=download_once(registry), check="true")

    saved = load_sandbox_settings(backlog.shop)
    assert (saved.sandbox_network, saved.sandbox_hosts) == (SandboxNetwork.LISTED, (registry,))
    assert choice.project.sandbox_network is SandboxNetwork.LISTED
    async with Worktrees(earlier.checkout, earlier.project).scratch("main") as files:
        assert not (await files.run_shell(fetch(registry), files.environment, 600, lambda _: None)).has_failed
        assert (await files.run_shell(fetch(f"other.{registry}"), files.environment, 600, lambda _: None)).has_failed


async def test_unconfirmed_hosts_stop_a_run_with_issues(user: ScriptedUser, backlog: Backlog, registry: str) -> None:
    """Without a terminal, the error has the command, after which the run continues."""
    with pytest.raises(SettingsError, match="no issue was imported"):
        await user.start("n", takes_issues=True, check=fetch(registry))
    with pytest.raises(SettingsError, match=f"claudebench sandbox allow {registry}$"):
        await user.start(takes_issues=True, check=fetch(registry))
    assert load_sandbox_settings(backlog.shop).sandbox_network is None

    allow_hosts(backlog.shop, [registry])
    await user.start(takes_issues=True, check=fetch(registry))
    assert load_sandbox_settings(backlog.shop).sandbox_network is SandboxNetwork.LISTED


async def test_a_search_makes_the_only_trial(user: ScriptedUser, backlog: Backlog, registry: str) -> None:
    """The trial of the guessed commands also finds the hosts."""
    commit_files(backlog.shop, {"Makefile": f"test:\n\t{fetch(registry)}\n"})
    await user.start("y", "y", takes_issues=True)
    assert user.screen.count("The check passed") == 1
    assert load_sandbox_settings(backlog.shop).sandbox_hosts == (registry,)


async def test_issues_can_keep_the_public_network(user: ScriptedUser, backlog: Backlog, registry: str) -> None:
    """The user's setting is not replaced."""
    remember_sandbox_network(backlog.shop, SandboxNetwork.PUBLIC)
    choice = await user.start(takes_issues=True, check=fetch(registry))
    assert choice.project.sandbox_network is SandboxNetwork.PUBLIC


async def test_a_list_without_entries_is_filled(user: ScriptedUser, backlog: Backlog, registry: str) -> None:
    """A setup that has passed without the refused host runs again, too."""
    remember_sandbox_network(backlog.shop, SandboxNetwork.LISTED)
    setup = f"{fetch(registry)} && touch ~/package; true"
    # A lookup has no port, so the name is refused first, and the service's unusual port in the second run.
    choice = await user.start("y", "y", setup=setup, check="test -e ~/package")
    assert choice.trial
    assert not choice.trial.result.has_failed


async def test_a_new_list_gets_a_trial(user: ScriptedUser, backlog: Backlog, registry: str) -> None:
    """Commands that have passed with every public host, and have filled the cache, are tried again under the list."""
    earlier = await user.start(setup=download_once(registry), check="true")
    assert earlier.trial
    earlier.save(earlier.trial.result)
    remember_sandbox_network(backlog.shop, SandboxNetwork.LISTED)
    await user.start("y", "y")
    assert registry in load_sandbox_settings(backlog.shop).sandbox_hosts


async def test_a_refused_port_is_not_opened_by_enter(user: ScriptedUser, backlog: Backlog, port: int) -> None:
    """It can be the user's own server. The advice then names the port, and the first check does not ask again."""
    await user.work("", "n", check=fetch(f"localhost:{port}"))

    assert user.screen.count("test that copy instead of the change") == 1
    assert f"development server: claudebench sandbox allow localhost:{port}" in user.screen
    assert not load_sandbox_settings(backlog.shop).sandbox_hosts


async def test_the_first_check_is_repeated_with_a_refused_port(user: ScriptedUser, backlog: Backlog, port: int) -> None:
    """Commands that have passed before get no trial, and the task lands in the same run."""
    await user.work(check="test ! -e check || sh check")
    commit_files(backlog.shop, {"check": fetch(f"localhost:{port}")})
    await backlog.add("echo new > new")
    choice = await user.start()
    user.prepare("y")
    await user.run(choice)

    assert backlog.landed == ["t-1"]


async def test_a_pass_with_a_refusal_is_a_warning(user: ScriptedUser, port: int) -> None:
    """The check may have skipped the tests that need the service."""
    await user.start(check=f"{fetch(f'localhost:{port}')} || true")
    assert user.screen.count(f"refused localhost:{port}, so tests may have been skipped") == 1


async def test_the_port_of_a_variable_is_offered_once(
    user: ScriptedUser, backlog: Backlog, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a terminal, a line has the command. Both answers are remembered."""
    monkeypatch.setenv("API_URL", "http://localhost:3000")
    monkeypatch.setenv("DATABASE_URL", f"postgres://app:pw@127.0.0.1:{port}/test")
    await user.start(check="")
    assert f"To share it with all tasks, type: claudebench sandbox allow localhost:{port}" in user.screen

    await user.start("n", "y", check=fetch(f"localhost:{port}"))
    assert "The check passed" in user.screen
    await user.start(check="")
    assert "localhost" not in user.screen
    assert load_sandbox_settings(backlog.shop).sandbox_hosts == (f"localhost:{port}",)


@pytest.mark.usefixtures("port")
async def test_only_services_for_the_tests_are_offered() -> None:
    """Our server, the proxy, a registry, the model, remote hosts and the project's own address are left out."""
    environment = {
        "PGHOST": "localhost",
        "REDIS_HOST": "127.0.0.1",
        "REDIS_PORT": "6380",
        "CONSUL_HTTP_ADDR": "localhost:8500",
        "HOST": "localhost",
        "PORT": "3000",
        "CLAUDEBENCH_URL": "http://localhost:7001",
        "HTTPS_PROXY": "http://localhost:7002",
        "PIP_INDEX_URL": "http://localhost:7003/simple",
        "ANTHROPIC_BASE_URL": "http://localhost:7004",
        "STAGING_URL": "https://staging.example.com",
    }
    ports = find_variable_ports(environment, SandboxSettings(), ["localhost:7004"])
    assert ports == {"localhost:5432": "PGHOST", "localhost:6380": "REDIS_HOST", "localhost:8500": "CONSUL_HTTP_ADDR"}
