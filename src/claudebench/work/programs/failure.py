"""Why a run of a coding agent has failed. Each preset reads this from its client's fields."""

from __future__ import annotations

from enum import Enum, auto
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

MESSAGE_CHARACTERS_MAX = 300


class FailureKind(Enum):
    """The cause of a failed run, which determines what the worker does next."""

    # The agent cannot work on any task, so it is paused.
    UNREACHABLE = auto()  # the vendor or the network is down, or the model stays silent
    LOGIN_REFUSED = auto()
    USAGE_LIMIT = auto()
    WRONG_MODEL = auto()
    ALL_REFUSED = auto()  # even a test prompt fails, for example because the account has reached a spending limit
    CANNOT_START = auto()  # the client has exited before it began a conversation

    # The run is repeated once.
    CONVERSATION_UNUSABLE = auto()  # it is lost, or the vendor refuses it, for example because it is too long
    STALLED = auto()

    TASK = auto()  # any other failure, which uses an attempt


OUTAGES = frozenset(
    {FailureKind.UNREACHABLE, FailureKind.LOGIN_REFUSED, FailureKind.ALL_REFUSED, FailureKind.CANNOT_START}
)
"""The failures whose end only another run can show."""


class RunFailure(NamedTuple):
    """The failure of one run.

    Args:
        message: the client's error, for people.
        resets_at: the Unix time at which a usage limit ends, or 0 if that is unknown.
        has_passed: the model has since answered another prompt, so the outage is over or only this task provokes it.
    """

    kind: FailureKind
    message: str = ""
    resets_at: float = 0
    has_passed: bool = False

    def describe(self, mask: Callable[[str], str]) -> str:
        """Return the message as one short line. `mask` removes secrets, before a cut could split one."""
        return " ".join(mask(self.message).split())[:MESSAGE_CHARACTERS_MAX]


_KIND_BY_STATUS: dict[int, FailureKind] = {
    HTTPStatus.BAD_REQUEST: FailureKind.CONVERSATION_UNUSABLE,
    HTTPStatus.UNAUTHORIZED: FailureKind.LOGIN_REFUSED,
    HTTPStatus.PAYMENT_REQUIRED: FailureKind.USAGE_LIMIT,
    HTTPStatus.FORBIDDEN: FailureKind.LOGIN_REFUSED,
    HTTPStatus.NOT_FOUND: FailureKind.WRONG_MODEL,
    HTTPStatus.REQUEST_TIMEOUT: FailureKind.UNREACHABLE,
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE: FailureKind.CONVERSATION_UNUSABLE,
    HTTPStatus.TOO_MANY_REQUESTS: FailureKind.USAGE_LIMIT,
}


def classify_status(status: int) -> FailureKind:
    """Return the kind of failure for the HTTP status with which a vendor has refused a model request."""
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return FailureKind.UNREACHABLE
    return _KIND_BY_STATUS.get(status, FailureKind.TASK)
