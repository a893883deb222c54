"""Frequent scripts as functions of the store: loading, versions, state between calls, and the way back to EVALSHA."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace
from tests.scripts.script_ledger import Ledger

from claudebench.core.domains.tasks.model import TaskCreateRequest
from claudebench.core.domains.tasks.store import CREATE
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection, parse_info
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.resp import FUNCTION_VERSIONS_KEPT
from claudebench.core.store.script import LuaChunk, ScriptError, StoreFunction
from claudebench.errors import Internal, LimitReached
from claudebench.server.app import SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from claudebench.core.store.script import LuaScript

SPARE_LOCALS = 20  # of the 200 that Lua allows


def function_of(script: LuaScript) -> StoreFunction:
    assert script.plain.function
    return script.plain.function


async def count_calls(connection: Connection, command: str) -> int:
    """Return how often the store has run a command."""
    line = parse_info(await connection.command("INFO", "commandstats")).get(f"cmdstat_{command}", "calls=0,")
    return int(line.partition(",")[0].removeprefix("calls="))


async def create_until_fcall(ledger: Ledger) -> None:
    """Create tasks until that takes neither EVAL nor EVALSHA."""

    async def count_scripts() -> int:
        return await count_calls(ledger.connection, "eval") + await count_calls(ledger.connection, "evalsha")

    async def is_function() -> bool:
        before = await count_scripts()
        await ledger.create()
        return await count_scripts() == before

    await eventually(is_function)


async def test_the_store_accepts_every_function(connection: Connection) -> None:
    """Each text of a frequent script is a valid library, and has a family of its own."""
    functions = [text.function for script in SCRIPTS for text in script.texts if text.function]
    for function in functions:
        await connection.command(*function.load_command())
        assert await connection.command("FCALL", function.name, 0) == 1
        assert [each for each in functions if each.name.startswith(function.family)] == [function]


async def test_every_script_has_room_for_more_variables(connection: Connection) -> None:
    """Each text compiles with spare local variables, so a small change to a shared part cannot break it.

    If this fails, move constants and helpers into the one function that uses them.
    """
    spare = "local _ " * SPARE_LOCALS
    for text in (text for script in SCRIPTS for text in script.texts):
        await connection.command("SCRIPT", "LOAD", text.text.replace("local K =", f"{spare}local K =", 1))


async def test_a_call_sees_nothing_of_the_one_before(connection: Connection) -> None:
    """Each kind of variable has its first value again, also after a call that changed it and then failed."""
    lines = ["local LIMIT, NAME = 1, 'a' -- constants", "local unset, too", "local seen = {}", "local late\ndo\nend"]
    chunks = [
        LuaChunk(names, line)
        for names, line in zip((["LIMIT", "NAME"], ["unset", "too"], ["seen"], ["late"]), lines, strict=True)
    ]
    change = "local function change() LIMIT, NAME, unset, too, late, seen[1] = 2, 'b', 2, 2, 2, 2 end"
    body = "local reply = {LIMIT, NAME, unset or 0, too or 0, late or 0, #seen} change() assert(ARGV[1]) return reply"
    function = StoreFunction("test.state", [*chunks, LuaChunk(["change"], change), LuaChunk([], body)], [])
    await connection.command(*function.load_command())

    calls = [connection.command("FCALL", function.name, 1, "k", *each) for each in (["ok"], ["ok"], [], ["ok"])]
    first, second, failed, last = await asyncio.gather(*calls, return_exceptions=True)

    assert first == second == last == [1, b"a", 0, 0, 0, 0]
    assert isinstance(failed, Exception)
    with pytest.raises(ScriptError, match="define late twice"):
        StoreFunction("test.state", [*chunks, chunks[-1]], [])


async def test_a_deleted_function_is_loaded_again(ledger: Ledger) -> None:
    """After FUNCTION FLUSH, each call on its way runs once, and later calls use the function again."""
    await create_until_fcall(ledger)
    last = await ledger.create()

    await ledger.connection.command("FUNCTION", "FLUSH")

    assert await asyncio.gather(*(ledger.create() for _ in range(20))) == list(range(last + 1, last + 21))
    await create_until_fcall(ledger)


async def test_only_the_latest_versions_are_kept(ledger: Ledger) -> None:
    """A load deletes the versions of its script that were loaded longest ago, and no other library."""
    connection = ledger.connection
    own = function_of(CREATE)
    await connection.command("FUNCTION", "FLUSH")
    foreign = StoreFunction("tasks.create.keyed", [LuaChunk([], "return 0")], [])
    former = [StoreFunction("tasks.create", [LuaChunk([], f"return {n}")], []) for n in range(8)]
    for each in (foreign, *former):
        await connection.command(*each.load_command())
    kept = {each.name.encode() for each in (foreign, own, *former[1 - FUNCTION_VERSIONS_KEPT :])}

    async def is_cleaned() -> bool:
        return {each[1] for each in await connection.command("FUNCTION", "LIST")} == kept

    await ledger.create()
    await eventually(is_cleaned)


@pytest.mark.parametrize("rule", ["-function", "-fcall"])
async def test_a_user_without_functions_sends_scripts(ledger: Ledger, store_socket: str, rule: str) -> None:
    """Calls succeed in their order if a permission is withdrawn, or is missing from the start."""
    admin = ledger.connection
    await admin.command("ACL", "SETUSER", "app", "reset", "on", ">secret", "~*", "&*", "+@all")
    connection = Connection(StoreAddress(socket=store_socket, username="app", password="secret"))
    limited = Ledger(connection, ledger.workspace)
    for is_withdrawn in (True, False):
        await connection.open()
        if is_withdrawn:
            await create_until_fcall(limited)
            await admin.command("ACL", "SETUSER", "app", rule)
        numbers = [n for _ in range(6) for n in await asyncio.gather(limited.create(), limited.create())]
        await connection.close()
        assert numbers == list(range(numbers[0], numbers[0] + 12))


async def test_a_repeated_call_gets_its_reply_while_the_memory_is_full(ledger: Ledger) -> None:
    """The store starts no function then, but a key that was used finds its task. A new key is refused."""
    connection = ledger.connection
    task = task_to_create(TaskCreateRequest(text="a task"))

    async def create(key: str) -> str:
        return (await ledger.tasks.create(replace(ledger.origin(), idempotency=(key, b"same")), task)).result.id

    async def is_function() -> bool:
        before = await count_calls(connection, "fcall")
        await create("used")
        await create("used")
        return await count_calls(connection, "fcall") - before >= 2

    await eventually(is_function)
    await connection.command("CONFIG", "SET", "maxmemory", 1)
    try:
        assert list(await asyncio.gather(create("used"), create("used"))) == ["t-1", "t-1"]
        with pytest.raises(LimitReached, match="memory"):
            await create("new")
    finally:
        await connection.command("CONFIG", "SET", "maxmemory", 0)
    assert await create("new") == "t-2"


async def run_mixed_calls(ledger: Ledger, *, together: bool) -> list[object]:
    """Create, claim and complete tasks, with repeated and refused calls. Return all results, errors and events."""
    outcomes: list[object] = []

    async def run(calls: list[Coroutine[Any, Any, Any]]) -> None:
        for group in [calls] if together else [[call] for call in calls]:
            replies = await asyncio.gather(*group, return_exceptions=True)
            outcomes.extend(repr(reply) if isinstance(reply, BaseException) else reply.result for reply in replies)
        await ledger.check()

    def create(key: str, **fields: Any) -> Coroutine[Any, Any, Any]:
        origin = replace(ledger.origin(), idempotency=(key, b"same"))
        return ledger.tasks.create(origin, task_to_create(TaskCreateRequest(text=key, **fields)))

    def complete(n: int, worker: str, epoch: int = 1) -> Coroutine[Any, Any, Any]:
        return ledger.tasks.complete(ledger.origin(worker), n, (worker, str(epoch)), b"%d" % n)

    await ledger.begin()
    for worker in "ab":
        await ledger.register(worker, roles=["x", "y"], capacity=3)
    creations = [create(f"k{n}", requires=["xy"[n % 2]], priority=n) for n in range(1, 7)]
    creations += [create("k1"), create("orphan", depends_on=["t-99"]), create("dependent", depends_on=["t-6", "t-1"])]
    await run([*creations, create("over the limit")])
    await run([ledger.tasks.claim(ledger.origin(worker), 5, None) for worker in "aba"])
    ledger.now_ms += 4_000
    await run([complete(6, "a"), complete(6, "a"), complete(5, "a", epoch=9), complete(4, "a"), complete(1, "b")])
    start = prefix(ledger.workspace)
    outcomes.append(await ledger.connection.command("ZRANGE", start + KEYS["alive"].tail, 0, -1, "WITHSCORES"))
    outcomes.append(await ledger.connection.command("ZRANGE", start + KEYS["idemage"].tail, 0, -1))
    events = await ledger.connection.command("XRANGE", start + KEYS["ev"].tail, "-", "+")
    return [*outcomes, *(fields for _, fields in events)]


async def test_a_group_of_calls_does_what_they_do_alone(ledger: Ledger) -> None:
    """Calls that share one FCALL have the results, errors, events and heartbeats of separate calls."""
    connection = ledger.connection
    expected = await run_mixed_calls(Ledger(connection, ledger.workspace, queue_max=7), together=False)
    before = await count_calls(connection, "fcall")

    outcomes = await run_mixed_calls(Ledger(connection, f"{ledger.workspace}-2", queue_max=7), together=True)

    assert outcomes == expected
    assert await count_calls(connection, "fcall") - before == 3


async def test_a_crash_in_a_group_affects_only_its_call(ledger: Ledger) -> None:
    """The calls around one whose Lua raises an error succeed, and the ledger stays consistent."""
    await create_until_fcall(ledger)
    *settings, task = ledger.tasks.creation_arguments(task_to_create(TaskCreateRequest(text="a task")))
    calls = [ledger.connection.change(CREATE, ledger.origin(), *settings, each) for each in (task, b"", task, b"")]

    replies = await asyncio.gather(*calls, return_exceptions=True)

    assert [type(reply) for reply in replies] == [list, Internal, list, Internal]
    await ledger.check()


async def test_an_argument_that_cannot_be_sent_affects_only_its_call(ledger: Ledger) -> None:
    """The calls around one with a lone surrogate succeed, and each later call still gets its own reply."""
    await create_until_fcall(ledger)
    *settings, task = ledger.tasks.creation_arguments(task_to_create(TaskCreateRequest(text="a task")))
    calls = [ledger.connection.change(CREATE, ledger.origin(), *settings, each) for each in (task, "\ud800", task)]

    replies = await asyncio.gather(*calls, ledger.connection.command("PING"), return_exceptions=True)

    assert [type(reply) for reply in replies] == [list, UnicodeEncodeError, list, bytes]
