"""Requests and results of the usage commands."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.agents.protocol.transcripts import COUNT_MAX, REQUESTS_MAX, TEXT_MAX
from claudebench.base.amounts import MICRODOLLARS_PER_DOLLAR, UNKNOWN, format_cost, format_number
from claudebench.core.domains.tasks.model import TaskId
from claudebench.core.rpc.empty_request import EmptyRequest

KEPT_DAYS = 90
UsageGroup = Literal["day", "workspace", "member", "agent", "model", "session", "subagent", "task"]
Count = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
TimeMs = Annotated[int, Meta(ge=0, le=2**53)]
Name = Annotated[str, Meta(max_length=TEXT_MAX, pattern=r"^[^\x00-\x1f\x7f-\x9f]*$(?!\n)")]


class ReportedRequest(msgspec.Struct, rename="camel"):
    """One request to a model. `input` excludes the cache; `cacheWriteHour` is a part of `cacheWrite`."""

    id: Name
    at_ms: TimeMs
    model: Name
    input: Count = 0
    cache_read: Count = 0
    cache_write: Count = 0
    output: Count = 0
    cache_write_hour: Count = 0
    microdollars: Count | None = None
    subagent: Name = ""


class ReportedLimit(msgspec.Struct, rename="camel"):
    """A subscription's usage limit: the length of its period in `minutes`, and the `percent` used."""

    minutes: Count
    percent: Annotated[float, Meta(ge=0, le=COUNT_MAX)]
    resets_at_ms: TimeMs


class ReportUsage(EmptyRequest, kw_only=True, rename="camel"):
    """A report of a session's model requests and subscription limits (`usage.report`)."""

    agent: Annotated[Name, Meta(description="Name of the agent program, such as claude-code")]
    requests: Annotated[list[ReportedRequest], Meta(max_length=REQUESTS_MAX, description="Requests to models")] = (
        msgspec.field(default_factory=list)
    )
    limits: Annotated[list[ReportedLimit], Meta(max_length=10, description="Limits of the subscription")] = (
        msgspec.field(default_factory=list)
    )
    unknown: Annotated[Name, Meta(description="Why the session's requests cannot be counted")] = ""
    worker_task: Annotated[TaskId | None, Meta(description="Id of the task for which a worker runs the agent")] = None


class UsageCounted(msgspec.Struct):
    """The result of a usage report. `counted` is the number of requests that were new or had more tokens."""

    counted: int


class ListUsage(EmptyRequest, kw_only=True, rename="camel"):
    """A request for the summed usage of some days or tasks (`usage.list`)."""

    by: Annotated[list[UsageGroup], Meta(max_length=8, description="Fields to group the rows by")] = msgspec.field(
        default_factory=list
    )
    days: Annotated[int, Meta(ge=1, le=KEPT_DAYS, description="Number of days up to today")] = 1
    tasks: Annotated[list[TaskId], Meta(max_length=1_000, description="Only these tasks, with all their days")] = (
        msgspec.field(default_factory=list)
    )
    all_workspaces: Annotated[bool, Meta(description="Include every workspace that the caller may use")] = False


class UsageRow(msgspec.Struct, rename="camel"):
    """The usage of a `group`, such as {"agent": "codex"}. `total` is the sum of the four kinds of tokens.

    `microdollars` is an estimate, and lacks the `unpriced` requests. `unknown` states why requests are missing.
    """

    group: dict[str, str]
    requests: int
    input: int
    cache_read: int
    cache_write: int
    output: int
    total: int
    microdollars: int
    unpriced: int
    unknown: list[str]

    @classmethod
    def empty(cls) -> UsageRow:
        return cls({}, 0, 0, 0, 0, 0, 0, 0, 0, [])

    def describe_tokens(self, unit: str = "") -> str:
        """Return `4.1 M` and the unit, with `+` if requests are missing, or `unknown`."""
        if self.unknown and not self.requests:
            return UNKNOWN
        return f"{format_number(self.total)}{'+' if self.unknown else ''} {unit}".rstrip()

    def describe_cost(self, *, is_brief: bool = False) -> str:
        """Return `about $6.20` (in brief `$6.20`), with `+` if requests or prices are missing, or `cost unknown`."""
        is_incomplete = bool(self.unknown or self.unpriced)
        if is_incomplete and not self.microdollars:
            return format_cost(None)
        cost = format_cost(self.microdollars / MICRODOLLARS_PER_DOLLAR, is_brief=is_brief)
        return f"{cost}+" if is_incomplete else cost


class AgentLimit(ReportedLimit):
    """A limit of the subscription that a member uses with an agent. `member` is '' for the owner."""

    agent: str
    member: str

    def describe(self) -> str:
        """Return a text such as `62 % of its 5-hour limit`, or `62 % of ada's 7-day limit` for a member."""
        days, extra_minutes = divmod(self.minutes, 24 * 60)
        period = f"{self.minutes / 60:.3g}-hour" if extra_minutes else f"{days}-day"
        whose = f"{self.member}'s" if self.member else "its"
        return f"{self.percent:.0f} % of {whose} {period} limit"


class UsageList(msgspec.Struct):
    """A usage table. `rows` are sorted by group, and `total` is their sum. `today` is the server's local date."""

    today: str
    total: UsageRow
    rows: list[UsageRow]
    limits: list[AgentLimit]


class BudgetUse(msgspec.Struct, rename="camel"):
    """The use of a daily budget (its `id` is `day`) or of a task's budget.

    `amount` is the configured budget as text. `used` and `limit` are tokens or millionths of a dollar.
    """

    workspace: str
    id: str
    member: str
    amount: str
    used: int
    limit: int
    notice: str
    next_step: str
