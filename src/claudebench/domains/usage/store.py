"""The counts in the store. All are under `_`, so that one script counts a request once and adds it to every total."""

from __future__ import annotations

from dataclasses import dataclass
from time import localtime, strftime, time
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import msgpack

from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.domains.usage.model import KEPT_DAYS, AgentLimit, ReportedRequest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.core.store.connection import Connection

SCRIPTS = COUNT, OWNER, TOTALS, LIST = tuple(LuaScript(__package__, n) for n in ("count", "owner", "totals", "list"))
DAY_MS = 86_400_000
SEEN_DAYS = 7  # an older request is ignored, because its id can have been forgotten
SCOPES_IN_CALL = 30


class UsageKey(NamedTuple):
    """What the requests of one stored row have in common."""

    day: str
    workspace: str
    member: str
    agent: str = ""
    model: str = ""
    session: str = ""
    subagent: str = ""
    task: str = ""
    unknown: str = ""


class UsageOwner(NamedTuple):
    session: str
    subagent: str
    task: int


class Spent(NamedTuple):
    tokens: int
    microdollars: int
    unpriced: int


class UsageTotals(NamedTuple):
    """`day` and `member_day` cover today in all workspaces; `task` covers all its days and attempts."""

    day: Spent
    member_day: Spent
    task: Spent


@dataclass(frozen=True, slots=True)
class UsageStore:
    """Counts are lists in the order requests, input, cache reads, cache writes, output, microdollars, unpriced."""

    connection: Connection
    given_ms: Callable[[], str] = str

    def now_ms(self) -> int:
        return int(self.given_ms() or time() * 1000)

    def today(self) -> str:
        """Return the local date of the server in ISO 8601."""
        return name_day(self.now_ms())

    async def find_owner(self, workspace: str, instance: str, subagent: str = "", worker_task: int = 0) -> UsageOwner:
        """Return for what the requests of a session count now. `subagent` is the id that its agent gives one."""
        session, found, task = await self.connection.run(
            OWNER, workspace, self.given_ms(), instance, subagent, worker_task
        )
        return UsageOwner(session.decode(), found.decode(), task)

    async def count(
        self, member: str, requests: Iterable[tuple[UsageKey, ReportedRequest, int | None]], limits: list[AgentLimit]
    ) -> int:
        """Add requests with their microdollars, and return how many were new or have grown."""
        rows = []
        for key, each, microdollars in requests:
            tokens = (each.input, each.cache_read, each.cache_write, each.output)
            counts = (1, *tokens, microdollars or 0, int(microdollars is None))
            scopes = (key.day, f"{key.workspace} {key.task}") if key.task else (key.day,)
            groups = (msgspec.json.encode(group).decode() for group in (key, key[:3]))
            id_ = "" if key.unknown else f"{key.agent} {each.id}"
            rows.append((id_, each.at_ms // DAY_MS, scopes, *groups, counts if id_ else (0,) * len(counts)))
        fields = [(f"{member} {each.agent} {each.minutes}", msgspec.json.encode(each).decode()) for each in limits]
        arguments = member, msgpack.encode(rows), msgpack.encode(fields), KEPT_DAYS, SEEN_DAYS
        return int(await self.connection.run(COUNT, NO_WORKSPACE, *arguments))

    async def read_totals(self, workspace: str, member: str, task: int = 0) -> UsageTotals:
        found = await self.connection.run(TOTALS, NO_WORKSPACE, self.today(), member, f"{workspace} t-{task}")
        all_counts = (msgpack.decode(each) if each else [0] * 7 for each in found)
        return UsageTotals(*(Spent(sum(counts[1:5]), *counts[5:7]) for counts in all_counts))

    async def read(self, scopes: list[str]) -> tuple[list[tuple[UsageKey, list[int]]], list[AgentLimit]]:
        """Return the rows of days and of `workspace task`, and the limits that have not been reset."""
        rows = []
        limits = []
        for start in range(0, len(scopes), SCOPES_IN_CALL):
            some = msgpack.encode(scopes[start : start + SCOPES_IN_CALL])
            limits, *hashes = await self.connection.run(LIST, NO_WORKSPACE, some)
            rows += [
                (UsageKey(*msgspec.json.decode(field)), msgpack.decode(counts))
                for found in hashes
                for field, counts in zip(found[::2], found[1::2], strict=True)
                if field.startswith(b"[")
            ]
        decoded = (msgspec.json.decode(each, type=AgentLimit) for each in sorted(limits))
        return rows, [each for each in decoded if each.resets_at_ms > self.now_ms()]


def name_day(at_ms: int) -> str:
    return strftime("%Y-%m-%d", localtime(at_ms // 1000))
