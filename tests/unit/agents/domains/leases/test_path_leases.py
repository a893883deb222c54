"""Path leases while the store does not reply."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from claudebench.agents.domains.leases.leases import PathLeases, RepositoryWorkspaces
from claudebench.agents.domains.leases.model import NOT_CHECKED, TakeLeases
from claudebench.agents.domains.leases.store import TakenLeases
from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.base.identity import OWN_AGENT
from claudebench.core.rpc.context import Change
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    import pytest


class Store:
    """A store that replies once."""

    def __init__(self) -> None:
        self.connection = Connection(StoreAddress(socket="unused"))
        self.replies = [Change("", TakenLeases(0, ["claude-2"], [], []))]

    async def take(self, *_: object, **__: object) -> Change[TakenLeases]:
        """Return the reply, or fail."""
        if not self.replies:
            raise Unavailable("the store does not reply")
        return self.replies.pop()


class SharedValues:
    """A `Lookup` without other servers."""

    async def set_default(self, _: str, value: bytes, __: int) -> bytes:
        """Return the default."""
        return value


async def test_the_last_answer_counts_for_ten_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the store, an agent is denied because of others only if they were active in the last ten minutes."""
    now_s = 1000.0
    monkeypatch.setattr("claudebench.agents.domains.leases.leases.monotonic", lambda: now_s)
    repositories = RepositoryWorkspaces(SharedValues())  # type: ignore[arg-type]
    leases = PathLeases(Store(), CheckoutFinder("host"), repositories, None)  # type: ignore[arg-type]
    context: Any = SimpleNamespace(
        workspace="shop",
        metadata=SimpleNamespace(instance_id="claude-1"),
        caller=SimpleNamespace(host="203.0.113.5"),
        identity=OWN_AGENT,
        origin=lambda: None,
    )
    request = TakeLeases(files=["/shop/a.py"], cwd="/shop")

    assert not (await leases.take(request, context)).result.denial
    now_s += 599
    assert "claude-2 was working" in (await leases.take(request, context)).result.denial
    now_s += 1
    answer = (await leases.take(request, context)).result
    assert (answer.denial, answer.warnings) == ("", [NOT_CHECKED])
