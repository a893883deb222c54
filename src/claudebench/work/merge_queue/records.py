"""Reads and writes the server's records of one series and its changes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NotRequired, Protocol, TypedDict

import msgspec

from claudebench.client.records.change import OUTCOMES_MAX, ChangeRecord, SeriesRecord

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.records.change import ChangeOutcome, CodeChange

IDS_MAX = 1000  # in one call


class ServerCall(Protocol):
    """A function that calls a command of the server."""

    async def __call__(self, method: str, /, **params: Any) -> Any:
        """Return the command's result, or raise its error."""


class RevisionClaim(TypedDict):
    """A revision that is about to land or to be merged. With `epoch`, its task must still be held in that epoch."""

    id: str
    revision: int
    epoch: NotRequired[int]
    digest: NotRequired[str]  # the user's request to merge this digest must still stand


class ChangeRecords:
    """The client of the `change` commands for one series. `mask` hides the secrets in an outcome.

    `confirm` and `record` raise `Stale` if another process has begun a rebuild since `begin_rebuild`.
    """

    def __init__(
        self, call: ServerCall, series: str, clone: str, mask: Callable[[ChangeOutcome], ChangeOutcome]
    ) -> None:
        self.series = series
        self._clone = clone
        self._call = call
        self._mask = mask
        self._term = 0

    async def begin_rebuild(self) -> None:
        """Take the series' next fencing token."""
        reply = await self._call("change.begin_rebuild", series=self.series)
        self._term = reply["term"]

    async def list_open(self, series: str) -> tuple[SeriesRecord, dict[str, ChangeRecord]]:
        """Return a series, and its changes that are neither merged nor dropped, by id."""
        pages = await self._read_pages(series=series)
        return msgspec.convert(pages[0]["series"], SeriesRecord), _by_id(pages)

    async def find(self, ids: Sequence[str]) -> dict[str, ChangeRecord]:
        """Return the changes' records by id. Unknown ids are omitted."""
        pages = []
        for start in range(0, len(ids), IDS_MAX):
            pages += await self._read_pages(ids=ids[start : start + IDS_MAX])
        return _by_id(pages)

    async def confirm(self, revisions: Sequence[RevisionClaim], base: str) -> list[str]:
        """Announce that a branch is about to move on top of `base`. Return the changes that it must not have."""
        reply = await self._call(
            "change.confirm", series=self.series, term=self._term, clone=self._clone, base=base, revisions=revisions
        )
        return list(reply["refused"])

    async def record(self, outcomes: Sequence[ChangeOutcome], passed: str = "") -> None:
        """Store outcomes, and the digest of the tree that has been published."""
        outcomes = [self._mask(outcome) for outcome in outcomes]
        # An outcome with a diff is large, so it gets a request of its own.
        groups = [[outcome] for outcome in outcomes if outcome.details]
        small = [outcome for outcome in outcomes if not outcome.details]
        groups += [small[start : start + OUTCOMES_MAX] for start in range(0, len(small), OUTCOMES_MAX)]
        params: dict[str, str | int] = {"series": self.series, "term": self._term}
        if passed:
            params["passed"] = passed
            groups = groups or [[]]
        for group in groups:
            await self._call("change.record", outcomes=group, **params)

    async def read_details(self, change_id: str) -> CodeChange | None:
        """Return a change's stored details, without the diff."""
        record = _by_id(await self._read_pages(ids=[change_id], details=True)).get(change_id)
        return record.details if record else None

    async def finish_merge(self, revisions: Sequence[RevisionClaim], problem: str = "") -> None:
        """Record why the local target lacks revisions or, without a `problem`, that it has them and is not pushed."""
        if revisions:
            await self._call(
                "change.finish_merge", series=self.series, clone=self._clone, revisions=revisions, problem=problem
            )

    async def finish_drop(self, change_id: str, *, is_merged: bool) -> None:
        """Cancel the task of a pending drop, unless the target has its change."""
        await self._call("change.finish_drop", series=self.series, term=self._term, id=change_id, isMerged=is_merged)

    async def _read_pages(self, **filters: Any) -> list[dict[str, Any]]:
        pages = [await self._call("change.list", **filters)]
        while cursor := pages[-1].get("nextCursor"):
            pages.append(await self._call("change.list", cursor=cursor, **filters))
        return pages


def _by_id(pages: list[dict[str, Any]]) -> dict[str, ChangeRecord]:
    return {change["id"]: msgspec.convert(change, ChangeRecord) for page in pages for change in page["changes"]}
