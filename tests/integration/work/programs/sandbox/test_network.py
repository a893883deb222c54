"""What a sandbox reaches on the network. Canaries on this machine count the connections that arrive.

No test can own a public address, so the worker's resolver is replaced, and a test can declare loopback to be public.
"""

from __future__ import annotations

import asyncio
import base64
import json
import socket
import sys
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.support.sample_tasks import make_task

from claudebench.base.machine.project import Project, SandboxNetwork, load_sandbox_settings
from claudebench.testing import eventually
from claudebench.work.programs.sandbox import server_route
from claudebench.work.programs.sandbox.allowed_hosts import allow_hosts
from claudebench.work.programs.sandbox.network import outbound, rules
from claudebench.work.programs.sandbox.network.destinations import (
    Destination,
    is_own_address,
    is_private,
    parse_address,
)
from claudebench.work.programs.sandbox.network.proxy import PROXY_VARIABLES
from claudebench.work.programs.sandbox.network.refusals import RefusalCause
from claudebench.work.programs.sandbox.network.streams import ByteStream, exchange
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.integration.work.backlog import Backlog

    from claudebench.client.records.change import CheckResult

pytestmark = pytest.mark.needs("bwrap")

PROBE = Path(__file__).with_name("network_probe.py").read_text()
PYTHON = f"{sys.executable} -S"
PUBLIC = "127.0.0.77"
NAMES = {
    "docs.example.com": PUBLIC,
    "cdn.example.com": PUBLIC,
    "inner.example.com": "127.0.0.1",
    "nas.example.com": "10.9.8.7",
}
LOGIN = "ada:proxy-canary"


class CanaryService:
    """A TCP service on all addresses of this machine. It replies `pong` once the client has ended its request."""

    def __init__(self) -> None:
        self.connections = 0
        self.listener = (
            socket.create_server(("", 0), family=socket.AF_INET6, dualstack_ipv6=True)
            if socket.has_dualstack_ipv6()
            else socket.create_server(("", 0))
        )
        self.port = self.listener.getsockname()[1]

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client."""
        self.connections += 1
        writer.write((await reader.read()).replace(b"ping", b"pong"))
        writer.close()


class PasswordProxy(CanaryService):
    """A proxy that requires a login, and leads every tunnel to the same port of this machine."""

    def __init__(self) -> None:
        super().__init__()
        self.tunnels: list[str] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client."""
        head = await reader.readuntil(b"\r\n\r\n")
        if base64.b64encode(LOGIN.encode()) in head:
            authority = head.split()[1].decode()
            self.tunnels.append(authority)
            far = ByteStream(*await asyncio.open_connection("127.0.0.1", int(authority.rpartition(":")[2])))
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await exchange(ByteStream(reader, writer), far)
            far.writer.close()
        else:
            writer.write(b"HTTP/1.1 407 Who are you\r\n\r\n")
        writer.close()


class NetworkLab:
    """A repository with the probe, and two services. `looked_up` has the names that the machine's resolver got."""

    def __init__(self, shop: Path) -> None:
        self.shop = shop
        self.service = CanaryService()
        self.proxy = PasswordProxy()
        self.looked_up: list[str] = []

    async def run(self, script: str, **settings: Any) -> CheckResult:
        """Run a script in a task's sandbox. Afterwards, `network` has what it has contacted."""
        worktrees = Worktrees(await open_checkout(self.shop), Project(target="main", sandbox=True, **settings))
        self.network = worktrees.network
        task = make_task(id="t-1", createdAt="2026-03-01T09:00:00Z")
        async with worktrees.check_out(task, git(self.shop, "rev-parse", "HEAD")) as worktree:
            return await worktree.files.run_shell(script, worktree.files.environment, 600, lambda _: None)

    async def probe(self, *targets: str, **settings: Any) -> list[str]:
        """Return the probe's result for each target."""
        result = await self.run(f"{PYTHON} probe.py {' '.join(targets)}", **settings)
        return list(json.loads(result.output).values())

    @property
    def causes(self) -> dict[str, RefusalCause]:
        """The cause of each refusal in the last run."""
        return {entry: refusal.cause for entry, refusal in self.network.refused.items()}


@pytest.fixture
async def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[NetworkLab]:
    """Yield a repository in a private home, with running services."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "lab/.config"))  # as for `run_command`
    for name in ("XDG_DATA_HOME", "NO_PROXY", "no_proxy", *PROXY_VARIABLES):
        monkeypatch.delenv(name, raising=False)
    lab = NetworkLab(scratch_repository(tmp_path / "lab", {"probe.py": PROBE}))

    def resolve(name: str) -> list[Any]:
        lab.looked_up.append(name)
        return [parse_address(NAMES[name])] if name in NAMES else []

    monkeypatch.setattr(outbound, "resolve_host", resolve)
    monkeypatch.setattr(outbound, "_is_loopback", lambda address: address.is_loopback and str(address) != PUBLIC)
    monkeypatch.setattr(server_route, "_route", None)
    monkeypatch.setattr(rules, "is_own_address", lambda address: str(address) != PUBLIC and is_own_address(address))
    for module in (rules, outbound):
        monkeypatch.setattr(module, "is_private", lambda address: str(address) != PUBLIC and is_private(address))
    async with AsyncExitStack() as servers:
        for service in (lab.service, lab.proxy):
            await servers.enter_async_context(await asyncio.start_server(service.serve, sock=service.listener))
        yield lab


def list_own_addresses() -> list[str]:
    """Return the addresses of this machine's interfaces, as they are written before a port."""
    addresses = [address for interface in psutil.net_if_addrs().values() for address in interface]
    version_4 = [address.address for address in addresses if address.family == socket.AF_INET]
    version_6 = [address.address for address in addresses if address.family == socket.AF_INET6]
    return [*version_4, *(f"[{address}]" for address in version_6 if "%" not in address)]


async def test_no_spelling_reaches_the_machine(lab: NetworkLab) -> None:
    """A service of the machine gets no connection through loopback, its other addresses, a name, IPv6 or UDP."""
    port = lab.service.port
    hosts = ["localhost", "127.1", "0.0.0.0", "[::ffff:127.0.0.1]", "inner.example.com", *list_own_addresses()]
    with socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        datagrams.bind(("", port))
        datagrams.setblocking(False)
        targets = [f"{host}:{port}" for host in dict.fromkeys(hosts)]
        targets += [f"udp:{target}" for target in targets if "[" not in target]
        assert set(await lab.probe(*targets)) == {"failed"}
        with pytest.raises(BlockingIOError):
            datagrams.recv(10)
    assert lab.service.connections == 0
    assert lab.causes[f"localhost:{port}"] is RefusalCause.MACHINE_PORT


async def test_public_hosts_are_open(lab: NetworkLab) -> None:
    """By default, a public host is open on any port, a private one is refused, and a missing one does not exist."""
    port = lab.service.port
    targets = (f"docs.example.com:{port}", "nas.example.com:443", "192.168.77.1:5432", "missing.example.com:443")
    assert await lab.probe(*targets) == ["pong", "failed", "failed", "no such host"]
    assert lab.network.reached == [f"docs.example.com:{port}"]
    assert lab.causes == {"nas.example.com": RefusalCause.PRIVATE, "192.168.77.1:5432": RefusalCause.PRIVATE}


async def test_strict_list(lab: NetworkLab) -> None:
    """Under the allowlist only an entry's port is open, and no other name is even looked up."""
    port = lab.service.port
    allow_hosts(lab.shop, [f"docs.example.com:{port}"])
    targets = (
        f"docs.example.com:{port}",
        f"docs.example.com:{lab.proxy.port}",
        "secret.example.com:443",
        "1.1.1.1:443",
    )
    results = await lab.probe(*targets, sandbox_network=SandboxNetwork.LISTED)
    assert results == ["pong", "failed", "no such host", "failed"]
    assert lab.looked_up == ["docs.example.com"]
    assert list(lab.causes) == [f"docs.example.com:{lab.proxy.port}", "secret.example.com", "1.1.1.1"]


async def test_no_name_opens_the_machine(lab: NetworkLab) -> None:
    """A listed name that gets this machine's address opens nothing, until the user names that port of the machine."""
    port = lab.service.port
    targets = (f"cdn.example.com:{port}", f"inner.example.com:{port}", "nas.example.com:443")
    allow_hosts(lab.shop, [f"*.example.com:{port}", "*.example.com", f"inner.example.com:{port}"])
    assert await lab.probe(*targets, sandbox_network=SandboxNetwork.LISTED) == ["pong", "failed", "failed"]
    assert lab.causes == {f"localhost:{port}": RefusalCause.MACHINE_PORT, "nas.example.com": RefusalCause.PRIVATE}
    allow_hosts(lab.shop, [f"localhost:{port}"])
    assert await lab.probe(targets[1], sandbox_network=SandboxNetwork.LISTED) == ["pong"]


async def test_any_name_server_is_the_gate(lab: NetworkLab) -> None:
    """A query for another name server gets the gate's answer, so the machine's own `resolv.conf` works too."""
    query = "import dns.query as q, dns.message as m; print(q.udp(m.make_query('docs.example.com', 'A'), '{}', 30))"
    for server in ("127.0.0.53", "10.9.8.7"):
        assert "IN A 198.18." in (await lab.run(f'{sys.executable} -c "{query.format(server)}"')).output


async def test_allowing_needs_no_restart(lab: NetworkLab) -> None:
    """A failed command names the refused port and the command that allows it, which a running sandbox obeys."""
    entry = f"localhost:{lab.service.port}"
    attempt = f"{PYTHON} probe.py {entry} | grep -q pong"
    assert f"claudebench sandbox allow {entry}]" in (await lab.run(attempt)).output

    running = asyncio.create_task(lab.run(f"until {attempt}; do touch tried; sleep 0.1; done"))
    await eventually(lab.shop.with_name("lab.worktrees").joinpath("t-1/tried").exists)
    allowed = await run_command(lab.shop, "sandbox", "allow", f"127.0.0.1:{lab.service.port}")
    assert entry in allowed.out
    assert not (await running).has_failed


async def test_own_server_is_no_refusal(lab: NetworkLab) -> None:
    """A program that waits for its own server, on a port that the machine uses too, causes no report."""
    port = lab.service.port
    attempt = f"{PYTHON} probe.py localhost:{port}"
    result = await lab.run(f"{attempt}; {PYTHON} -m http.server {port} & while {attempt} | grep -q failed; do :; done")
    assert not result.has_failed
    assert lab.causes == {}
    assert lab.service.connections == 0


async def test_store_cannot_be_named(lab: NetworkLab, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store's port is refused by the command, and stays closed under any name that was allowed earlier."""
    port = lab.service.port
    targets = (f"localhost:{port}", f"127.0.0.2:{port}", f"inner.example.com:{port}")
    allow_hosts(lab.shop, targets)
    variables = {"CLAUDEBENCH_REDIS_URL": f"redis://127.0.0.3:{port}"}
    refused = await run_command(lab.shop, "sandbox", "allow", "example.com", targets[0], environment=variables)
    assert "store" in refused.err
    assert load_sandbox_settings(lab.shop).sandbox_hosts == targets

    monkeypatch.setattr(
        server_route, "_route", rules.ServerRoute("127.0.0.1", 9, "", frozenset({Destination("localhost", port)}))
    )
    assert set(await lab.probe(*targets)) == {"failed"}
    assert set(lab.causes.values()) == {RefusalCause.CLOSED}
    assert lab.service.connections == 0


async def test_configured_registries_are_open(lab: NetworkLab, monkeypatch: pytest.MonkeyPatch) -> None:
    """A registry in the user's settings is open, also on loopback. One in the repository's is not."""
    port = lab.service.port
    write_files(Path.home(), {".npmrc": f"registry=http://127.0.0.1:{port}/\n# http://cdn.example.com:{port}\n"})
    commit_files(lab.shop, {".npmrc": f"registry=http://cdn.example.com:{port}/\n"})
    monkeypatch.setenv("PIP_INDEX_URL", f"http://ada:secret@inner.example.com:{port}/simple")
    targets = (f"localhost:{port}", f"inner.example.com:{port}", f"cdn.example.com:{port}")
    assert await lab.probe(*targets, sandbox_network=SandboxNetwork.LISTED) == ["pong", "pong", "no such host"]


async def test_proxy_with_password(lab: NetworkLab, monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate logs in at the proxy. A program that names the proxy gets neither its password nor further hosts."""
    url = f"http://{LOGIN}@127.0.0.1:{lab.proxy.port}"
    monkeypatch.setenv("HTTPS_PROXY", url)
    monkeypatch.setenv("PIP_PROXY", url)
    write_files(Path.home(), {".npmrc": f"https-proxy={url}\nproxy = {url.removeprefix('http://')}\n"})
    target = f"far.example.com:{lab.service.port}"
    allow_hosts(lab.shop, [target])
    via = f"via:{lab.proxy.port}"
    targets = (target, f"{via}:{target}", f"{via}:docs.example.com:443", f"{via}:localhost:{lab.service.port}")
    assert await lab.probe(*targets, sandbox_network=SandboxNetwork.LISTED) == ["pong", "pong", "403", "403"]
    allow_hosts(lab.shop, [f"127.0.0.2:{lab.proxy.port}"])
    assert await lab.probe(targets[-1], f"{via}:127.0.0.2:{lab.proxy.port}") == ["403", "403"]
    assert lab.proxy.tunnels == [target, target]
    assert "proxy-canary" not in (await lab.run("cat ~/.npmrc /proc/*/environ /proc/*/cmdline")).output


async def test_proxy_gets_the_judged_address(lab: NetworkLab, monkeypatch: pytest.MonkeyPatch) -> None:
    """For a port other than the web's, the proxy gets no name, which could lead it to a service of this machine."""
    monkeypatch.setenv("HTTPS_PROXY", f"http://{LOGIN}@127.0.0.1:{lab.proxy.port}")
    port = lab.service.port
    assert await lab.probe(f"docs.example.com:{port}", f"unknown.example.com:{port}") == ["pong", "failed"]
    assert lab.proxy.tunnels == [f"{PUBLIC}:{port}"]


async def test_wrong_proxy_password_is_reported(lab: NetworkLab, monkeypatch: pytest.MonkeyPatch) -> None:
    """A proxy's refusal is reported with its status."""
    monkeypatch.setenv("HTTPS_PROXY", f"http://ada:old@127.0.0.1:{lab.proxy.port}")
    assert await lab.probe("far.example.com:443") == ["failed"]
    assert "status 407" in str(lab.network.refused["far.example.com"])


async def test_large_transfer_arrives_whole(lab: NetworkLab) -> None:
    """Many connections at once each get all their bytes, in both directions."""
    script = f"""
import os, socket
from concurrent.futures import ThreadPoolExecutor
def echo(size):
    with socket.create_connection(("docs.example.com", {lab.service.port})) as connection:
        data = os.urandom(size).replace(b"p", b"q")
        connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        assert connection.makefile("rb").read() == data
list(ThreadPoolExecutor(40).map(echo, [20_000_000, *range(600)]))
"""
    result = await lab.run(f"{PYTHON} -c '{script}'")
    assert not result.has_failed, result.output


async def test_check_tests_its_own_server(backlog: Backlog, lab: NetworkLab) -> None:
    """While the user's server has the check's port, a change that breaks the page fails, and a harmless one lands."""
    port = lab.service.port
    fetch = f"{PYTHON} -c 'import urllib.request as u; print(u.urlopen(\"http://127.0.0.1:{port}\").read())'"
    check = f"{PYTHON} -m http.server {port} & until {fetch} > /tmp/page; do sleep 0.1; done; grep Welcome /tmp/page"
    commit_files(backlog.shop, {"index.html": "Welcome\n"})
    await backlog.add("touch harmless")
    await backlog.add("echo Error > index.html", maxAttempts=1)
    await backlog.work("--sandbox", check=check)
    assert backlog.landed == ["t-1"]
    assert lab.service.connections == 0
    assert backlog.texts("refused") == []


async def test_user_sees_a_refusal_once(backlog: Backlog, lab: NetworkLab) -> None:
    """The worker prints a refusal once, and each task keeps it. Our server needs a token from there."""
    entry = f"localhost:{lab.service.port}"
    commit_files(backlog.shop, {"probe.py": PROBE})
    without_token = f"CLAUDEBENCH_TOKEN= {sys.executable} -m claudebench task list 2>&1"
    script = f"{PYTHON} probe.py {entry}; {without_token} | grep token > $CLAUDEBENCH_TASK"
    for _ in range(2):
        await backlog.add(script, maxAttempts=1)
    assert await backlog.work("--sandbox") == 0
    (event,) = [event for event in backlog.events if event["event"] == "refused"]
    assert (event["subject"], event["entry"]) == ("t-1", entry)
    (comment,) = (await backlog.get("t-2"))["comments"]
    assert comment["text"].endswith(f"claudebench sandbox allow {entry}")
