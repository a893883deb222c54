"""Values of the shared state that several sites have written apart."""

from __future__ import annotations

import pytest
from msgspec import Raw

from claudebench.core.domains.coordination.siblings import DATA_BYTES_MAX, SiteValue, add_value
from claudebench.errors import LimitReached


def test_the_size_of_all_siblings_is_limited() -> None:
    """Four of the largest values fit. More would keep the server busy for too long whenever they are merged."""
    data = Raw(b'"%s"' % (b"a" * (DATA_BYTES_MAX - 2)))
    values: list[SiteValue] = []
    for site in "abcd":
        values = add_value(values, SiteValue(data, site, {site: 1}, 1))
    with pytest.raises(LimitReached, match="merge them first"):
        add_value(values, SiteValue(Raw(b"1"), "e", {"e": 1}, 1))
    assert len(add_value(values, SiteValue(data, "a", {"a": 2}, 1))) == 4
