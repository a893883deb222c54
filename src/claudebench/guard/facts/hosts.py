"""Finds the hosts that a command or a text names.

IPv4 addresses are returned in dotted form, however they are written (`0x7f.1`, `2130706433`).
"""

from __future__ import annotations

import re
import socket
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PORT_DIGITS = 5  # a shorter number is a port or a count, not an address
_URL = re.compile(r"\w://(?:[^/\s@\"'<>]*@)?(\[[0-9A-Fa-f:.]+\]|[^/\s:?#\"'<>\\]+)")
_BARE = re.compile(r"(?:[\w.+-]+@)?(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*\.?)(?=[:/?#]|$)")
_NUMERIC = re.compile(r"(?:0x[0-9a-f]+|[0-9]+)(?:\.(?:0x[0-9a-f]+|[0-9]+)){0,3}")


def hosts_in(texts: Iterable[str]) -> Iterator[str]:
    """Yield the hosts of all URLs."""
    for text in texts:
        for url in _URL.finditer(text):
            yield _normalised(url[1])


def hosts_of_words(words: tuple[str, ...]) -> Iterator[str]:
    """Yield the hosts of URLs in the arguments, and every argument that may be a host, such as `user@host:path`."""
    yield from hosts_in(words[1:])
    for word in words[1:]:
        bare = _BARE.match(word)
        if bare:
            yield _normalised(bare[1])


def _normalised(host: str) -> str:
    host = host.lower().strip("[]").rstrip(".")
    if not _NUMERIC.fullmatch(host) or (host.isdigit() and len(host) <= PORT_DIGITS):
        return host
    try:
        return socket.inet_ntoa(socket.inet_aton(host))
    except OSError:
        return host
