"""JSON for programs that start often. Importing `json` takes 11 ms, because it compiles regular expressions."""

from __future__ import annotations

from _json import encode_basestring_ascii, make_encoder, make_scanner

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

SPACE = " \t\r\n"


class _ScannerOptions:
    """The attributes that the C scanner reads from a `json.JSONDecoder`."""

    strict = True
    object_hook = None
    object_pairs_hook = None
    parse_float = float
    parse_int = int
    parse_constant = float


def _reject(value: object) -> None:
    raise TypeError(f"{type(value).__name__} has no JSON form")


_scan = make_scanner(_ScannerOptions())  # type: ignore[arg-type] # any object with these attributes
# Arguments: markers, default, encoder, indent, key separator, item separator, sort_keys, skipkeys, allow_nan.
_encode = make_encoder(None, _reject, encode_basestring_ascii, None, ": ", ", ", False, False, True)


def decode(text: bytes) -> Any:
    """Return the value of a JSON text.

    Raises:
        ValueError: the text is not JSON.
        RecursionError: it nests too deep.
    """
    stripped = text.decode().strip(SPACE)
    try:
        value, end = _scan(stripped, 0)
    except (StopIteration, SystemError):  # the scanner of Python 3.11 fails if the exception of `json` is not imported
        end = -1
        value = None
    if end != len(stripped):
        raise ValueError("the text is not JSON")
    return value


def encode(value: object) -> bytes:
    """Return a value as JSON on one line of ASCII."""
    return "".join(_encode(value, 0)).encode()
