"""Reads pages of the dashboard as a browser does."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.testing import RawClient


async def read_page(browser: RawClient, path: str, status: int = 200) -> str:
    """Return the HTML of a page, which must have this status."""
    reply = await browser.get(path, {"Accept": "text/html"})
    assert reply.status == status, reply.body
    return reply.body.decode()
