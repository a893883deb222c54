"""A forge's JSON API: the token, ETags, rate limits, and a sentence for each failure.

The token is sent only to URLs below the API's own. No request is repeated here, because a write whose reply was lost
may have been applied. The next pass reads the forge's state before it writes again.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from time import localtime, strftime, time
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import urlencode, urljoin, urlsplit

import msgspec

from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.api.transport import ForgeReply, ForgeTransport

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

T = TypeVar("T")

CACHE_BYTES_MAX = 64 * 2**20
CACHE_ENTRIES_MAX = 5_000
REDIRECTS = frozenset({301, 302, 303, 307, 308})
REDIRECTS_MAX = 3
REASON_CHARACTERS_MAX = 300
FIRST_PAUSE_S = 60.0  # at a rate limit that names no end; doubled while it lasts
PAUSE_MAX_S = 3_660.0


@dataclass(frozen=True, slots=True)
class ForgeToken:
    """A token, and where it came from, such as GH_TOKEN."""

    secret: str = field(repr=False)
    source: str


class _RefusalDetail(msgspec.Struct):
    message: str = ""


class _RefusalBody(msgspec.Struct):
    message: str = ""
    errors: list[_RefusalDetail | str] | None = None


class EtagCache:
    """The most recently used replies that have an ETag, by URL. GitHub charges no quota for confirming one."""

    def __init__(self) -> None:
        self._replies: dict[str, ForgeReply] = {}
        self._bytes = 0

    def get(self, url: str) -> ForgeReply | None:
        """Return the stored reply."""
        return self._replies.get(url)

    def put(self, url: str, reply: ForgeReply) -> None:
        """Store a reply, or mark it as used."""
        self._remove(url)
        etag = reply.headers.get("etag", "")
        if etag and etag.isascii():
            self._replies[url] = reply
            self._bytes += len(reply.body)
        while self._bytes > CACHE_BYTES_MAX or len(self._replies) > CACHE_ENTRIES_MAX:
            self._remove(next(iter(self._replies)))

    def _remove(self, url: str) -> None:
        if removed := self._replies.pop(url, None):
            self._bytes -= len(removed.body)


class ForgeApi:
    """The API at `url`, such as https://api.github.com. Paths are relative to it.

    `relocate` receives a path whose read was redirected, and returns the path to use instead.
    """

    def __init__(self, url: str, token: ForgeToken, headers: dict[str, str]) -> None:
        if not (token.secret.isascii() and token.secret.isprintable()):
            raise ForgeError(f"The token from {token.source} contains characters that no token has.")
        self.url = url
        self.host = urlsplit(url).netloc
        self.token_name = f"token from {token.source}"
        self.relocate: Callable[[str], Awaitable[str]] | None = None
        self._token = token
        self._headers = headers
        self._transport = ForgeTransport()
        self._cache = EtagCache()
        self._paused_until = 0.0
        self._next_pause_s = FIRST_PAUSE_S

    async def get(self, path: str, shape: type[T]) -> T:
        """Read a resource and decode it."""
        return self.decode(await self.fetch(path), shape)

    async def fetch(self, path: str, **query: str | int) -> ForgeReply:
        """Read a resource. If the forge reports that it is unchanged, return the earlier reply."""
        reply = await self._fetch_once(path, query)
        location = urljoin(self.url, reply.headers.get("location", ""))
        if self.relocate and reply.status in REDIRECTS and location.startswith(f"{self.url}/"):
            reply = await self._fetch_once(await self.relocate(path), query)
        self._raise_for_status(reply, f"GET {path}")
        return reply

    async def _fetch_once(self, path: str, query: dict[str, str | int]) -> ForgeReply:
        url = f"{self.url}{path}?{urlencode(query)}" if query else f"{self.url}{path}"
        cached = self._cache.get(url)
        reply = await self._send("GET", url, {"If-None-Match": cached.headers["etag"]} if cached else {})
        if cached and reply.status == HTTPStatus.NOT_MODIFIED:
            reply = cached
        if reply.status == HTTPStatus.OK:
            self._cache.put(url, reply)
        return reply

    async def write(self, method: str, path: str, shape: type[T], **fields: str) -> T:
        """Send the fields once, and decode the reply."""
        # Text from git can contain bytes that are not UTF-8.
        body = msgspec.json.encode({name: text.encode(errors="replace").decode() for name, text in fields.items()})
        reply = await self._send(method, f"{self.url}{path}", {"Content-Type": "application/json"}, body)
        self._raise_for_status(reply, f"{method} {path}")
        return self.decode(reply, shape)

    async def follow(self, url: str, *, tail_bytes: int = 0) -> ForgeReply:
        """Read a URL through its redirects. Once they have left the API, no request carries the token."""
        request = f"GET {url.removeprefix(self.url)}"
        is_in_api = True
        for _ in range(REDIRECTS_MAX + 1):
            is_in_api = is_in_api and url.startswith(f"{self.url}/")
            if is_in_api:
                reply = await self._send("GET", url, {}, tail_bytes=tail_bytes)
            else:
                reply = await self._transport.send("GET", url, {}, tail_bytes=tail_bytes)
            if reply.status not in REDIRECTS:
                break
            url = urljoin(url, reply.headers.get("location", ""))
        self._raise_for_status(reply, request)
        return reply

    def decode(self, reply: ForgeReply, shape: type[T]) -> T:
        """Decode a reply's JSON."""
        try:
            return msgspec.json.decode(reply.body.decode(errors="replace"), type=shape)
        except msgspec.ValidationError as error:
            raise ForgeError(f"{self.host} sent an unexpected reply ({self._one_line(str(error))}).") from None
        except (msgspec.DecodeError, RecursionError):  # such as a maintenance page
            raise ForgeError(f"{self.url} did not reply with JSON.", is_temporary=True) from None

    def decode_list(self, reply: ForgeReply, shape: type[T], field_name: str = "") -> list[T]:
        """Decode a reply that is a list, or that has one in a field. Gitea can send null for an empty list."""
        if field_name:
            fields = self.decode(reply, dict[str, msgspec.Raw])
            reply = replace(reply, body=bytes(fields.get(field_name, b"")))
        if reply.body.strip() == b"null":
            return []
        return self.decode(reply, list[shape])  # type: ignore[valid-type]

    def mask(self, text: str) -> str:
        """Return a text from the forge without the token."""
        return text.replace(self._token.secret, "***")

    async def aclose(self) -> None:
        """Close the connections."""
        await self._transport.aclose()

    async def _send(
        self, method: str, url: str, headers: dict[str, str], body: bytes | None = None, *, tail_bytes: int = 0
    ) -> ForgeReply:
        if time() < self._paused_until:
            raise self._rate_limit_error()
        headers = {**self._headers, **headers, "Authorization": f"Bearer {self._token.secret}"}
        reply = await self._transport.send(method, url, headers, body, tail_bytes=tail_bytes)
        if _is_rate_limit(reply):
            self._pause(_requested_pause_s(reply))
            raise self._rate_limit_error()
        return reply

    def _pause(self, requested_s: float | None) -> None:
        # A successful read does not end the doubling, because GitHub limits writes separately.
        if time() > self._paused_until + PAUSE_MAX_S:
            self._next_pause_s = FIRST_PAUSE_S
        if requested_s is None:
            requested_s = self._next_pause_s
            self._next_pause_s *= 2
        self._paused_until = time() + min(max(requested_s, 1), PAUSE_MAX_S)

    def _rate_limit_error(self) -> ForgeError:
        end = strftime("%H:%M", localtime(self._paused_until))
        message = f"The rate limit of {self.host} is reached until {end}."
        return ForgeError(message, is_temporary=True, retry_at=self._paused_until, status=HTTPStatus.TOO_MANY_REQUESTS)

    def _raise_for_status(self, reply: ForgeReply, request: str) -> None:
        status = reply.status
        if status < HTTPStatus.MULTIPLE_CHOICES:
            return
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.REQUEST_TIMEOUT:
            raise ForgeError(f"{self.host} is not available (HTTP {status}).", is_temporary=True, status=status)
        reason = self._one_line(_read_reason(reply))
        permissions = self._one_line(reply.headers.get("x-accepted-github-permissions", ""))
        if status == HTTPStatus.UNAUTHORIZED:
            message = f"{self.host} does not accept the {self.token_name}; renew it and start again."
        elif status == HTTPStatus.FORBIDDEN and permissions and "not accessible" in reason:
            message = f"The {self.token_name} lacks a permission on {self.host}; give it {permissions}."
        elif status == HTTPStatus.FORBIDDEN:
            message = f"The {self.token_name} lacks a permission on {self.host}: {reason}."
        elif status in REDIRECTS:
            message = f"{self.host} redirects {request}; if the site has moved, update its address."
        else:
            message = f"{self.host} refused {request}: {reason}."
        raise ForgeError(message, status=status)

    def _one_line(self, text: str) -> str:
        start = self.mask(text)[:REASON_CHARACTERS_MAX]
        printable = "".join(character if character.isprintable() else " " for character in start)
        return " ".join(printable.split()).rstrip(".")


def _read_reason(reply: ForgeReply) -> str:
    try:
        refusal = msgspec.json.decode(reply.body.decode(errors="replace"), type=_RefusalBody)
    except (msgspec.DecodeError, RecursionError):
        refusal = _RefusalBody()
    details = [detail if isinstance(detail, str) else detail.message for detail in refusal.errors or ()]
    return ", ".join(filter(None, details)) or refusal.message or f"HTTP {reply.status}"


def _is_rate_limit(reply: ForgeReply) -> bool:
    if reply.status == HTTPStatus.FORBIDDEN:
        is_used_up = reply.headers.get("x-ratelimit-remaining") == "0"
        return is_used_up or "retry-after" in reply.headers or "rate limit" in _read_reason(reply).lower()
    if reply.status == HTTPStatus.UNPROCESSABLE_ENTITY:  # GitHub's limit on new comments and pull requests
        return "submitted too quickly" in _read_reason(reply)
    return reply.status == HTTPStatus.TOO_MANY_REQUESTS


def _requested_pause_s(reply: ForgeReply) -> float | None:
    with suppress(KeyError, ValueError):
        return int(reply.headers["retry-after"])
    if reply.headers.get("x-ratelimit-remaining") == "0":
        with suppress(KeyError, ValueError):
            forge_time = parsedate_to_datetime(reply.headers["date"]).timestamp()  # our clock may differ
            return int(reply.headers["x-ratelimit-reset"]) - int(forge_time) + 1
    return None
