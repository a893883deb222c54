"""How the forge clients treat limits, failures and hostile replies."""

from __future__ import annotations

import asyncio
import logging
import ssl
import subprocess
from traceback import format_exception
from typing import TYPE_CHECKING

import pytest
from tests.support.forges import connect
from tests.support.tables import for_each_row
from tests.support.web_server import ScriptedWebServer, WebReply, scripted_web_server

from claudebench.work.forge.api import http, transport
from claudebench.work.forge.api.model import Forge, ForgeError, ForgeRepository

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from claudebench.work.forge.api.discovery import ForgeKind

TOKEN = "the-secret-of-this-test"
THREAD = 1
COMMENT = {"html_url": "", "created_at": "2026-01-01T00:00:00Z", "updated_at": "2026-01-01T00:00:00Z"}
USED_UP = {"X-RateLimit-Remaining": "0", "X-RateLimit-Reset": "700", "Date": "Thu, 01 Jan 1970 00:01:40 GMT"}


@pytest.fixture
def web() -> Iterator[ScriptedWebServer]:
    """A server that replies with empty lists."""
    with scripted_web_server() as server:
        yield server


def forge_at(site: str, kind: ForgeKind = "github") -> AbstractAsyncContextManager[Forge]:
    """Open a repository."""
    return connect(ForgeRepository(site, "acme", "shop"), kind, TOKEN)


async def read_error(forge: Forge) -> ForgeError:
    """Return the error of a read."""
    with pytest.raises(ForgeError) as raised:
        await forge.list_comments(THREAD)
    return raised.value


@for_each_row(
    ("reply", "pauses_s"),
    [
        (WebReply({}, 403, USED_UP), [601]),
        (WebReply({}, 403, {"Retry-After": "30"}), [30, 30]),
        (WebReply({"message": "You have exceeded a secondary rate limit"}, 403), [60, 120, 240]),
        (WebReply({"errors": [{"message": "was submitted too quickly"}]}, 422), [60]),
        (WebReply(b"<html>", 429, {"Retry-After": "9" * 400}), [http.PAUSE_MAX_S]),
    ],
)
async def test_nothing_is_sent_during_a_rate_limit(
    web: ScriptedWebServer, monkeypatch: pytest.MonkeyPatch, reply: WebReply, pauses_s: list[float]
) -> None:
    """The pause lasts as long as the forge requests, by the forge's clock."""
    now = 1e9
    monkeypatch.setattr(http, "time", lambda: now)
    web.always(reply)
    async with forge_at(web.url) as forge:
        for pause_s in pauses_s:
            web.requests.clear()
            errors = [await read_error(forge) for _ in range(2)]
            now += pause_s
            assert {(error.is_temporary, error.retry_at) for error in errors} == {(True, now)}
            assert len(web.requests) == 1
        web.always(WebReply([]))
        assert await forge.list_comments(THREAD) == []


@for_each_row(
    ("reply", "is_temporary"),
    [
        (WebReply(status=0), True),
        (WebReply(TOKEN, 502), True),
        (WebReply(b"<html>Maintenance"), True),
        (WebReply(b"[]", headers={"Content-Length": "99"}), True),
        (WebReply(headers={f"not a header {TOKEN}": ""}), True),
        (WebReply({"message": f"bad\n\x1b[2J {TOKEN} " * 500}, 403, {"Echo": TOKEN}), False),
        (WebReply({"message": TOKEN}, 401), False),
        (WebReply([{"id": TOKEN}]), False),
        (WebReply(b"[]" + b" " * 200_000), False),
        (WebReply(status=307, headers={"Location": "https://elsewhere.invalid/"}), False),
    ],
)
async def test_a_bad_reply_is_one_line_without_the_token(
    web: ScriptedWebServer,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    reply: WebReply,
    *,
    is_temporary: bool,
) -> None:
    """No cut or invalid reply counts as a list, and neither the error nor a debug log has the token."""
    monkeypatch.setattr(transport, "REPLY_BYTES_MAX", 100_000)
    caplog.set_level(logging.DEBUG)
    web.always(reply)
    async with forge_at(web.url) as forge:
        error = await read_error(forge)
    assert error.is_temporary == is_temporary
    assert str(error).isprintable()
    assert len(str(error)) < 500
    assert TOKEN not in "".join(format_exception(error)) + caplog.text


@for_each_row("status", [0, 502, 307])
async def test_a_write_is_not_repeated(web: ScriptedWebServer, status: int) -> None:
    """A POST without a proper reply may have been applied, so it is sent once."""
    web.requests.clear()
    failure = WebReply(status=status, headers={"Location": "pulls"})
    web.answer = lambda request: failure if request.method == "POST" else WebReply([])
    async with forge_at(web.url) as forge:
        with pytest.raises(ForgeError):
            await forge.open_pull_request(branch="x", target="main", title="Not UTF-8: \udcff", body="")
    assert [request.method for request in web.requests] == ["GET", "POST"]


@pytest.mark.parametrize("kind", ["github", "gitea"])
async def test_an_endless_list_is_an_error(web: ScriptedWebServer, kind: ForgeKind) -> None:
    """A list is never returned in part, and the URL in a Link header receives no request."""
    link = {"Link": f'<{web.url}/foreign>; rel="next"'}
    web.answer = lambda _: WebReply([{**COMMENT, "id": len(web.requests)}], headers=link)
    async with forge_at(f"{web.url}/git", kind) as forge:
        assert "limit of 50 pages" in str(await read_error(forge))
    assert all(request.path.startswith("/git/api/") for request in web.requests)


def test_the_cache_forgets_the_oldest_reply(monkeypatch: pytest.MonkeyPatch) -> None:
    """The cache stays within its size."""
    monkeypatch.setattr(http, "CACHE_BYTES_MAX", 4)
    cache = http.EtagCache()
    for url in "abac":
        cache.put(url, transport.ForgeReply(200, {"etag": "1"}, b"[]"))
    assert [url for url in "abc" if cache.get(url)] == ["a", "c"]


@for_each_row("site", ["http://git.example.com", "http://127.0.0.1.example.com", "http://10.0.0.1:3000"])
async def test_plain_http_is_only_for_this_machine(site: str) -> None:
    """A token never crosses a network unencrypted."""
    async with forge_at(site, "gitea") as forge:
        assert "without encryption" in str(await read_error(forge))


async def test_a_proxy_and_a_private_authority_work(
    web: ScriptedWebServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each edition of GitHub is reached at its own address, once its certificate is trusted."""
    options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out ca -subj /CN=test -addext"
    names = "subjectAltName=DNS:api.github.com,DNS:api.acme.ghe.com,DNS:git.example.com"
    await asyncio.to_thread(
        subprocess.run, ["openssl", *options.split(), names], cwd=tmp_path, check=True, capture_output=True
    )
    web.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    web.tls.load_cert_chain(tmp_path / "ca", tmp_path / "key")
    monkeypatch.setenv("https_proxy", web.url.replace("://", "://user:password@"))
    monkeypatch.setenv("no_proxy", "")
    async with forge_at("https://github.com") as forge:
        assert "SSL_CERT_FILE" in str(await read_error(forge))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca"))
    apis = {
        "github.com": "api.github.com",
        "acme.ghe.com": "api.acme.ghe.com",
        "git.example.com": "git.example.com/api/v3",
    }
    for host, api in apis.items():
        async with forge_at(f"https://{host}") as forge:
            await forge.list_comments(THREAD)
        tunnel, request = web.requests[-2:]
        assert "proxy-authorization" in tunnel.headers
        assert TOKEN not in str(tunnel)
        assert request.headers["host"] + request.path == f"{api}/repos/acme/shop/issues/1/comments"
