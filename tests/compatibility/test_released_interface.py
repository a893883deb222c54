"""The interface of the last release is kept, and the comparison tells breaks from additions."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import click
import msgspec
from scripts.promised import SNAPSHOT, find_promised
from tests.compatibility.comparison import Interface, find_breaks, format_interface, parse_interface
from tests.compatibility.interface import describe_fields, describe_interface, describe_object, describe_parameter
from tests.support.tables import for_each_row


def test_nothing_of_the_last_release_is_broken() -> None:
    """The promised commands, events, errors, settings, command lines and Python API have at most grown."""
    released = parse_interface(SNAPSHOT.read_text())
    current = describe_interface(find_promised())

    breaks = "\n".join(find_breaks(released, current))

    assert not breaks, f"these changes need a new major version (docs/explanation/versions.md):\n{breaks}"
    assert {title.split()[0] for title in released} == {title.split()[0] for title in current}
    assert parse_interface(format_interface(current)) == current


def _struct(title: str, *fields: Any) -> Interface:
    (reference,), schemas = msgspec.json.schema_components([msgspec.defstruct("A", fields)], ref_template="{name}")
    return {title: dict(describe_fields(schemas[reference["$ref"]], schemas, is_input=title == "request a"))}


def _request(*field: Any) -> Interface:
    return _struct("request a", *([("n", *field)] if field else []))


def _result(*field: Any) -> Interface:
    return _struct("result A", *([("n", *field)] if field else []))


def _option(name: str = "--n", **options: Any) -> Interface:
    return {"cli a": {name: describe_parameter(click.Option([name], **options))}}


def _function(function: Any) -> Interface:
    return {"python a": {"f": describe_object(function)}}


def _text(title: str, member: str) -> Interface:
    return parse_interface(f"{title}\n  {member}")


def _up_to(limit: int) -> Any:
    return Annotated[str, msgspec.Meta(max_length=limit)]


async def _coroutine() -> None: ...


CHANGES = [
    (_request(), {}, "request a was removed"),
    ({}, _request(int), ""),
    (_request(int, 0), _request(), "request a: n was removed"),
    (_request(), _request(int), "request a: n is new and required"),
    (_request(), _request(int, 5), ""),
    (_request(int, 0), _request(int), "request a: n has gained required"),
    (_request(int), _request(int, 5), ""),
    (_request(int, 5), _request(int, 6), "request a: n has lost default 5 and gained default 6"),
    (_request(bool, False), _request(bool, True), "request a: n has gained default true"),
    (_request(float), _request(int), "request a: n has lost number"),
    (_request(int), _request(float | None), ""),
    (_request(list[_up_to(9)]), _request(list[_up_to(8)]), "request a: n has gained []max 8"),  # type: ignore[misc]
    (_request(str), _request(_up_to(8)), "request a: n has gained max 8"),
    (_request(_up_to(9)), _request(_up_to(10)), ""),
    (_request(Literal["a", "b"]), _request(Literal["a", "c"]), 'request a: n has lost "b"'),
    (_request(Literal["a"]), _request(str), ""),
    (_request(str), _request(Literal["a"]), "request a: n has lost string"),
    (_result(), _result(int), ""),
    (_result(int), _result(), "result A: n was removed"),
    (_result(int), _result(int | None), "result A: n has gained null"),
    (_result(int), _result(int, 0), "result A: n has gained optional"),
    (_result(int | None, None), _result(int), ""),
    (_result(list[int]), _result(list[str]), "result A: n has lost []integer and gained []string"),
    (_result(Literal["a"]), _result(Literal["a", "b"]), ""),
    (_result(Literal["a"]), _result(Literal["b"]), 'result A: n has lost "a"'),
    (_text("event a", "n: string"), _text("event a", "n: string, optional"), "event a: n has gained optional"),
    (_text("command a", "callers: agent"), _text("command a", "callers: member"), "command a: callers has lost agent"),
    (_text("command a", "callers: agent"), _text("command a", "callers: agent, viewer"), ""),
    (_text("errors", "Stale: code -1"), _text("errors", "Stale: code -2"), "errors: Stale has lost code -1"),
    (_text("settings", "port: min 0"), _text("settings", "port: min 1"), "settings: port has gained min 1"),
    (_option(), _option("--m"), "cli a: --n was removed"),
    (_option(is_flag=True), _option(), "cli a: --n has lost flag"),
    (_option(multiple=True), _option(required=True), "cli a: --n has lost repeated and gained required"),
    (_option(type=click.Choice("a")), _option(type=click.Choice("ab"), envvar="N"), ""),
    (_function(lambda _a: 0), _function(lambda _b: 0), "python a: f has lost 1:_a and gained required _b"),
    (_function(lambda _a=0: 0), _function(lambda *, _a=0: 0), "python a: f has lost 1:_a"),
    (_function(lambda *, _a: 0), _function(lambda _a=1, _b=2: 0), ""),
    (_function(lambda _a=1: 0), _function(lambda _a=0: 0), "python a: f has lost default 1 of _a"),
    (_function(lambda: 0), _function(_coroutine), "python a: f has gained async"),
]  # fmt: skip


@for_each_row(("before", "after", "message"), CHANGES)
def test_a_break_is_named_and_an_addition_passes(before: Interface, after: Interface, message: str) -> None:
    """Each incompatible change has one sentence, and a compatible one has none."""
    assert "\n".join(find_breaks(before, after)) == message
