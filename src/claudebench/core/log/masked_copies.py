"""Masks secrets in copies for reading: events, lists and audit rows. The store keeps the real values (docs/adr/0122).

Only texts change, so a copy has the types and fields of its original. Most values have no secret and are not copied.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations
from typing import Any, TypeVar

import msgspec
from msgspec.structs import asdict, replace

from claudebench.base import regex
from claudebench.base.secrets.redaction import KNOWN_TOKEN, OWN_TOKENS, hide_secrets, mask_text
from claudebench.base.secrets.secret_arguments import PROGRAMS, READ_FROM_STDIN
from claudebench.base.secrets.secret_names import MASK, names_secret
from claudebench.base.secrets.token_formats import PREFIXES
from claudebench.core.log.event import Event

T = TypeVar("T")
# These have rules of their own: a mask never hides a command, and the operator reads the whole URL of a webhook.
MASKED_ALREADY = frozenset({"hook.decided", "approval.requested", "approval.list", "webhook.get", "webhook.list"})
MASKED_ALREADY |= {"command.list", "rpc.discover"}  # they have no data, and the schema of a field `token` is no secret
MASKED_ALREADY |= {"issue.get_text"}  # a mask could hide instructions from the user who approves the text
_MIXED = "|".join(map(r"[\w+/-]*".join, permutations(("[a-z]", "[A-Z]", r"\d"))))  # a word that may be random
_PROGRAMS = "|".join([*PROGRAMS, *(line.split()[0] for line in READ_FROM_STDIN)])
# A quick filter for JSON text: without a match, the slower search for secrets is skipped.
_HINT = (
    r"(?i:secret|token|pass[^ei]|key|pw|auth|credential|cookie|bearer|otp|sig(?:nature)?=|code=|identified by)|eyJ"
    rf'|://[^/\s"]*@|hooks\.slack|discord|(?:{PREFIXES})[\w.+/-]{{16}}|(?:{_PROGRAMS}) |"before":|\\u00[4-7]'
    rf'|[^"\w+/-][\w+/-]*(?:{_MIXED})|(?:{_MIXED})[\w+/-]*[^"\w+/-]'
)
_THREAD = ThreadPoolExecutor(1, "masking")  # a hostile page takes seconds, for which no agent may wait
_encode = msgspec.json.Encoder().encode


def has_hint(json: bytes) -> bool:
    """Whether a JSON text may contain a secret. This takes one search, and can give false positives."""
    text = json.replace(b"\\/", b"/").decode(errors="replace")  # cjson escapes slashes
    return regex.search(_HINT, text) or any(map(text.__contains__, tuple(OWN_TOKENS)))


async def mask_copy(value: T, command: str = "") -> T:
    """Return a value that can be encoded as JSON, such as the result of a command, without its secrets."""
    if command in MASKED_ALREADY or not has_hint(_encode(value)):
        return value
    return await asyncio.wrap_future(_THREAD.submit(_mask, value))


def mask_event(json: bytes) -> bytes:
    """Return the JSON of an event without its secrets."""
    return _encode(_mask(msgspec.json.decode(json, type=Event))) if has_hint(json) else json


def mask_payload(type_: str, payload: bytes) -> bytes:
    """Return the JSON of an event's payload without its secrets."""
    if type_ in MASKED_ALREADY or not has_hint(payload):
        return payload
    try:
        value = msgspec.json.decode(payload)
        shown = _mask_output(**value) if type_ == "task.output" else _mask(value)
    except (ValueError, RecursionError):  # an app has written it, and no reader may fail because of that
        return b"{}"
    return payload if shown == value else _encode(shown)


def _mask_output(text: str, before: str = "", **other_fields: str) -> dict[str, str]:
    """Return the payload of a `task.output` event without its secrets, and without `before`."""
    return {"text": mask_text(text, before), **other_fields}


def _mask(value: Any, name: str = "") -> Any:
    """Return a copy of a value with its secrets masked.

    `name` is the key that holds the value. Below a key that names a secret, every string is masked entirely.
    """
    if isinstance(value, str) and value and names_secret(name):
        value = MASK
    elif isinstance(value, str) and has_hint(_encode(value)):  # in a diff, `token = x` is code that review must show
        value = KNOWN_TOKEN.sub(MASK, hide_secrets(value, OWN_TOKENS)) if name == "diff" else mask_text(value)
    elif isinstance(value, dict):
        value = {key: _mask(item, name if names_secret(name) else str(key)) for key, item in value.items()}
    elif isinstance(value, list):
        value = [_mask(element, name) for element in value]
    elif isinstance(value, Event):
        value = replace(value, payload=msgspec.Raw(mask_payload(value.type, bytes(value.payload))))
    elif isinstance(value, msgspec.Raw):
        value = msgspec.Raw(mask_payload("", bytes(value)))  # JSON without an event type
    elif isinstance(value, msgspec.Struct) and has_hint(_encode(value)):  # our own names of fields mean no secrets
        fields = {field: _mask(item, "diff" if field == "diff" else "") for field, item in asdict(value).items()}
        value = replace(value, **fields)
    return value
