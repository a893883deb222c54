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
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, cast
from zlib import crc32

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.file_systems import is_on_local_disk

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

READ_BYTES = 256 * 1024  # for each read, which then ends with its line
LINE_BYTES_MAX = 16 * 1024 * 1024
REQUESTS_MAX = 1_000  # in one report
LIMITS_MAX = 10  # subscription limits in one report
CHECKSUM_BYTES = 1024
TIME_MAX_MS = 2**53
COUNT_MAX = 10**9
TEXT_MAX = 200  # characters
LISTED_MAX = 5_000  # folder entries in one search for transcripts
LISTED_PER_FOLDER_MAX = 2_500  # so that a folder of tool results cannot use up the search
FOLDERS_MAX = 200
MISSING = "transcript_missing"  # a code for unknown usage; `agents/domains/usage/uncounted.py` has its sentence
MODE_SEPARATOR = "+"
PRICED_MODES = ("fast", "ultrafast", "priority", "flex")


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
    """Finds and parses one agent's transcripts. The `usage` module in the agent's package implements it.

    Lines that contain none of its `MARKERS` are skipped without being decoded.
    """

    MARKERS: tuple[bytes, ...]

    def find_transcripts(self, event: dict[str, Any]) -> list[str]:
        """Return the files that can have new requests at a hook event. It can list a folder, and never raises."""

    def parse(self, record: Any, state: dict[str, Any]) -> Iterable[ModelRequest | SubscriptionLimit]:
        """Return the requests and limits in one decoded line. `state` is kept per file. Errors skip the line."""


def find_reader(agent: str) -> UsageReader | None:
    """Return an agent's usage reader, or None if the agent has no transcripts with token counts."""
    with suppress(ModuleNotFoundError):
        return cast("UsageReader", import_module(f"{KNOWN_AGENTS[agent].package}.usage"))
    return None


def walk_transcripts(folder: str) -> Iterator[str]:
    """Yield the transcripts at any depth below a folder. The search is bounded, so the newest folders come first."""
    pending = [folder]
    entries_left = LISTED_MAX
    for _ in range(FOLDERS_MAX):
        if not pending or not entries_left:
            return
        entries = []
        with suppress(OSError, ValueError), os.scandir(pending.pop()) as listing:
            entries = list(islice(listing, min(entries_left, LISTED_PER_FOLDER_MAX)))
            pending += sorted((entry.path for entry in entries if entry.is_dir(follow_symlinks=False)), key=_changed_at)
        entries_left -= len(entries)
        yield from (entry.path for entry in entries if entry.name.endswith(".jsonl"))


def list_newest(paths: Iterable[str], count: int) -> list[str]:
    """Return the `count` files that were written last, newest first."""
    return sorted(paths, key=_changed_at, reverse=True)[:count]


def _changed_at(path: str) -> int:
    try:
        return os.lstat(path).st_mtime_ns
    except OSError:  # deleted since it was listed
        return 0


def add_mode(model: str, mode: object) -> str:
    """Return a model's name with its speed or service tier, if that has its own price: `claude-opus-5+fast`."""
    return f"{model}{MODE_SEPARATOR}{mode}" if mode in PRICED_MODES else model


def to_ms(timestamp: str) -> int:
    """Convert an ISO 8601 time to milliseconds since the epoch."""
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000)


class Transcript:
    """A file of JSON lines, and the offset up to which it was read."""

    def __init__(self, path: str, reader: UsageReader) -> None:
        self.path = path
        self._reader = reader
        self.offset = 0
        self.checksum = 0  # of the bytes just before `offset`, to detect a replaced file
        self.state: dict[str, Any] = {}  # what the reader's `parse` keeps between lines
        self.has_more = False  # whether the last `read` stopped at a size limit, so that more lines may follow
        self._read_version: tuple[int, ...] = ()  # of the file, when it was last read to its end
        self._is_on_local_disk: bool | None = None  # known after the first read

    def is_unchanged(self) -> bool:
        """Return whether `read` would certainly find nothing new, without opening the file."""
        if not (self._read_version and self._is_on_local_disk):  # this runs on the event loop, and a drive can hang
            return False
        try:
            return _version_of(os.stat(self.path)) == self._read_version  # noqa: PTH116 - pathlib is slow to import
        except (OSError, ValueError):
            return False

    def read(self) -> dict[str, Any]:
        """Return the next complete lines as parameters of `usage.report`, or {}. Repeat it while `has_more`."""
        self.has_more = False
        try:
            records = self._read_lines()
        except FileNotFoundError:
            return {"unknown": MISSING}
        except (OSError, ValueError) as error:
            return {"unknown": f"its transcript cannot be read: {getattr(error, 'strerror', error)}"}
        # A transcript can repeat a request or a limit. The last version wins.
        requests = {record.id: record for record in records if isinstance(record, ModelRequest)}
        limits = {record.minutes: record for record in records if isinstance(record, SubscriptionLimit)}
        valid = [_to_json(request) for request in requests.values() if _is_valid(request)]
        report = {
            "requests": valid,
            "limits": [_to_json(limit) for limit in limits.values() if _is_valid(limit)][:LIMITS_MAX],
            "unknown": "its transcript has counts of an unknown form" if len(valid) < len(requests) else "",
        }
        return {name: value for name, value in report.items() if value}

    def _read_lines(self) -> list[ModelRequest | SubscriptionLimit]:
        """Parse the next batch of complete lines, and advance `offset` past them."""
        records: list[ModelRequest | SubscriptionLimit] = []
        with open(self.path, "rb", opener=lambda path, flags: os.open(path, flags | os.O_NONBLOCK)) as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode) or status.st_uid != os.geteuid():
                raise ValueError("it is not a regular file of this user")
            if self._tail_checksum(file.fileno()) != self.checksum:  # the file was replaced or truncated: start again
                self.offset = 0
                self.state = {}
            end = file.seek(self.offset) + READ_BYTES
            while not self.has_more:
                line = file.readline(LINE_BYTES_MAX)
                if not line.endswith(b"\n") and len(line) < LINE_BYTES_MAX:
                    break  # the end of the file, or a line that is still being written
                self.offset += len(line)  # the parts of a longer line are not JSON
                if any(marker in line for marker in self._reader.MARKERS):
                    with suppress(ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError):
                        records += self._reader.parse(json.loads(line), self.state)
                self.has_more = self.offset >= end or len(records) >= REQUESTS_MAX // 2
            self.checksum = self._tail_checksum(file.fileno())
            self._read_version = () if self.has_more else _version_of(status)
        if self._is_on_local_disk is None:
            self._is_on_local_disk = is_on_local_disk(os.fsencode(os.path.realpath(self.path)))
        return records

    def _tail_checksum(self, descriptor: int) -> int:
        """Return a checksum of the bytes just before `offset`."""
        size = min(self.offset, CHECKSUM_BYTES)
        return crc32(os.pread(descriptor, size, self.offset - size))


def _version_of(status: os.stat_result) -> tuple[int, ...]:
    return status.st_ino, status.st_size, status.st_ctime_ns


def _is_valid(record: ModelRequest | SubscriptionLimit) -> bool:
    """Whether all fields have the right type and range. A tool call can write anything to a transcript."""
    if isinstance(record, SubscriptionLimit):
        is_share = type(record.percent) in (int, float) and 0 <= record.percent <= COUNT_MAX
        return is_share and _is_count(record.minutes) and _is_count(record.resets_at_ms, TIME_MAX_MS)
    texts = (record.id, record.model, record.subagent)
    counts = (
        record.input,
        record.cache_read,
        record.cache_write,
        record.output,
        record.cache_write_hour,
        record.microdollars or 0,
    )
    has_texts = all(isinstance(text, str) and len(text) <= TEXT_MAX and text.isprintable() for text in texts)
    return has_texts and _is_count(record.at_ms, TIME_MAX_MS) and all(map(_is_count, counts))


def _is_count(value: object, maximum: int = COUNT_MAX) -> bool:
    return type(value) is int and 0 <= value <= maximum


def _to_json(record: ModelRequest | SubscriptionLimit) -> dict[str, Any]:
    """Return the fields of a record with their names in camelCase."""
    return {name[0] + name.title().replace("_", "")[1:]: value for name, value in record._asdict().items()}
