"""`webhook.*`. Changes need the operator token. Events never contain secrets, and only the origin of a URL."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import UNSET

from claudebench.base.identity import OWNER
from claudebench.base.settings import NOTIFY_AFTER_MS
from claudebench.core.cluster.members import Members
from claudebench.core.delivery.dead_letters import DeadLetters
from claudebench.core.domains.webhooks import model
from claudebench.core.domains.webhooks.allowed_hosts import LOOKUP_TIMEOUT_S, TargetNotAllowed, parse_url
from claudebench.core.domains.webhooks.model import StoredWebhook, WebhookSpec
from claudebench.core.domains.webhooks.sender import (
    SEND_TIMEOUT_S,
    WebhookMessage,
    WebhookNotSent,
    WebhookSender,
    new_secret,
)
from claudebench.core.log.cursors import PARTITIONS, Cursors
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY_RATE, Policy
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import InvalidParams, LimitReached, NotFound, nearest

if TYPE_CHECKING:
    from claudebench.core.domains.webhooks.allowed_hosts import WebhookTarget
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

ADD = LuaScript(__package__, "add")
REMOVE = LuaScript(__package__, "remove")
ROTATE = LuaScript(__package__, "rotate")
DISABLE = LuaScript(__package__, "disable")
LIST = LuaScript(__package__, "list")
NEEDS = LuaScript(__package__, "needs")
NOTICE = LuaScript(__package__, "notice")
SCRIPTS = (ADD, REMOVE, ROTATE, DISABLE, LIST, NEEDS, NOTICE)
NEEDS_MAX = 1000  # questions that one notice covers
FIELDS = 8  # per webhook in the reply of LIST
NO_VERSION = "-"  # equals no version, so LIST returns all webhooks
LINEARIZABLE = Consistency.LINEARIZABLE
HIDDEN_PATH = "/***"
_encode = msgspec.json.Encoder().encode
_decode_spec = msgspec.json.Decoder(WebhookSpec).decode


class WebhookAdded(EventPayload):
    """A new webhook, with its URL's origin (scheme, host and port) and the event types that it receives."""

    id: str
    origin: str
    events: list[str]


class WebhookRotated(EventPayload):
    """The time until which messages are also signed with the former secret, in milliseconds since the epoch."""

    id: str
    former_secret_until_ms: int


class WebhookDisabled(EventPayload):
    """The reason why the webhook was disabled."""

    id: str
    reason: str


class WebhookRemoved(EventPayload):
    """The id of the webhook."""

    id: str


class WebhookNoticeCreated(EventPayload):
    """The period in which a notice's questions were asked. It omits the questions, which can be of other workspaces."""

    after_ms: int
    until_ms: int


EVENTS = (
    EventType("webhook.added", "a webhook was added", WebhookAdded),
    EventType("webhook.rotated", "the signing secret of a webhook was replaced", WebhookRotated),
    EventType("webhook.disabled", "a webhook was disabled, because its receiver returned 410 Gone", WebhookDisabled),
    EventType("webhook.removed", "a webhook was removed with its dead letters", WebhookRemoved),
    EventType(model.NOTICE, "agents have waited for 20 s, so a webhook sends a notification", WebhookNoticeCreated),
)


class WebhookSnapshot(NamedTuple):
    """The webhooks of a workspace by id. `version` changes with each change of one of them."""

    version: str
    webhooks: dict[str, StoredWebhook]


@dataclass(frozen=True, slots=True)
class WebhookStore:
    """The webhooks of all workspaces."""

    connection: Connection

    async def add(self, origin: Origin, spec: WebhookSpec, secret: str, url_origin: str) -> Change[tuple[str, int]]:
        """Add a webhook; return its id and the time in milliseconds.

        Raises:
            LimitReached: the workspace has 16 webhooks, or 32 consumer groups.
        """
        payload = _encode({"origin": url_origin, "events": spec.events})
        position, id_, added_ms = await self.connection.change(ADD, origin, _encode(spec), secret, payload, PARTITIONS)
        return Change(position.decode(), (id_.decode(), added_ms))

    async def remove(self, origin: Origin, id_: str) -> Change[None]:
        (position,) = await self.connection.change(REMOVE, origin, id_)
        return Change(position.decode(), result=None)

    async def rotate(self, origin: Origin, id_: str, secret: str, keep_ms: int) -> Change[int]:
        """Replace the secret; return the time in milliseconds until which the former one is valid."""
        position, until_ms = await self.connection.change(ROTATE, origin, id_, secret, keep_ms)
        return Change(position.decode(), until_ms)

    async def disable(self, origin: Origin, id_: str, reason: str) -> bool:
        """Disable a webhook; return False if it was disabled or removed before."""
        _, is_new = await self.connection.change(DISABLE, origin, id_, _encode(reason))
        return bool(is_new)

    async def list_needs(self, workspace: str, given_ms: str) -> list[model.WaitingQuestion]:
        """Return the questions that need a user's answer, and the runs that have just ended."""
        rows = await self.connection.run(NEEDS, workspace, given_ms)
        return [model.WaitingQuestion(since_ms, workspace, *map(bytes.decode, fields)) for since_ms, *fields in rows]

    async def create_notice(self, origin: Origin, id_: str, times_ms: list[int]) -> int:
        """Append a notice if a question asked at one of `times_ms` is due. Return the newest time that is covered."""
        times = _encode(times_ms[:NEEDS_MAX])
        _, covered_ms = await self.connection.change(NOTICE, origin, id_, times, NOTIFY_AFTER_MS)
        return int(covered_ms)

    async def list(self, workspace: str) -> dict[str, StoredWebhook]:
        """Return the webhooks by id, the oldest first."""
        snapshot = await self.list_if_changed(workspace, NO_VERSION)
        assert snapshot
        return snapshot.webhooks

    async def list_if_changed(self, workspace: str, version: str) -> WebhookSnapshot | None:
        """Return the webhooks, or None if `version` is still current. The first version is ''."""
        current, *fields = [value.decode() for value in await self.connection.run(LIST, workspace, version)]
        if current == version:
            return None
        rows = (fields[start : start + FIELDS] for start in range(0, len(fields), FIELDS))
        webhooks = (_parse_webhook(*row) for row in rows)
        return WebhookSnapshot(current, {webhook.id: webhook for webhook in webhooks})


def _parse_webhook(  # noqa: PLR0917 - the order of the fields in the reply of LIST
    id_: str, doc: str, created: str, secret: str, former: str, former_ms: str, off: str, off_ms: str
) -> StoredWebhook:
    """Decode a webhook's stored fields.

    `former` is the secret before the last rotation, valid until `former_ms`. `off` and `off_ms` say why and when the
    webhook was disabled, and are empty while it is enabled.
    """
    reason = msgspec.json.decode(off, type=str) if off else ""
    return StoredWebhook(
        id=id_,
        doc=_decode_spec(doc),
        created_ms=int(created),
        secret=secret,
        former=former,
        former_ms=int(former_ms or 0),
        disabled_reason=reason,
        disabled_ms=int(off_ms or 0),
    )


@handler("webhook.add", consistency=LINEARIZABLE, right="operator", policy=Policy(timeout_s=LOOKUP_TIMEOUT_S + 5.0))
async def add(  # noqa: PLR0917 - the services of a handler
    request: model.WebhookAddRequest,
    context: Context,
    webhooks: WebhookStore,
    sender: WebhookSender,
    log: EventLog,
    members: Members,
) -> model.WebhookAddResult:
    """Send new events or notifications to a URL. The reply contains the signing secret, which is not shown again."""
    wants_events = request.events and not request.format and not request.member
    wants_notices = request.format and not request.events
    if not wants_events and not wants_notices:
        message = "pass either `events`, or `format` with or without `member`"
        raise InvalidParams(message, errors=[{"path": "events", "message": message}])
    if request.member not in {"", OWNER}:
        await members.find(request.member)
    log.catalogue.check_patterns(request.events, "events")
    target = await _check_url(request.url, sender)
    events = list(dict.fromkeys(request.events)) or [model.NOTICE]
    spec = WebhookSpec(
        url=request.url,
        events=events,
        description=request.description,
        retries=request.retries,
        nonce=secrets.token_hex(8),
        format=request.format,
        member=request.member,
    )
    id_, added_ms = context.record_change(await webhooks.add(context.origin(), spec, new_secret(), target.origin))
    return model.WebhookAddResult(id_, await _read_secret(id_, context, webhooks), iso(added_ms))


async def _check_url(url: str, sender: WebhookSender) -> WebhookTarget:
    try:
        return await sender.check(url)
    except TargetNotAllowed as error:
        raise InvalidParams(str(error), errors=[{"path": "url", "message": str(error)}]) from None


async def _read_secret(id_: str, context: Context, webhooks: WebhookStore) -> str:
    """Return the stored secret. It differs from the generated one if the call repeats an idempotency key."""
    return (await _find_webhook(id_, context, webhooks)).secret


async def _find_webhook(id_: str, context: Context, webhooks: WebhookStore) -> model.StoredWebhook:
    stored = await webhooks.list(context.workspace)
    if id_ not in stored:
        raise NotFound(f"there is no webhook {id_!r}", nearest=nearest(id_, stored), about="webhook")
    return stored[id_]


@handler("webhook.list", right="read", consistency=LINEARIZABLE, changes=False)
async def list_(request: model.ListWebhooks, context: Context, webhooks: WebhookStore) -> model.WebhookPage:  # noqa: ARG001
    """Return the webhooks of the workspace, without their secrets."""
    stored = await webhooks.list(context.workspace)
    return model.WebhookPage([_public_webhook(webhook, context) for webhook in stored.values()])


def _public_webhook(webhook: model.StoredWebhook, context: Context) -> model.Webhook:
    """Convert a stored webhook for a reply. Only an operator sees the URL's path."""
    spec = webhook.doc
    return model.Webhook(
        id=webhook.id,
        url=spec.url if context.identity.has_right("operator") else parse_url(spec.url).origin + HIDDEN_PATH,
        events=spec.events,
        description=spec.description,
        retries=spec.retries,
        state="enabled" if webhook.is_enabled else "disabled",
        created_at=iso(webhook.created_ms),
        format=spec.format or UNSET,
        member=spec.member or UNSET,
        disabled_at=UNSET if webhook.is_enabled else iso(webhook.disabled_ms),
        disabled_reason=webhook.disabled_reason or UNSET,
        former_secret_until=iso(webhook.former_ms) if len(webhook.secrets) > 1 else UNSET,
    )


@handler("webhook.get", right="read", consistency=LINEARIZABLE, changes=False)
async def show(
    request: model.WebhookIdRequest,
    context: Context,
    webhooks: WebhookStore,
    cursors: Cursors,
    dead_letters: DeadLetters,
) -> model.WebhookDetails:
    """Return a webhook, how far it lags behind the log, and the number of its dead letters."""
    webhook = await _find_webhook(request.id, context, webhooks)
    lags = await cursors.lag(context.workspace, webhook.group)
    counts = await dead_letters.counts(context.workspace, webhook.group)
    return model.WebhookDetails(
        **msgspec.structs.asdict(_public_webhook(webhook, context)),
        behind=max((lag.behind for lag in lags), default=0),
        behind_exact=all(lag.is_exact for lag in lags),
        behind_ms=max((lag.behind_ms for lag in lags), default=0),
        dead_letters=counts.dead,
        retrying=counts.retrying,
    )


@handler("webhook.remove", consistency=LINEARIZABLE, right="operator")
async def remove(
    request: model.WebhookIdRequest, context: Context, webhooks: WebhookStore
) -> model.WebhookRemoveResult:
    """Remove a webhook with its secrets and dead letters."""
    context.record_change(await webhooks.remove(context.origin(), request.id))
    return model.WebhookRemoveResult(request.id, removed=True)


@handler("webhook.rotate", consistency=LINEARIZABLE, right="operator")
async def rotate(
    request: model.WebhookRotateRequest, context: Context, webhooks: WebhookStore
) -> model.WebhookRotateResult:
    """Replace the signing secret and return the new one. Messages are signed with both for `keepSeconds`."""
    change = await webhooks.rotate(context.origin(), request.id, new_secret(), request.keep_seconds * 1000)
    until_ms = context.record_change(change)
    return model.WebhookRotateResult(request.id, await _read_secret(request.id, context, webhooks), iso(until_ms))


@handler(
    "webhook.test",
    consistency=LINEARIZABLE,
    changes=False,
    right="operator",
    policy=Policy(rate=COSTLY_RATE, timeout_s=SEND_TIMEOUT_S + 5.0),
)
async def test(
    request: model.WebhookIdRequest, context: Context, webhooks: WebhookStore, sender: WebhookSender
) -> model.WebhookTestResult:
    """Send a signed `webhook.ping` or a sample notification immediately, and return the status of the response."""
    webhook = await _find_webhook(request.id, context, webhooks)
    started_s = monotonic()
    result = model.WebhookTestResult(delivered=False, took_ms=0)
    try:
        response = await sender.send(webhook, WebhookMessage.ping(webhook, context.workspace, sender.dashboard_url()))
    except WebhookNotSent as error:
        result.error = str(error)
    else:
        result.delivered = response.is_success
        result.status = response.status
        if not response.is_success:
            result.error = sender.describe_rejection(webhook, response)
    result.took_ms = round((monotonic() - started_s) * 1000)
    return result


COMMANDS = (add, list_, show, remove, rotate, test)

_URL = "https://hooks.corp.example/claudebench"
_AT = "2026-03-01T09:00:00.000Z"
_SECRET = "whsec_TUZLUTlyOEdLWXFyVHdqVVBEOElMUFpJbzJMYUxhU3c="  # noqa: S105 - only an example
_ADD = ("webhook.add", {"url": _URL, "events": ["task.completed", "task.failed"]})
_SHOWN = {
    "id": "wh-1",
    "url": "https://hooks.corp.example/***",
    "events": ["task.completed", "task.failed"],
    "description": "",
    "retries": 8,
    "state": "enabled",
    "createdAt": _AT,
}

EXAMPLES = {
    "webhook.add": CommandDocs(
        (
            Example(
                "send completed and failed tasks to a URL", _ADD[1], {"id": "wh-1", "secret": _SECRET, "createdAt": _AT}
            ),
        ),
        errors=(InvalidParams, NotFound, LimitReached),
    ),
    "webhook.list": CommandDocs((Example("without the operator token", {}, {"webhooks": [_SHOWN]}, given=(_ADD,)),)),
    "webhook.get": CommandDocs(
        (
            Example(
                "a webhook without lag",
                {"id": "wh-1"},
                _SHOWN | {"behind": 0, "behindExact": True, "behindMs": 0, "deadLetters": 0, "retrying": 0},
                given=(_ADD,),
            ),
        ),
        errors=(NotFound,),
    ),
    "webhook.remove": CommandDocs(
        (Example("remove a webhook", {"id": "wh-1"}, {"id": "wh-1", "removed": True}, given=(_ADD,)),),
        errors=(NotFound,),
    ),
    "webhook.rotate": CommandDocs(
        (
            Example(
                "keep the former secret for an hour",
                {"id": "wh-1", "keepSeconds": 3600},
                {"id": "wh-1", "secret": _SECRET, "formerSecretUntil": _AT},
                given=(_ADD,),
            ),
        ),
        errors=(NotFound,),
    ),
    "webhook.test": CommandDocs(
        (
            Example(
                "a receiver that is not running",
                {"id": "wh-1"},
                {
                    "delivered": False,
                    "tookMs": 3,
                    "error": "127.0.0.1:9: no connection: Connection refused",
                },
                given=(("webhook.add", {"url": "http://127.0.0.1:9/", "events": ["*"]}),),
            ),
        ),
        errors=(NotFound,),
    ),
}
