"""The price of a request to a model."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.domains.usage.model import ReportedRequest


class Prices:
    async def estimate(self, requests: Sequence[ReportedRequest]) -> list[int | None]:
        """Return the microdollars of each request, or None if its model has no price."""
        return [each.microdollars for each in requests]
