"""Explain why parameters are invalid: the path of each invalid field, the reason and the most similar valid value.

This code runs only after the decoder has rejected a request, so it may be slow. An object or list is reported itself
only if none of its fields or items is invalid.
"""

from __future__ import annotations

import re
from enum import EnumMeta
from functools import lru_cache
from itertools import islice
from types import NoneType, UnionType
from typing import TYPE_CHECKING, Annotated, Any, Literal, Union, get_args, get_origin

import msgspec
from msgspec import Raw, UnsetType, inspect

from claudebench.errors import InvalidParams, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ISSUES_MAX = 20
ITEMS_MAX = 1000
DECODERS_MAX = 256
RENAMED_FIELDS = {"workerId": "instanceId"}  # of the 2025 server
NAME_MAX = 100
LIST_TYPES = (list, set, frozenset)
UNION_TYPES = (Union, UnionType)
CONSTRAINT_ERRORS = ("Expected `", "Invalid enum value ")
SHOWN_MAX = 60  # characters of a value that an error repeats
TYPE_NAMES = {
    inspect.BoolType: "true or false",
    inspect.IntType: "a whole number",
    inspect.FloatType: "a number",
    inspect.StrType: "text",
    inspect.ListType: "a list",
    inspect.SetType: "a list",
    inspect.FrozenSetType: "a list",
    inspect.DictType: "an object",
    inspect.StructType: "an object",
    inspect.DateTimeType: "a time such as 2026-03-01T09:00:00+01:00",
}
# The attributes with a type's lower and upper bound, and the unit of these bounds by type.
BOUNDS: tuple[tuple[str, str, dict[Any, str]], ...] = (
    ("ge", "le", {}),
    ("min_length", "max_length", {inspect.StrType: "characters", inspect.DictType: "fields"}),
)
VALUE_NAMES = {b"{": "an object", b"[": "a list", b'"': "a text"}
_DECODER_ERROR = re.compile(r"(?P<message>.*?)(?: - at `(?:key` in `)?\$(?P<path>[^`]*)`)?\Z", re.DOTALL)
_decode = msgspec.json.decode
Issue = dict[str, str]


def find_issues(params: bytes | Raw, type_: type[msgspec.Struct]) -> list[Issue]:
    """Return up to 20 issues `{path, message, nearest?}` of parameters that `type_` rejects.

    A path looks like `updates.priority` or `requires[2]`. Missing fields follow the invalid ones of their object.
    """
    try:
        value = _decode(params, type=Raw)
    except msgspec.DecodeError as error:
        return [_issue(path="", message=str(error))]
    issues = list(islice(_check_inside(value, type_, bounds=(), path=""), ISSUES_MAX))
    return issues or [_locate_issue(_decoder_error(value, type_), path="", value=value, type_=type_)]


def format_issue(issue: Issue) -> str:
    return f"{issue['path']}: {issue['message']}" if issue["path"] else issue["message"]


def _check_value(value: Raw, type_: Any, path: str) -> Iterator[Issue]:
    """Yield the issues of a value's contents. If the value is invalid but they are not, yield its own issue."""
    error = _decoder_error(value, type_)
    if not error:
        return
    bare_type, bounds = _unannotated(type_)
    inner_issues = _check_inside(value, bare_type, bounds, path)
    if first_issue := next(inner_issues, None):
        yield first_issue
        yield from inner_issues
    else:
        yield _locate_issue(error, path, value, type_) | _suggest_value(value, type_)


def _decoder_error(value: bytes | Raw, type_: Any) -> str:
    """Return the error of the decoder, or an empty string for a valid value."""
    try:
        _decoder(type_).decode(value)
    except msgspec.DecodeError as error:
        return str(error)
    return ""


@lru_cache(DECODERS_MAX)
def _decoder(type_: Any) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(type_)


def _check_inside(value: Raw, type_: Any, bounds: tuple[Any, ...], path: str) -> Iterator[Issue]:
    """Yield the issues of an object's or list's contents and length. `bounds` are the type's annotations."""
    first_byte = bytes(value)[:1]
    origin = get_origin(type_) or type_
    if origin in UNION_TYPES:
        candidates = [variant for variant in get_args(type_) if _may_be(variant, first_byte, value)]
        if len(candidates) == 1:
            yield from _check_value(value, candidates[0], path)
    elif first_byte == b"{" and _is_struct(origin):
        yield from _check_struct(value, type_, path)
    elif first_byte == b"{" and origin is dict:
        yield from _check_length(value, dict[str, Any], bounds, path)
        yield from _check_dict(value, get_args(type_) or (str, Any), path)
    elif first_byte == b"[" and origin in LIST_TYPES:
        yield from _check_length(value, list[Any], bounds, path)
        item_type = (get_args(type_) or (Any,))[0]
        for index, item in enumerate(islice(_decode(value, type=list[Raw]), ITEMS_MAX)):
            yield from _check_value(item, item_type, f"{path}[{index}]")


def _may_be(type_: Any, first_byte: bytes, value: Raw) -> bool:
    """Whether the JSON kind and the tag of a value match this object or list type."""
    bare, _ = _unannotated(type_)
    origin = get_origin(bare) or bare
    if origin in LIST_TYPES:
        return first_byte == b"["
    if first_byte != b"{":
        return False
    if not _is_struct(origin):
        return origin is dict
    config = origin.__struct_config__
    return not config.tag_field or _decode(value, type=dict[str, Any]).get(config.tag_field) == config.tag


def _check_struct(value: Raw, type_: Any, path: str) -> Iterator[Issue]:
    """Yield the issues of a JSON object that should be a struct: its invalid, unknown and missing fields."""
    given = _decode(value, type=dict[str, Raw])
    config = (get_origin(type_) or type_).__struct_config__
    fields = {field.encode_name: field for field in msgspec.structs.fields(type_)}
    for name, item in given.items():
        if name in fields:
            yield from _check_value(item, fields[name].type, _join_path(path, name))
        elif config.forbid_unknown_fields and name != config.tag_field:
            yield _unknown_field(name, _join_path(path, name), fields)
    for name, field in fields.items():
        if field.required and name not in given:
            yield _issue(_join_path(path, name), "is required")


def _unknown_field(name: str, path: str, fields: Iterable[str]) -> Issue:
    new_name = RENAMED_FIELDS.get(name)
    if new_name and new_name in fields:
        return _issue(path, f"use {new_name}")
    return _issue(path, f"unknown field `{name[:NAME_MAX]}`") | _suggest_name(name, list(fields))


def _check_dict(value: Raw, types: tuple[Any, ...], path: str) -> Iterator[Issue]:
    """Yield the issues of a JSON object's keys and values. `types` holds the key type and the value type."""
    key_type, value_type = types
    any_dict = dict[key_type, Any]  # type: ignore[valid-type]
    for key, item in islice(_decode(value, type=dict[str, Raw]).items(), ITEMS_MAX):
        inner = _join_path(path, key)
        if error := _decoder_error(msgspec.json.encode({key: None}), any_dict):
            yield _issue(inner, explain_error(_split(error)["message"], msgspec.json.encode(key), key_type))
        yield from _check_value(item, value_type, inner)


def _check_length(value: Raw, type_: Any, bounds: tuple[Any, ...], path: str) -> Iterator[Issue]:
    """Yield an issue if a list or object has fewer or more items than the annotations in `bounds` allow."""
    if not bounds:
        return
    bounded: Any = Annotated[(type_, *bounds)]
    if error := _decoder_error(value, bounded):
        yield _locate_issue(error, path, value, bounded)


def _unannotated(type_: Any) -> tuple[Any, tuple[Any, ...]]:
    if get_origin(type_) is Annotated:
        return type_.__origin__, type_.__metadata__
    return type_, ()


def _is_struct(type_: Any) -> bool:
    return isinstance(type_, type) and issubclass(type_, msgspec.Struct)


def _suggest_value(value: Raw, type_: Any) -> Issue:
    """Suggest the most similar allowed value, or the value with its missing prefix: `t-1` for `1`."""
    is_text = bytes(value)[:1] == b'"'
    if choices := [choice for choice in allowed_values(type_) if isinstance(choice, str)]:
        return _suggest_name(_decode(value, type=str), choices) if is_text else {}
    prefix = required_prefix(type_)
    if not prefix:
        return {}
    prefixed = f"{prefix}{_decode(value, type=str) if is_text else bytes(value).decode()}"
    return {} if _decoder_error(msgspec.json.encode(prefixed), type_) else {"nearest": prefixed}


def _suggest_name(name: str, known: list[str]) -> Issue:
    similar = nearest(name[:NAME_MAX], known)
    return {"nearest": similar} if similar else {}


def _join_path(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _locate_issue(error: str, path: str, value: bytes | Raw, type_: Any) -> Issue:
    """Convert a decoder error for the value at `path` to an issue with the full path."""
    parts = _split(error)
    inner_path = parts["path"] or ""
    message = parts["message"] if inner_path else explain_error(parts["message"], bytes(value), type_)
    return _issue(f"{path}{inner_path}" if path else inner_path.removeprefix("."), message)


def _split(error: str) -> re.Match[str]:
    """Split a msgspec error into the groups `message` and `path`. The path is None if the error names none."""
    parts = _DECODER_ERROR.match(error)
    assert parts
    return parts


def _issue(path: str, message: str) -> Issue:
    return {"path": path[:NAME_MAX], "message": message[: 3 * NAME_MAX]}


# -- describing types and values


def explain_error(message: str, value: bytes, type_: Any) -> str:
    """Replace a constraint error of the decoder by `must be ..., not ...`; return other errors unchanged."""
    if not message.startswith(CONSTRAINT_ERRORS):
        return message
    expected = _describe_type(type_)
    return f"must be {expected}, not {_show_value(value)}" if expected else message


def allowed_values(type_: Any) -> Iterator[Any]:
    """Yield the values of a Literal or an enum in the order of declaration; nothing for other types."""
    bare = type_.__origin__ if get_origin(type_) is Annotated else type_
    if get_origin(bare) is Literal:
        yield from get_args(bare)
    elif get_origin(bare) in UNION_TYPES:
        for alternative in get_args(bare):
            if alternative not in (NoneType, UnsetType):
                yield from allowed_values(alternative)
    elif isinstance(bare, EnumMeta):
        yield from (choice.value for choice in bare)  # type: ignore[var-annotated]


def required_prefix(type_: Any) -> str:
    """Return the prefix of all values of a type, such as `t-`; empty if it declares none."""
    for alternative in _alternatives(inspect.type_info(type_)):
        if isinstance(alternative, inspect.Metadata) and alternative.extra and "prefix" in alternative.extra:
            prefix: str = alternative.extra["prefix"]
            return prefix
    return ""


def _describe_type(type_: Any) -> str:
    """Describe the valid values of a type for an error message, such as `text or a list`."""
    choices = [str(value) for value in allowed_values(type_)]
    if choices:
        return f"one of {', '.join(choices)}" if len(choices) > 1 else choices[0]
    descriptions = [_describe_alternative(alternative) for alternative in _alternatives(inspect.type_info(type_))]
    return " or ".join(description for description in dict.fromkeys(descriptions) if description)


def _alternatives(info: inspect.Type) -> Iterator[inspect.Type]:
    """Yield the alternatives of a union except null; yield any other type itself."""
    union = info.type if isinstance(info, inspect.Metadata) else info
    if isinstance(union, inspect.UnionType):
        yield from (alternative for alternative in union.types if not isinstance(alternative, inspect.NoneType))
    else:
        yield info


def _describe_alternative(info: inspect.Type) -> str:
    """Describe one alternative of a union, such as `a whole number from 1 to 100`; '' if its type has no name."""
    description = ""
    while isinstance(info, inspect.Metadata):
        form = (info.extra or {}).get("form")
        description = description or form or (info.extra_json_schema or {}).get("description", "")
        info = info.type
    if pattern := getattr(info, "pattern", None):
        return description or f"text that matches {pattern}"
    name = TYPE_NAMES.get(type(info), "")
    return name + "".join(_describe_bounds(info)) if name else ""


def _describe_bounds(info: inspect.Type) -> Iterator[str]:
    """Yield phrases for a type's bounds, such as ` from 1 to 100` or ` of at most 64 characters`."""
    for min_name, max_name, units in BOUNDS:
        low = getattr(info, min_name, None)
        high = getattr(info, max_name, None)
        unit = f" {units.get(type(info), 'entries')}" if units else ""
        if low is not None and high is not None:
            yield f"{' of' if unit else ' from'} {low} to {high}{unit}"
        elif low is not None:
            yield f" of at least {low}{unit}"
        elif high is not None:
            yield f" of at most {high}{unit}"


def _show_value(value: bytes) -> str:
    """Return a short value as it was sent, and the kind and size of a long one."""
    kind = VALUE_NAMES.get(value[:1])
    is_container = value.startswith((b"{", b"["))
    if not is_container and len(value) <= SHOWN_MAX:
        return value.decode(errors="replace")
    if kind is None:
        return "that number"
    size = len(msgspec.json.decode(value))
    return f"{kind} of {size}" if size else kind


def check_size(field: str, text: bytes, bytes_max: int) -> bytes:
    """Return `text`, the content of a field.

    Raises:
        InvalidParams: it is longer than `bytes_max` bytes.
    """
    if len(text) > bytes_max:
        message = f"{field} is {len(text)} bytes; the maximum is {bytes_max}"
        raise InvalidParams(message, errors=[{"path": field, "message": message}])
    return text
