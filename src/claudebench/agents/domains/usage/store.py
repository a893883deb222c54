"""Stores usage counts.

Each scope (a day, or a task) is a hash with one row per `UsageKey`, plus totals. All scopes are kept outside the
workspaces, so that a single script can deduplicate a request and add it to every total.
"""

from __future__ import annotations

from dataclasses import dataclass
from time import localtime, strftime, time
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import msgpack

from claudebench.agents.domains.usage.model import KEPT_DAYS, AgentLimit, ReportedRequest
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.core.store.connection import Connection

COUNT = LuaScript(__package__, "count")
OWNER = LuaScript(__package__, "owner")
TOTALS = LuaScript(__package__, "totals")
LIST = LuaScript(__package__, "list")
SCRIPTS = (COUNT, OWNER, TOTALS, LIST)
DAY_MS = 86_400_000
SEEN_DAYS = 7  # an older request is ignored, because the record that it was already counted may have expired
SCOPES_IN_CALL = 30  # scopes read by one script call


class UsageKey(NamedTuple):
    """The key of a stored usage row. Requests with the same key are summed."""

    day: str
    workspace: str
    member: str
    agent: str = ""
    model: str = ""
    session: str = ""
    subagent: str = ""
    task: str = ""
    unknown: str = ""  # if set, the row has no counts, and this is the reason: a code or free text


class UsageOwner(NamedTuple):
    """The session, subagent ('' for none) and task number (0 for none) to which a request is charged."""

    session: str
    subagent: str
    task: int


class UsageCounts(NamedTuple):
    """The sums in a usage row. They are stored as a list, and count.lua relies on this order."""

    requests: int = 0
    input: int = 0
    cache_read: int = 0
    cache_write: int = 0
    output: int = 0
    microdollars: int = 0
    unpriced: int = 0  # requests without a known price

    @property
    def tokens(self) -> int:
        return self.input + self.cache_read + self.cache_write + self.output


class UsageTotals(NamedTuple):
    """The totals that budgets are compared with."""

    day: UsageCounts  # today, in all workspaces
    member_day: UsageCounts  # the same for one member
    task: UsageCounts  # one task, over all its days and attempts


@dataclass(frozen=True, slots=True)
class UsageStore:
    """Reads and writes the usage counts. `given_ms` overrides the clock unless it returns ''."""

    connection: Connection
    given_ms: Callable[[], str] = str

    def now_ms(self) -> int:
        return int(self.given_ms() or time() * 1000)

    def today(self) -> str:
        """Return the server's local date in ISO 8601."""
        return local_date(self.now_ms())

    async def find_owner(self, workspace: str, instance: str, subagent: str = "", worker_task: int = 0) -> UsageOwner:
        """Return to whom a session's requests are charged now. `subagent` is the agent program's own subagent id."""
        session, subagent_instance, task = await self.connection.run(
            OWNER, workspace, self.given_ms(), instance, subagent, worker_task
        )
        return UsageOwner(session.decode(), subagent_instance.decode(), task)

    async def count(
        self, member: str, requests: Iterable[tuple[UsageKey, ReportedRequest, int | None]], limits: list[AgentLimit]
    ) -> int:
        """Store (key, request, microdollars) entries and subscription limits. Return how many requests added usage."""
        rows = []
        for key, request, microdollars in requests:
            if key.unknown:
                request_id = ""
                counts = UsageCounts()
            else:
                request_id = f"{key.agent} {request.id}"
                counts = UsageCounts(
                    requests=1,
                    input=request.input,
                    cache_read=request.cache_read,
                    cache_write=request.cache_write,
                    output=request.output,
                    microdollars=microdollars or 0,
                    unpriced=1 if microdollars is None else 0,
                )
            scopes = (key.day, f"{key.workspace} {key.task}") if key.task else (key.day,)
            group = msgspec.json.encode(key).decode()
            short_group = msgspec.json.encode((key.day, key.workspace, key.member)).decode()  # used if a scope is full
            utc_day = request.at_ms // DAY_MS
            rows.append((request_id, utc_day, scopes, group, short_group, counts))
        limit_fields = [
            (f"{member} {limit.agent} {limit.minutes}", msgspec.json.encode(limit).decode()) for limit in limits
        ]
        counted = await self.connection.run(
            COUNT, NO_WORKSPACE, member, msgpack.encode(rows), msgpack.encode(limit_fields), KEPT_DAYS, SEEN_DAYS
        )
        return int(counted)

    async def read_totals(self, workspace: str, member: str, task: int = 0) -> UsageTotals:
        """Return today's total usage, a member's part of it, and a task's total usage."""
        reply = await self.connection.run(TOTALS, NO_WORKSPACE, self.today(), member, f"{workspace} t-{task}")
        totals = [UsageCounts(*msgpack.decode(packed)) if packed else UsageCounts() for packed in reply]
        return UsageTotals(*totals)

    async def read(self, scopes: list[str]) -> tuple[list[tuple[UsageKey, UsageCounts]], list[AgentLimit]]:
        """Return the rows of some scopes (`2026-12-01` or `shop t-17`), and the subscription limits still in force."""
        rows = []
        encoded_limits = []
        for start in range(0, len(scopes), SCOPES_IN_CALL):
            batch = msgpack.encode(scopes[start : start + SCOPES_IN_CALL])
            encoded_limits, *hashes = await self.connection.run(LIST, NO_WORKSPACE, batch)
            for fields_and_values in hashes:
                for field, value in zip(fields_and_values[::2], fields_and_values[1::2], strict=True):
                    if field.startswith(b"["):  # a key as a JSON array; the other fields hold totals
                        rows.append((UsageKey(*msgspec.json.decode(field)), UsageCounts(*msgpack.decode(value))))
        limits = [msgspec.json.decode(encoded, type=AgentLimit) for encoded in sorted(encoded_limits)]
        return rows, [limit for limit in limits if limit.resets_at_ms > self.now_ms()]


def local_date(at_ms: int) -> str:
    """Return the local date of a Unix time, in ISO 8601."""
    return strftime("%Y-%m-%d", localtime(at_ms // 1000))
