"""Runs the configuration and commands of "Run in a service mesh" in `docs/how-to/fleet.md`, on free ports."""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import sys
from asyncio.subprocess import PIPE, STDOUT
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench import AsyncClient
from claudebench.testing import Server, eventually
from claudebench.testing.server import isolated_environment
from claudebench.testing.store import LocalProcess, Store, free_port

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "how-to" / "fleet.md").read_text()
SECTION = PAGE.partition("## Run in a service mesh")[2].partition("\n## ")[0]
PORT = re.compile(r"\b(?:74\d\d|8125)\b")
PRODUCER_UPSTREAM = 7441
WORKER_UPSTREAM = 7442
COLLECTOR_PORT = 8125
SIDECAR_PORTS = {"server-one": 7451, "server-two": 7452, "producer": 7453, "worker": 7454}
CONSUL = shutil.which("consul") or str(ROOT / ".venv/consul/bin/consul")
PROGRAMS = {"consul": [CONSUL], "claudebench": [sys.executable, "-m", "claudebench"], "curl": ["curl"]}


class ConsulProcess(LocalProcess):
    """Consul's agent, or a sidecar."""

    def __init__(self, folder: Path, environment: dict[str, str], words: list[str], port: int) -> None:
        super().__init__(folder, environment)
        self.port = port
        self._words = words

    def _prepare(self) -> list[str | Path]:
        return [*self._words]


class StatsdCollector(asyncio.DatagramProtocol):
    """Keeps the metrics that the sidecars send."""

    text = ""

    def datagram_received(self, data: bytes, _: object) -> None:
        """Append the datagram's lines."""
        self.text += data.decode() + "\n"


class ConsulMesh:
    """The processes of the page. `ports` maps each printed port to the one in use."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = {int(port): free_port() for port in set(PORT.findall(SECTION))}
        self.servers: list[Server] = []
        self.consul: dict[str, ConsulProcess] = {}
        self.metrics = StatsdCollector()
        self._text = PORT.sub(lambda match: str(self.ports[int(match[0])]), SECTION)
        self._settings = dict(re.findall(r"(CLAUDEBENCH_\w+)=(\S+)", SECTION))
        self.token = self._settings["CLAUDEBENCH_TOKEN"]
        self._api_port = free_port()
        self._environment = isolated_environment(folder) | {
            "HOME": str(folder),
            "CLAUDEBENCH_TOKEN": self.token,
            "CONSUL_HTTP_ADDR": f"127.0.0.1:{self._api_port}",
            "no_proxy": "*",
        }

    def url(self, upstream: int) -> str:
        """Return the URL of a printed port."""
        return f"http://127.0.0.1:{self.ports[upstream]}"

    def operator(self, workspace: str, upstream: int = PRODUCER_UPSTREAM) -> AsyncClient:
        """Return a client that sends the operator token through the mesh."""
        return AsyncClient(self.url(upstream), workspace=workspace, token=self.servers[0].operator_token)

    def commands(self, prefix: str) -> list[list[str]]:
        """Return the printed commands that start with a prefix."""
        lines = [shlex.split(line) for line in self._text.splitlines() if line.startswith(prefix)]
        assert lines, prefix
        return [[*PROGRAMS[program], *arguments] for program, *arguments in lines]

    @asynccontextmanager
    async def program(self, *words: str | Path) -> AsyncIterator[asyncio.subprocess.Process]:
        """Run a program for the duration of a block."""
        process = await asyncio.create_subprocess_exec(
            *words, stdin=PIPE, stdout=PIPE, stderr=STDOUT, cwd=self.folder, env=self._environment
        )
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def run(self, *words: str | Path, given: str = "") -> tuple[int, str]:
        """Return a program's exit code and output."""
        async with self.program(*words) as process:
            output, _ = await process.communicate(given.encode())
            return await process.wait(), output.decode()

    async def start(self, stack: AsyncExitStack) -> None:
        """Follow steps 1 to 5. The stack ends the processes."""
        assert shutil.which(CONSUL), "Consul is missing; type: scripts/test -m fleet"
        address = ("127.0.0.1", self.ports[COLLECTOR_PORT])
        collector, _ = await asyncio.get_running_loop().create_datagram_endpoint(lambda: self.metrics, address)
        stack.callback(collector.close)
        await self._start_agent(stack)
        for words in self.commands("consul intention"):
            assert await self._succeeds(*words), words
        await self._start_servers(stack)
        for words in self.commands("consul connect proxy"):
            name = words[-1]
            sidecar = ConsulProcess(self.folder / name, self._environment, words, self.ports[SIDECAR_PORTS[name]])
            self.consul[name] = await stack.enter_async_context(sidecar)
        await self.wait_until_connected()

    async def wait_until_connected(self) -> None:
        """Wait until both upstreams work. Consul routes to a sidecar only after its health check has passed."""
        for upstream in (PRODUCER_UPSTREAM, WORKER_UPSTREAM):
            await eventually(partial(self._succeeds, "curl", "--fail", f"{self.url(upstream)}/health?live"), 60)

    async def _succeeds(self, *words: str) -> bool:
        code, _ = await self.run(*words)
        return code == 0

    async def _start_agent(self, stack: AsyncExitStack) -> None:
        (configuration,) = re.findall(r"```hcl\n(.*?)```", self._text, re.DOTALL)
        ((*words, file),) = self.commands("consul agent")
        (self.folder / file).write_text(configuration)
        words += [str(self.folder / file), f"-http-port={self._api_port}", "-hcl=disable_update_check=true"]
        words += [f"-{name}-port={free_port()}" for name in ("dns", "grpc", "server", "serf-lan", "serf-wan")]
        agent = ConsulProcess(self.folder / "agent", self._environment, words, self._api_port)
        self.consul["agent"] = await stack.enter_async_context(agent)
        await eventually(partial(self._succeeds, CONSUL, "connect", "ca", "get-config"), 60)

    async def _start_servers(self, stack: AsyncExitStack) -> None:
        store = await stack.enter_async_context(Store(self.folder / "store"))
        settings = self._settings | {"CLAUDEBENCH_REDIS_URL": store.url()}
        for name, options in re.findall(r"claudebench up --data-dir (\w+) (.*)", self._text):
            server = Server(self.folder / name, *options.split(), env=settings)
            if self.servers:
                server.data_dir.mkdir(mode=0o700)
                for file in ("token", "hook-token"):
                    shutil.copy(self.servers[0].data_dir / file, server.data_dir)
            await server.start()
            stack.push_async_callback(server.stop)
            self.servers.append(server)
