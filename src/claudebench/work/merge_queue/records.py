"""Reads and writes the server's records of one series and its changes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.client.records.change import IDS_MAX, OUTCOMES_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import ChangePage, ChangeRevision
    from claudebench.client.records.change import ChangeOutcome, ChangeRecord, CodeChange, SeriesRecord


class ChangeRecords:
    """The client of the `change` commands for one series. `mask` hides the secrets in an outcome.

    `confirm` and `record` raise `Stale` if another process has begun a rebuild since `begin_rebuild`.
    """

    def __init__(
        self, server: AsyncCommands, series: str, clone: str, mask: Callable[[ChangeOutcome], ChangeOutcome]
    ) -> None:
        self.series = series
        self._clone = clone
        self._changes = server.change
        self._mask = mask
        self._term = 0

    async def begin_rebuild(self) -> None:
        """Take the series' next fencing token."""
        series = await self._changes.begin_rebuild(self.series)
        self._term = series.term

    async def list_open(self, series: str) -> tuple[SeriesRecord, dict[str, ChangeRecord]]:
        """Return a series, and its changes that are neither merged nor dropped, by id."""
        pages = await self._read_pages(series=series)
        assert pages[0].series
        return pages[0].series, _by_id(pages)

    async def find(self, ids: Sequence[str]) -> dict[str, ChangeRecord]:
        """Return the changes' records by id. Unknown ids are omitted."""
        pages = []
        for start in range(0, len(ids), IDS_MAX):
            pages += await self._read_pages(ids=ids[start : start + IDS_MAX])
        return _by_id(pages)

    async def confirm(self, revisions: Sequence[ChangeRevision], base: str) -> list[str]:
        """Announce that a branch is about to move on top of `base`. Return the changes that it must not have."""
        reply = await self._changes.confirm(self.series, self._term, revisions, base=base, clone=self._clone)
        return reply.refused

    async def record(self, outcomes: Sequence[ChangeOutcome], passed: str = "") -> None:
        """Store outcomes, and the digest of the tree that has been published."""
        outcomes = [self._mask(outcome) for outcome in outcomes]
        # An outcome with a diff is large, so it gets a request of its own.
        groups = [[outcome] for outcome in outcomes if outcome.details]
        small = [outcome for outcome in outcomes if not outcome.details]
        groups += [small[start : start + OUTCOMES_MAX] for start in range(0, len(small), OUTCOMES_MAX)]
        if passed:
            groups = groups or [[]]
        for group in groups:
            await self._changes.record(self.series, self._term, group, passed=passed or None)

    async def read_details(self, change_id: str) -> CodeChange | None:
        """Return a change's stored details, without the diff. The id can also be its task's."""
        page = await self._changes.list(ids=[change_id], details=True)
        return page.changes[0].details if page.changes else None

    async def finish_merge(self, revisions: Sequence[ChangeRevision], problem: str = "") -> None:
        """Record why the local target lacks revisions or, without a `problem`, that it has them and is not pushed."""
        if revisions:
            await self._changes.finish_merge(self.series, self._clone, revisions, problem=problem)

    async def finish_reword(self, change_id: str, message: str, problem: str = "") -> None:
        """End the request for a commit message. `problem` is why the commits do not have it."""
        await self._changes.finish_reword(change_id, message, problem=problem)

    async def finish_drop(self, change_id: str, *, is_merged: bool) -> None:
        """Cancel the task of a pending drop, unless the target has its change."""
        await self._changes.finish_drop(self.series, self._term, change_id, is_merged=is_merged)

    async def _read_pages(self, *, series: str | None = None, ids: Sequence[str] | None = None) -> list[ChangePage]:
        pages = [await self._changes.list(series=series, ids=ids)]
        while cursor := pages[-1].next_cursor:
            pages.append(await self._changes.list(series=series, ids=ids, cursor=cursor))
        return pages


def _by_id(pages: list[ChangePage]) -> dict[str, ChangeRecord]:
    return {change.id: change for page in pages for change in page.changes}
