"""Opens a forge's client for a test."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.work.forge.api.discovery import ForgeLogin, open_login
from claudebench.work.forge.api.http import ForgeToken

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager

    from claudebench.work.forge.api.discovery import ForgeKind
    from claudebench.work.forge.api.model import Forge, ForgeRepository


def connect(repository: ForgeRepository, kind: ForgeKind, token: str) -> AbstractAsyncContextManager[Forge]:
    """Open a repository with a given token, without any discovery."""
    return open_login(ForgeLogin(repository, kind, ForgeToken(token, "the caller")))
