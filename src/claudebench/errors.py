"""Errors of the API. The docstring of a class is its default message; `code` is for JSON-RPC, `status` for HTTP.

`outcome` states whether the requested change was applied: "done", "not_done", or "unknown" if the store did not reply,
a handler failed unexpectedly, or it failed after a change.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, ClassVar, Literal

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

Outcome = Literal["done", "not_done", "unknown"]
ErrorSubject = Literal[
    "agent", "batch", "circuit", "command", "schedule", "task", "webhook", "workspace",
    "token", "operator_token", "state", "store_address",
]  # fmt: skip
"""The values of `data.about`, from which the command line chooses a hint. Lua scripts use them too."""


class ClaudeBenchError(Exception):
    """Base class of all errors"""

    code: ClassVar[int] = -32603
    status: ClassVar[int] = 500

    def __init__(
        self, message: str = "", *, outcome: Outcome = "not_done", about: ErrorSubject | None = None, **data: object
    ) -> None:
        """Create an error; `data` becomes `error.data` of the reply, without the fields that are None."""
        super().__init__(message or (self.__doc__ or "").strip())
        self.outcome: Outcome = outcome
        self.trace_id = ""  # set by a client: what `claudebench server trace` shows of the failed call
        self.data = {name: value for name, value in data.items() if value is not None}
        if about:
            self.data["about"] = about

    @property
    def message(self) -> str:
        """The text of the error, without its code and data."""
        return str(self.args[0])


class ParseError(ClaudeBenchError):
    """The body is not valid JSON"""

    code = -32700
    status = 400


class InvalidRequest(ClaudeBenchError):
    """The request or its metadata are malformed"""

    code = -32600
    status = 400


class InvalidParams(ClaudeBenchError):
    """The parameters are invalid; `errors` lists each invalid field"""

    code = -32602
    status = 400


class UnknownCommand(ClaudeBenchError):
    """The command does not exist"""

    code = -32601
    status = 404


class NotFound(ClaudeBenchError):
    """Not found"""

    code = -32010
    status = 404


class RateLimited(ClaudeBenchError):
    """Too many requests; retry after `retryAfterMs`"""

    code = -32000
    status = 429


class LimitReached(ClaudeBenchError):
    """A limit was reached; `reason` names it"""

    code = -32013
    status = 429


class Unavailable(ClaudeBenchError):
    """The store is unavailable, or a circuit is open; retry after `retryAfterMs`"""

    code = -32001
    status = 503


class TimedOut(ClaudeBenchError):
    """The store did not reply in time"""

    code = -32004
    status = 504


class Unauthorized(ClaudeBenchError):
    """The request needs a valid token"""

    code = -32002
    status = 401


class Blocked(ClaudeBenchError):
    """A hook blocked the call"""

    code = -32003
    status = 403


class Conflict(ClaudeBenchError):
    """The current state does not allow this change; read it, then retry"""

    code = -32011
    status = 409


class Stale(ClaudeBenchError):
    """The epoch or version is outdated; read the current one, then retry"""

    code = -32012
    status = 412


class Internal(ClaudeBenchError):
    """Internal server error; search the server log for `reference`"""

    code = -32603
    status = 500

    @classmethod
    def logged_as(cls, reference: str) -> Internal:
        """Return the error for a failure whose details are in the server's log, under `reference`."""
        message = f"Internal server error; search the server log for {reference}"
        return cls(message, reference=reference, outcome="unknown")


class SettingsError(ClaudeBenchError):
    """A setting is unknown or has an invalid value"""


class DataDirInUse(ClaudeBenchError):
    """Another server uses this data directory"""


class InvalidBackup(ClaudeBenchError):
    """The file is not a valid backup"""


class IncompatibleStore(ClaudeBenchError):
    """This server cannot use the store in the data directory"""


API_ERRORS: tuple[type[ClaudeBenchError], ...] = (
    ParseError, InvalidRequest, InvalidParams, UnknownCommand, NotFound, RateLimited, LimitReached, Unavailable,
    TimedOut, Unauthorized, Blocked, Conflict, Stale, Internal,
)  # fmt: skip
ERRORS_BY_CODE: dict[int, type[ClaudeBenchError]] = {error.code: error for error in API_ERRORS}
TEMPORARY_ERRORS = (RateLimited, Stale, TimedOut, Unavailable)
"""The errors after which a background loop tries again later."""


def from_wire(reply: Mapping[str, Any]) -> ClaudeBenchError:
    """Return the error of a reply, which is a JSON-RPC error object or problem+json.

    Raises:
        KeyError: it is neither, so it comes from another program.
    """
    data = dict(reply.get("data", {}))
    outcome = data.pop("outcome", reply.get("outcome", "unknown"))
    message = reply.get("message") or reply.get("detail", "")
    return ERRORS_BY_CODE.get(reply["code"], Internal)(message, outcome=outcome, **data)


def join_names(names: Sequence[str]) -> str:
    """Return names as a part of a sentence: `ada, bob and eve`."""
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def quote_text(text: str) -> str:
    """Quote untrusted text for use in a message: on one line, with quotes escaped and control characters replaced."""
    escaped = " ".join(text.split()).replace("\\", "\\\\").replace('"', '\\"')
    printable = "".join(char if char.isprintable() else "?" for char in escaped)
    return f'"{printable}"'


def quote_name(name: str) -> str:
    """Return the name of a file like `quote_text`, unless it is one plain word. `path_leases.lua` does the same."""
    return name if re.fullmatch(r"[A-Za-z0-9_./@+-]+", name) else quote_text(name)


def count_noun(count: int, noun: str) -> str:
    """Return `1 task` or `2 tasks`."""
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"


def nearest(name: str, known: Iterable[str]) -> str | None:
    """Return the known name most similar to `name`, or one that begins with it, or None."""
    import difflib  # noqa: PLC0415 - slow to import, and needed after a mistake only

    names = list(known)
    similar = difflib.get_close_matches(name, names, n=1, cutoff=0.6)
    similar += [candidate for candidate in names if name and candidate.startswith(name)]
    return similar[0] if similar else None
