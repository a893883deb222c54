"""The hook chain: runs hooks in the order of priority and combines their decisions.

Each link receives the parameters as rewritten by the links before it. The first deny ends the chain; an ask is
returned unless a later link denies. A link that raises, times out, has no free thread or returns an invalid decision
decides by its fail mode. Only async links have a timeout: others are called directly.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import TYPE_CHECKING, Any, Literal, TypeVar, get_args

import msgspec

from claudebench.agents.guard.model import ALLOW, Decision, FailMode, SharedEffects, ToolCall
from claudebench.core.telemetry.app_spans import continue_span
from claudebench.core.threads import ThreadedFunction, ThreadsBusy
from claudebench.errors import SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.guard.rules.rule_set import RuleSet  # noqa: TC004 - this state is never decoded

HookKind = Literal[
    "pre_tool",
    "post_tool",
    "user_prompt",
    "todo_write",
    "session_start",
    "session_end",
    "stop",
    "compact",
    "notification",
]
SUPPORTED_KINDS = ("pre_tool",)
LINKS_MAX = 256
WARNINGS_KEPT = 10_000
WARNING_REPEATED_S = 3600  # by then, the context of the model may have lost it
FAILED = "failed"
TIMED_OUT = "took too long"
BUSY = "is busy"
_ATTRIBUTE = "__claudebench_hook__"  # holds the HookDeclaration of a function
_Function = TypeVar("_Function", bound="Callable[..., Any]")


class HookDeclaration(msgspec.Struct, frozen=True, kw_only=True):
    """The arguments of `@hook`."""

    kind: HookKind
    priority: int = 50
    timeout_s: float = 1.0
    fail_mode: FailMode = "deny"


def hook(
    kind: str, *, priority: int = 50, timeout_s: float = 1.0, fail_mode: FailMode = "deny"
) -> Callable[[_Function], _Function]:
    """Declare a function as a hook that decides on tool calls.

    The function takes a `ToolCall` and returns a `Decision`, or None to allow the call. It may be async. Hooks with a
    lower priority run first. `fail_mode` is the decision if the hook raises or runs longer than `timeout_s` seconds.

    Raises:
        ValueError: an argument is invalid.
    """
    if kind not in get_args(HookKind):
        near = nearest(kind, get_args(HookKind))
        raise ValueError(f"unknown hook kind {kind!r}" + (f"; did you mean {near!r}?" if near else ""))
    if fail_mode not in get_args(FailMode) or not timeout_s > 0:
        raise ValueError("fail_mode must be deny, allow or ask, and timeout_s must be greater than 0")
    declaration = HookDeclaration(kind=kind, priority=priority, timeout_s=timeout_s, fail_mode=fail_mode)  # type: ignore[arg-type]

    def declare(function: _Function) -> _Function:
        setattr(function, _ATTRIBUTE, declaration)
        return function

    return declare


def declared_hook(function: object) -> HookDeclaration | None:
    declaration = getattr(function, _ATTRIBUTE, None)
    return declaration if isinstance(declaration, HookDeclaration) else None


class ChainLink(msgspec.Struct, kw_only=True):
    """A hook in the chain. With `rechecks_rewrites` it also checks the rewrites of later links."""

    name: str
    decide: Callable[..., Decision | Awaitable[Decision | None] | None]
    priority: int = 50
    timeout_s: float = 1.0
    fail_mode: FailMode = "deny"
    rechecks_rewrites: bool = False
    needs_rules: bool = False  # `decide` takes the call and the rules in force for it
    is_built_in: bool = False  # its decisions are known to be well-formed
    # How often the link gave no decision, by cause.
    failures: dict[str, int] = msgspec.field(default_factory=lambda: {FAILED: 0, TIMED_OUT: 0, BUSY: 0})

    @classmethod
    def from_function(cls, function: Callable[[ToolCall], Any]) -> ChainLink:
        """Return a link for a function declared with `hook`."""
        declaration = declared_hook(function)
        if declaration is None:
            raise ValueError("the function is not declared with @hook")
        return cls(
            name=f"{function.__module__}.{getattr(function, '__qualname__', 'hook')}",
            decide=function,
            priority=declaration.priority,
            timeout_s=declaration.timeout_s,
            fail_mode=declaration.fail_mode,
        )


def is_hook(value: object) -> bool:
    return declared_hook(value) is not None


def create_links(functions: Iterable[Callable[[ToolCall], Any]]) -> list[ChainLink]:
    """Return links for declared functions. Functions that are not async run in threads, so that they can time out.

    Raises:
        SettingsError: the server does not run hooks of this kind.
    """
    return [_create_link(function) for function in functions]


def _create_link(function: Callable[[ToolCall], Any]) -> ChainLink:
    """Return the link for an app's hook. It runs within the call's trace, and in a thread unless it is async."""
    declaration = declared_hook(function)
    if declaration and declaration.kind not in SUPPORTED_KINDS:
        supported = ", ".join(SUPPORTED_KINDS)
        raise SettingsError(
            f"--app {function.__module__}: hooks of kind {declaration.kind!r} are not supported; use {supported}"
        )
    link = ChainLink.from_function(function)
    run = function if inspect.iscoroutinefunction(function) else ThreadedFunction(function).call

    async def decide(call: ToolCall) -> Decision | None:
        with continue_span():
            return await run(call)  # type: ignore[no-any-return]

    link.decide = decide
    return link


class _ChainState(msgspec.Struct):
    """The parameters and decisions of one call so far. `strictest` is an ask or ALLOW."""

    call: ToolCall
    rules: RuleSet | None = None
    strictest: Decision = ALLOW
    rewrite: Decision | None = None
    warnings: list[str] = msgspec.field(default_factory=list)
    effects: SharedEffects | None = None  # what the call does to files, as the guard found


class HookChain:
    """Runs links by priority, lowest first. Links with equal priority run in the order in which they were added."""

    def __init__(
        self, links: Iterable[ChainLink] = (), *, on_error: Callable[[ChainLink, BaseException], None] | None = None
    ) -> None:
        self.decisions = Counter(allow=0, deny=0, ask=0, rewrite=0)  # counts the decisions sent to agents
        self._on_error = on_error
        self._warned_s: OrderedDict[int, float] = OrderedDict()  # by the hash of agent and warning
        self.links: tuple[ChainLink, ...] = ()
        for link in links:
            self.add(link)

    def add(self, link: ChainLink) -> None:
        """Add a link. Raises ValueError if its name is taken or the chain is full."""
        if any(other.name == link.name for other in self.links):
            raise ValueError(f"a hook named {link.name!r} already exists")
        if len(self.links) >= LINKS_MAX:
            raise ValueError(f"the chain has {LINKS_MAX} hooks, which is the limit")
        self.links = tuple(sorted((*self.links, link), key=lambda other: other.priority))

    async def decide(self, call: ToolCall, rules: RuleSet | None = None) -> Decision:
        """Run all links and return the strictest decision."""
        state = _ChainState(call, rules)
        links = self.links
        if rules is not None and rules.hooks_off:
            links = tuple(link for link in links if link.name not in rules.hooks_off)
        for index, link in enumerate(links):
            decision = await self._run_link(link, state)
            if decision is None or decision is ALLOW:
                continue
            if decision.decision == "deny":
                return _add_warnings(decision, state)
            was_rewritten = _apply_decision(decision, state)
            if was_rewritten:
                # The earlier links saw the call before this rewrite, which must not bypass their checks.
                denial = await self._recheck(links[:index], state)
                if denial:
                    return _add_warnings(denial, state)
        return _result(state)

    def is_new_warning(self, agent: str, warning: str) -> bool:
        """Whether an agent has not received this warning lately. A new warning then counts as received."""
        key = hash((agent, warning))
        now = monotonic()
        if key in self._warned_s and now < self._warned_s[key] + WARNING_REPEATED_S:
            return False
        self._warned_s[key] = now
        if len(self._warned_s) > WARNINGS_KEPT:
            self._warned_s.popitem(last=False)
        return True

    async def _recheck(self, earlier: Iterable[ChainLink], state: _ChainState) -> Decision | None:
        """Run the earlier links that check rewrites on the rewritten call. Return the first denial, if any."""
        for link in earlier:
            if link.rechecks_rewrites:
                decision = await self._run_link(link, state)
                if decision is not None and decision.decision == "deny":
                    return decision
                if decision is not None:
                    _apply_decision(decision, state)
        return None

    async def _run_link(self, link: ChainLink, state: _ChainState) -> Decision | None:
        """Return one link's validated decision, or the decision of its fail mode if it raises or times out."""
        try:
            decision = link.decide(state.call, state.rules) if link.needs_rules else link.decide(state.call)
            if not isinstance(decision, Decision) and inspect.isawaitable(decision):
                async with asyncio.timeout(link.timeout_s):
                    decision = await decision
            if link.is_built_in or decision is None or decision is ALLOW:
                return decision
            return _validate_decision(decision)
        except BaseException as error:
            if _is_call_cancelled(error):
                raise
            return self._handle_failure(link, error)

    def _handle_failure(self, link: ChainLink, error: BaseException) -> Decision:
        """Count and report a link's failure, and return the decision of its fail mode: allow, ask or deny."""
        if isinstance(error, TimeoutError):
            failure = detail = TIMED_OUT
        elif isinstance(error, ThreadsBusy):
            failure = detail = BUSY
        else:
            failure = FAILED
            detail = f"{FAILED} ({type(error).__name__})"
        link.failures[failure] += 1
        if self._on_error is not None:
            self._on_error(link, error)
        message = f"the hook {link.name} {detail}; its fail mode is {link.fail_mode}."
        if link.fail_mode == "allow":
            return Decision("allow", warnings=(message,))
        return Decision(link.fail_mode, message, f"hook:{link.name}", severity="high")


def _is_call_cancelled(error: BaseException) -> bool:
    """Whether the call itself was cancelled, or closed after its event loop ended."""
    if not isinstance(error, asyncio.CancelledError | GeneratorExit):
        return False
    try:
        task = asyncio.current_task()
    except RuntimeError:
        return True
    return task is None or task.cancelling() > 0


def _validate_decision(decision: object) -> Decision:
    """Return a copy of the decision with checked field types, so that it can be sent and recorded.

    Raises:
        TypeError: it is not a Decision.
        ValueError: a field is invalid.
    """
    if not isinstance(decision, Decision):
        raise TypeError(f"a hook must return a Decision or None, not {type(decision).__name__}")
    checked = msgspec.convert(msgspec.structs.asdict(decision), Decision)
    if checked.decision == "rewrite" and checked.modified is None:
        raise ValueError("a rewrite needs `modified`")
    msgspec.json.encode(checked)  # raises if `modified` is not JSON
    return checked


def _apply_decision(decision: Decision, state: _ChainState) -> bool:
    """Merge a decision into the state; return whether it rewrote the parameters."""
    state.warnings += [warning for warning in decision.warnings if warning not in state.warnings]
    state.effects = decision.effects or state.effects
    if decision.decision == "ask":
        if state.strictest is ALLOW:
            state.strictest = decision
        else:
            # The first question stays, but an approved file or a snapshot is no longer enough to answer it.
            state.strictest = msgspec.structs.replace(state.strictest, file_use="", only_discards=False)
    if decision.decision == "rewrite":
        state.call = state.call.with_params(decision.modified)
        state.rewrite = decision
        return True
    return False


def _add_warnings(decision: Decision, state: _ChainState) -> Decision:
    """Return the decision with the earlier links' warnings before its own."""
    warnings = (*state.warnings, *decision.warnings)
    return msgspec.structs.replace(decision, warnings=warnings) if state.warnings else decision


def _result(state: _ChainState) -> Decision:
    """Return the final decision on a call that no link denied: an ask, else the last rewrite, else allow.

    It carries all warnings and the call's effects on files. An ask also carries any rewritten parameters.
    """
    warnings = tuple(state.warnings)
    rewrite = state.rewrite
    if state.strictest.decision == "ask":
        modified = rewrite.modified if rewrite else None
        return msgspec.structs.replace(state.strictest, warnings=warnings, modified=modified, effects=state.effects)
    if rewrite is not None:
        return msgspec.structs.replace(rewrite, warnings=warnings, effects=state.effects)
    return Decision("allow", warnings=warnings, effects=state.effects) if warnings or state.effects else ALLOW
