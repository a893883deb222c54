"""Values that several sites have written, and how they are merged. A site is an installation with its own store.

A vector clock has the number of each site's last write, which only grows. A value replaces those that its site had
seen. Values that were written independently remain as siblings, until a merge strategy combines them. Every site gets
the same result from the same values, in whatever order they arrive.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import Raw

from claudebench.errors import LimitReached, Stale

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

SIBLINGS_MAX = 16
SITES_MAX = 100
DATA_BYTES_MAX = 65_536
SIBLINGS_BYTES_MAX = 4 * DATA_BYTES_MAX  # a merge of 1 MiB would block the server for 90 ms
Clock = dict[str, int]
MergeStrategy = Literal["newest", "union", "largest"]
_encode = msgspec.json.Encoder(order="deterministic").encode
_decode = msgspec.json.decode


class SiteValue(msgspec.Struct, rename="camel"):
    """A value that a site has written. `clock` has the number of the last write of each site that it contains."""

    data: Raw
    site: str
    clock: Clock
    written_ms: int


def is_newer(first: Clock, second: Clock) -> bool:
    """Return whether a clock contains all writes of another one, and more."""
    return first != second and all(first.get(site, 0) >= count for site, count in second.items())


def join_clocks(values: Sequence[SiteValue]) -> Clock:
    """Return a clock with all writes of all values."""
    clock: Clock = {}
    for value in values:
        for site, count in value.clock.items():
            clock[site] = max(count, clock.get(site, 0))
    return clock


def add_value(values: Sequence[SiteValue], new: SiteValue) -> list[SiteValue]:
    """Return the values that remain when a new one arrives. They are `values` if it had arrived before.

    Raises:
        Stale: a value whose site had seen this one has replaced it.
        LimitReached: there would be too many or too large siblings, or too many sites have written them.
    """
    if any(value.clock == new.clock and _same_data(value, new) for value in values):
        return list(values)
    if any(is_newer(value.clock, new.clock) for value in values):
        raise Stale("a later write has replaced this value")
    remaining = [*(value for value in values if not is_newer(new.clock, value.clock)), new]
    if len(remaining) > SIBLINGS_MAX:
        message = f"the key has {SIBLINGS_MAX} siblings; merge them first"
        raise LimitReached(message, reason="siblings", limit=SIBLINGS_MAX)
    if sum(len(bytes(value.data)) for value in remaining) > SIBLINGS_BYTES_MAX:
        message = f"the siblings of the key would have more than {SIBLINGS_BYTES_MAX} bytes; merge them first"
        raise LimitReached(message, reason="bytes", limit=SIBLINGS_BYTES_MAX)
    if len(join_clocks(remaining)) > SITES_MAX:
        raise LimitReached(f"more than {SITES_MAX} sites write this key", reason="sites", limit=SITES_MAX)
    return sorted(remaining, key=_order)


def merge(values: Sequence[SiteValue], strategy: MergeStrategy) -> SiteValue:
    """Make one value of siblings.

    Raises:
        LimitReached: it would have more than 64 KiB.
    """
    ordered = sorted(values, key=_order)
    newest = ordered[-1]
    data = _encode(MERGES[strategy]([_decode(value.data) for value in ordered]))
    if len(data) > DATA_BYTES_MAX:
        message = f"the merged value would have {len(data)} bytes; write a smaller one that replaces the siblings"
        raise LimitReached(message, reason="bytes", limit=DATA_BYTES_MAX)
    return SiteValue(Raw(data), newest.site, join_clocks(values), newest.written_ms)


def _order(value: SiteValue) -> tuple[int, str, bytes]:
    """Return a sort key, oldest first, that gives the same order at every site."""
    return value.written_ms, value.site, _encode(_decode(value.data))


def _same_data(first: SiteValue, second: SiteValue) -> bool:
    """Compare two values as JSON, ignoring white space and the order of keys."""
    return _encode(_decode(first.data)) == _encode(_decode(second.data))


def _unite(values: list[Any]) -> Any:
    """Merge objects by key, and join lists without duplicates. Of other values, return the last one."""
    if all(isinstance(value, dict) for value in values):
        keys = sorted({key for value in values for key in value})
        return {key: _unite([value[key] for value in values if key in value]) for key in keys}
    if all(isinstance(value, list) for value in values):
        elements_by_json = {_encode(element): element for value in values for element in value}
        return list(elements_by_json.values())
    return values[-1]


def _largest(values: list[Any]) -> Any:
    """Return the greatest number; of other values, the last one in the order of their JSON text."""
    if all(isinstance(value, int | float) for value in values):
        return max(values)
    return max(values, key=_encode)


MERGES: dict[MergeStrategy, Callable[[list[Any]], Any]] = {
    "newest": lambda values: values[-1],
    "union": _unite,
    "largest": _largest,
}
