"""A client for the JSON gateway of etcd 3.4 and newer: https://etcd.io/docs/v3.5/dev-guide/api_grpc_gateway/.

It uses one node until that fails. A read then goes to the next node. A write that may have arrived is never sent again.
In the gateway, keys and values are base64, 64-bit numbers are strings, and fields that are false or 0 are left out.
"""

from __future__ import annotations

import asyncio
import re
from base64 import b64decode
from http import HTTPStatus
from time import monotonic
from typing import Any, NamedTuple

import msgspec

from claudebench.client.connection import CHUNK_BYTES, ResponseReader, encode_request
from claudebench.core.store.address import TLS_OPTIONS, StoreAddress
from claudebench.errors import SettingsError, Unavailable

TIMEOUT_S = 2.0
PAUSE_S = 0.2  # after all nodes have failed, so that the calls in line do not each wait for all of them
IDLE_SOCKETS_MAX = 16
URL_FORM = (
    "--consensus must be `store`, or look like etcd://HOST:PORT,HOST:PORT with an optional /NAME. For TLS, write "
    f"etcds://, which takes the options {', '.join(TLS_OPTIONS)}; their files must be readable"
)
_URL = re.compile(r"\Aetcd(s?)://([^/?@,]+:\d+(?:,[^/?@,]+:\d+)*)/?((?<=/)[\w-]+)?(\?.*)?\Z")


class EtcdValue(NamedTuple):
    """A key in etcd, with its value as decoded JSON and the revision of its last write."""

    key: str
    value: Any
    revision: int


class Etcd:
    """A client for one etcd cluster.

    All keys are below `prefix`. `problem` is the reason why etcd did not serve the last call, or ''.
    """

    def __init__(self, url: str) -> None:
        """Parse the URL without connecting. Raises `SettingsError` if it is invalid."""
        try:
            tls, hosts, name, options = _URL.findall(url)[0]
            address = StoreAddress.from_url(f"redis{tls}+cluster://{hosts}{options}")  # the same list and options
            self._nodes = address.seeds
            self._tls = address.tls_context
        except (IndexError, SettingsError):
            raise SettingsError(URL_FORM) from None
        self.prefix = f"claudebench/{name or 'default'}/"
        self.problem = ""
        self._node = 0  # the index of the node in use
        self._paused_until_s = 0.0
        self._space_problem = ""  # set while etcd is full; only a successful write clears it
        self._idle_sockets: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    def key(self, key: str) -> dict[str, Any]:
        """Return the field of a request that names a key."""
        return {"key": (self.prefix + key).encode()}

    def keys(self, start: str, after: str = "") -> dict[str, Any]:
        """Return the fields of a request for the keys that begin with `start`, and are above `start + after`."""
        return {**self.key(f"{start}{after}\0"), "range_end": (self.prefix + start).encode() + b"\xff"}

    def put(self, key: str, value: object, lease: str = "0") -> dict[str, Any]:
        """Return the operation of a transaction that writes a value as JSON, or deletes the key for None."""
        if value is None:
            return {"request_delete_range": self.key(key)}
        return {"request_put": {**self.key(key), "value": msgspec.json.encode(value), "lease": lease}}

    async def read(self, *ranges: dict[str, Any]) -> list[dict[str, Any]]:
        """Read ranges at one revision, linearizably. Raises `Unavailable`."""
        reply = await self.call("kv/txn", {"success": [{"request_range": key_range} for key_range in ranges]})
        return [response["response_range"] for response in reply["responses"]]

    def values(self, range_reply: dict[str, Any]) -> list[EtcdValue]:
        """Return the decoded values in one of the replies of `read`."""
        return [
            EtcdValue(
                b64decode(entry["key"]).decode().removeprefix(self.prefix),
                msgspec.json.decode(b64decode(entry["value"])) if "value" in entry else None,
                int(entry["mod_revision"]),
            )
            for entry in range_reply.get("kvs", ())
        ]

    async def commit(self, revisions: dict[str, int], *operations: dict[str, Any]) -> bool:
        """Apply operations if the keys still have these revisions, 0 for a missing key. Raises `Unavailable`."""
        compare = [{**self.key(key), "target": "MOD", "mod_revision": revision} for key, revision in revisions.items()]
        reply = await self.call("kv/txn", {"compare": compare, "success": operations}, is_write=True)
        return "succeeded" in reply  # the field is left out if it is false

    async def reserve(self, store_id: str) -> str:
        """Reserve the prefix for a store, and return a name for this etcd. Raises `SettingsError` if it is taken."""
        while True:
            reply = await self.call("kv/range", self.key("store"))
            if "kvs" in reply:  # the key exists
                break
            await self.commit({"store": 0}, self.put("store", store_id))
        if self.values(reply)[0].value != store_id:
            raise SettingsError(
                "this etcd is used with another store; add another /NAME to --consensus. If this store replaces that "
                f"one, run `etcdctl del {self.prefix}store`"
            )
        return f"etcd (cluster {int(reply['header']['cluster_id']):x}, keys {self.prefix})"

    async def call(self, path: str, request: dict[str, Any], *, is_write: bool = False) -> dict[str, Any]:
        """Send a request, trying each node in turn. A write that may have arrived is not sent again.

        Raises:
            Unavailable: no node served the request. The outcome is `unknown` if a write may have been applied.
        """
        body = msgspec.json.encode(request)
        if monotonic() < self._paused_until_s:
            raise Unavailable(self.problem, retryAfterMs=500, reason="etcd")
        may_be_applied = False
        for _ in self._nodes:
            node = self._node
            status = 0
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    socket = await self._connect()
                    may_be_applied = is_write
                    status, reply = await self._exchange(node, socket, path, body)
                if status == HTTPStatus.OK:
                    if is_write:
                        self._space_problem = ""
                    self.problem = self._space_problem
                    return reply
                error = str(reply.get("message"))
            except (OSError, msgspec.DecodeError) as failure:
                error = str(failure) or f"no reply within {TIMEOUT_S:g} s"
            if "space exceeded" in error:
                self._space_problem = "etcd is full; compact and defragment it, then disarm its alarm"
                self.problem = self._space_problem
            if status in {HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.TOO_MANY_REQUESTS}:
                raise Unavailable(f"etcd refused the request: {error}", retryAfterMs=1000, reason="etcd")
            self._fail_over(node, error)
            if may_be_applied:
                raise Unavailable(self.problem, outcome="unknown", retryAfterMs=500, reason="etcd")
        # Every node failed. Let further calls fail at once for a while, instead of waiting for timeouts.
        if monotonic() >= self._paused_until_s:
            self._paused_until_s = monotonic() + PAUSE_S
        raise Unavailable(self.problem, retryAfterMs=500, reason="etcd")

    def _fail_over(self, node: int, error: str) -> None:
        """Record a node's error and switch to the next node, unless a concurrent call has switched already."""
        host, port = self._nodes[node]
        self.problem = f"etcd does not answer ({host}:{port}: {error}); check that most of its nodes run"
        if node == self._node:
            self._node = (node + 1) % len(self._nodes)
            self.close()

    def close(self) -> None:
        """Close the sockets that are not in use."""
        for _, writer in self._idle_sockets:
            writer.transport.abort()
        self._idle_sockets.clear()

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Return an idle socket to the current node, or open one. If any idle socket was closed, discard them all."""
        if any(reader.at_eof() or writer.is_closing() for reader, writer in self._idle_sockets):
            self.close()
        host, port = self._nodes[self._node]
        return (
            self._idle_sockets.pop() if self._idle_sockets else await asyncio.open_connection(host, port, ssl=self._tls)
        )

    async def _exchange(
        self, node: int, socket: tuple[asyncio.StreamReader, asyncio.StreamWriter], path: str, body: bytes
    ) -> tuple[int, dict[str, Any]]:
        """Send one HTTP request, and return the status and the decoded body. Keep the socket if it can be reused."""
        reader, writer = socket
        host, _ = self._nodes[node]
        parser = ResponseReader()
        response = None
        try:
            # With this header, a node that is cut off from the others refuses at once.
            headers = b"Host: %b\r\nGrpc-Metadata-Hasleader: true\r\n" % host.encode()
            writer.write(encode_request(f"POST /v3/{path}".encode(), headers, body))
            while not response:
                response = parser.feed(await reader.read(CHUNK_BYTES))
        finally:
            is_reusable = response and response.keeps_alive and node == self._node
            if is_reusable and len(self._idle_sockets) < IDLE_SOCKETS_MAX:
                self._idle_sockets.append(socket)
            else:
                writer.transport.abort()
        return response.status, msgspec.json.decode(response.body)
