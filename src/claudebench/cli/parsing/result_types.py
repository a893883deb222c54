"""The generated result types as `results`, which imports them on first use. A group's help then starts faster."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.client.generated import types as results
else:

    class _LazyResultTypes:
        def __getattr__(self, name: str) -> type:
            return getattr(import_module("claudebench.client.generated.types"), name)

    results = _LazyResultTypes()

__all__ = ["results"]
