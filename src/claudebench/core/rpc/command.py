"""Declare a command with one decorator on an async function."""

from __future__ import annotations

import inspect
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Concatenate, Generic, TypeVar, get_type_hints

import msgspec

from claudebench.base.identity import ROLES, Right
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.resilience.policy import Policy

HandlerFunction = Callable[..., Awaitable[Any]]
RequestT = TypeVar("RequestT")
ResultT = TypeVar("ResultT")
ResultT_co = TypeVar("ResultT_co", covariant=True)
DEFAULT_TRANSPORTS = frozenset({"jsonrpc", "http"})
BATCH_MAX = 1_000  # requests in a JSON-RPC batch
HOOK_TRANSPORTS = DEFAULT_TRANSPORTS | {"hooks"}
TRANSPORTS = HOOK_TRANSPORTS | {"mcp"}
_NAME = re.compile(r"[a-z][a-z0-9_]*(\.[a-z][a-z0-9_]*){1,2}\Z")


@dataclass(frozen=True, slots=True)
class CommandSpec:
    """A declared command.

    `dependencies` has the types of the handler's parameters after the request, by name. `default_pattern` is the
    pattern of the domain, used unless the command declares another one.
    """

    name: str
    function: HandlerFunction
    input: type[msgspec.Struct]
    output: Any
    dependencies: dict[str, Any]
    consistency: Consistency
    policy: Policy
    changes: bool  # whether the command changes state; False for a query
    right: Right
    transports: frozenset[str]
    batch_max: int = BATCH_MAX
    title: str = ""
    idempotent: bool = False
    declared_pattern: Pattern | None = None
    pattern_reason: str = ""
    default_pattern: Pattern = Pattern.CENTRALIZED

    @property
    def pattern(self) -> Pattern:
        return self.declared_pattern or self.default_pattern

    @property
    def needs_person(self) -> bool:
        """Whether agents are refused."""
        return "agent" not in ROLES[self.right]

    @property
    def summary(self) -> str:
        """The first sentence of the handler's docstring."""
        return (inspect.getdoc(self.function) or "").partition("\n")[0]

    @property
    def tool_name(self) -> str:
        """The name of the command as an MCP tool: `next_task` for `session.next_task`."""
        return self.name.rpartition(".")[2]

    @property
    def path(self) -> str:
        return http_path(self.name)


class TypedCommand(CommandSpec, Generic[RequestT, ResultT_co]):
    """A command whose request and result mypy knows, for code that calls it inside the server."""

    __slots__ = ()


def http_path(name: str) -> str:
    """Return the path of a command over plain HTTP: `/task/create` for `task.create`."""
    return "/" + name.replace(".", "/")


def handler(
    name: str,
    *,
    consistency: Consistency = Consistency.LINEARIZABLE,
    pattern: Pattern | None = None,
    pattern_reason: str = "",
    policy: Policy | None = None,
    changes: bool = True,
    right: Right = "work",
    transports: frozenset[str] = DEFAULT_TRANSPORTS,
    batch_max: int = BATCH_MAX,
    title: str = "",
    idempotent: bool = False,
) -> Callable[[Callable[Concatenate[RequestT, ...], Awaitable[ResultT]]], TypedCommand[RequestT, ResultT]]:
    """Declare an async function as the command `name`.

    The first parameter of the function is the request. Each further parameter receives the service of its type: a
    `Context`, or a store. The first line of the docstring is the summary in the command reference. Of an MCP tool, a
    model reads the whole docstring, the descriptions that `msgspec.Meta` gives the fields of the request, and
    `str(result)` if the type of the result defines `__str__`, else its JSON.

    Args:
        name: `domain.action` or `domain.noun.action`, in lower case.
        consistency: the consistency that a caller can rely on.
        pattern: where the decision is made, a label in metrics and documentation. Default: the pattern of the domain;
            `CENTRALIZED` for an app.
        pattern_reason: why the pattern differs from the domain's; required in that case, unused by apps.
        policy: rate limit, circuit breaker, timeout and cache. Default: `Policy()`.
        changes: False for a query, which needs no idempotency key.
        right: who may call it. `read`: everybody with access. `work`: everybody except viewers. `person`: members and
            operators, but not their agents. `answer`: the same, also on a phone. `operator`: operators only.
        transports: any of `jsonrpc`, `http`, `hooks` and `mcp`; the CLI uses `jsonrpc`. With `mcp`, the command is a
            tool for agents, named by the last part of its name.
        batch_max: how many calls of this command one JSON-RPC batch can contain.
        title: the name of the tool for people. Default: made from the name.
        idempotent: True if a repeated call does no harm. Clients may then repeat a call without an idempotency key.

    Raises:
        TypeError: the name, a transport or an annotation is invalid.
    """

    def declare(function: HandlerFunction) -> TypedCommand[RequestT, ResultT]:
        request, output, dependencies = _read_types(name, function)
        command: TypedCommand[RequestT, ResultT] = TypedCommand(
            name=name,
            function=function,
            input=request,
            output=output,
            dependencies=dependencies,
            consistency=consistency,
            policy=policy or Policy(),
            changes=changes,
            right=right,
            transports=transports,
            batch_max=batch_max,
            title=title,
            idempotent=idempotent,
            declared_pattern=pattern,
            pattern_reason=pattern_reason,
        )
        _check_declaration(command)
        return command

    return declare


def _read_types(name: str, function: HandlerFunction) -> tuple[type[msgspec.Struct], Any, dict[str, Any]]:
    """Return the types of the request, of the result, and of the further parameters by name."""
    try:
        hints = get_type_hints(function)
    except NameError as error:
        raise TypeError(f"{name}: {error}; import the type outside `if TYPE_CHECKING`") from None
    output = hints.pop("return", None)
    parameters = inspect.signature(function).parameters
    request = hints.get(next(iter(parameters), ""))
    if not (isinstance(request, type) and issubclass(request, msgspec.Struct)) or output is None:
        raise TypeError(f"{name}: annotate the request with a msgspec.Struct, and the return value")
    if not inspect.iscoroutinefunction(function):
        raise TypeError(f"{name}: a handler must be an async function")
    has_keyword_only = any(parameter.kind is parameter.KEYWORD_ONLY for parameter in parameters.values())
    if list(hints) != list(parameters) or has_keyword_only:
        raise TypeError(f"{name}: annotate each parameter of the handler, and declare none of them after `*`")
    return request, output, {parameter: hints[parameter] for parameter in list(parameters)[1:]}


def _check_declaration(command: CommandSpec) -> None:
    name = command.name
    policy = command.policy
    if not _NAME.match(name):
        raise TypeError(f"{name!r} is not a command name; use domain.action or domain.noun.action in lower case")
    if command.right not in ROLES:
        raise TypeError(f"{name}: unknown right {command.right!r}; use one of {list(ROLES)}")
    if unknown := command.transports - TRANSPORTS:
        raise TypeError(f"{name}: unknown transports {sorted(unknown)}; use any of {sorted(TRANSPORTS)}")
    if policy.cache and command.changes:
        raise TypeError(f"{name}: only a query (changes=False) can have a cache")
    if policy.retry and command.changes and not command.idempotent:
        raise TypeError(f"{name}: only a query or an idempotent command can have retries")
