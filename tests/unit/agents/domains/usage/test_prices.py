"""Tests the estimate of dollars: its three sources, and the process that reads the list of prices."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
from genai_prices import Usage, calc_price

from claudebench.agents.domains.usage import prices
from claudebench.agents.domains.usage.model import ReportedRequest
from claudebench.agents.domains.usage.prices import Prices
from claudebench.base.settings import load
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path


def request(model: str, microdollars: int | None = None) -> ReportedRequest:
    return ReportedRequest("r", 0, model, 1000, 100, 10, 1, microdollars=microdollars)


async def test_listed_prices_are_those_of_the_library() -> None:
    """The estimate equals that of the library, with both kinds of cache writes and on both sides of a tier."""
    model = "claude-sonnet-4-5-20250929"
    sizes = (5_000, 200_000, 200_001)
    requests = [ReportedRequest("r", 0, model, 1000, size - 4000, 3000, 500, 2000) for size in sizes]
    counts = {"cache_write_tokens": 3000, "cache_write_1h_tokens": 2000, "output_tokens": 500}
    usages = [Usage(input_tokens=size, cache_read_tokens=size - 4000, **counts) for size in sizes]
    expected = [round(calc_price(each, model).total_price * 10**6) for each in usages]
    assert await Prices(None).estimate(requests) == expected


def test_a_new_version_has_the_price_of_an_earlier_one() -> None:
    """A minor version that the library does not list yet is estimated, so that a budget in dollars stops it."""
    assert prices._run_lookup("claude-3-7-sonnet-latest") == prices._run_lookup("claude-3-9-sonnet-latest") != []
    assert prices._list_versions("gpt-6.2-sol") == ["gpt-6.2-sol", "gpt-6.1-sol", "gpt-6.0-sol"]


async def test_a_fast_mode_has_its_own_price() -> None:
    """The surcharges of both vendors apply, and a model's configured price also covers its modes."""
    for model, mode in (("claude-opus-4-8", "fast"), ("gpt-5.4", "priority")):
        assert prices._find_closest_tiers(f"{model}+{mode}")[0] > prices._find_closest_tiers(model)[0]
    assert await Prices("m=0/1 m+fast=0/2").estimate([request("m+flex"), request("m+fast")]) == [1, 2]


async def test_the_agent_comes_first_then_the_setting() -> None:
    """A cost from the agent precedes the setting, unless it is 0; a model that nobody lists has no cost."""
    setting = load(prices="gpt-5=2/30,\n a/b:1=2/30/0.5/4 free=0/0").prices
    requests = [request("gpt-5", 7), request("gpt-5", 0), request("a/b:1"), request("free"), request("unlisted", 0)]
    assert await Prices(setting).estimate(requests) == [7, 2250, 2120, 0, None]


async def test_lookups_are_bounded_and_may_fail(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Each model starts one process, up to the limit, and a process that fails leaves the cost unknown."""
    program = tmp_path / "python"
    program.write_text(f'#!/bin/sh\necho "$4" >> "{tmp_path}/models"\nexit 1\n')
    program.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(program))
    monkeypatch.setattr(prices, "MODELS_MAX", 2)
    assert await Prices(None).estimate([request(each) for each in "abacb"]) == [None] * 5
    assert (tmp_path / "models").read_text().split() == ["a", "b"]


@pytest.mark.parametrize("value", ["m", "m=1", "m=1/2/3", "=1/2", "m=-1/2", "m=nan/1", "m=1/2n=1/2", "m=99999/1"])
def test_a_wrong_price_is_refused(value: str) -> None:
    """The error for a wrong price shows the accepted form."""
    with pytest.raises(SettingsError, match="such as my-model=3/15"):
        load(prices=value)
