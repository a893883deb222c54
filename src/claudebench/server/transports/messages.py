"""The protocol of `/ws`: text frames with one JSON object each. The field `type` names the message.

The server sends `welcome` first. A client sends `subscribe`, `unsubscribe`, `execute` or `ping`.

- Patterns select events: `*` matches all, `task.*` all of one domain, `task.created` one type. A socket has at most
  100. `subscribe` adds patterns, `unsubscribe` removes them. The reply to both, `subscribed`, lists the patterns now
  active.
- To resume after a disconnect, send the id of the last event, or the `position` of the last `pong`, as `after` in the
  first `subscribe`. Any server of the store then sends the missed events, once and in order, and continues live.
- `gap`: events after `after` are missing. Either the log was trimmed up to `trimmed`, or it ends at `logEnd`, because
  the store lost its newest events. Read the current state again; the stream continues from there.
- `lagged`: the client did not read fast enough. All events up to `position` were sent, and the socket is closed with
  code 4000. Connect again with `after`. The limits are 10,000 events, 30 s without a read, and 1 MiB of unsent
  responses.
- `execute` contains a JSON-RPC 2.0 request or batch; `response` contains the reply of `POST /rpc`. Responses may arrive
  in any order. At most 16 requests run at once; later frames wait. A JSON-RPC request without a frame gets a reply
  without one.
- `error`: the frame was invalid or not permitted, and had no effect.
- Clients of the 2025 server may send `{"action": "subscribe", "events": [...]}`. They receive the messages above,
  except that the reply to `execute` has no frame.

A frame has at most 1 MiB; a larger one closes the socket with code 1009. The server sends a ping every 20 s, and closes
with code 1001 when it stops. Programs send the token as `Authorization: Bearer TOKEN`. Browsers cannot set this header;
they offer the subprotocols `claudebench` and `bearer.` + base64url(TOKEN) without padding.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec

from claudebench.core.log.masked_copies import mask_event
from claudebench.core.log.position import POSITION_PATTERN
from claudebench.core.rpc import envelope
from claudebench.errors import ClaudeBenchError, InvalidRequest, ParseError
from claudebench.server.transports.http import encode_json

if TYPE_CHECKING:
    from claudebench.core.feed.ring_buffer import Frame

EventPosition = Annotated[str, msgspec.Meta(pattern=POSITION_PATTERN, description="the id of an event")]
ERROR_TEXT_MAX = 300
# Frames below these sizes have a length field of 7 and 16 bits (RFC 6455, section 5.2).
LENGTH_7_BITS = 126
LENGTH_16_BITS = 65_536


class _ClientMessage(msgspec.Struct, forbid_unknown_fields=True, tag_field="type", tag=str.lower): ...


class Subscribe(_ClientMessage):
    """Add patterns. `after` starts after a position; it is accepted in the first subscription only."""

    patterns: list[str]
    after: EventPosition | msgspec.UnsetType = msgspec.UNSET


class Unsubscribe(_ClientMessage):
    """Remove patterns, or all if none are given."""

    patterns: list[str] = []


class Execute(_ClientMessage):
    """Run a command or a batch, like `POST /rpc`."""

    request: msgspec.Raw


class Ping(_ClientMessage):
    """Request a `pong` with the current position."""


class _ServerMessage(msgspec.Struct, rename="camel", omit_defaults=True, tag_field="type", tag=str.lower): ...


class Welcome(_ServerMessage):
    """The first message: the workspace, the newest position of its log and the version of the server."""

    workspace: str
    position: str
    version: str


class Subscribed(_ServerMessage):
    """The active patterns. Events after `position` follow ('' without patterns)."""

    patterns: list[str]
    position: str


class EventMessage(_ServerMessage, tag="event"):
    """An event, in the format of `event.list`."""

    event: dict[str, Any]


class ResponseMessage(_ServerMessage, tag="response"):
    """The reply to `execute`, in the format of `POST /rpc`."""

    response: dict[str, Any] | list[dict[str, Any]]


class Pong(_ServerMessage):
    """The reply to `ping`. All matching events up to `position` have been sent ('' without patterns)."""

    position: str


class Gap(_ServerMessage):
    """Events after `after` are missing: trimmed up to `trimmed`, or lost from a log that now ends at `logEnd`."""

    after: str
    trimmed: str = ""
    log_end: str = ""


class Lagged(_ServerMessage):
    """The client did not read fast enough. All events up to `position` were sent; the socket closes."""

    position: str


class Error(_ServerMessage):
    """The frame had no effect. `error` is a JSON-RPC error with `code`, `message` and `data`."""

    error: dict[str, Any]


CLIENT_MESSAGES = (Subscribe, Unsubscribe, Execute, Ping)
SERVER_MESSAGES = (Welcome, Subscribed, EventMessage, ResponseMessage, Pong, Gap, Lagged, Error)
ClientMessage = Subscribe | Unsubscribe | Execute | Ping


class BareRequest(msgspec.Struct):
    """A JSON-RPC request or batch without a frame."""

    request: bytes


class _MessageHead(msgspec.Struct):
    """The fields that identify a message's format: ours, the 2025 server's, or bare JSON-RPC."""

    type: Any = msgspec.UNSET
    action: Any = msgspec.UNSET
    jsonrpc: Any = msgspec.UNSET


class _LegacyMessage(msgspec.Struct):
    """A message of a client of the 2025 server."""

    action: Literal["subscribe", "unsubscribe", "execute", "ping"]
    events: list[str] = []
    request: msgspec.Raw = envelope.EMPTY_PARAMS


_message_decoder: msgspec.json.Decoder[ClientMessage] = msgspec.json.Decoder(ClientMessage)
_head_decoder = msgspec.json.Decoder(_MessageHead)
_legacy_decoder = msgspec.json.Decoder(_LegacyMessage)


def parse_message(text: bytes) -> ClientMessage | BareRequest:
    """Parse a frame.

    Raises:
        ParseError: it is not JSON, or nested more than 64 levels deep.
        InvalidRequest: it is not a known message.
    """
    envelope.check_body(text)
    if text.lstrip()[:1] == b"[":
        return BareRequest(text)
    try:
        head = _head_decoder.decode(text)
        if head.type is not msgspec.UNSET:
            return _message_decoder.decode(text)
        if head.action is not msgspec.UNSET:
            return _translate_legacy(_legacy_decoder.decode(text))
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"not a valid message: {str(error)[:ERROR_TEXT_MAX]}") from None
    except msgspec.DecodeError as error:
        raise ParseError(str(error)[:ERROR_TEXT_MAX]) from None
    if head.jsonrpc is not msgspec.UNSET:
        return BareRequest(text)
    raise InvalidRequest("the message has no `type`; use subscribe, unsubscribe, execute or ping")


def _translate_legacy(message: _LegacyMessage) -> ClientMessage | BareRequest:
    """Convert a WebSocket message in the legacy format, which has an `action` field, to its current equivalent."""
    if message.action == "subscribe":
        return Subscribe(message.events)
    if message.action == "unsubscribe":
        return Unsubscribe(message.events)
    return Ping() if message.action == "ping" else BareRequest(bytes(message.request))


def encode_text_frame(text: bytes) -> bytes:
    """Return a WebSocket text frame: the byte 0x81, the length in 7, 16 or 64 bits, and the text."""
    size = len(text)
    if size < LENGTH_7_BITS:
        return b"\x81%c%b" % (size, text)
    if size < LENGTH_16_BITS:
        return b"\x81\x7e%b%b" % (size.to_bytes(2, "big"), text)
    return b"\x81\x7f%b%b" % (size.to_bytes(8, "big"), text)


def encode_message(message: _ServerMessage) -> bytes:
    return encode_text_frame(encode_json(message))


def encode_event(frame: Frame) -> bytes:
    return encode_text_frame(b'{"type":"event","event":%b}' % mask_event(frame.json))


def encode_response(reply: bytes) -> bytes:
    return encode_text_frame(b'{"type":"response","response":%b}' % reply)


def encode_error(error: ClaudeBenchError) -> bytes:
    return encode_message(Error(envelope.make_error_reply(error, id_=None).error))
