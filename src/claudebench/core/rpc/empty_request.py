"""The base of requests that accept the common fields of the 2025 API."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
from msgspec import Meta

IGNORED = Meta(description="Ignored; accepted for clients of the 2025 API")


class EmptyRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """Fields that clients of the 2025 API send with every request."""

    session_id: Annotated[str | None, IGNORED] = None
    instance_id: Annotated[str | None, IGNORED] = None
    timestamp: Annotated[int | float | str | None, IGNORED] = None
    metadata: Annotated[dict[str, Any], IGNORED] = {}
