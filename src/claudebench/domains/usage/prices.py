"""Estimates the cost of requests. genai-prices is slow to import, so it runs in a short-lived process."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import structlog

from claudebench.core.threads import ThreadedFunction

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.domains.usage.model import ReportedRequest

MODELS_MAX = 200

Tiers = list[tuple[int, list[float]]]
"""Ascending prompt sizes, each with microdollars per token of input, output, cache read, write, and one-hour write."""


class Prices:
    """The prices of the setting `prices`, and those of the first 200 other models. A new model takes about a second."""

    def __init__(self, setting: str | None) -> None:
        self._own: dict[str, Tiers] = {}
        for entry in (setting or "").replace(",", " ").split():
            model, numbers = entry.split("=")
            uncached, output, *cache = map(float, numbers.split("/"))
            read, write = cache or (uncached, uncached)
            self._own[model] = [(0, [uncached, output, read, write, write])]
        self._listed: dict[str, asyncio.Task[Tiers]] = {}
        self._lookup = ThreadedFunction(_run_lookup, "prices")

    async def estimate(self, requests: Sequence[ReportedRequest]) -> list[int | None]:
        """Return the microdollars of each request, or None. A cost of 0 from an agent means that it has no price."""
        return [each.microdollars or _calculate(each, await self._find_tiers(each.model)) for each in requests]

    async def _find_tiers(self, model: str) -> Tiers:
        if model in self._own:
            return self._own[model]
        if model not in self._listed and len(self._listed) < MODELS_MAX:
            self._listed[model] = asyncio.create_task(self._lookup.call(model))
        return await asyncio.shield(self._listed[model]) if model in self._listed else []


def _calculate(request: ReportedRequest, tiers: Tiers) -> int | None:
    hour = min(request.cache_write_hour, request.cache_write)
    counts = (request.input, request.output, request.cache_read, request.cache_write - hour, hour)
    for size, rates in reversed(tiers):
        if request.input + request.cache_read + request.cache_write >= size:
            return round(sum(count * rate for count, rate in zip(counts, rates, strict=True)))
    return None


def _run_lookup(model: str) -> Tiers:
    command = (sys.executable, "-P", "-m", __name__, model)
    try:
        return list(json.loads(subprocess.check_output(command, timeout=60)))  # noqa: S603 - a fixed program
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        structlog.get_logger("claudebench").warning("the price of a model cannot be looked up", error=str(error))
        return []


def _read_list(model: str) -> Tiers:
    from genai_prices import Usage, calc_price, types  # noqa: PLC0415 - without `UpdatePrices` it uses no network

    for provider in (None, "aws", "openrouter"):  # the maker of the model, then resellers with other names for it
        with suppress(LookupError):
            listed = calc_price(Usage(), model, provider_id=provider).model_price
            read = listed.cache_read_mtok or listed.input_mtok
            write = listed.cache_write_mtok or listed.input_mtok
            prices = (listed.input_mtok, listed.output_mtok, read, write, listed.cache_write_1h_mtok or write)
            sizes = sorted({0, *(tier.start + 1 for each in prices for tier in getattr(each, "tiers", ()))})
            return [(size, [float(types.calc_unit_price(each, 1, size, 1)) for each in prices]) for size in sizes]
    return []


def _list_versions(model: str) -> list[str]:
    """Return a name and its earlier minor versions, since agents use a new model before the library lists it."""
    found = re.fullmatch(r"(.*?-[0-9][-.])([0-9])(-.*)?", model)
    earlier = reversed(range(int(found[2]))) if found else ()
    return [model, *(f"{found[1]}{minor}{found[3] or ''}" for minor in earlier if found)]


if __name__ == "__main__":
    json.dump(next(filter(None, map(_read_list, _list_versions(sys.argv[1]))), []), sys.stdout)
