"""The JSON-RPC envelope: valid requests, and JSON that is rejected."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.tables import for_each_row

from claudebench.core.rpc import envelope
from claudebench.errors import InvalidParams, InvalidRequest, NotFound, ParseError, Unavailable

CHECKED_WITHIN_S = 60.0
TEXTS = st.text(st.sampled_from('ab{}[]":,\\ \n\té€😀'), max_size=8)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | TEXTS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
    max_leaves=30,
)
SPACED: list[dict[str, Any]] = [{}, {"separators": (",", ":")}, {"indent": 2}, {"separators": (" , ", " : ")}]


def nested(depth: int, opening: str = "[", closing: str = "]") -> bytes:
    """Return nested brackets."""
    return (opening * depth + closing * depth).encode()


# -- depth


@pytest.mark.parametrize("depth", [1, 2, 63, 64])
def test_depth_up_to_64_is_accepted(depth: int) -> None:
    """Arrays and objects both count."""
    envelope.check_body(nested(depth))
    envelope.check_body(nested(depth // 2, '{"a":[', "]}"))


@pytest.mark.parametrize("depth", [65, 66, 1000, 10_000, 500_000])
def test_depth_above_64_is_rejected(depth: int) -> None:
    """It is a parse error, even at a depth that would exhaust the stack."""
    for body in (nested(depth), nested(depth, '{"a":', "}"), b"[" * depth):
        with pytest.raises(ParseError):
            envelope.check_body(body)


def test_many_brackets_side_by_side_are_not_deep() -> None:
    """Only nesting counts, not the number of brackets."""
    envelope.check_body(b"[" + b",".join([b"[{}]"] * 10_000) + b"]")


@pytest.mark.parametrize("value", ["1", '""', '{"a":1}', '{"a":"b,c"}'])
def test_the_number_of_values_is_limited(value: str) -> None:
    """A body of many small values takes long to decode, so it is refused before. Commas in strings do not count."""
    envelope.check_body(f"[{','.join([value] * envelope.VALUES_MAX)}]".encode())
    envelope.check_body(json.dumps({"a": "," * 100_000}).encode())

    with pytest.raises(ParseError, match="more than 10000 values"):
        envelope.check_body(f"[{','.join([value] * (envelope.VALUES_MAX + 1))}]".encode())


@pytest.mark.parametrize("text", ["[" * 100, '"' + "[" * 100, "\\" + "{" * 100, '\\"[' * 100, "\\\\" * 40 + "[" * 100])
def test_brackets_in_texts_do_not_count(text: str) -> None:
    """Brackets inside strings are ignored, after any escape sequence."""
    envelope.check_body(json.dumps({"a": text, "b": [[text]]}).encode())


@given(value=JSON, layout=st.sampled_from(SPACED))
def test_shallow_json_is_never_rejected(value: Any, layout: dict[str, Any]) -> None:
    """Neither strings nor whitespace cause a false alarm."""
    envelope.check_body(json.dumps([value] * 40, **layout).encode())


@pytest.mark.parametrize(
    "make",
    [
        r"""b'[' * 65 + b'"' + b'\\"' * 500_000""",
        r"""b'[' * 65 + b'"' + b'\\' * 1_000_000""",
        r"""b'[' * 1_000_000""",
        r"""b'[]' * 500_000""",
        r"""b'[' * 65 + b'"' * 1_000_000""",
        r"""b'[' * 65 + b'" ' * 500_000""",
    ],
    ids=["escaped quotes", "backslashes", "open", "closed", "quotes", "spaced quotes"],
)
def test_a_hostile_body_is_checked_in_linear_time(make: str) -> None:
    """No body of 1 MiB blocks the server."""
    program = (
        "from claudebench.core.rpc import envelope\nfrom claudebench.errors import ParseError\n"
        f"try:\n    envelope.check_body({make})\nexcept ParseError:\n    pass\n"
    )

    subprocess.run([sys.executable, "-c", program], check=True, timeout=CHECKED_WITHIN_S)


# -- texts


@given(value=JSON, layout=st.sampled_from(SPACED))
def test_clean_json_is_never_rejected(value: Any, layout: dict[str, Any]) -> None:
    """JSON without NUL, lone surrogates and duplicate keys passes in any formatting."""
    envelope.check_text(json.dumps(value, **layout).encode())
    envelope.check_text(json.dumps(value, ensure_ascii=False, **layout).encode())


PAIRS = st.lists(st.tuples(st.sampled_from(["a", "b", 'q"', "c:", "é"]), st.integers()), max_size=5)


@given(pairs=PAIRS, colon=st.sampled_from([":", " :", "\n:\t", " : "]), deep=st.booleans(), decoy=TEXTS)
def test_only_duplicate_keys_are_rejected(pairs: list[tuple[str, int]], colon: str, decoy: str, *, deep: bool) -> None:
    """An object is rejected exactly if it contains a key twice, at any depth and in any formatting."""
    body = "{" + ",".join(f"{json.dumps(key)}{colon}{value}" for key, value in pairs) + "}"
    body = f'{{"x":[1,{body},{json.dumps(decoy)}]}}' if deep else body
    names = [key for key, _ in pairs]

    if len(set(names)) == len(names):
        envelope.check_text(body.encode())
    else:
        with pytest.raises(InvalidParams, match="twice"):
            envelope.check_text(body.encode())


@pytest.mark.parametrize(
    "body",
    [
        b'{"a":1,"\\u0061":2}',
        b'{"a":{"b":1},"a":{"c":1}}',
        b'[{"a":1,"a":1}]',
        b'{"\\"":1,"\\u0022":2}',
        b'{"a":1,"a":"\\u003a"}',
        b'{"a":1,"a":"\\u0022:"}',
    ],
    ids=["escaped", "objects", "in an array", "quotes", "colon in a value", "quote in a value"],
)
def test_duplicate_keys_are_found_if_escaped(body: bytes) -> None:
    """A key and its escaped form are the same key."""
    with pytest.raises(InvalidParams, match="twice"):
        envelope.check_text(body)


@pytest.mark.parametrize("body", [b'"\\u0000"', b'{"\\u0000":1}', b'["a",{"b":"x\\u0000y"}]', b'"\\\\\\u0000"'])
def test_nul_is_rejected(body: bytes) -> None:
    """The NUL character is rejected in values and keys, also after an escaped backslash."""
    with pytest.raises(InvalidParams, match="NUL"):
        envelope.check_text(body)


@pytest.mark.parametrize("body", [b'"\\\\u0000"', b'{"a":"\\\\u0000"}', b'"u0000"', b'"\\\\\\\\u0000"'])
def test_text_that_only_looks_like_nul_is_accepted(body: bytes) -> None:
    """An escaped backslash followed by `u0000` is not a NUL character."""
    envelope.check_text(body)


@pytest.mark.parametrize("body", [b'"\\ud800"', b'"\\udc00"', b'"\\udc00\\ud800"', b'{"\\ud800":1}', b'"\\ud800x"'])
def test_lone_surrogates_are_rejected(body: bytes) -> None:
    """A lone surrogate is not valid text."""
    with pytest.raises(InvalidParams):
        envelope.check_text(body)


def test_surrogate_pairs_are_accepted() -> None:
    """A surrogate pair is one character."""
    envelope.check_text(b'"\\ud83d\\ude00"')


# -- requests


def test_a_request_is_decoded() -> None:
    """Params stay raw, and absent fields have their defaults."""
    body = b'{"jsonrpc":"2.0","id":7,"method":"task.get","params":{"id": "t-1"},"metadata":{"instanceId":"w","free":1}}'

    request = envelope.read_request(body)
    bare = envelope.read_request(b'{"jsonrpc":"2.0","method":"m"}')

    assert (request.method, bytes(request.params), request.id) == ("task.get", b'{"id": "t-1"}', 7)
    assert request.metadata.instance_id == "w"
    assert (bytes(bare.params), bare.id, bare.metadata) == (b"{}", msgspec.UNSET, envelope.NO_METADATA)


def test_null_id_is_an_id_and_no_id_is_a_notification() -> None:
    """`"id": null` has a reply; only a request without an id has none."""
    assert envelope.read_request(b'{"jsonrpc":"2.0","id":null,"method":"m"}').id is None
    assert envelope.read_request(b'{"jsonrpc":"2.0","method":"m"}').id is msgspec.UNSET


@for_each_row(
    "body",
    [
        b"{}",
        b"[]",
        b"1",
        b"null",
        b'{"jsonrpc":"1.0","method":"m"}',
        b'{"jsonrpc":"2.0"}',
        b'{"jsonrpc":"2.0","method":1}',
        b'{"jsonrpc":"2.0","method":"m","id":true}',
        b'{"jsonrpc":"2.0","method":"m","metadata":1}',
        b'{"jsonrpc":"2.0","method":"m","metadata":{"instanceId":"a b"}}',
        b'{"jsonrpc":"2.0","method":"m","metadata":{"instanceId":"a\\n"}}',
        b'{"jsonrpc":"2.0","method":"m","metadata":{"sessionId":1}}',
    ],
)
def test_other_json_is_an_invalid_request(body: bytes) -> None:
    """Valid JSON that is not a request is InvalidRequest, not a parse error."""
    with pytest.raises(InvalidRequest):
        envelope.read_request(body)


@pytest.mark.parametrize("body", [b"", b"{", b'{"jsonrpc"', b"nope"])
def test_invalid_json_is_a_parse_error(body: bytes) -> None:
    """A body that is not valid JSON is ParseError."""
    with pytest.raises(ParseError):
        envelope.read_request(body)


@pytest.mark.parametrize(
    ("body", "id_"),
    [
        (b'{"id":"a"}', "a"),
        (b'{"id":3,"x":1}', 3),
        (b'{"id":[1]}', None),
        (b"[1]", None),
        (b"{", None),
        (b"\xff", None),
    ],
)
def test_the_id_of_an_invalid_request_is_found(body: bytes, id_: object) -> None:
    """The error reply has the id of the request, or null."""
    assert envelope.read_id(body) == id_


# -- batches


@pytest.mark.parametrize("count", [1, 2, 1000])
def test_a_batch_keeps_its_order(count: int) -> None:
    """The requests of a batch are returned undecoded."""
    assert [bytes(each) for each in envelope.read_batch(json.dumps(list(range(count))).encode())] == [
        str(at).encode() for at in range(count)
    ]


@pytest.mark.parametrize("count", [0, 1001, 5000])
def test_a_batch_has_1_to_1000_requests(count: int) -> None:
    """Other sizes are invalid."""
    with pytest.raises(InvalidRequest):
        envelope.read_batch(json.dumps([0] * count).encode())


@pytest.mark.parametrize("body", [b"[", b"[1,]", b"[1 2]", b"[nope]"])
def test_an_invalid_batch_is_a_parse_error(body: bytes) -> None:
    """A batch with a syntax error is rejected as a whole."""
    with pytest.raises(ParseError):
        envelope.read_batch(body)


# -- errors


def test_an_error_reply_has_code_message_and_data() -> None:
    """`data` contains the outcome and the fields of the error."""
    reply = envelope.make_error_reply(Unavailable("gone", outcome="unknown", retryAfterMs=250, reason="store"), "id")

    assert msgspec.to_builtins(reply) == {
        "jsonrpc": "2.0",
        "id": "id",
        "error": {
            "code": -32001,
            "message": "gone",
            "data": {"outcome": "unknown", "retryAfterMs": 250, "reason": "store"},
        },
    }


def test_the_default_message_is_the_docstring() -> None:
    """The default outcome is `not_done`."""
    reply = envelope.make_error_reply(NotFound(), None)

    assert (reply.error["message"], reply.error["data"]) == (NotFound.__doc__, {"outcome": "not_done"})


def test_callers_cannot_use_the_idempotency_keys_of_batch_items() -> None:
    """Whoever used such a key first would make the item fail, so both the body and the headers refuse it."""
    key = "batch:import-7:1798000000000:0"
    with pytest.raises(InvalidRequest, match="does not start with batch:"):
        envelope.read_request(
            json.dumps({"jsonrpc": "2.0", "method": "m", "metadata": {"idempotencyKey": key}}).encode()
        )
    with pytest.raises(InvalidRequest, match="does not start with batch:"):
        envelope.read_metadata({"idempotencyKey": key})
