"""How a policy is applied to calls."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest

from claudebench.core.domains.apps.runner import AppHandlerError
from claudebench.core.resilience.centralized import QuotaRequest, decode, encode
from claudebench.core.resilience.enforcement import KEY_MAX, PolicyEnforcer
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import Breaker, Policy, PolicyCall, RateLimit, Retry
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.errors import Conflict, RateLimited, TimedOut, Unavailable


class Calls:
    """Calls of one command under a policy. Each raises the next of `errors`, then the calls succeed."""

    def __init__(self, **policy: Any) -> None:
        self.errors: list[Exception] = []
        self.count = 0
        self.delays: list[float] = []
        self.now_s = 0.0
        self.was_store_silent = False
        self.strategy = LocalStrategy(lambda: self.now_s)
        self.enforcer = PolicyEnforcer(
            "a.b",
            Policy(**{"rate": None, "breaker": None, **policy}),
            lambda _: self.strategy,
            changes=False,
            was_store_silent=lambda _: self.was_store_silent,
            sleep=self._sleep,
        )

    async def _sleep(self, delay_s: float) -> None:
        self.delays.append(delay_s)

    async def run(self, caller: str = "c", workspace: str = "w", *, is_limited: bool = True) -> int:
        """Make one call and return how often the function has run."""
        return await self.enforcer.run(
            PolicyCall(workspace, caller, "agent", (caller,), is_limited=is_limited), self._function
        )

    async def _function(self) -> int:
        self.count += 1
        if self.errors:
            raise self.errors.pop(0)
        return self.count


@pytest.mark.parametrize("error", [OSError("broken"), Unavailable("down", reason="store")])
async def test_a_temporary_error_is_retried_after_a_random_delay(error: Exception) -> None:
    """The caller receives the result of the first attempt that succeeds."""
    calls = Calls(retry=Retry(attempts=3, first_s=0.05))
    calls.errors = [error, error]
    assert await calls.run() == 3
    assert [0 <= delay_s <= limit_s for delay_s, limit_s in zip(calls.delays, [0.05, 0.1], strict=True)] == [True, True]


@pytest.mark.parametrize("error", [Conflict("no"), ValueError("bad"), Unavailable("open", reason="circuit")])
async def test_an_error_that_a_repetition_cannot_mend_is_not_retried(error: Exception) -> None:
    """Regular errors, errors of the caller and the refusal of an open circuit are final."""
    calls = Calls(retry=Retry())
    calls.errors = [error]
    with pytest.raises(type(error)):
        await calls.run()
    assert calls.count == 1


async def test_a_later_attempt_does_not_hide_that_an_earlier_one_may_have_been_applied() -> None:
    """If the reply of the store was lost and the store then stays away, the outcome is `unknown`."""
    calls = Calls(retry=Retry(attempts=2))
    calls.errors = [Unavailable("lost", outcome="unknown", reason="store"), Unavailable("down", reason="store")]
    with pytest.raises(Unavailable, match="down") as caught:
        await calls.run()
    assert caught.value.outcome == "unknown"


async def test_the_last_attempt_reports_its_error() -> None:
    """No more than `attempts` calls are made, and they count as one failure."""
    calls = Calls(retry=Retry(attempts=2), breaker=Breaker(failures=2))
    calls.errors = [OSError()] * 2
    with pytest.raises(OSError):  # noqa: PT011 - it has no message
        await calls.run()
    assert await calls.run() == 3


@pytest.mark.parametrize(
    "error",
    [KeyError("id"), RecursionError(), re.error("bad pattern"), FileNotFoundError(), AppHandlerError("too long")],
)
async def test_an_error_that_depends_on_the_arguments_opens_no_circuit(error: Exception) -> None:
    """One caller with invalid arguments cannot stop a command for all others."""
    calls = Calls(breaker=Breaker(failures=1))
    calls.errors = [error]
    with pytest.raises(type(error)):
        await calls.run()
    assert await calls.run() == 2


async def test_a_caller_cannot_open_the_circuit_of_another_command() -> None:
    """A command whose circuits are named by callers does not share one with a command of that name."""
    service = ResilienceService()
    named = service.make_enforcer("a.b", Policy(breaker=Breaker(failures=1, key=lambda host: host)), changes=False)
    create = service.make_enforcer("task.create", Policy(), changes=True)

    async def fail() -> None:
        raise OSError

    async def succeed() -> str:
        return "t-1"

    call = PolicyCall("w", "c", "agent", ("task.create",))
    with pytest.raises(OSError):  # noqa: PT011 - it has no message
        await named.run(call, fail)
    with pytest.raises(Unavailable, match=r"a\.b task\.create is not available, because its circuit is open"):
        await named.run(call, succeed)
    assert await create.run(call, succeed) == "t-1"


async def test_a_probe_of_a_dead_server_is_replaced_after_the_timeout_of_the_command() -> None:
    """So the command works again a few seconds later."""
    now_s = 0.0
    service = ResilienceService()
    policy = Policy(timeout_s=5, breaker=Breaker(open_s=1, probes=1))
    enforcer = service.make_enforcer("a.b", policy, changes=False)
    strategy = LocalStrategy(lambda: now_s)
    demand = enforcer.demands.find(PolicyCall("w", "c", "agent", ()))
    strategy.circuits.open("a.b", 1, now_s)
    now_s = 2.0
    assert (await strategy.admit(demand)).probe == 1
    now_s = 7.0
    with pytest.raises(Unavailable):
        await strategy.admit(demand)
    now_s = 8.0
    assert (await strategy.admit(demand)).probe == 2


async def test_a_timeout_during_a_silence_of_the_store_opens_no_circuit() -> None:
    """The store has a circuit of its own."""
    calls = Calls(breaker=Breaker(failures=1), timeout_s=0.001)

    async def hang() -> None:
        await asyncio.Event().wait()

    for calls.was_store_silent, reason in ((True, "store"), (False, "timeout")):
        with pytest.raises(TimedOut) as refused:
            await calls.enforcer.run(PolicyCall("w", "c", "agent", ()), hang)
        assert refused.value.data["reason"] == reason
    with pytest.raises(Unavailable):
        await calls.run()


async def test_a_command_can_depend_on_the_store() -> None:
    """It is refused at once while the store does not reply, instead of waiting for it."""
    calls = Calls(breaker=Breaker(depends_on=("store",)))
    assert await calls.run() == 1
    calls.was_store_silent = True
    with pytest.raises(Unavailable) as refused:
        await calls.run()
    assert refused.value.data["circuit"] == "store"
    calls.was_store_silent = False
    assert await calls.run() == 2


def by_first_letter(caller: str) -> str:
    """Return a key that some callers share."""
    return caller[0]


@pytest.mark.parametrize(
    ("key", "is_shared"), [("caller", False), ("command", True), ("server", True), (by_first_letter, True)]
)
async def test_the_key_decides_who_shares_a_rate_limit(*, key: Any, is_shared: bool) -> None:
    """Two callers of one command, whose names begin with the same letter."""
    calls = Calls(rate=RateLimit(1, per_s=10, key=key))
    await calls.run("bob")
    if is_shared:
        with pytest.raises(RateLimited):
            await calls.run("bea")
    else:
        await calls.run("bea")


async def test_each_of_two_limits_with_the_same_key_counts_by_itself() -> None:
    """A caller can have a limit for a second and another one for a minute."""
    calls = Calls(rate=(RateLimit(2, per_s=1), RateLimit(3, per_s=60)))
    assert [await calls.run(), await calls.run()] == [1, 2]
    calls.now_s = 1.0
    assert await calls.run() == 3
    with pytest.raises(RateLimited):
        await calls.run()


async def test_no_rate_limit_counts_calls_inside_the_server() -> None:
    """They belong to a call that was counted already."""
    calls = Calls(rate=RateLimit(1, per_s=60))
    assert [await calls.run(), await calls.run(is_limited=False)] == [1, 2]
    with pytest.raises(RateLimited):
        await calls.run()


async def test_other_limits_can_apply_in_a_workspace() -> None:
    """They replace those of the policy there, at once, and nowhere else."""
    calls = Calls(rate=RateLimit(1, per_s=60))
    await calls.run()
    calls.enforcer.demands.overrides["w"] = ()
    assert await calls.run() == 2
    with pytest.raises(RateLimited):
        await calls.run(workspace="x")


async def test_different_limits_with_the_same_key_are_counted_separately() -> None:
    """A command with a strict limit for the workspace does not use up the generous limit of another one."""
    strict = Calls(rate=RateLimit(1, 3600, key="workspace"))
    generous = Calls(rate=RateLimit(100, key="workspace"))
    generous.strategy = strict.strategy
    await strict.run()
    await generous.run()
    with pytest.raises(RateLimited):
        await strict.run()


async def test_long_keys_of_a_limit_stay_different() -> None:
    """Two callers have limits of their own even if their long keys differ only at the end."""
    calls = Calls(rate=(RateLimit(1, 3600, key=lambda caller: caller), RateLimit(2, 7200, key=lambda caller: caller)))
    for caller in ("x" * 300 + "1", "x" * 300 + "2"):
        await calls.run(caller)
        demand = calls.enforcer.demands.find(PolicyCall("w", caller, "agent", (caller,)))
        assert all(len(quota.name) <= KEY_MAX for quota in demand.quotas)


async def test_a_refusal_names_the_command_the_caller_and_the_limit() -> None:
    """So that a user who reads it for the first time knows who called what too often."""
    calls = Calls(rate=RateLimit(2, per_s=60))
    await calls.run("w-1")
    await calls.run("w-1")
    with pytest.raises(RateLimited, match=r"too many calls of a\.b by w-1 \(2/m\); retry after 30 s"):
        await calls.run("w-1")


def test_the_longest_key_fits_into_a_message_to_the_owner() -> None:
    """The process that decides for others ignores a message with a longer name, and with it all calls in it."""
    calls = Calls(rate=RateLimit(9_999_999, per_s=9_999 * 3600, key=lambda _: 1_000 * "k"))
    demand = calls.enforcer.demands.find(PolicyCall("w", "c", "agent", ("c",)))
    assert decode(encode(QuotaRequest("one", number=1, calls=(demand.quotas,))))
