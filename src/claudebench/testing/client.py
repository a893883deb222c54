"""A small asyncio client that gives tests access to raw HTTP responses."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self
from urllib.parse import urlsplit

from httptools import HttpParserUpgrade
from msgspec import to_builtins

from claudebench.client.connection import CHUNK_BYTES, ResponseReader
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.errors import from_wire

if TYPE_CHECKING:
    from claudebench.client.generated.async_commands import AsyncCommands

CALL_WITHIN_S = 30.0


@dataclass(frozen=True, slots=True)
class RawResponse:
    """An HTTP response with lower-case header names."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        """The body, decoded from JSON."""
        return json.loads(self.body)


class RawClient:
    """A client that sends one request at a time over one keep-alive connection.

    It connects on the first request, and reconnects after an error. `position` is the log position of the last change.
    """

    def __init__(self, url: str, *, token: str = "", workspace: str = "", timeout_s: float = CALL_WITHIN_S) -> None:
        """Create a client. A request that takes longer than `timeout_s` seconds raises `TimeoutError`."""
        parts = urlsplit(url)
        self.host = parts.hostname or "127.0.0.1"
        self.port = parts.port or 80
        self.token = token
        self.path = f"/w/{workspace}/rpc" if workspace else "/rpc"
        self.timeout_s = timeout_s
        self.position = ""
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    @property
    def commands(self) -> AsyncCommands:
        """The typed methods of `AsyncClient`, such as `commands.task.get("t-7")`, run by `call`."""
        return ForwardedCommands(self.call)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.abort()

    def abort(self) -> None:
        """Close the connection immediately. A request in progress fails."""
        if self._streams:
            self._streams[1].transport.abort()
        self._streams = None

    async def call(self, method: str, metadata: dict[str, Any] | None = None, /, **params: Any) -> Any:
        """Run a command with the parameters `params`, and return its result.

        `metadata` is the metadata of the request, such as `{"idempotencyKey": "first"}`.

        Raises:
            ClaudeBenchError: the error that the server returned, as the class of its code.
            OSError: the server cannot be reached, or closed the connection.
        """
        request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params, "metadata": metadata or {}}
        reply = (await self.post(self.path, json.dumps(request, default=to_builtins).encode())).json
        if "result" in reply:
            self.position = reply.get("metadata", {}).get("position", "") or self.position  # a query has none
            return reply["result"]
        raise from_wire(reply.get("error", reply))

    async def rpc(self, body: bytes | object) -> Any:
        """Post a body to the RPC endpoint and return the decoded response. Bytes are sent unchanged."""
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        return (await self.post(self.path, data)).json

    async def post(self, path: str, body: bytes, headers: dict[str, str] | None = None) -> RawResponse:
        """Post a body as JSON. `headers` override the defaults."""
        defaults = {"Content-Type": "application/json", "Content-Length": str(len(body))} | (headers or {})
        return await self.request("POST", path, body, defaults)

    async def get(self, path: str, headers: dict[str, str] | None = None) -> RawResponse:
        """Send a GET request."""
        return await self.request("GET", path, body=b"", headers=headers or {})

    async def is_healthy(self) -> bool:
        """Return whether `GET /health` answers with 200."""
        return (await self.get("/health")).status == 200  # noqa: PLR2004 - OK

    async def request(self, method: str, path: str, body: bytes, headers: dict[str, str]) -> RawResponse:
        """Send one request, which a test can make malformed. Only `Host` and the token are added to `headers`."""
        all_headers = {"Host": f"{self.host}:{self.port}"} | headers
        if self.token:
            all_headers.setdefault("Authorization", f"Bearer {self.token}")
        head = "".join(f"{name}: {value}\r\n" for name, value in all_headers.items())
        try:
            async with asyncio.timeout(self.timeout_s):
                reader, writer = await self._open()
                writer.write(f"{method} {path} HTTP/1.1\r\n{head}\r\n".encode("latin-1") + body)
                return await self._read_response(reader)
        except BaseException:
            self.abort()
            raise

    async def _open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if self._streams is None or self._streams[0].at_eof():  # the server closes an idle connection
            self.abort()
            self._streams = await asyncio.open_connection(self.host, self.port)
        return self._streams

    async def _read_response(self, reader: asyncio.StreamReader) -> RawResponse:
        parser = ResponseReader()
        while not (response := parser.response):
            with suppress(HttpParserUpgrade):  # follows a complete response with the status 101
                parser.feed(await reader.read(CHUNK_BYTES))
        if not response.keeps_alive:
            self.abort()
        headers = {name.decode(): value.decode("latin-1") for name, value in response.headers.items()}
        return RawResponse(response.status, headers, response.body)
