"""Two servers behind nginx with TLS, set up as `docs/how-to/fleet.md` says, with the configuration that we ship."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import ssl
import subprocess
import sys
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from http.client import HTTPSConnection
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from websockets.asyncio.client import connect

from claudebench import AsyncClient
from claudebench.agents.programs import hook_command, mcp_stdio
from claudebench.testing import Server, eventually, serve
from claudebench.testing.client import RawResponse
from claudebench.testing.server import isolated_environment
from claudebench.testing.store import LocalProcess, Store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

pytestmark = [pytest.mark.fleet, pytest.mark.asyncio(loop_scope="session")]

ROOT = Path(__file__).parents[2]
CONFIGURATION = (ROOT / "monitoring" / "claudebench.nginx.conf").read_text()
PAGE = (ROOT / "docs" / "how-to" / "fleet.md").read_text()
TOKEN = "a-long-secret-for-all"
NGINX = """\
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    log_format servers "$upstream_addr $request_method $uri";
    access_log access.log servers;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path a; uwsgi_temp_path b; scgi_temp_path c;
    include claudebench.conf;
}
"""
ASKED = {"tool_name": "Bash", "tool_input": {"command": "npm publish"}, "cwd": "/srv/shop"}
PAGE_HEADERS = {"Accept": "text/html"}


class Nginx(LocalProcess):
    """nginx as the user of the servers, whom they trust without a token."""

    def __init__(self, folder: Path, servers: Sequence[Server], text: str = CONFIGURATION) -> None:
        super().__init__(folder)
        self.url = f"https://localhost:{self.port}"
        self.log = folder / "access.log"
        self._text = (
            text.replace("listen 443", f"listen 127.0.0.1:{self.port}")
            .replace("one.example:7420", f"127.0.0.1:{servers[0].port}")
            .replace("two.example:7420", f"127.0.0.1:{servers[1].port}")
            .replace("/etc/ssl/certs/bench.example.pem", str(folder.parent / "certificate.pem"))
            .replace("/etc/ssl/private/bench.example.key", str(folder.parent / "certificate.key"))
            .replace("bench.example", "localhost")
        )

    def _prepare(self) -> list[str | Path]:
        (self._folder / "nginx.conf").write_text(NGINX)
        (self._folder / "claudebench.conf").write_text(self._text)
        return [shutil.which("nginx") or "/usr/sbin/nginx", "-p", self._folder, "-c", "nginx.conf", "-e", "stderr"]


@dataclass
class BalancedFleet:
    """The servers, and clients that reach them through nginx in one workspace."""

    folder: Path
    servers: list[Server]
    nginx: Nginx
    workspace: str = ""

    @property
    def url(self) -> str:
        """The URL of the workspace."""
        return f"{self.nginx.url}/w/{self.workspace}"

    def operator(self) -> AsyncClient:
        """Return a client with the operator token of the first server."""
        return AsyncClient(self.nginx.url, workspace=self.workspace, token=self.servers[0].operator_token)

    async def request(self, path: str, body: object = None, headers: dict[str, str] | None = None) -> RawResponse:
        """Send a POST, or a GET without a body. Nothing is repeated."""

        def send() -> RawResponse:
            with closing(HTTPSConnection("localhost", self.nginx.port, timeout=120)) as connection:
                method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
                connection.request(method, path, text, {"Content-Type": "application/json", **(headers or {})})
                reply = connection.getresponse()
                return RawResponse(reply.status, {k.lower(): v for k, v in reply.getheaders()}, reply.read())

        return await asyncio.to_thread(send)

    async def hook(self, name: str, fields: dict[str, Any], wait_s: int = 0) -> RawResponse:
        """Send an event as an http hook of Claude Code does."""
        headers = _bearer(TOKEN)
        headers |= {"claudebench-wait": str(wait_s), "claudebench-entrypoint": "cli"}
        event = {"hook_event_name": name, "session_id": self.workspace, **fields}
        return await self.request(f"/w/{self.workspace}/hooks/claude-code", event, headers)

    async def login_path(self) -> str:
        """Return the path of a link that signs a browser in as the operator."""
        reply = await self.request("/session", {}, _bearer(self.servers[0].operator_token))
        return f"/login?code={reply.json['loginCode']}"

    @asynccontextmanager
    async def program(self, *words: str | Path, given: object = "") -> AsyncIterator[asyncio.subprocess.Process]:
        """Run Python with these arguments. Its input stays open only for the MCP program."""
        variables = {"CLAUDEBENCH_URL": self.nginx.url, "CLAUDEBENCH_WORKSPACE": self.workspace}
        environment = isolated_environment(self.folder) | variables | {"CLAUDEBENCH_TOKEN": TOKEN}
        process = await asyncio.create_subprocess_exec(
            sys.executable, *words, stdin=PIPE, stdout=PIPE, stderr=PIPE, cwd=self.folder, env=environment
        )
        assert process.stdin
        process.stdin.write(f"{json.dumps(given)}\n".encode())
        if mcp_stdio.__file__ not in words:
            process.stdin.close()
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.communicate()

    async def ask_as_gemini(self) -> bytes:
        """Return the output of the hook program for a call that needs an approval."""
        event = {"hook_event_name": "BeforeTool", "tool_name": "run_shell_command", "session_id": f"g{self.workspace}"}
        words = (hook_command.__file__, *self.agent_options("gemini"), "--wait", "300")
        async with self.program(*words, given=ASKED | event) as program:
            return b"".join(await program.communicate())

    def agent_options(self, agent: str) -> list[str | Path]:
        """Return the options that `init` gives to the programs of an agent."""
        token_file = self.folder / "fleet.token"
        return ["--agent", agent, "--url", self.url, "--token-file", token_file, "--data-dir", self.folder / "none"]


def _bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[BalancedFleet]:
    """The fleet of the page. All clients trust its certificate."""
    folder = tmp_path_factory.mktemp("lb")
    (folder / "fleet.token").write_text(TOKEN)  # from another machine, the hook token reaches only one workspace
    certify = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    files = "-addext subjectAltName=DNS:localhost -keyout certificate.key -out certificate.pem"
    await asyncio.to_thread(subprocess.run, f"{certify} {files}".split(), cwd=folder, check=True, capture_output=True)
    settings = dict(re.findall(r"export (CLAUDEBENCH_(?:ALLOWED_HOSTS|TRUSTED_PROXIES))=(\S+)", PAGE))
    assert settings == {"CLAUDEBENCH_ALLOWED_HOSTS": "bench.example", "CLAUDEBENCH_TRUSTED_PROXIES": "10.0.0.5"}
    env = settings | {"CLAUDEBENCH_TRUSTED_PROXIES": "127.0.0.1", "CLAUDEBENCH_TOKEN": TOKEN}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", str(folder / "certificate.pem"))
        async with Store(folder / "store") as store, serve(folder / "1", "--redis-url", store.url(), env=env) as one:
            shutil.copytree(one.data_dir, folder / "2", ignore=lambda _, names: set(names) - {"token", "hook-token"})
            async with serve(folder / "2", *one.options, env=env) as two, Nginx(folder / "nginx", [one, two]) as nginx:
                yield BalancedFleet(folder, [one, two], nginx)


@pytest.fixture
def fleet(running: BalancedFleet) -> BalancedFleet:
    """The fleet, with a workspace of its own."""
    return BalancedFleet(running.folder, running.servers, running.nginx, uuid4().hex)


async def _questions(client: AsyncClient) -> list[str]:
    return [each["id"] for each in (await client.call("approval.list"))["questions"]]


async def _reasons(client: AsyncClient) -> list[str]:
    events = (await client.call("event.list", types=["approval.closed"]))["events"]
    return [each["payload"]["reason"] for each in events]


async def _ask_until_answered(fleet: BalancedFleet) -> bytes:
    while b"repeat exactly this call" in (reply := await fleet.ask_as_gemini()).lower():
        pass
    return reply


async def test_a_browser_signs_in_once_and_changes_tasks_on_both_servers(fleet: BalancedFleet) -> None:
    """The link of `claudebench open` works once in the fleet. Its session needs its key and its own origin."""
    options = ("--print", "--token-file", fleet.servers[0].data_dir / "token")
    async with fleet.program("-m", "claudebench", "open", *options) as opening:
        path = (await opening.communicate())[0].decode().strip().removeprefix(fleet.nginx.url)
    replies = await asyncio.gather(*(fleet.request(path, headers=PAGE_HEADERS) for _ in range(4)))
    (page,) = [each for each in replies if each.status == 200]
    assert "Secure" in page.headers["set-cookie"]
    cookie = {"Cookie": page.headers["set-cookie"].partition(";")[0]}
    (key,) = re.findall(r'"([0-9a-f]{64})"', page.body.decode())
    own = cookie | {"Origin": fleet.nginx.url, "Claudebench-Session-Key": key}
    resume = {"jsonrpc": "2.0", "id": 1, "method": "agent.resume", "params": {}}

    async def on_both(path: str, body: object, headers: dict[str, str]) -> list[bool]:
        replies = [await fleet.request(path, body, headers) for _ in range(2)]
        return [each.status == 200 and (body is None or "result" in each.json) for each in replies]

    assert await on_both("/", None, cookie | PAGE_HEADERS) == [True, True]
    assert await on_both("/rpc", resume, own) == [True, True]
    assert await on_both("/rpc", resume, own | {"Claudebench-Session-Key": ""}) == [False, False]
    assert await on_both("/rpc", resume, own | {"Origin": "https://evil.example"}) == [False, False]


async def test_a_client_of_the_proxy_is_no_local_user_and_cannot_choose_its_address(fleet: BalancedFleet) -> None:
    """The servers do not name their data directory to it, and record the address that nginx has seen."""
    assert "claudebench-data-dir" not in (await fleet.request("/health?live")).headers
    assert (await fleet.request("/metrics", headers={"X-Forwarded-For": "203.0.113.9"})).status == 401

    fleet.workspace = "default"
    async with fleet.operator() as client:

        async def denials() -> list[Any]:
            events = (await client.call("event.list", types=["security.access_denied"]))["events"]
            return [each for each in events if "/metrics" in str(each)]

        (denial,) = await eventually(denials)
    assert ("127.0.0.1" in str(denial), "203.0.113.9" in str(denial)) == (True, False)


async def test_websockets_mcp_and_large_bodies_pass(fleet: BalancedFleet) -> None:
    """Each transport works, and it is the server that refuses a large hook event, with a denial."""
    call = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "a task"}}
    url = f"{fleet.url.replace('https', 'wss')}/ws"
    tls = ssl.create_default_context()
    async with connect(url, ssl=tls, additional_headers=_bearer(TOKEN), proxy=None) as socket:
        await socket.recv()  # the welcome
        await socket.send(json.dumps(call))
        assert json.loads(await socket.recv())["result"]["id"] == "t-1"

    tools = {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}
    async with fleet.program(mcp_stdio.__file__, *fleet.agent_options("codex"), given=tools) as mcp:
        assert mcp.stdout
        assert json.loads(await mcp.stdout.readline())["result"]["tools"]

    large = await fleet.hook("PreToolUse", {"tool_name": "Write", "tool_input": {"content": "x" * 2**21}})
    assert (large.status, b"the body exceeds" in large.body) == (200, True)


async def test_a_post_is_not_sent_to_a_second_server(fleet: BalancedFleet) -> None:
    """If a server dies during a call, the client gets an error. The hook program then asks its agent to repeat it."""
    async with fleet.operator() as client, asyncio.TaskGroup() as group:
        held = group.create_task(fleet.ask_as_gemini())
        asked = await eventually(lambda: _questions(client))
        for server in fleet.servers:
            await server.kill()
            await server.start()

        assert b"Repeat exactly this call" in await held
        assert await _questions(client) == asked
    (line,) = [each for each in fleet.nginx.log.read_text().splitlines() if f"{fleet.workspace}/hooks" in each]
    assert line.count("127.0.0.1") == 1


async def test_a_proxy_that_ends_a_held_call_causes_no_false_statement(fleet: BalancedFleet) -> None:
    """The question of Codex stays, and its answer covers the repeated call. That beside a dialog names the cause."""
    impatient = CONFIGURATION.replace("proxy_read_timeout 65m", "proxy_read_timeout 3s")
    event = {**ASKED, "hook_event_name": "PreToolUse", "session_id": uuid4().hex, "wait_s": "300"}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call"}

    async def ask_as_codex() -> bytes:
        given = call | {"params": {"name": mcp_stdio.HOOK_TOOL, "arguments": event}}
        async with fleet.program(mcp_stdio.__file__, *fleet.agent_options("codex"), given=given) as mcp:
            assert mcp.stdout
            return await mcp.stdout.readline()

    async with fleet.operator() as client, Nginx(fleet.folder / "impatient", fleet.servers, impatient) as nginx:
        patient = fleet.nginx
        fleet.nginx = nginx
        assert b"A proxy ended this call" in await ask_as_codex()
        (question,) = await eventually(lambda: _questions(client))
        assert (await fleet.hook("PermissionRequest", ASKED, wait_s=3600)).status == 504
        assert await eventually(lambda: _reasons(client)) == [
            "the connection to the agent has ended, so only its own dialog can answer"
        ]
        assert await _questions(client) == [question]

        await client.call("approval.answer", id=question, decision="deny", reason="not today")
        fleet.nginx = patient
        assert b"not today" in await ask_as_codex()


async def test_work_goes_on_while_both_servers_restart_in_turn(fleet: BalancedFleet) -> None:
    """Each task is done once, hooks and logins work, a question stays, and `event tail` prints each event once."""
    done: list[str] = []
    rounds = dict.fromkeys(("work", "hook", "log_in"), 0)
    failed = dict.fromkeys(rounds, 0)
    numbers = count()
    stop = asyncio.Event()

    async def work() -> bool:
        await client.call("task.create", text=f"task {next(numbers)}")
        task = (await client.call("task.claim", instanceId="worker"))["task"]
        await client.call("task.complete", id=task["id"], epoch=task["epoch"], instanceId="worker")
        done.append(task["id"])
        return True

    async def hook() -> bool:
        read = {"tool_name": "Read", "tool_input": {"file_path": f"/srv/shop/{next(numbers)}"}, "cwd": "/srv/shop"}
        reply = await fleet.hook("PreToolUse", read)
        assert b"deny" not in reply.body
        return reply.status == 200

    async def log_in() -> bool:
        with suppress(ValueError):
            return (await fleet.request(await fleet.login_path())).status == 200
        return False

    async def repeat(step: Callable[[], Awaitable[bool]]) -> None:
        while not stop.is_set():
            (rounds if await step() else failed)[step.__name__] += 1
            await asyncio.sleep(0.05)  # stays below the rate limits

    async def progress() -> None:
        before = dict(rounds)
        await eventually(lambda: all(rounds[name] > before[name] + 2 for name in rounds))

    tail_words = ("-m", "claudebench", "event", "tail", "--after", "0-0", "--types", "task.completed", "--json")
    async with fleet.operator() as client, fleet.program(*tail_words) as tail, asyncio.TaskGroup() as group:
        assert tail.stdout
        await client.call("system.register", instanceId="worker", roles=[], deadAfterMs=600_000)
        loops = [group.create_task(repeat(step)) for step in (work, hook, log_in)]
        held = group.create_task(_ask_until_answered(fleet))
        lines = [await tail.stdout.readline()]
        (question,) = await eventually(lambda: _questions(client))
        for server in fleet.servers:
            await server.stop()
            await progress()
            await server.start()
        await progress()
        stop.set()
        await asyncio.wait(loops)

        assert (await _questions(client), await _reasons(client)) == ([question], [])
        await client.call("approval.answer", id=question, decision="deny", reason="not today")
        assert b"not today" in await held
        await work()  # after a repeated event, the last line would be another one
        lines += [await tail.stdout.readline() for _ in done[1:]]

    assert [json.loads(line)["subject"] for line in lines] == done == [f"t-{n + 1}" for n in range(len(done))]
    assert max(failed.values()) <= len(fleet.servers)  # a request can arrive while a server closes its port
