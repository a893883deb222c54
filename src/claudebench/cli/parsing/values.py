"""Command-line arguments as JSON values."""

from __future__ import annotations

import json
import re
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import click

from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

OBJECT_METAVAR = "JSON|KEY=VALUE"
_DURATION = re.compile(r"(\d{1,6})(ms|[smhd])")
_UNITS = {"ms": "milliseconds", "s": "seconds", "m": "minutes", "h": "hours", "d": "days"}


def parse_duration(text: str, option: str) -> timedelta:
    """Return a duration such as `30m` or `7d`.

    Raises:
        SettingsError: the text is not a duration. The message names the option.
    """
    match = _DURATION.fullmatch(text)
    if not match:
        raise SettingsError(
            f"{option} {text[:40]!r} is not a duration: write a number with a unit, such as 30s, 10m or 7d"
        )
    number, unit = match.groups()
    return timedelta(**{_UNITS[unit]: int(number)})


def format_duration(ms: int) -> str:
    """Format a duration in the largest unit that divides it evenly: `1h` instead of `3600s`."""
    duration = timedelta(milliseconds=ms)
    for unit in ("d", "h", "m", "s"):
        count, remainder = divmod(duration, timedelta(**{_UNITS[unit]: 1}))
        if not remainder:
            return f"{count}{unit}"
    return f"{duration // timedelta(milliseconds=1)}ms"


def parse_value(text: str) -> Any:
    """Return the argument parsed as JSON, or as text if it is not valid JSON."""
    try:
        return json.loads(text, parse_constant=_reject_constant)
    except ValueError:
        return text


def parse_object(
    arguments: Iterable[str], *, nested: bool = False, is_text: Callable[[str], bool] = lambda _: False
) -> dict[str, Any]:
    """Return the object given as one JSON object or as `key=value` arguments.

    With `nested`, a dot in a key separates nested objects. Values of keys for which `is_text` is true stay text.

    Raises:
        click.BadParameter: an argument has neither form, or a key is given twice.
    """
    texts = list(arguments)
    if texts and texts[0].lstrip().startswith("{"):
        return _parse_json_object(texts)
    result: dict[str, Any] = {}
    for argument in texts:
        key, equals, value = argument.partition("=")
        if not key or not equals:
            raise click.BadParameter(f"{argument!r} is neither a JSON object nor key=value")
        path = key.split(".") if nested else [key]
        _set_path(result, path, value if is_text(key) else parse_value(value))
    return result


def _parse_json_object(texts: list[str]) -> dict[str, Any]:
    """Parse the only element of `texts` as a JSON object. NaN and Infinity are rejected."""
    try:
        (text,) = texts
        return dict(json.loads(text, parse_constant=_reject_constant))
    except ValueError as error:
        raise click.BadParameter(f"not a valid JSON object: {error}") from None


def _set_path(target: dict[str, Any], path: list[str], value: Any) -> None:
    """Set a value in nested dictionaries, and refuse to overwrite an earlier one."""
    *outer, last = path
    for name in outer:
        target = target.setdefault(name, {})
        if not isinstance(target, dict):
            raise click.BadParameter(f"{'.'.join(path)} is given both as a value and as an object")
    if last in target:
        raise click.BadParameter(f"{'.'.join(path)} is given twice")
    target[last] = value


def _reject_constant(text: str) -> None:
    raise ValueError(f"{text} is not valid JSON")
