"""Reads the requests to models from the transcripts of agents. Only numbers and ids are kept, never text.

The hook and MCP programs use this module too, so it needs the standard library only. A transcript is a private format
that its agent can change, and a tool call can write anything to it.
"""

from __future__ import annotations

import json
import os
import stat
from contextlib import suppress
from datetime import datetime
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, cast
from zlib import crc32

from claudebench.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from collections.abc import Iterable

READ_BYTES = 256 * 1024  # for each read, which then ends with its line
LINE_BYTES_MAX = 16 * 1024 * 1024
REQUESTS_MAX = 1_000  # in one report
COUNT_MAX = 10**9
TEXT_MAX = 200  # characters
MISSING = "its transcript was not found"


class ModelRequest(NamedTuple):
    """One request to a model. `id` is unique among all sessions of the agent, and the same in each copy of a session.

    `input` excludes the cache, and `output` includes reasoning. `cache_write_hour` is the part of `cache_write` that is
    kept for an hour, at a higher price. `subagent` is the id that the agent gives it.
    """

    id: str
    at_ms: int
    model: str
    input: int = 0
    cache_read: int = 0
    cache_write: int = 0
    output: int = 0
    cache_write_hour: int = 0
    microdollars: int | None = None
    subagent: str = ""


class SubscriptionLimit(NamedTuple):
    """The used share of a limit that lasts for `minutes`."""

    minutes: int
    percent: float
    resets_at_ms: int


class UsageReader(Protocol):
    """The module `usage` in the package of an agent. Lines without one of its `MARKERS` are not decoded."""

    MARKERS: tuple[bytes, ...]

    def find_transcripts(self, event: dict[str, Any]) -> list[str]:
        """Return the files that can have new requests at a hook event. It can list a folder, and never raises."""

    def parse(self, record: Any, state: dict[str, Any]) -> Iterable[ModelRequest | SubscriptionLimit]:
        """Return what a line has. `state` is kept for each file. An error for a line of another form is ignored."""


def find_reader(agent: str) -> UsageReader | None:
    """Return None for an agent that has no transcripts with counts."""
    with suppress(ModuleNotFoundError):
        return cast("UsageReader", import_module(f"{KNOWN_AGENTS[agent].package}.usage"))
    return None


def to_ms(timestamp: str) -> int:
    """Convert a time in ISO 8601."""
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000)


class Transcript:
    """A file of JSON lines, and the offset up to which it was read."""

    def __init__(self, path: str, reader: UsageReader) -> None:
        self.path = path
        self._reader = reader
        self.offset = self.checksum = 0
        self.state: dict[str, Any] = {}
        self.has_more = False

    def read(self) -> dict[str, Any]:
        """Return the next complete lines as parameters of `usage.report`, or {}. Repeat it while `has_more`."""
        self.has_more = False
        try:
            found = self._read_lines()
        except FileNotFoundError:
            return {"unknown": MISSING}
        except (OSError, ValueError) as error:
            return {"unknown": f"its transcript cannot be read: {getattr(error, 'strerror', error)}"}
        requests = {each.id: each for each in found if isinstance(each, ModelRequest)}
        limits = {each.minutes: each for each in found if isinstance(each, SubscriptionLimit)}
        valid = [_to_json(each) for each in requests.values() if _is_valid(each)]
        report = {
            "requests": valid,
            "limits": [_to_json(each) for each in limits.values() if _is_valid(each)][:10],
            "unknown": "its transcript has counts of an unknown form" if len(valid) < len(requests) else "",
        }
        return {name: value for name, value in report.items() if value}

    def _read_lines(self) -> list[ModelRequest | SubscriptionLimit]:
        found: list[ModelRequest | SubscriptionLimit] = []
        with open(self.path, "rb", opener=lambda path, flags: os.open(path, flags | os.O_NONBLOCK)) as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode) or status.st_uid != os.geteuid():
                raise ValueError("it is not a regular file of this user")
            if self._sum_up(file.fileno()) != self.checksum:  # it was replaced or cut, and can have grown since
                self.offset = 0
                self.state = {}
            end = file.seek(self.offset) + READ_BYTES
            while not self.has_more:
                line = file.readline(LINE_BYTES_MAX)
                if not line.endswith(b"\n") and len(line) < LINE_BYTES_MAX:
                    break
                self.offset += len(line)  # the parts of a longer line are not JSON
                if any(marker in line for marker in self._reader.MARKERS):
                    with suppress(ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError):
                        found += self._reader.parse(json.loads(line), self.state)
                self.has_more = self.offset >= end or len(found) >= REQUESTS_MAX // 2
            self.checksum = self._sum_up(file.fileno())
        return found

    def _sum_up(self, descriptor: int) -> int:
        return crc32(os.pread(descriptor, min(self.offset, 1024), max(self.offset - 1024, 0)))


def _is_valid(found: ModelRequest | SubscriptionLimit) -> bool:
    if isinstance(found, SubscriptionLimit):
        is_share = type(found.percent) in (int, float) and 0 <= found.percent <= COUNT_MAX
        return is_share and _is_count(found.minutes) and _is_count(found.resets_at_ms, 2**53)
    texts = (found.id, found.model, found.subagent)
    counts = (*found[3:8], found.microdollars or 0)
    has_texts = all(isinstance(text, str) and len(text) <= TEXT_MAX and text.isprintable() for text in texts)
    return has_texts and _is_count(found.at_ms, 2**53) and all(map(_is_count, counts))


def _is_count(value: object, most: int = COUNT_MAX) -> bool:
    return type(value) is int and 0 <= value <= most


def _to_json(found: ModelRequest | SubscriptionLimit) -> dict[str, Any]:
    return {name[0] + name.title().replace("_", "")[1:]: value for name, value in found._asdict().items()}
