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

from claudebench.agents.protocol.transcripts import MODE_SEPARATOR
from claudebench.core.threads import ThreadedFunction

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.domains.usage.model import ReportedRequest

MODELS_MAX = 200

Tiers = list[tuple[int, list[float]]]
"""A model's price tiers as (minimum prompt tokens, rates), smallest first. Empty if the model has no known price.

The rates are microdollars per token, in the order input, output, cache read, cache write, one-hour cache write.
"""


class Prices:
    """The price list for models. The `prices` setting takes precedence over the genai-prices library.

    A lookup in the library takes about a second, so its result is cached. At most `MODELS_MAX` models are looked up.
    """

    def __init__(self, setting: str | None) -> None:
        """Parse the setting, whose entries are `MODEL=INPUT/OUTPUT` or `MODEL=INPUT/OUTPUT/CACHE_READ/CACHE_WRITE`."""
        self._configured: dict[str, Tiers] = {}
        for entry in (setting or "").replace(",", " ").split():
            model, rates = entry.split("=")
            input_rate, output_rate, *cache_rates = map(float, rates.split("/"))
            if not cache_rates:
                cache_rates = [input_rate, input_rate]
            read_rate, write_rate = cache_rates
            self._configured[model] = [(0, [input_rate, output_rate, read_rate, write_rate, write_rate])]
        self._lookups: dict[str, asyncio.Task[Tiers]] = {}
        self._lookup_thread = ThreadedFunction(_run_lookup, "prices")

    async def estimate(self, requests: Sequence[ReportedRequest]) -> list[int | None]:
        """Return each request's cost in microdollars, or None if unknown. The agent's own figure is preferred."""
        costs = []
        for request in requests:
            cost = request.microdollars
            if not cost:  # an agent reports 0 if it does not know the price
                cost = _calculate_cost(request, await self._find_tiers(request.model))
            costs.append(cost)
        return costs

    async def _find_tiers(self, model: str) -> Tiers:
        """Return a model's configured prices, or else look them up. Concurrent callers share one lookup."""
        without_mode, _, _ = model.partition(MODE_SEPARATOR)
        if configured := self._configured.get(model) or self._configured.get(without_mode):
            return configured
        if model not in self._lookups:
            if len(self._lookups) >= MODELS_MAX:
                return []
            self._lookups[model] = asyncio.create_task(self._lookup_thread.call(model))
        return await asyncio.shield(self._lookups[model])


def _calculate_cost(request: ReportedRequest, tiers: Tiers) -> int | None:
    """Return a request's microdollars in the highest tier that its prompt reaches, or None without tiers."""
    one_hour_writes = min(request.cache_write_hour, request.cache_write)
    other_writes = request.cache_write - one_hour_writes
    counts = (request.input, request.output, request.cache_read, other_writes, one_hour_writes)
    prompt_tokens = request.input + request.cache_read + request.cache_write
    for prompt_tokens_min, rates in reversed(tiers):
        if prompt_tokens >= prompt_tokens_min:
            return round(sum(count * rate for count, rate in zip(counts, rates, strict=True)))
    return None


def _run_lookup(model: str) -> Tiers:
    """Look up a model's prices by running this module as a child process. Return no tiers if that fails."""
    command = (sys.executable, "-P", "-m", __name__, model)
    try:
        return list(json.loads(subprocess.check_output(command, timeout=60)))  # noqa: S603 - a fixed program
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        structlog.get_logger("claudebench").warning("the price of a model cannot be looked up", error=str(error))
        return []


def _read_library_tiers(model: str, mode: str) -> Tiers:
    """Return the prices that genai-prices lists for a model. A missing cache price defaults to the input price."""
    from genai_prices import Usage, calc_price, types  # noqa: PLC0415 - without `UpdatePrices` it uses no network

    context = {"speed": mode, "service_tier": mode} if mode else None  # Anthropic's and OpenAI's name for a mode
    for provider in (None, "aws", "openrouter"):  # the maker of the model, then resellers with other names for it
        with suppress(LookupError):
            listed = calc_price(Usage(), model, provider_id=provider, price_context=context).model_price
            read = listed.cache_read_mtok or listed.input_mtok
            write = listed.cache_write_mtok or listed.input_mtok
            prices = (listed.input_mtok, listed.output_mtok, read, write, listed.cache_write_1h_mtok or write)
            thresholds = {0}
            for price in prices:  # either a plain number, or an object with tiers
                thresholds.update(tier.start + 1 for tier in getattr(price, "tiers", ()))
            tiers = []
            for prompt_tokens in sorted(thresholds):
                # The library's dollars per million tokens equal microdollars per token.
                rates = [float(types.calc_unit_price(price, 1, prompt_tokens, 1)) for price in prices]
                tiers.append((prompt_tokens, rates))
            return tiers
    return []


def _list_versions(model: str) -> list[str]:
    """Return a model's name and its earlier minor versions, newest first: `gpt-6.2`, `gpt-6.1`, `gpt-6.0`."""
    match = re.fullmatch(r"(.*?-[0-9][-.])([0-9])(-.*)?", model)
    if not match:
        return [model]
    prefix, minor, suffix = match.groups(default="")
    return [f"{prefix}{version}{suffix}" for version in range(int(minor), -1, -1)]


def _find_closest_tiers(model: str) -> Tiers:
    """Return the prices of a model, or of its latest listed predecessor if the library does not list it yet."""
    name, _, mode = model.partition(MODE_SEPARATOR)
    for version in _list_versions(name):
        if tiers := _read_library_tiers(version, mode):
            return tiers
    return []


if __name__ == "__main__":
    json.dump(_find_closest_tiers(sys.argv[1]), sys.stdout)
