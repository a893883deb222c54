"""Webhook requests, results and the stored form of a webhook."""

from __future__ import annotations

from dataclasses import dataclass
from time import time
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.base.identity import OWNER
from claudebench.core.log.type_filter import LENGTH_MAX, PATTERN_REGEX

URL_MAX = 2048
EVENTS_MAX = 50
KEEP_MAX_S = 604_800
NOTICE = "webhook.notice_created"
NoticeFormat = Literal["ntfy", "slack"]
Url = Annotated[
    str,
    Meta(min_length=1, max_length=URL_MAX, description="URL that receives the events as POST requests"),
]
WebhookId = Annotated[
    str,
    Meta(
        pattern=r"^wh-[0-9]{1,15}$(?!\n)",
        description="Id of the webhook, such as wh-1",
        extra={"form": "wh-<number>"},
    ),
]
EventFilter = Annotated[
    str, Meta(max_length=LENGTH_MAX, pattern=PATTERN_REGEX, description="an event type or pattern, task.*")
]


class WebhookRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True): ...


class WebhookAddRequest(WebhookRequest):
    url: Url
    events: Annotated[
        list[EventFilter],
        Meta(max_length=EVENTS_MAX, description="Event types to send, such as task.completed, task.* or *"),
    ] = []
    format: Annotated[
        NoticeFormat | None, Meta(description="Notify when an agent of any workspace waits, instead of sending events")
    ] = None
    member: Annotated[
        str, Meta(max_length=64, description="Only notifications about the agents of this member, or owner")
    ] = ""
    description: Annotated[str, Meta(max_length=200, description="Purpose of the webhook")] = ""
    retries: Annotated[
        int, Meta(ge=0, le=100, description="Number of retries before an event becomes a dead letter")
    ] = 8


class ListWebhooks(WebhookRequest): ...


class WebhookIdRequest(WebhookRequest):
    id: WebhookId


class WebhookRotateRequest(WebhookRequest):
    id: WebhookId
    keep_seconds: Annotated[
        int,
        Meta(
            ge=0, le=KEEP_MAX_S, description="Time in which messages are also signed with the former secret, in seconds"
        ),
    ] = 86_400


class WebhookSpec(msgspec.Struct, rename="camel"):
    """The settings of a webhook, stored as JSON. `nonce` makes its message ids unique."""

    url: str
    events: list[str]
    description: str
    retries: int
    nonce: str
    format: NoticeFormat | None = None
    member: str = ""


class WaitingQuestion(NamedTuple):
    """A question that waits for a user's answer. `id` is an approval's id (q-7) or the id of a task that asks (t-7).

    The end of a run is reported in the same way. It has only a `run_notice`, which is its whole text.
    """

    since_ms: int
    workspace: str
    id: str
    instance_id: str
    member: str
    run_notice: str = ""

    def is_for(self, spec: WebhookSpec) -> bool:
        """Return whether a webhook reports this question. A webhook without a member reports all questions."""
        return not spec.member or spec.member == (self.member or OWNER)


@dataclass(frozen=True, slots=True)
class StoredWebhook:
    """A webhook with its secrets, which `repr` leaves out.

    `former` is the secret before the last rotation, and is valid until the Unix time `former_ms`.
    """

    id: str
    doc: WebhookSpec
    created_ms: int
    secret: str
    former: str
    former_ms: int
    disabled_reason: str
    disabled_ms: int

    @property
    def group(self) -> str:
        """The name of its consumer group."""
        return f"webhook.{self.id}"

    @property
    def is_enabled(self) -> bool:
        return not self.disabled_reason

    @property
    def secrets(self) -> list[str]:
        """The secrets to sign with, the current one first."""
        if self.former and time() * 1000 < self.former_ms:
            return [self.secret, self.former]
        return [self.secret]

    def message_id(self, event: str) -> str:
        """Return the message id of an event. It is the same for every attempt, so receivers can drop duplicates."""
        return f"msg_{self.doc.nonce}_{event}"

    def __repr__(self) -> str:
        return f"StoredWebhook({self.id})"


class Webhook(msgspec.Struct, rename="camel"):
    """A webhook. Without the operator token, `url` has no path and query."""

    id: str
    url: str
    events: list[str]
    description: str
    retries: int
    state: Literal["enabled", "disabled"]
    created_at: str
    format: NoticeFormat | UnsetType = UNSET
    member: str | UnsetType = UNSET
    disabled_at: str | UnsetType = UNSET
    disabled_reason: str | UnsetType = UNSET
    former_secret_until: str | UnsetType = UNSET


class WebhookAddResult(msgspec.Struct, rename="camel"):
    id: str
    secret: str
    created_at: str


class WebhookPage(msgspec.Struct):
    webhooks: list[Webhook]


class WebhookDetails(Webhook, kw_only=True):
    """A webhook and its progress.

    `behind` is the number of events in the log, of any type, after its position; a lower bound unless `behindExact`.
    `behindMs` is the age of the oldest of them.
    """

    behind: int
    behind_exact: bool
    behind_ms: int
    dead_letters: int
    retrying: int


class WebhookRemoveResult(msgspec.Struct):
    id: str
    removed: bool


class WebhookRotateResult(msgspec.Struct, rename="camel"):
    id: str
    secret: str
    former_secret_until: str


class WebhookTestResult(msgspec.Struct, rename="camel"):
    """The response to the ping. `delivered` is true for a 2xx status; `status` is absent if there was no response."""

    delivered: bool
    took_ms: int
    status: int | UnsetType = UNSET
    error: str | UnsetType = UNSET
