"""JSON-RPC 2.0 requests and replies.

JSON from clients must not nest deeper than 64 or have more than 10,000 values, and must not contain NUL, lone
surrogates or duplicate keys.
"""

from __future__ import annotations

import json
import re
from types import MappingProxyType
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple

import msgspec
from msgspec import Meta

from claudebench.core.rpc.command import BATCH_MAX
from claudebench.core.rpc.validation import find_issues, format_issue
from claudebench.errors import ClaudeBenchError, InvalidParams, InvalidRequest, ParseError

if TYPE_CHECKING:
    from collections.abc import Mapping


DEPTH_MAX = 64
VALUES_MAX = 10_000  # in one body
QUOTES_MAX = 4 * VALUES_MAX  # each value can be a string and have a key
EMPTY_PARAMS = msgspec.Raw(b"{}")
NO_LABELS: Mapping[str, str] = MappingProxyType({})
RequestId = int | float | str | None
_NAME = r'[^\s"\\,{}|\x00-\x20\x7f]{1,128}'
_NAME_FORM = "1 to 128 characters without space, quote, backslash, comma, brace or bar"
_INSTANCE_FORM = f"the id of an instance: {_NAME_FORM}"
Name = Annotated[str, Meta(pattern=rf"^{_NAME}$(?!\n)", extra={"form": f"a name of {_NAME_FORM}"})]
InstanceId = Annotated[str, Meta(pattern=rf"^{_NAME}$(?!\n)", extra={"form": _INSTANCE_FORM})]
OptionalInstanceId = Annotated[str, Meta(pattern=rf"^({_NAME})?$(?!\n)", extra={"form": f"{_INSTANCE_FORM}; or empty"})]
MetadataText = Annotated[str, Meta(max_length=256)]
_KEY_FORM = "text of 1 to 256 characters that does not start with batch:"
# The server gives such keys to the items of batches. A caller that used one first would make the item fail.
IdempotencyKey = Annotated[str, Meta(min_length=1, max_length=256, pattern="^(?!batch:)", extra={"form": _KEY_FORM})]

_UNUSUAL_ESCAPE = re.compile(rb"\\u00(00|3[aA])")  # NUL and colon
_BACKSLASH = ord("\\")
_ONE_BRACKET = bytes.maketrans(b"{}", b"[]")
_NO_STRUCTURE = bytes(set(range(256)) - set(b'[]{},"'))


class Metadata(msgspec.Struct, rename="camel", omit_defaults=True, frozen=True):
    """Optional data about the caller and the call. Unknown fields are ignored."""

    instance_id: OptionalInstanceId = ""
    session_id: MetadataText = ""
    correlation_id: MetadataText = ""
    causation_id: MetadataText = ""
    traceparent: MetadataText = ""
    idempotency_key: IdempotencyKey = ""
    timestamp: int | float | str | None = None


NO_METADATA = Metadata()


class JsonRpcRequest(msgspec.Struct):
    """One request. Without `id` it is a notification, which has no reply."""

    jsonrpc: Literal["2.0"]
    method: str
    params: msgspec.Raw = EMPTY_PARAMS
    id: int | float | str | msgspec.UnsetType | None = msgspec.UNSET
    metadata: Metadata = NO_METADATA


class _Identified(msgspec.Struct):
    id: int | float | str | None = None


class ReplyMetadata(msgspec.Struct, rename="camel", omit_defaults=True):
    """The metadata of a reply; `position` is the position of the event which the change appended.

    A degraded result is the last known one, `age_ms` old, because the command is not available.
    """

    position: str = ""
    degraded: bool = False
    age_ms: int = 0


class JsonRpcReply(msgspec.Struct):
    jsonrpc: str
    result: Any
    id: RequestId
    metadata: ReplyMetadata | msgspec.UnsetType = msgspec.UNSET


class JsonRpcErrorReply(msgspec.Struct):
    jsonrpc: str
    error: dict[str, Any]
    id: RequestId


_request = msgspec.json.Decoder(JsonRpcRequest)
_batch = msgspec.json.Decoder(list[msgspec.Raw])
_raw = msgspec.json.Decoder(msgspec.Raw)
_any = msgspec.json.Decoder()
_encode = msgspec.json.Encoder().encode


class CommandResult(NamedTuple):
    """The result of a command and the position of its last event, empty without one.

    `age_ms` is the age of a degraded result: the last known one, because there is no current one. Else it is 0.
    """

    result: Any
    position: str
    age_ms: int = 0


def check_body(body: bytes) -> None:
    """Check encoding, nesting depth and the number of values in linear time, without recursion.

    Raises:
        ParseError: the body is not UTF-8, nests deeper than 64, or has more than 10,000 values.
    """
    try:
        if not body.isascii():
            body.decode()
    except UnicodeDecodeError as error:
        raise ParseError(f"the body is not UTF-8: {error.reason} at byte {error.start}") from None
    has_few_commas = len(body) < VALUES_MAX or body.count(b",") < VALUES_MAX
    if has_few_commas and body.count(b"[") + body.count(b"{") <= DEPTH_MAX:
        return  # too few brackets and commas to exceed a limit
    # Brackets and commas in strings do not count. Without escapes, every second piece between quotes is a string.
    unescaped = body.replace(rb"\\", b"").replace(rb"\"", b"")
    quotes = unescaped.count(b'"')
    structure = unescaped.translate(None, _NO_STRUCTURE).replace(b'""', b"")  # most strings are empty by now
    without_strings = b"".join(structure.split(b'"')[::2]) if quotes <= QUOTES_MAX else b""
    if quotes > QUOTES_MAX or without_strings.count(b",") >= VALUES_MAX:
        raise ParseError(f"the body has more than {VALUES_MAX} values; send fewer in one request")
    # Keep only the brackets, then remove the innermost pairs, one level per round.
    brackets = without_strings.translate(_ONE_BRACKET, b",")
    for _ in range(DEPTH_MAX):
        brackets = brackets.replace(b"[]", b"")
        if not brackets:
            return
    raise ParseError(f"the body is not valid JSON, or nests deeper than {DEPTH_MAX}")


def check_text(body: bytes) -> None:
    """Check the text values and keys of a JSON body.

    Raises:
        InvalidParams: the body contains a NUL character, a lone surrogate or a duplicate key.
    """
    try:
        decoded = _any.decode(body)
    except msgspec.DecodeError as error:
        raise InvalidParams(f"the body contains invalid text: {error}") from None
    # Decoding drops a duplicate key, and with it a colon. Only an escaped colon can hide that from the count.
    is_unusual = _BACKSLASH in body and _UNUSUAL_ESCAPE.search(body)
    if is_unusual or body.count(b":") != _encode(decoded).count(b":"):
        _check_text_fully(body)


def _check_text_fully(body: bytes) -> None:
    """Raise `InvalidParams` for a duplicate key or a NUL character. This is the slow, exact path of `check_text`."""

    def check(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        fields = dict(pairs)
        if len(fields) != len(pairs):
            raise InvalidParams("an object contains the same key twice")
        return fields

    decoded = json.loads(body, object_pairs_hook=check)
    if b"\\u0000" in body and "\\u0000" in json.dumps(decoded).replace("\\\\", ""):
        raise InvalidParams("text must not contain the NUL character")


def read_batch(body: bytes) -> list[msgspec.Raw]:
    """Return the requests of a batch, undecoded.

    Raises:
        ParseError: the body is not valid JSON.
        InvalidRequest: the batch is empty or has more than 1,000 requests.
    """
    try:
        requests = _batch.decode(body)
    except msgspec.DecodeError as error:
        raise ParseError(str(error)) from None
    if not 0 < len(requests) <= BATCH_MAX:
        raise InvalidRequest(f"a batch must contain 1 to {BATCH_MAX} requests, not {len(requests)}")
    return requests


def read_request(body: bytes | msgspec.Raw) -> JsonRpcRequest:
    """Decode one request.

    Raises:
        ParseError: the body is not valid JSON.
        InvalidParams: it contains a lone surrogate.
        InvalidRequest: it is not a JSON-RPC 2.0 request.
    """
    try:
        return _request.decode(body)
    except msgspec.ValidationError:
        raise InvalidRequest(format_issue(find_issues(bytes(body), JsonRpcRequest)[0])) from None
    except msgspec.DecodeError as error:
        raise _decode_error(bytes(body), error) from None


def read_params(body: bytes) -> msgspec.Raw:
    """Return the params of a plain HTTP request, undecoded. An empty body is an empty object.

    Raises:
        ParseError: the body is not valid JSON.
        InvalidParams: it contains a lone surrogate.
    """
    if not body:
        return EMPTY_PARAMS
    try:
        return _raw.decode(body)
    except msgspec.DecodeError as error:
        raise _decode_error(body, error) from None


def read_metadata(fields: dict[str, str], labels: Mapping[str, str] = NO_LABELS) -> Metadata:
    """Return metadata that were sent as HTTP headers; `labels` names the header of each field in errors.

    Raises:
        InvalidRequest: a value is invalid.
    """
    try:
        return msgspec.convert(fields, Metadata) if fields else NO_METADATA
    except msgspec.ValidationError:
        issue = find_issues(msgspec.json.encode(fields), Metadata)[0]
        raise InvalidRequest(format_issue(issue | {"path": labels.get(issue["path"], issue["path"])})) from None


def _decode_error(body: bytes, error: msgspec.DecodeError) -> ClaudeBenchError:
    """Return the API error for a body that msgspec could not decode: invalid JSON, or a lone surrogate."""
    # Unlike msgspec, the standard library accepts lone surrogates. If it can parse the body, that was the cause.
    try:
        json.loads(body.decode(), parse_constant=_reject_constant)
    except (ValueError, RecursionError):
        return ParseError(str(error))
    return InvalidParams("text must not contain a lone surrogate")


def _reject_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


def read_id(body: bytes | msgspec.Raw) -> RequestId:
    """Return the id of an invalid request, or None if it has none."""
    try:
        id_ = msgspec.convert(json.loads(bytes(body).decode()), _Identified).id
        return id_.encode().decode() if isinstance(id_, str) else id_  # no reply can contain a lone surrogate
    except (ValueError, RecursionError, msgspec.ValidationError):
        return None


def make_reply(result: CommandResult, id_: RequestId) -> JsonRpcReply:
    has_metadata = result.position or result.age_ms
    metadata = ReplyMetadata(result.position, result.age_ms > 0, result.age_ms) if has_metadata else msgspec.UNSET
    return JsonRpcReply("2.0", result.result, id_, metadata)


def make_error_reply(error: ClaudeBenchError, id_: RequestId) -> JsonRpcErrorReply:
    data = {"outcome": error.outcome, **error.data}
    return JsonRpcErrorReply("2.0", {"code": error.code, "message": error.message, "data": data}, id_)
