"""Converts the arguments and results of functions from JSON to the types in their annotations."""

from __future__ import annotations

import marshal
import re
from collections import abc
from datetime import datetime
from functools import cached_property
from inspect import Parameter, formatannotation
from pathlib import PurePath
from types import SimpleNamespace, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

import msgspec

from claudebench.client.worker.job import encode_json, find_pydantic_adapter
from claudebench.client.worker.outcome import log

SCALARS = (str, int, float)


class ValueType:
    """The annotation of a parameter or a result. It is evaluated at its first use, so it can name later classes."""

    def __init__(self, label: str, annotation: Any, namespace: dict[str, Any], *, is_optional: bool = False) -> None:
        """Store the annotation, whose names are looked up in `namespace` and then in `collections.abc`.

        `label` names the value in error messages.
        """
        self._label = label
        self._namespace = namespace
        self._is_optional = is_optional
        self._annotation = Any if annotation is Parameter.empty else annotation
        # Both are set when `_decoders` is first read.
        self._unconverted: tuple[type, ...] = ()  # values of these types are passed on as they are
        self._alternatives: tuple[Any, ...] = ()  # the alternatives of a union, or the one annotated type
        self._advice = "convert it yourself, or annotate the parameter with its exact type"

    @cached_property
    def _decoders(self) -> list[msgspec.json.Decoder[Any]]:
        """The decoders to try in order. An annotation that cannot be evaluated logs a warning and counts as `Any`."""
        try:
            holder = SimpleNamespace(__annotations__={"value": self._annotation})
            hint = get_type_hints(holder, vars(abc) | self._namespace, include_extras=True)["value"]
            self._unconverted = _find_plain_types(hint)
            self._alternatives = get_args(hint) if get_origin(hint) in {Union, UnionType} else (hint,)
            return _make_decoders(hint | None if self._is_optional else hint)
        except (AttributeError, NameError, SyntaxError, TypeError) as error:
            fix = "import it outside `if TYPE_CHECKING:`" if isinstance(error, NameError) else "use a simpler one"
            self._advice = f"the annotation {formatannotation(self._annotation)} cannot be used ({error}); {fix}"
            log.warning("%s stays plain JSON: %s", self._label, self._advice)
            return _make_decoders(Any)

    def decode(self, value: Any) -> Any:
        """Convert decoded JSON to the first annotated type that matches, or raise `TypeError`."""
        return value if type(value) in self._unconverted else self._decode(msgspec.json.encode(value))

    def _decode(self, encoded: bytes | msgspec.Raw) -> Any:
        """Decode JSON as the annotated type, trying a union's decoders in order. Raise TypeError if none fits."""
        problems = []
        for decoder in self._decoders:
            try:
                return decoder.decode(encoded)
            except msgspec.ValidationError as error:
                problems.append(str(error))
        raise TypeError(f"{self._label} does not match its annotation: {'; '.join(problems)}")

    def encode(self, value: Any) -> msgspec.Raw:
        """Return a value as JSON, or raise `TypeError` if `decode` would not return the same value."""
        try:
            encoded = encode_json(value)
        except TypeError as error:
            raise TypeError(f"{self._label} is not JSON: {error}; pass an id, a dataclass or plain values") from None
        arrived = self._decode(encoded)
        # Allow a change of type if the value stays equal and gets the annotated type. A Django field, for example, can
        # hold a `TextChoices` value or its text, and a `Decimal` or the default 0. Sent floats are excluded, because
        # only some of them equal their `Decimal`.
        is_exact = type(arrived) in SCALARS or type(value) in {str, int}
        if is_exact and type(arrived) in self._alternatives and value == arrived:
            return encoded
        if change := _find_change(value, arrived):
            raise TypeError(f"{self._label} would not arrive unchanged ({change}); {self._advice}")
        return encoded


def find_dropped_field(sent: Any, converted: Any) -> str:
    """Return the name of a field in decoded JSON that its conversion has lost, or ''."""
    try:
        return _find_missing_key(sent, msgspec.json.decode(encode_json(converted)))
    except TypeError:  # a validator has returned something that is not JSON
        return ""


def _find_missing_key(sent: Any, converted: Any) -> str:
    """Compare two JSON values recursively, and return a key that only `sent` has, or ''."""
    if isinstance(sent, dict) and isinstance(converted, dict):
        if len(sent) > len(converted):  # compare sizes, because a field with an alias comes back under another name
            return str(min(sent.keys() - converted.keys()))
        converted = list(map(converted.get, sent))
        sent = list(sent.values())
    if isinstance(sent, list) and isinstance(converted, list) and sent != converted:
        for sent_value, converted_value in zip(sent, converted, strict=False):
            if key := _find_missing_key(sent_value, converted_value):
                return key
    return ""


def _find_plain_types(hint: Any) -> tuple[Any, ...]:
    """Return the types of decoded JSON that need no conversion for an annotation, such as `list` for `list[int]`."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    is_json_container = origin is list or (origin is dict and arguments[:1] == (str,))
    if is_json_container and all(map(_find_plain_types, arguments)):
        return (origin,)
    return tuple(json_type for json_type in (str, int, float, bool, list, dict) if hint in (json_type, Any))


def _make_decoders(hint: Any) -> list[msgspec.json.Decoder[Any]]:
    """Return a decoder for an annotation, or one for each type in a union that msgspec cannot decode as a whole."""
    try:
        return [msgspec.json.Decoder(hint, dec_hook=_decode_other)]
    except TypeError:  # msgspec refuses unions whose alternatives look alike in JSON
        if get_origin(hint) not in {Union, UnionType}:
            raise
        return [decoder for alternative in get_args(hint) for decoder in _make_decoders(alternative)]


def _decode_other(type_: Any, value: Any) -> Any:
    """Convert JSON to a type that msgspec does not know: a pydantic type or a path."""
    if adapter := find_pydantic_adapter(type_):
        try:
            return adapter.validate_json(msgspec.json.encode(value))
        except ValueError as error:  # its text repeats the input, which can be a secret
            raise ValueError(re.sub(r", input_value=.*", "]", str(error))) from None
    return type_(value) if isinstance(type_, type) and issubclass(type_, PurePath) else value


def _find_change(sent: Any, arrived: Any) -> str:
    """Describe the first difference in type or content between two values, or return ''.

    Equality is not enough, because a `StrEnum` value equals its text. An int may become a float.
    """
    try:  # compares built-in types and their content without a loop in Python
        if marshal.dumps(sent, 2) == marshal.dumps(arrived, 2):
            return ""
    except ValueError:
        pass
    # Turn dicts, structs and dataclasses into lists, to compare them element by element.
    if isinstance(sent, dict) and isinstance(arrived, dict):
        sent = [*sent, *sent.values()]
        arrived = [*arrived, *arrived.values()]
    elif type(sent) is not type(arrived) and (type(sent), type(arrived)) != (int, float):
        return f"{type(sent).__name__} becomes {type(arrived).__name__}"
    else:
        fields = getattr(sent, "__struct_fields__", None) or getattr(sent, "__dataclass_fields__", None)
        if fields:
            sent = [getattr(sent, field, None) for field in fields]
            arrived = [getattr(arrived, field, None) for field in fields]
    if isinstance(sent, list | tuple) and len(sent) == len(arrived):
        for change in map(_find_change, sent, arrived):
            if change:
                return change
        return ""
    # Skip datetimes: in the repeated hour at the end of summer time, one is unequal to its copy with a fixed offset.
    return "" if isinstance(sent, datetime) or sent == arrived else "its content changes"
