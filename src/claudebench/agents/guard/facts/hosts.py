"""Finds the hosts that a command or a text names, and recognises the server itself by its port and processes.

IPv4 addresses are returned in dotted form, however they are written (`0x7f.1`, `2130706433`).
"""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base import regex

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PORT_DIGITS = 5  # a shorter number is a port or a count, not an address
_URL = re.compile(r"\w://(?:[^/\s@\"'<>]*@)?(\[[0-9A-Fa-f:.]+\]|[^/\s:?#\"'<>\\]+)")
_BARE = re.compile(r"(?:[\w.+-]+@)?(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*\.?)(?=[:/?#]|$)")
_NUMERIC = re.compile(r"(?:0x[0-9a-f]+|[0-9]+)(?:\.(?:0x[0-9a-f]+|[0-9]+)){0,3}")

DEFAULT_PORT = "7420"
PATTERN_STEPS = 100  # the cost of matching one word with the process names, in steps of `DecisionBudget`
LOCK_FILE_BYTES_MAX = 4_096
_NUMBER = re.compile(r"\d+")
_SIGNAL_OR_JOB = re.compile(r"[-%]\d{1,2}")  # in a container, the server may have the process id 9
_LOCK_NUMBER = re.compile(r'"pid": ?(\d+)|:(\d+)"')  # process ids, and the port at the end of the URL
PROGRAM_NAME = "claudebench"
_PROCESSES = (
    f".venv/bin/{PROGRAM_NAME} up", f"{PROGRAM_NAME}.guard.process", "valkey-server", "redis-server",
    "programs/hook_command.py", "programs/mcp_stdio.py",
    "programs.hook_command", "programs.mcp_stdio",
)  # fmt: skip
_PATTERN_CHARS_MAX = 100
_PATTERN_CHARS_MIN = 4  # shorter names select far more than the server


def hosts_in(texts: Iterable[str]) -> Iterator[str]:
    """Yield the hosts of all URLs."""
    for text in texts:
        if "://" in text:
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
    """Return a host in lower case, without brackets or a final dot. An IPv4 address gets its dotted form."""
    host = host.lower().strip("[]").rstrip(".")
    if not _NUMERIC.fullmatch(host) or (host.isdigit() and len(host) <= PORT_DIGITS):
        return host
    try:
        return socket.inet_ntoa(socket.inet_aton(host))
    except OSError:
        return host


class OwnServer(NamedTuple):
    """The server, as described in the lock file of its data directory. Numbers are text."""

    numbers: frozenset[str]  # the port and the process ids
    ports: frozenset[str]

    def is_named_in(self, words: Iterable[str]) -> bool:
        """Whether a word contains one of the numbers, or is a pattern that selects a process of the server."""
        for word in words:
            has_number = not self.numbers.isdisjoint(_NUMBER.findall(word))
            if has_number and not _SIGNAL_OR_JOB.fullmatch(word):
                return True
            if _selects_process(word):
                return True
        return False

    def has_url_in(self, texts: Iterable[str]) -> bool:
        """Whether a text contains the port of the server, as in a URL."""
        port = re.compile(rf":({'|'.join(self.ports)})(?!\d)")
        return any(map(port.search, texts))


def own_server(directories: Iterable[str]) -> OwnServer:
    """Return the server that uses one of the data directories, as described in its lock file."""
    pids = set[str]()
    ports = {DEFAULT_PORT}
    for directory in directories:
        with suppress(OSError), (Path(directory) / "lock").open(encoding="utf-8", errors="replace") as file:
            numbers = _LOCK_NUMBER.findall(file.read(LOCK_FILE_BYTES_MAX))
            pids |= {pid for pid, _ in numbers if pid}
            ports |= {port for _, port in numbers if port}
    return OwnServer(frozenset(pids | ports), frozenset(ports))


def is_pattern(word: str) -> bool:
    """Whether a word is worth testing as a `pkill -f` pattern: of moderate length, and no option or number."""
    return _PATTERN_CHARS_MIN <= len(word) <= _PATTERN_CHARS_MAX and word[0] != "-" and not word.isdigit()


def _selects_process(word: str) -> bool:
    """Whether a word, used as a pattern as in `pkill -f`, would match one of the server's processes."""
    if PROGRAM_NAME in word:
        return True
    if not is_pattern(word):
        return False
    with suppress(ValueError):
        regex.compiled_size(word)  # raises for text that is no expression
        return any(regex.search(word, process) for process in _PROCESSES)
    return False
