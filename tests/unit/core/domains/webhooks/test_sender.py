"""Sending messages to receivers that are slow, broken or hostile."""

from __future__ import annotations

import asyncio
import gzip
import logging
import ssl
import subprocess
import traceback
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.integration.webhook_receiver import is_signed, receiver
from tests.support.tables import for_each_row

from claudebench.core.domains.webhooks import sender as sender_module
from claudebench.core.domains.webhooks.allowed_hosts import AllowedHosts, TargetNotAllowed
from claudebench.core.domains.webhooks.model import StoredWebhook, WebhookSpec
from claudebench.core.domains.webhooks.response import WebhookResponse
from claudebench.core.domains.webhooks.sender import (
    WebhookMessage,
    WebhookNotSent,
    WebhookSender,
    new_secret,
    sign_headers,
)
from claudebench.core.log.event import Event
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    Behaviour = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[object]]

SECRET = new_secret()
LOCAL = AllowedHosts.parse("127.0.0.1,hooks.example")


def webhook(url: str) -> StoredWebhook:
    spec = WebhookSpec(url=url, events=["*"], description="", retries=0, nonce="n")
    return StoredWebhook("wh-1", spec, 0, SECRET, "", 0, "", 0)


def message(size: int = 2) -> WebhookMessage:
    return WebhookMessage("msg_1", b"x" * size)


@asynccontextmanager
async def run_receiver(behaviour: Behaviour | bytes) -> AsyncIterator[str]:
    """Run a server that sends these bytes on each connection, or calls the function; yield its URL."""
    finished = dict[asyncio.StreamWriter, asyncio.Event]()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        finished[writer] = asyncio.Event()
        with suppress(OSError, EOFError):
            if isinstance(behaviour, bytes):
                await reader.readuntil(b"\r\n\r\n")
                writer.write(behaviour)
            else:
                await behaviour(reader, writer)
        writer.close()
        finished[writer].set()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/secret-path"
    finally:
        server.close()
        for writer, event in finished.items():
            await event.wait()
            writer.transport.abort()


async def send(url: str, to_send: WebhookMessage | None = None, sender: WebhookSender | None = None) -> WebhookResponse:
    return await (sender or WebhookSender(LOCAL)).send(webhook(url), to_send or message())


def test_signatures_match_the_specification() -> None:
    """The test message of the official libraries has the expected signature."""
    headers = sign_headers(
        ["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"],
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        1614265330,
        b'{"test": 2432232314}',
    )
    assert headers == {
        "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "webhook-timestamp": "1614265330",
        "webhook-signature": "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
    }
    assert len({new_secret() for _ in range(100)}) == 100


@pytest.mark.parametrize(
    ("response", "status"),
    [
        (b"HTTP/1.1 204 No Content\r\n\r\n", 204),
        (b"HTTP/1.0 200\r\n\r\n", 200),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 202 Accepted\r\n\r\n", 202),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n", 200),
        (b"HTTP/1.1 500 No\r\nContent-Length: 10\r\n\r\ncut", 500),
        (b"HTTP/1.1 500 No\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\nzz", 500),
        (b"HTTP/1.1 299 Odd\r\n\r\nHTTP/1.1 500 No\r\n\r\n", 299),
        (b"HTTP/1.1 200 OK\r\n\r\n" + b" " * 300, 200),
    ],
)
async def test_the_first_final_status_counts(response: bytes, status: int) -> None:
    """The rest of the response can be missing or invalid."""
    async with run_receiver(response) as url:
        assert (await send(url)).status == status


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"", "without a response"),
        (b"\r\n", "not valid HTTP"),
        (b"HTTP/1.1 100 Continue\r\n\r\n", "without a response"),
        (b"220 mail.example ESMTP\r\n500 What?\r\n\r\n", "not valid HTTP"),
        # The parser needs quadratic time for whitespace, so it never sees a long run, even a valid one.
        (b"HTTP/1.1 204 No\r\nX:" + b" " * 300 + b"a\r\n\r\n", "not valid HTTP"),
        (b"HTTP/1.1 2000 No\r\n\r\n", "not valid HTTP"),
        (b"HTTP/1.1 204 No\r\nX: " + b"a" * 100_000, "headers of the response exceed"),
        (b"HTTP/1.1 204 No\r\n" + b"X: a\r\n" * 20_000, "headers of the response exceed"),
        (b"HTTP/1.1 100 Continue\r\n\r\n" * 4000, "headers of the response exceed"),
    ],
)
async def test_invalid_responses_are_errors(response: bytes, error: str) -> None:
    """The error names the host and the port, but not the path."""
    async with run_receiver(response) as url:
        with pytest.raises(WebhookNotSent, match=error) as failed:
            await send(url)
    assert str(failed.value).startswith(url.split("/")[2])
    assert "secret-path" not in str(failed.value)


RESPONSE = b"HTTP/1.1 503 Away\r\nRetry-After: 5\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"


@given(st.integers(0, len(RESPONSE)), st.integers(0, 8), st.binary(max_size=12))
async def test_damaged_responses_are_parsed_or_rejected(at: int, removed: int, inserted: bytes) -> None:
    """No change to the bytes of a response causes an exception other than WebhookNotSent."""
    async with run_receiver(RESPONSE[:at] + inserted + RESPONSE[at + removed :]) as url:
        with suppress(WebhookNotSent):
            assert 200 <= (await send(url)).status <= 999


async def test_compressed_responses_are_not_expanded() -> None:
    """The size limit counts the bytes on the wire, and they stay compressed."""
    bomb = gzip.compress(bytes(10_000_000))
    async with run_receiver(b"HTTP/1.1 500 No\r\nContent-Encoding: gzip\r\n\r\n" + bomb) as url:
        assert (await send(url)).text == bomb[:4096]


async def test_a_stalled_error_body_keeps_its_status() -> None:
    """The sender stops waiting for the body, returns the part that has arrived, and closes the connection."""

    async def stall(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 500 No\r\nContent-Length: 99\r\n\r\nsorry")
        await reader.read()

    async with run_receiver(stall) as url:
        assert await send(url) == WebhookResponse(500, b"sorry")


async def test_logs_and_tracebacks_hide_the_path(caplog: pytest.LogCaptureFixture) -> None:
    """The path stays secret at every log level, even if the receiver repeats it."""
    caplog.set_level(logging.DEBUG)
    async with run_receiver(b"HTTP/1.1 308 Moved\r\nLocation: /secret-path/\r\n\r\n") as url:
        assert (await send(url)).status == 308
    async with run_receiver(b"POST /secret-path HTTP/1.1\r\n\r\n") as url:
        with pytest.raises(WebhookNotSent) as failed:
            await send(url)
    assert "secret-path" not in caplog.text
    assert "secret-path" not in "".join(traceback.format_exception(failed.value))


async def test_error_texts_are_cut_and_masked() -> None:
    """At most 4 KiB of a response are read. Its error text is a single short line without secrets."""
    text = f"sorry\n\x1b[31m {SECRET} /secret-path password=hunter22 ".encode()

    async def flood(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 400 No\r\nContent-Length: 1000000000\r\n\r\n" + text)
        while not writer.transport.is_closing():
            writer.write(b"x" * 65_536)
            await asyncio.sleep(0)

    sender = WebhookSender(LOCAL, mask=lambda text: text.replace("hunter22", "***"))
    async with run_receiver(flood) as url:
        response = await send(url, sender=sender)
        error = sender.describe_rejection(webhook(url), response)
    assert len(response.text) == 4096
    assert error.startswith(f"{url.split('/')[2]} returned 400: sorry [31m whsec_*** /*** password=*** xxx")
    assert len(error) < 250


async def test_receivers_can_respond_before_reading() -> None:
    """An early response to a large message counts, and a closed connection fails at once."""

    async def respond_early(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 413 Too Large\r\n\r\n")
        await writer.drain()
        await reader.read()

    async def close(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.transport.abort()

    async with run_receiver(respond_early) as url:
        assert (await send(url, message(1_000_000))).status == 413
    async with run_receiver(close) as url:
        with pytest.raises(WebhookNotSent, match=r"lost|without a response"):
            await send(url, message(1_000_000))


async def test_slow_responses_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """The timeout covers the whole request, also if single bytes keep arriving."""
    monkeypatch.setattr(sender_module, "SEND_TIMEOUT_S", 0.2)
    closed = asyncio.Event()

    async def silent(reader: asyncio.StreamReader, _: asyncio.StreamWriter) -> None:
        await reader.read(-1)
        closed.set()

    async def dripping(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 ")
        while not writer.transport.is_closing():
            writer.write(b"a")
            await asyncio.sleep(0.01)

    for behaviour in (silent, dripping):
        async with run_receiver(behaviour) as url:
            with pytest.raises(WebhookNotSent, match=r"no response within 0\.2 s"):
                await send(url)
    async with asyncio.timeout(60):
        await closed.wait()


async def test_all_addresses_are_tried() -> None:
    """If a connection fails, the next address of the host is tried."""
    async with run_receiver(b"") as url:
        pass
    with pytest.raises(WebhookNotSent, match="no connection: Connection refused"):
        await send(url)

    async def two_addresses(_host: str) -> list[str]:
        return ["127.0.0.9", "127.0.0.1"]

    async with run_receiver(b"HTTP/1.1 204 No\r\n\r\n") as url:
        host_url = url.replace("127.0.0.1", "hooks.example")
        assert (await send(host_url, sender=WebhookSender(LOCAL, look_up=two_addresses))).status == 204


async def test_large_messages_are_not_sent() -> None:
    """The maximum is 1 MiB, checked before a connection is opened."""
    async with receiver() as server:
        assert (await send(server.url, message(1_048_576))).status == 204
        with pytest.raises(WebhookNotSent, match="maximum is 1048576"):
            await send(server.url, message(1_048_577))
        assert server.connections == 1


async def test_every_connection_checks_the_address() -> None:
    """A host that resolves to a private address after it was added gets no request."""
    replies = [["93.184.215.14"], ["127.0.0.1"]]
    hosts = list[str]()

    async def rebinding(host: str) -> list[str]:
        hosts.append(host)
        return replies[min(len(hosts), 2) - 1]

    async with receiver() as server:
        sender = WebhookSender(AllowedHosts(), look_up=rebinding)
        url = f"https://rebind.example:{server.port}/"
        await sender.check(url)
        with pytest.raises(WebhookNotSent, match="loopback"):
            await send(url, sender=sender)
        with pytest.raises(TargetNotAllowed, match="loopback"):
            await sender.check(url)
        assert (server.connections, len(hosts)) == (0, 3)


async def test_the_checked_address_gets_the_request() -> None:
    """The host is resolved once. The request has its name and the unchanged path."""
    addresses = ["127.0.0.1"]

    async def resolve_once(_host: str) -> list[str]:
        return [addresses.pop()]

    async with receiver() as server:
        url = f"http://hooks.example:{server.port}/a/../%2f?b=[c]"
        await send(url, sender=WebhookSender(LOCAL, look_up=resolve_once))
    (request,) = server.requests
    assert request.line == "POST /a/../%2f?b=[c] HTTP/1.1"
    assert request.headers["host"] == f"hooks.example:{server.port}"


async def test_connections_are_not_reused() -> None:
    """Two hosts with one address get separate connections, even if the receiver keeps them open."""
    connections = set[asyncio.StreamWriter]()

    async def keep_alive(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.add(writer)
        while await reader.readuntil(b"\r\n\r\n"):
            writer.write(b"HTTP/1.1 500 No\r\nConnection: keep-alive\r\nContent-Length: 0\r\n\r\n")

    async def local(_host: str) -> list[str]:
        return ["127.0.0.1"]

    sender = WebhookSender(LOCAL, look_up=local)
    async with run_receiver(keep_alive) as url:
        for host in ("hooks.example", "other.example"):
            await send(url.replace("127.0.0.1", host), sender=sender)
    assert len(connections) == 2


async def test_netrc_and_cookies_are_ignored(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A request has no credentials from the user's files or from an earlier response."""
    netrc = tmp_path / ".netrc"
    netrc.write_text("default login alice password hunter22")
    netrc.chmod(0o600)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("NETRC", str(netrc))
    sender = WebhookSender(LOCAL)
    async with receiver() as server:
        server.answer = lambda _: "200 OK\nSet-Cookie: session=1; Path=/"
        await send(server.url, sender=sender)
        await send(server.url, sender=sender)
    first, second = server.requests
    assert {"authorization", "cookie"}.isdisjoint(first.headers | second.headers)


async def test_proxy_settings_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    """Proxy variables of the environment have no effect."""
    async with receiver() as server, receiver() as proxy:
        for name in ("http_proxy", "HTTP_PROXY", "https_proxy", "all_proxy", "ALL_PROXY"):
            monkeypatch.setenv(name, proxy.url)
        assert (await send(server.url)).status == 204
        assert (server.connections, proxy.connections) == (1, 0)


@for_each_row(
    ("text", "low", "high"),
    [
        ("", 0, 0),
        ("0", 0, 0),
        ("7", 7, 7),
        ("299", 299, 299),
        ("301", 300, 300),
        ("9" * 99, 300, 300),
        ("-5", 0, 0),
        ("1.5", 0, 0),
        ("soon", 0, 0),
        ("٣", 0, 0),
        ("Fri, 31 Dec 1999 23:59:59 GMT", 0, 0),
        ("Fri, 31 Dec 9999 23:59:59 GMT", 300, 300),
        ("Fri, 99 Dec 2099 23:59:59 GMT", 0, 0),
    ],
)
def test_retry_after_is_limited(text: str, low: float, high: float) -> None:
    """Seconds and dates are accepted up to the maximum; other values count as 0."""
    assert low <= WebhookResponse(retry_after=text).retry_after_s(300) <= high


def test_retry_after_accepts_dates() -> None:
    """A date is converted to the time until then."""
    soon = datetime.now(UTC) + timedelta(seconds=60)
    assert 55 < WebhookResponse(retry_after=format_datetime(soon, usegmt=True)).retry_after_s(300) <= 60


def test_messages_are_reproducible() -> None:
    """Each attempt has the same id and body. Another webhook has another id."""
    event = Event(id="1-0", type="x.a", subject="s", payload=b"{}", time=iso(0))  # type: ignore[arg-type]
    one = webhook("https://a.example")
    other = webhook("https://a.example")
    other.doc.nonce = "other"
    assert WebhookMessage.from_event(one, event, "w") == WebhookMessage.from_event(one, event, "w")
    assert WebhookMessage.from_event(one, event, "w").id != WebhookMessage.from_event(other, event, "w").id
    assert SECRET not in f"{one!r} {one}"


# -- TLS


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """A self-signed certificate of `hooks.example`, and its key."""
    folder = tmp_path_factory.mktemp("tls")
    arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=hooks.example"
    options = ("-addext", "subjectAltName=DNS:hooks.example", "-keyout", "key.pem", "-out", "cert.pem")
    subprocess.run(["openssl", *arguments.split(), *options], cwd=folder, check=True, capture_output=True)
    return folder / "cert.pem", folder / "key.pem"


async def test_certificates_are_checked_for_the_host_name(certificate: tuple[Path, Path]) -> None:
    """SNI and certificate use the host name, although the connection goes to a checked address."""
    names = list[str | None]()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*certificate)
    tls.sni_callback = lambda _socket, name, _context: names.append(name)

    async def local(_host: str) -> list[str]:
        return ["127.0.0.1"]

    trusting = WebhookSender(AllowedHosts.parse("127.0.0.1"), look_up=local)
    strict = WebhookSender(AllowedHosts.parse("127.0.0.1"), look_up=local)
    trusting.tls = ssl.create_default_context(cafile=str(certificate[0]))
    async with receiver(tls) as server:
        good, other = (f"https://{name}:{server.port}/" for name in ("hooks.example", "other.example"))
        assert (await send(good, sender=trusting)).status == 204
        for url, sender, error in (
            (other, trusting, "certificate is not valid: Hostname mismatch"),
            (f"https://127.0.0.1:{server.port}/", trusting, "certificate is not valid: IP address mismatch"),
            (good, strict, "certificate is not valid: self"),
        ):
            with pytest.raises(WebhookNotSent, match=error):
                await send(url, sender=sender)
        (request,) = server.requests
    assert names[:2] == ["hooks.example", "other.example"]
    assert request.headers["host"] == f"hooks.example:{server.port}"
    assert is_signed(request, SECRET)


async def test_https_needs_tls() -> None:
    """If the receiver only supports plain HTTP, the connection fails before anything is sent."""

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert SECRET.encode() not in await reader.read(100_000)
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    async with run_receiver(refuse) as url:
        with pytest.raises(WebhookNotSent, match="no connection: WRONG_VERSION_NUMBER"):
            await send(url.replace("http:", "https:"))
