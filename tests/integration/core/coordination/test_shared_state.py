"""`state.*` over HTTP: values with versions, and values that sites write apart."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

import pytest
from tests.support.consensus import BOTH_ENGINES

from claudebench.errors import Conflict, InvalidParams, LimitReached, Stale

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

pytestmark = BOTH_ENGINES
KEY = {"key": "limits"}


async def test_a_write_with_an_old_version_changes_nothing(asking: RawClient) -> None:
    """Of two writes that replace the same version, the second one fails with the current version."""
    assert await asking.call("state.get", **KEY) == {"version": 0}
    assert await asking.call("state.sync", data=[1], expectedVersion=0, **KEY) == {"version": 1}

    for version in (0, 2):
        with pytest.raises(Stale) as refused:
            await asking.call("state.sync", data=[2], expectedVersion=version, **KEY)
        assert refused.value.data["current"] == 1

    assert await asking.call("state.get", **KEY) == {"version": 1, "data": [1]}


async def test_a_version_never_returns(asking: RawClient) -> None:
    """A writer that knew a deleted value cannot replace its successor."""
    await asking.call("state.sync", data="old", expectedVersion=0, **KEY)
    await asking.call("state.delete", expectedVersion=1, **KEY)
    new = await asking.call("state.sync", data="new", expectedVersion=0, **KEY)

    with pytest.raises(Stale):
        await asking.call("state.sync", data="late", expectedVersion=1, **KEY)
    assert new["version"] > 1


async def test_a_key_without_a_value_cannot_be_deleted_or_merged(asking: RawClient) -> None:
    """Whoever mistypes a key can see it, and no event reports a change."""
    with pytest.raises(InvalidParams):
        await asking.call("state.delete", expectedVersion=0, **KEY)
    with pytest.raises(Stale):
        await asking.call("state.delete", expectedVersion=1, **KEY)
    assert await asking.call("state.sync", merge="union", **KEY) == {"version": 0}
    assert not (await asking.call("event.list"))["events"]


async def test_keys_are_listed_in_pages(asking: RawClient) -> None:
    """Keys are sorted and have their versions. No character of a name has a meaning."""
    names = ["a", "a*", "a/b", "b", "\u00e4"]
    versions = {key: (await asking.call("state.sync", key=key, data=1, expectedVersion=0))["version"] for key in names}
    await asking.call("state.delete", key="a*", expectedVersion=versions.pop("a*"))

    first = await asking.call("state.list", limit=2)
    rest = await asking.call("state.list", after=first["nextAfter"])

    assert [(each["key"], each["version"]) for each in first["keys"] + rest["keys"]] == list(versions.items())
    assert (first["hasMore"], rest["hasMore"], await asking.call("state.get", key="a*")) == (
        True,
        False,
        {"version": 0},
    )


async def test_a_repeated_write_is_applied_once(asking: RawClient) -> None:
    """A write with the same idempotency key returns the first result, and the value is the one that was sent."""
    data = [2**80, None, "\u00e4\n"]
    for _ in range(2):
        written = await asking.call("state.sync", {"idempotencyKey": "k"}, data=data, expectedVersion=0, **KEY)
        assert written == {"version": 1}

    assert await asking.call("state.get", **KEY) == {"version": 1, "data": data}
    events = (await asking.call("event.list"))["events"]
    assert [each["payload"] for each in events] == [{**KEY, "version": 1, "siblings": 0}]


async def test_a_call_can_wait_for_the_next_version(shared: Server, asking: RawClient) -> None:
    """A call that waits for a change returns the new value."""
    async with shared.client(workspace=asking.path.split("/")[2]) as other:
        waiting = asyncio.create_task(other.call("state.get", afterVersion=0, timeoutMs=60_000, **KEY))
        await asking.call("state.sync", data="new", expectedVersion=0, **KEY)
        assert await waiting == {"version": 1, "data": "new"}


async def test_values_that_sites_write_apart_are_kept_until_they_are_merged(asking: RawClient) -> None:
    """Writes that did not know of each other remain, and a causally later write replaces them."""

    async def write(site: str, data: Any, **clock: int) -> Any:
        return await asking.call("state.sync", data=data, site=site, clock=clock, writtenMs=1, **KEY)

    await write("berlin", ["red"], berlin=1)
    apart = await write("oslo", ["blue"], oslo=1)
    assert [each["data"] for each in apart["siblings"]] == [["red"], ["blue"]]

    merged = await asking.call("state.sync", merge="union", **KEY)
    assert merged == {"version": 3, "data": ["red", "blue"]}
    with pytest.raises(Stale, match="a later write has replaced this value"):
        await write("oslo", ["green"], oslo=1)

    assert await write("oslo", ["black"], oslo=2, berlin=1) == {"version": 4}
    found = await asking.call("state.get", **KEY)
    assert (found["data"], found["clock"]) == (["black"], {"oslo": 2, "berlin": 1})


async def test_no_sibling_is_lost_when_all_sites_write_at_once(shared: Server, asking: RawClient) -> None:
    """Each of 16 concurrent writes remains; one more is refused until the siblings are merged."""

    async def write(number: int) -> None:
        async with shared.client(workspace=asking.path.split("/")[2]) as client:
            site = f"site-{number}"
            await client.call("state.sync", data=number, site=site, clock={site: 1}, **KEY)

    await asyncio.gather(*map(write, range(16)))
    with pytest.raises(LimitReached) as refused:
        await write(16)
    merged = await asking.call("state.sync", merge="largest", **KEY)

    assert refused.value.data["reason"] == "siblings"
    assert merged == {"version": 17, "data": 15}


async def test_a_merged_value_does_not_grow_without_limit(asking: RawClient) -> None:
    """If the merged value would be too large, the siblings remain."""
    for site in ("berlin", "oslo"):
        await asking.call("state.sync", data=[site * 8_000], site=site, clock={site: 1}, **KEY)

    with pytest.raises(LimitReached) as refused:
        await asking.call("state.sync", merge="union", **KEY)
    assert refused.value.data["reason"] == "bytes"
    assert len((await asking.call("state.get", **KEY))["siblings"]) == 2


async def test_a_site_replaces_the_version_that_it_has_read(asking: RawClient) -> None:
    """A write with a version and a site replaces all siblings; the server counts it in the clock."""
    for site in ("berlin", "oslo"):
        await asking.call("state.sync", data=site, site=site, clock={site: 1}, **KEY)

    with pytest.raises(Conflict, match="pass the name of yours as site"):
        await asking.call("state.sync", data="both", expectedVersion=2, **KEY)
    await asking.call("state.sync", data="both", expectedVersion=2, site="oslo", **KEY)

    found = await asking.call("state.get", **KEY)
    assert (found["data"], found["clock"]) == ("both", {"berlin": 1, "oslo": found["writtenMs"]})


async def test_a_value_that_replaces_a_deleted_one_is_later(asking: RawClient) -> None:
    """If another site sends the deleted value again, the new one remains."""
    await asking.call("state.sync", data="old", expectedVersion=0, site="oslo", **KEY)
    old = await asking.call("state.get", **KEY)
    await asking.call("state.delete", expectedVersion=old.pop("version"), **KEY)
    await asking.call("state.sync", data="new", expectedVersion=0, site="oslo", **KEY)

    with pytest.raises(Stale):
        await asking.call("state.sync", **old, **KEY)


@pytest.mark.parametrize(
    ("params", "path"),
    [
        ({}, "data"),
        ({"data": 1}, "expectedVersion"),
        ({"data": 1, "expectedVersion": 0, "site": "oslo", "merge": "union"}, "merge"),
        ({"data": 1, "clock": {"oslo": 1}}, "clock"),
        ({"data": 1, "site": "berlin", "clock": {"oslo": 1}}, "clock"),
        ({"data": "x" * 65_536, "expectedVersion": 0}, "data"),
        ({"data": 1, "site": "oslo", "clock": {"oslo": 0}}, "clock.oslo"),
    ],
)
async def test_fields_that_do_not_fit_together_are_refused(
    asking: RawClient, params: dict[str, Any], path: str
) -> None:
    """The error names the field to change."""
    with pytest.raises(InvalidParams) as refused:
        await asking.call("state.sync", **KEY, **params)
    assert [each["path"] for each in cast("list[Any]", refused.value.data["errors"])] == [path]
