"""Command declarations, dependency binding, policies and dispatch."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, get_args

import msgspec
import pytest
from tests.support.tables import for_each_row

from claudebench.base.identity import OPERATOR, Identity, Role
from claudebench.core.log.event import Catalogue
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.resilience.policy import Breaker, Cache, Policy, RateLimit
from claudebench.core.rpc.command import DEFAULT_TRANSPORTS, CommandSpec, handler
from claudebench.core.rpc.context import Caller, Context
from claudebench.core.rpc.dispatcher import Dispatcher, fingerprint
from claudebench.core.rpc.envelope import Metadata
from claudebench.core.rpc.registry import HandlerRegistry
from claudebench.errors import Conflict, Internal, InvalidParams, Unauthorized, UnknownCommand
from claudebench.server.app import COMMANDS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

A = Pattern.CENTRALIZED
LINEARIZABLE = Consistency.LINEARIZABLE


class Request(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A request."""

    word: str = ""
    some_number: int = 0


class Reply(msgspec.Struct):
    """A reply."""

    word: str


class Shelf:
    """A store."""

    def __init__(self, word: str) -> None:
        """Create a store."""
        self.word = word


class Absent:
    """A store that is not registered."""


def declare(name: str = "shelf.ask", **more: Any) -> Callable[[Any], CommandSpec]:
    """Return the decorator with valid labels."""
    return handler(name, pattern=A, consistency=LINEARIZABLE, **more)


@declare()
async def ask(request: Request, context: Context, shelf: Shelf) -> Reply:
    """Return a word.

    This line is not part of the summary.
    """
    return Reply(f"{shelf.word} {request.word} {context.workspace}")


async def plain(request: Request) -> Reply:
    """Return the word of the request."""
    return Reply(request.word)


def dispatcher(*commands: CommandSpec) -> Dispatcher:
    """Return a dispatcher of these commands, without a connection to a store."""
    registry = HandlerRegistry(commands, {Shelf: Shelf("red")})
    return Dispatcher(registry, EventLog(None, Catalogue(())), str)  # type: ignore[arg-type]


# -- declaring


def test_a_declaration_has_all_attributes() -> None:
    """It has the name, types, labels and defaults, and the first line of the docstring."""
    assert (ask.name, ask.input, ask.output, ask.pattern, ask.consistency) == (
        "shelf.ask", Request, Reply, A, LINEARIZABLE,
    )  # fmt: skip
    assert (ask.changes, ask.needs_person, ask.transports, ask.policy) == (
        True,
        False,
        DEFAULT_TRANSPORTS,
        Policy(),
    )
    assert ask.summary == "Return a word."
    assert ask.dependencies == {"context": Context, "shelf": Shelf}


@pytest.mark.parametrize("name", ["task.create", "system.quorum.vote", "hook.pre_tool", "a1.b2"])
def test_names_of_two_or_three_parts_are_valid(name: str) -> None:
    """`domain.action` and `domain.noun.action` are valid."""
    assert declare(name)(plain).name == name


@for_each_row(
    "name", ["", "task", "Task.create", "task.Create", "task..create", ".create", "task.", "a.b.c.d", "task create",
             "1task.create", "task.create\n", "task-x.create", "__proto__.x"],
)  # fmt: skip
def test_other_names_are_rejected(name: str) -> None:
    """A command with another form of name cannot be declared."""
    with pytest.raises(TypeError, match="is not a command name"):
        declare(name)(plain)


def test_unknown_transports_are_rejected() -> None:
    """Only known transports can be declared, alone or together."""
    with pytest.raises(TypeError, match="unknown transports"):
        declare(transports=frozenset({"telepathy"}))(plain)
    assert declare(transports=frozenset({"hooks"}))(plain).transports == {"hooks"}


async def no_request() -> Reply:
    """Have no request."""
    return Reply("")


async def request_of_a_builtin(request: dict[str, Any]) -> Reply:
    """Have a request that is not a Struct."""
    return Reply(str(request))


async def returns_nothing_known(request: Request):  # type: ignore[no-untyped-def] # noqa: ANN201
    """Have no return annotation."""
    return request


async def request_without_type(request) -> Reply:  # type: ignore[no-untyped-def] # noqa: ANN001
    """Have a request without annotation."""
    return Reply(str(request))


async def request_without_type_before_a_struct(request, other: Request) -> Reply:  # type: ignore[no-untyped-def] # noqa: ANN001
    """Have a request without annotation."""
    return Reply(f"{request}{other}")


def not_async(request: Request) -> Reply:
    """Be a plain function."""
    return Reply(request.word)


@pytest.mark.parametrize(
    "function",
    [no_request, request_of_a_builtin, returns_nothing_known, request_without_type,
     request_without_type_before_a_struct, not_async],
)  # fmt: skip
def test_invalid_handlers_are_rejected(function: Any) -> None:
    """A handler must be async, take a Struct first and annotate its return value."""
    with pytest.raises(TypeError, match=r"shelf\.ask"):
        declare()(function)


@pytest.mark.parametrize(
    ("letter", "pattern"),
    [("A", Pattern.CENTRALIZED), ("B", Pattern.DISTRIBUTED), ("C", Pattern.HYBRID), ("b", Pattern.DISTRIBUTED),
     ("centralized", Pattern.CENTRALIZED), ("distributed", Pattern.DISTRIBUTED), ("hybrid", Pattern.HYBRID)],
)  # fmt: skip
def test_patterns_have_a_name_and_a_letter(letter: str, pattern: Pattern) -> None:
    """Both forms give the same pattern."""
    assert Pattern(letter) is pattern


@pytest.mark.parametrize("letter", ["D", "", "central", "AB"])
def test_unknown_patterns_are_rejected(letter: str) -> None:
    """There are three patterns."""
    with pytest.raises(ValueError, match=f"{letter!r} is not a valid Pattern"):
        Pattern(letter)


# -- policy


def test_default_policy() -> None:
    """20,000 calls a second with a burst of 100,000, a breaker, a time-out of 5 s and no cache."""
    policy = Policy()

    assert policy.rate == RateLimit(calls=20_000, per_s=1.0, burst=100_000)
    assert (policy.breaker, policy.timeout_s, policy.cache) == (Breaker(), 5.0, None)


@for_each_row(
    ("kind", "values"),
    [
        (RateLimit, {"calls": 0}),
        (RateLimit, {"per_s": 0}),
        (RateLimit, {"per_s": -1}),
        (RateLimit, {"burst": -1}),
        (Breaker, {"failures": 0}),
        (Breaker, {"open_s": 0}),
        (Breaker, {"probes": 0}),
        (Policy, {"timeout_s": 0}),
        (Policy, {"timeout_s": -1}),
        (Policy, {"timeout_s": 601}),
        (Policy, {"timeout_s": float("nan")}),
        (Cache, {"ttl_s": 0}),
        (Cache, {"ttl_s": 601}),
    ],
)
def test_invalid_policies_are_rejected(kind: Any, values: dict[str, float]) -> None:
    """Values out of bounds fail when the policy is created."""
    with pytest.raises(ValueError, match=next(iter(values))):
        kind(**values)


def test_a_policy_is_frozen() -> None:
    """Limit and breaker can be disabled; a policy cannot be changed afterwards."""
    policy = Policy(rate=None, breaker=None, timeout_s=600)

    assert (policy.rate, policy.breaker) == (None, None)
    with pytest.raises(AttributeError):
        policy.timeout_s = 1.0  # type: ignore[misc]


# -- binding


async def test_stores_are_bound_by_type() -> None:
    """A handler receives the store of the annotated type, and the context of its call."""
    result, position, _ = await dispatcher(ask).dispatch("shelf.ask", b'{"word":"apple"}', Caller("fruit"))

    assert (result, position) == (Reply("red apple fruit"), "")


async def test_a_handler_can_have_no_dependencies() -> None:
    """A handler can take only the request."""
    result, *_ = await dispatcher(declare("a.b")(plain)).dispatch("a.b", b'{"word":"x"}', Caller())

    assert result == Reply("x")


def test_duplicate_names_are_rejected() -> None:
    """Two commands cannot have the same name."""
    with pytest.raises(TypeError, match=r"shelf\.ask is declared twice"):
        HandlerRegistry([ask, ask], {Shelf: Shelf("red")})


def test_a_missing_store_is_rejected() -> None:
    """A handler whose store is missing fails at start, not at its first call."""

    async def lost(request: Request, absent: Absent) -> Reply:
        """Use a missing store."""
        return Reply(f"{request}{absent}")

    lost.__annotations__ = {"request": Request, "absent": Absent, "return": Reply}
    with pytest.raises(TypeError, match=r"shelf\.ask: no service .*Absent"):
        HandlerRegistry([declare()(lost)], {Shelf: Shelf("red")})


def test_an_unknown_command_suggests_a_similar_one() -> None:
    """The error has the most similar name, and repeats only the start of a long name."""
    registry = HandlerRegistry([ask], {Shelf: Shelf("red")})

    with pytest.raises(UnknownCommand) as near:
        registry.find("shelf.aks")
    with pytest.raises(UnknownCommand) as far:
        registry.find("z" * 10_000)
    assert near.value.data == {"nearest": "shelf.ask"}
    assert (far.value.data, len(far.value.message) < 200) == ({}, True)


def test_commands_are_listed_by_name() -> None:
    """The registry sorts commands by name."""
    registry = HandlerRegistry([declare("b.b")(plain), declare("a.a")(plain)], {})

    assert [bound.command.name for bound in registry.all()] == ["a.a", "b.b"]


# -- dispatching


@pytest.mark.parametrize(
    ("params", "path", "near"),
    [(b'{"wrod":"x"}', "wrod", "word"), (b'{"someNumbr":1}', "someNumbr", "someNumber"), (b'{"word":1}', "word", None),
     (b'{"zz":1}', "zz", None), (b"[]", "", None)],
)  # fmt: skip
async def test_invalid_params_have_a_path_and_a_suggestion(params: bytes, path: str, near: str | None) -> None:
    """The path has the name on the wire; an unknown field has a similar known one."""
    with pytest.raises(InvalidParams) as caught:
        await dispatcher(ask).dispatch("shelf.ask", params, Caller())

    errors: Any = caught.value.data["errors"]
    (issue,) = errors
    assert (issue["path"], issue.get("nearest")) == (path, near)


async def test_operator_commands_need_the_operator_role() -> None:
    """An agent is denied before its params are decoded."""
    guarded = dispatcher(declare(right="operator")(plain))

    with pytest.raises(Unauthorized):
        await guarded.dispatch("shelf.ask", b"not even JSON", Caller())
    assert await guarded.dispatch("shelf.ask", b"{}", Caller(identity=OPERATOR))


async def test_every_change_of_a_call_has_an_idempotency_key() -> None:
    """The first change uses the key of the caller, further ones a key derived from it; a query uses none."""
    seen: list[Any] = []

    async def change(request: Request, context: Context) -> Reply:
        seen.extend(context.origin().idempotency for _ in range(2))
        return await plain(request)

    caller = Caller(metadata=Metadata(idempotency_key="k"))
    both = dispatcher(declare("a.change")(change), declare("a.query", changes=False)(change))
    for name in ("a.change", "a.query"):
        await both.dispatch(name, b"{}", caller)

    assert [key and key[0] for key in seen] == ["k", "k#1", None, None]
    assert seen[0][1] == seen[1][1] == fingerprint("a.change", Caller(), b"{ }")


def test_a_fingerprint_identifies_a_call() -> None:
    """It depends on command, caller, role and parameters, but not on the JSON formatting."""

    def by(instance: str, role: Role = "agent") -> Caller:
        return Caller(identity=Identity(role), metadata=Metadata(instance_id=instance))

    same = fingerprint("a.b", by("i"), b'{"x": 1, "y": [2]}')

    assert same == fingerprint("a.b", by("i"), b'{"y":[2],"x":1}')
    assert len({same, fingerprint("a.c", by("i"), b'{"x":1,"y":[2]}'), fingerprint("a.b", by("j"), b'{"x":1,"y":[2]}'),
                fingerprint("a.b", by("i"), b'{"x":1,"y":[3]}'),
                fingerprint("a.b", by("i", "operator"), b'{"x":1,"y":[2]}')}) == 5  # fmt: skip


async def broken(request: Request) -> Reply:
    """Raise an unexpected exception."""
    raise RuntimeError(f"a secret {request.word}")


async def refused(request: Request) -> Reply:
    """Raise an API error."""
    raise Conflict("no", current=request.some_number)


async def test_an_unexpected_exception_becomes_an_internal_error() -> None:
    """The reply has a reference to the log and an unknown outcome, but not the text of the exception."""
    with pytest.raises(Internal) as caught:
        await dispatcher(declare()(broken)).dispatch("shelf.ask", b"{}", Caller())

    assert "secret" not in f"{caught.value.message} {caught.value.data}"
    assert (caught.value.outcome, set(caught.value.data)) == ("unknown", {"reference"})


async def test_every_call_is_counted() -> None:
    """Every call is one latency sample; errors are counted by code."""
    running = dispatcher(declare("a.fine")(plain), declare("a.no")(refused), declare("a.bug")(broken))
    for name in ("a.fine", "a.no", "a.bug"):
        for params in (b"{}", b"[]"):
            try:
                await running.dispatch(name, params, Caller())
            except (Conflict, InvalidParams, Internal):
                continue

    counted = {bound.command.name: bound.instrument for bound in running.registry.all()}
    assert {name: each.latency.count for name, each in counted.items()} == {"a.fine": 2, "a.no": 2, "a.bug": 2}
    assert {name: dict(each.errors) for name, each in counted.items()} == {
        "a.fine": {-32602: 1},
        "a.no": {-32011: 1, -32602: 1},
        "a.bug": {-32603: 1, -32602: 1},
    }


async def test_a_handler_can_call_another_command() -> None:
    """A nested call runs for the same caller and returns the result."""

    async def outer(request: Request, context: Context) -> Reply:
        """Call the other command."""
        reply: Reply = await context.call("shelf.ask", word=request.word)
        return reply

    outer.__annotations__ = {"request": Request, "context": Context, "return": Reply}
    result, *_ = await dispatcher(ask, declare("a.outer")(outer)).dispatch("a.outer", b'{"word":"x"}', Caller("w"))

    assert result == Reply("red x w")


async def test_app_events_start_with_x() -> None:
    """A handler cannot emit a built-in event."""

    async def forge(request: Request, context: Context) -> Reply:
        """Emit a built-in event."""
        await context.emit("task.completed", request.word, {})
        return Reply("")

    forge.__annotations__ = {"request": Request, "context": Context, "return": Reply}
    with pytest.raises(InvalidParams, match=r"x\."):
        await dispatcher(declare()(forge)).dispatch("shelf.ask", b"{}", Caller())


# -- all commands of this server


@for_each_row("command", COMMANDS)
def test_every_command_is_well_declared(command: CommandSpec) -> None:
    """Each has a summary, rejects unknown fields and is available over JSON-RPC."""
    assert command.summary.endswith("."), command.summary
    assert command.input.__struct_config__.forbid_unknown_fields
    assert "jsonrpc" in command.transports


def _structs(type_: Any) -> Iterator[type[msgspec.Struct]]:
    """Yield a struct and all nested ones."""
    if isinstance(type_, type) and issubclass(type_, msgspec.Struct):
        yield type_
        for each in msgspec.structs.fields(type_):
            yield from _structs(each.type)
    for argument in get_args(type_):
        yield from _structs(argument)


@for_each_row("command", COMMANDS)
def test_result_fields_are_required_or_omitted(command: CommandSpec) -> None:
    """A result field without a default is always present; one with a default is omitted when it is empty."""
    loose = [
        f"{struct.__name__}.{each.name}"
        for struct in _structs(command.output)
        for each in msgspec.structs.fields(struct)
        if not each.required and each.default is not msgspec.UNSET and not struct.__struct_config__.omit_defaults
    ]
    assert loose == []
