"""Sends signed messages to webhooks, within 15 seconds each.

Signatures follow the Standard Webhooks specification 1.0: HMAC-SHA256 of `id.timestamp.body`, one for each secret.
"""

from __future__ import annotations

import asyncio
import hmac
import html
import re
import secrets
import ssl
from base64 import b64decode, b64encode
from dataclasses import dataclass, field
from functools import cached_property
from time import time
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec

from claudebench.core.domains.webhooks.allowed_hosts import (
    AllowedHosts,
    Resolver,
    TargetNotAllowed,
    parse_url,
    resolve_target,
)
from claudebench.core.domains.webhooks.response import NoConnection, NoResponse, WebhookResponse
from claudebench.core.log.event import Event
from claudebench.core.log.masked_copies import mask_payload
from claudebench.core.telemetry.timestamps import iso
from claudebench.core.telemetry.tracing import begin_span

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.core.domains.webhooks.allowed_hosts import LookUp, WebhookTarget
    from claudebench.core.domains.webhooks.model import StoredWebhook

SECRET_PREFIX = "whsec_"  # noqa: S105 - the prefix of all secrets
SECRET_BYTES = 32
SEND_TIMEOUT_S = 15.0
BODY_MAX = 1_048_576
ERROR_TEXT_MAX = 200
ADDRESSES_TRIED_MAX = 4
SECRET_LENGTH_MIN = 8  # shorter parts of a URL are not masked in error texts
PING = "webhook.ping"
USER_AGENT = "ClaudeBench"
_SECRET = re.compile(rf"{SECRET_PREFIX}[A-Za-z0-9+/=_-]*")
_encode = msgspec.json.Encoder().encode


def new_secret() -> str:
    return SECRET_PREFIX + b64encode(secrets.token_bytes(SECRET_BYTES)).decode()


def sign_headers(secrets_: Iterable[str], message_id: str, sent_s: int, body: bytes) -> dict[str, str]:
    """Return the webhook headers of a message. `sent_s` is the Unix time in seconds."""
    content = f"{message_id}.{sent_s}.".encode() + body
    signatures = [f"v1,{_sign(secret, content)}" for secret in secrets_]
    return {"webhook-id": message_id, "webhook-timestamp": str(sent_s), "webhook-signature": " ".join(signatures)}


def _sign(secret: str, content: bytes) -> str:
    return b64encode(hmac.digest(b64decode(secret.removeprefix(SECRET_PREFIX)), content, "sha256")).decode()


class WebhookNotSent(Exception):
    """A message was not sent, or got no response. The text contains the host, but no other part of the URL."""


class WebhookBody(msgspec.Struct):
    """The JSON body of a message about an event."""

    type: str
    timestamp: str
    workspace: str
    data: Event | dict[str, Any]


@dataclass(frozen=True, slots=True)
class WebhookMessage:
    """A message that is ready to be signed. `headers` are added to the default ones, or replace them."""

    id: str
    body: bytes
    headers: dict[str, str] = field(default_factory=dict)

    @classmethod
    def from_event(cls, webhook: StoredWebhook, event: Event, workspace: str) -> WebhookMessage:
        """Build the message for an event, with the secrets in its payload masked."""
        payload = mask_payload(event.type, bytes(event.payload))
        masked_event = msgspec.structs.replace(event, payload=msgspec.Raw(payload))
        body = WebhookBody(event.type, event.time, workspace, masked_event)
        return cls(webhook.message_id(event.id), _encode(body))

    @classmethod
    def ping(cls, webhook: StoredWebhook, workspace: str, link: str) -> WebhookMessage:
        """Build the message for `webhook.test`: a ping event, or for Slack and ntfy a sample notice with `link`."""
        now_ms = int(time() * 1000)
        if webhook.doc.format:
            return cls.notice(webhook, f"ping-{now_ms}", "This is a test. No agent waits for your answer.", link)
        body = WebhookBody(PING, iso(now_ms), workspace, {"webhook": webhook.id})
        return cls(webhook.message_id(f"ping-{now_ms}"), _encode(body))

    @classmethod
    def notice(cls, webhook: StoredWebhook, event: str, text: str, link: str) -> WebhookMessage:
        """Build a notice in the webhook's format: JSON for Slack, or plain text for ntfy. `event` is an event id."""
        if webhook.doc.format == "slack":
            text = f"{html.escape(text, quote=False)}\n<{link}|Open ClaudeBench>"
            return cls(webhook.message_id(event), _encode({"text": text, "unfurl_links": False}))
        headers = {"Content-Type": "text/plain; charset=utf-8", "Title": "ClaudeBench", "Click": quote(link, "%/:[]")}
        return cls(webhook.message_id(event), text.encode(), headers)


@dataclass
class WebhookSender:
    """Sends messages. `mask` hides secrets in the error texts of receivers. Notices link to `dashboard_url`."""

    allowed: AllowedHosts
    mask: Callable[[str], str] = str
    look_up: LookUp = field(default_factory=Resolver)
    dashboard_url: Callable[[], str] = str

    @cached_property
    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context()

    async def check(self, url: str) -> WebhookTarget:
        """Check the URL of a new webhook. Hosts in `webhook_allowed_hosts` are not resolved.

        Raises:
            TargetNotAllowed: the URL is invalid, or its host is not allowed.
        """
        target = parse_url(url)
        if target.host not in self.allowed.hosts:
            await resolve_target(target, self.allowed, self.look_up)
        return target

    async def send(self, webhook: StoredWebhook, message: WebhookMessage) -> WebhookResponse:
        """Send a message and return the response, whatever its status.

        Raises:
            WebhookNotSent: the message is too large, the host is not allowed, or there was no response in time.
        """
        if len(message.body) > BODY_MAX:
            raise WebhookNotSent(f"the message has {len(message.body)} bytes; the maximum is {BODY_MAX}")
        target = _parse_target(webhook)
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                return await self._post(target, webhook, message)
        except TimeoutError:
            raise WebhookNotSent(f"{target.authority}: no response within {SEND_TIMEOUT_S:g} s") from None
        except (TargetNotAllowed, NoResponse) as error:
            raise WebhookNotSent(f"{target.authority}: {error}") from None
        except ImportError:  # an update has removed this server's files before its first delivery
            raise WebhookNotSent("the HTTP client cannot be loaded; run: claudebench restart") from None

    async def _post(self, target: WebhookTarget, webhook: StoredWebhook, message: WebhookMessage) -> WebhookResponse:
        """Post to the first address that accepts a connection."""
        addresses = await resolve_target(target, self.allowed, self.look_up)
        *others, last = addresses[:ADDRESSES_TRIED_MAX]
        for address in others:
            try:
                return await self._post_to(address, target, webhook, message)
            except NoConnection:
                continue
        return await self._post_to(last, target, webhook, message)

    async def _post_to(
        self, address: str, target: WebhookTarget, webhook: StoredWebhook, message: WebhookMessage
    ) -> WebhookResponse:
        """Sign a message, and post it to an IP address that has been checked. The request is a span of the trace."""
        # Imported on first use, because most servers have no webhooks and the HTTP library slows down their start.
        from claudebench.core.domains.webhooks.http_client import post  # noqa: PLC0415

        headers = {"Content-Type": "application/json", "User-Agent": USER_AGENT, **message.headers}
        headers |= sign_headers(webhook.secrets, message.id, int(time()), message.body)
        with begin_span("webhook", target.authority) as span:
            if span.traceparent:
                headers["traceparent"] = span.traceparent
            response = await post(target, address, headers, message.body, self.tls if target.is_tls else None)
            span.add(webhook=webhook.id, status=response.status)
            return response

    def describe_rejection(self, webhook: StoredWebhook, response: WebhookResponse) -> str:
        """Return the host, the status and the start of the response text, without secrets."""
        target = _parse_target(webhook)
        text = _SECRET.sub(f"{SECRET_PREFIX}***", response.text.decode("utf-8", "replace"))
        for part in _possible_secrets(target.path):
            text = text.replace(part, "***")
        printable = "".join(char if char.isprintable() else " " for char in text)
        line = " ".join(printable.split())
        reason = f": {self.mask(line)[:ERROR_TEXT_MAX]}" if line else ""
        return f"{target.authority} returned {response.status}{reason}"


def _possible_secrets(path: str) -> list[str]:
    """Return the parts of a path and its query that can be secrets, the longest first."""
    whole = path.strip("/")
    long_parts = (part for part in re.split(r"[/?&=;]", path) if len(part) >= SECRET_LENGTH_MIN)
    return sorted({whole, *whole.split("?"), *long_parts} - {""}, key=len, reverse=True)


def _parse_target(webhook: StoredWebhook) -> WebhookTarget:
    try:
        return parse_url(webhook.doc.url)
    except TargetNotAllowed as error:
        raise WebhookNotSent(str(error)) from None
