"""Tests the hook chain: order, rewrites, the strictest decision, fail modes, and enabling links."""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.domains.hooks.chain import ChainLink, HookChain, declared_hook, hook
from claudebench.agents.guard.model import ALLOW, Decision, FailMode, ToolCall
from claudebench.core.threads import THREADS_MAX, ThreadedFunction
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

CALL = ToolCall("Bash", {"command": "a"})


def returns(decision: Decision | None) -> Callable[[ToolCall], Decision | None]:
    return lambda _: decision


def link(name: str, decision: Decision | None, priority: int = 50) -> ChainLink:
    return ChainLink(name=name, decide=returns(decision), priority=priority)


async def test_links_run_by_priority() -> None:
    """Links run by priority, and in the order of their addition if it is equal."""
    called: list[str] = []
    chain = HookChain()

    def create(name: str, priority: int) -> ChainLink:
        return ChainLink(name=name, decide=lambda _: called.append(name), priority=priority)

    for name, priority in (("c", 90), ("a", 10), ("b1", 50), ("b2", 50)):
        chain.add(create(name, priority))

    assert await chain.decide(CALL) is ALLOW
    assert called == ["a", "b1", "b2", "c"]


async def test_a_deny_ends_the_chain() -> None:
    """A deny ends the chain and overrides an earlier ask."""
    called: list[str] = []
    last = ChainLink(name="last", decide=lambda _: called.append("last"), priority=99)
    chain = HookChain([link("ask", Decision("ask", "why"), 1), link("deny", Decision("deny", "no"), 2), last])

    assert (await chain.decide(CALL)).reason == "no"
    assert called == []


async def test_an_ask_is_kept() -> None:
    """Without a later deny the first ask is the decision; it includes later rewrites."""
    chain = HookChain(
        [
            link("ask", Decision("ask", "why"), 1),
            link("write", Decision("rewrite", modified={"command": "b"}), 2),
            link("none", None),
        ]
    )
    decision = await chain.decide(CALL)

    assert (decision.decision, decision.reason, decision.modified) == ("ask", "why", {"command": "b"})


async def test_rewrites_accumulate() -> None:
    """Each link receives the parameters of the previous rewrite, and warnings accumulate."""

    def add(letter: str) -> Callable[[ToolCall], Decision]:
        return lambda call: Decision("rewrite", modified=f"{call.params}{letter}", warnings=(letter,))

    chain = HookChain([ChainLink(name="1", decide=add("x")), ChainLink(name="2", decide=add("y"))])
    decision = await chain.decide(ToolCall("Bash", "a"))

    assert (decision.decision, decision.modified, decision.warnings) == ("rewrite", "axy", ("x", "y"))


async def test_earlier_links_recheck_rewrites() -> None:
    """A later hook cannot bypass the guard with a rewrite."""
    guard = ChainLink(
        name="guard",
        decide=lambda call: Decision("deny", "no") if call.params == "bad" else None,
        priority=0,
        rechecks_rewrites=True,
    )
    chain = HookChain([guard, link("hook", Decision("rewrite", modified="bad"))])

    assert (await chain.decide(ToolCall("Bash", "good"))).decision == "deny"


@pytest.mark.parametrize(("mode", "expected"), [("deny", "deny"), ("ask", "ask"), ("allow", "allow")])
async def test_fail_modes(mode: FailMode, expected: str) -> None:
    """A timeout, an exception and an invalid result all apply the fail mode and are reported."""
    errors: list[str] = []

    async def slow(_: ToolCall) -> Decision:
        await asyncio.Event().wait()
        return ALLOW

    def broken(_: ToolCall) -> Decision:
        raise RuntimeError("broken")

    for decide in (slow, broken, lambda _: True):
        one = ChainLink(name="x", decide=decide, timeout_s=0.01, fail_mode=mode)  # type: ignore[arg-type]
        decision = await HookChain(
            [one], on_error=lambda link, error: errors.append(f"{link.name} {type(error).__name__}")
        ).decide(CALL)
        assert decision.decision == expected
        assert "x" in (decision.reason or decision.warnings[0])

    assert errors == ["x TimeoutError", "x RuntimeError", "x TypeError"]


async def test_a_cancelled_call_has_no_decision() -> None:
    """A cancelled call stays cancelled; no fail mode turns it into a decision."""
    started = asyncio.Event()

    async def wait(_: ToolCall) -> Decision:
        started.set()
        await asyncio.Event().wait()
        return ALLOW

    task = asyncio.create_task(HookChain([ChainLink(name="x", decide=wait, fail_mode="allow")]).decide(CALL))
    await started.wait()
    task.cancel()

    with pytest.raises(asyncio.CancelledError):
        await task


def test_a_name_is_used_once() -> None:
    """A second link with the same name is an error."""
    with pytest.raises(ValueError, match="already"):
        HookChain([link("guard", None), link("guard", None)])


async def test_a_declared_function_becomes_a_link() -> None:
    """The decorator returns the function unchanged, and the link has the declared options."""

    @hook("pre_tool", priority=7, timeout_s=0.5, fail_mode="ask")
    async def mine(call: ToolCall) -> Decision | None:
        return Decision("deny", call.tool)

    made = ChainLink.from_function(mine)

    assert (made.priority, made.timeout_s, made.fail_mode) == (7, 0.5, "ask")
    assert (await HookChain([made]).decide(CALL)).reason == "Bash"
    assert declared_hook(returns(None)) is None
    with pytest.raises(ValueError, match="@hook"):
        ChainLink.from_function(returns(None))
    with pytest.raises(ValueError, match="pre_tool"):
        hook("pre_tol")


@for_each_row(
    "invalid",
    [
        Decision("maybe"),  # type: ignore[arg-type]
        Decision("allow", reason=1),  # type: ignore[arg-type]
        Decision("allow", warnings=(1,)),  # type: ignore[arg-type]
        Decision("allow", severity="dire"),  # type: ignore[arg-type]
        Decision("allow", fail_mode="perhaps"),  # type: ignore[arg-type]
        Decision("ask", reason="\ud800"),
        Decision("rewrite"),
        Decision("rewrite", modified=object),
        Decision(None),  # type: ignore[arg-type]
    ],
)
async def test_invalid_decisions_are_failures(invalid: Decision) -> None:
    """A decision with an invalid field applies the fail mode."""
    errors: list[BaseException] = []
    one = ChainLink(name="x", decide=returns(invalid), fail_mode="ask")

    decision = await HookChain([one], on_error=lambda _, error: errors.append(error)).decide(CALL)

    assert (decision.decision, decision.rule_id, len(errors)) == ("ask", "hook:x", 1)
    assert one.failures["failed"] == 1


@for_each_row("error", [SystemExit, KeyboardInterrupt, GeneratorExit, asyncio.CancelledError, StopIteration])
@for_each_row("kind", ["called", "awaited", "threaded"])
async def test_exceptions_are_failures(kind: str, error: type[BaseException]) -> None:
    """Every exception of a hook applies the fail mode, except the cancellation of the call itself."""

    def called(_: ToolCall) -> Decision:
        raise error

    async def awaited(_: ToolCall) -> Decision:
        raise error

    decides: dict[str, Any] = {"called": called, "awaited": awaited, "threaded": ThreadedFunction(called).call}
    one = ChainLink(name="x", decide=decides[kind], fail_mode="ask", timeout_s=30)

    assert (await HookChain([one]).decide(CALL)).decision == "ask"
    assert one.failures == {"failed": 1, "took too long": 0, "is busy": 0}


async def test_a_hanging_hook_does_not_block_others() -> None:
    """When all threads of a hook hang, its fail mode applies at once and other hooks still run."""
    free = threading.Event()

    def hangs(_: ToolCall) -> Decision | None:
        free.wait()
        return Decision("deny", "at last")

    stuck = ChainLink(name="stuck", decide=ThreadedFunction(hangs).call, timeout_s=0.01, fail_mode="allow")
    other = ChainLink(name="other", decide=ThreadedFunction(returns(Decision("ask", "other"))).call, timeout_s=30)
    chain = HookChain([stuck, other])
    for _ in range(THREADS_MAX):
        assert (await chain.decide(CALL)).reason == "other"
    stuck.timeout_s = 3_600
    try:
        for _ in range(3):
            decision = await chain.decide(CALL)
            assert (decision.reason, "is busy" in decision.warnings[0]) == ("other", True)
    finally:
        free.set()

    assert stuck.failures == {"failed": 0, "took too long": THREADS_MAX, "is busy": 3}
    await eventually(lambda: has_recovered(chain))


async def has_recovered(chain: HookChain) -> bool:
    return (await chain.decide(CALL)).reason == "at last"


async def test_concurrent_calls_wait_for_a_thread() -> None:
    """More concurrent calls than threads are queued, not failed."""
    one = ChainLink(name="x", decide=ThreadedFunction(returns(Decision("ask", "seen"))).call, timeout_s=30)
    chain = HookChain([one])

    decisions = await asyncio.gather(*(chain.decide(CALL) for _ in range(100)))

    assert {decision.reason for decision in decisions} == {"seen"}
