"""Tests the check that keeps the Lua scripts of an app to its own keys and events."""

from __future__ import annotations

import re

import pytest
from tests.support.tables import for_each_row

from claudebench.core.domains.apps.lua_check import AppLuaScope, read_script
from claudebench.core.domains.apps.store import app_key_prefix
from claudebench.core.store.keys import Key
from claudebench.core.store.script import LuaScript, ScriptError

GOOD = """-- probe: a valid script.
--
-- uses  presence event refuse
-- KEYS  one many
-- ARGV  given_ms actor meta n text
-- Returns {position}.
if redis.call('EXISTS', k_one, k_many(n)) == 2 then return refuse(CONFLICT, 'no k in here, no [[ either') end
redis.call("HSET", k_many(n), 'text', text, unpack({'at', now_ms}))
redis.call('SET', k_one, n) -- once more: redis.call
return {emit('x.probe.done', n, '{}')}
"""
KEYS = {
    "one": Key("one", app_key_prefix("probe") + "one", "string", ""),
    "many": Key("many", app_key_prefix("probe") + "many:{n}", "hash", ""),
}
SCOPE = AppLuaScope("probe", KEYS, {"x.probe.done"})
SET = "redis.call('SET', k_one, n)"


def load(text: str) -> LuaScript:
    return LuaScript.from_source("x.probe", read_script("probe", text, SCOPE))


def test_keys_have_the_prefix_of_the_app() -> None:
    """A key is expanded to the workspace prefix, the prefix of the app and the declared tail."""
    text = load(GOOD).text

    assert "redis.call('EXISTS', (K .. 'x:probe:one'), (K .. 'x:probe:many:' .. n))" in text
    assert not re.search(r"\bk_", text)


def test_the_shared_library_keeps_its_keys() -> None:
    """An app key that has the name of a ClaudeBench key does not change the shared Lua library."""
    scope = AppLuaScope("probe", {"meta": Key("meta", "x:probe:meta", "string", "")}, {"x.probe.done"})
    body = "redis.call('SET', k_meta, 1)\nreturn {emit('x.probe.done', '', '{}')}"
    header = "-- probe: p.\n-- uses  event\n-- KEYS  meta\n-- ARGV  given_ms actor meta\n-- Returns {position}.\n"

    text = LuaScript.from_source("x.probe", read_script("probe", header + body, scope)).text

    assert "redis.call('SET', (K .. 'x:probe:meta'), 1)" in text
    assert "redis.call('HEXISTS', (K .. 'meta7'), 'test')" in text


@for_each_row(
    "line",
    [
        "redis.call('SET', 'cb:{default}:meta', n)",
        "redis.call('SET', K .. 'meta', n)",
        "redis.call('SET', KEYS[1] .. 'meta', n)",
        "redis.call('SET', ARGV[1], n)",
        "redis.call('SET', n, k_one)",
        "redis.call('SET', k_one .. 'x', n)",
        "redis.call('SET', (k_one), n)",
        "redis.call('SET', k_many(n):sub(1), n)",
        "redis.call('SET', unpack({n, k_one}))",
        "redis.call('DEL', k_one, n)",
        "redis.call('DEL', k_one, unpack({n}))",
        "redis.call('DEL')",
        "redis.call('RENAME', k_one, n)",
        "redis.call('RENAME', k_one)",
        "redis.call('SORT', k_one, 'GET', 'cb:*')",
        "redis.call('EVAL', 'x', 0)",
        "redis.call('KEYS', '*')",
        "redis.call('PUBLISH', 'x', 'y')",
        "redis.call('CONFIG', 'GET', '*')",
        "redis.call('FLUSHALL')",
        "redis.call('\\83ET', k_one, n)",
        "redis.call('BITOP', 'NOT', k_one, n)",
        "redis.call('XREAD', 'STREAMS', n, '0')",
        "redis.call('ZUNIONSTORE', k_one, 1, n)",
        "redis.call(n, k_one)",
        "redis.call('GE' .. 'T', k_one)",
        "redis.call'TIME'",
        "redis.call{'TIME'}",
        "redis.pcall('GET', n)",
        "redis['call']('GET', n)",
        "local r = redis; r.call('GET', n)",
        "local call = redis.call; call('GET', n)",
        "pcall(redis.call, 'GET', n)",
        "redis.setresp(3)",
        "server.call('GET', n)",
        "_G.redis.call('GET', n)",
        "loadstring('return redis')()",
        "local t = {K = 1}",
        "emit('task.completed', n, '{}')",
        "emit('x.probe.undone', n, '{}')",
        "emit(n, n, '{}')",
        "emit('x.probe.done' .. n, n, '{}')",
        "local e = emit",
        "local t = [[ redis.call('FLUSHALL') ]]",
        "local t = 1 --[==[ x ]==]",
        "local t = 'k_one'",
        "local t = k_many('a,b')",
        "local t = k_many(')', n)",
        "local t = 'open",
        "local t = 1 \u00d7 2",
    ],
)
def test_access_outside_the_app_is_rejected(line: str) -> None:
    """A script that could access another key, command or event is rejected."""
    with pytest.raises(ScriptError, match=r"^probe\.lua"):
        load(GOOD.replace(SET, f"{SET}\n{line}"))


@for_each_row(
    ("change", "expected"),
    [
        (("uses  presence", "uses  owner presence"), "cannot declare `uses owner`"),
        (("-- KEYS", "-- flags  no-writes\n-- KEYS"), "cannot declare `flags no-writes`"),
        (("-- KEYS", "-- when  true\n-- KEYS"), "cannot declare `when true`"),
        (("meta n text", "meta n text redis"), "'redis' is not a valid"),
        (("meta n text", "meta n text a;b"), "'a;b' is not a valid"),
        (("-- KEYS  one many", "-- KEYS  one many meta"), "keys that it does not use"),
        (("-- KEYS  one many", "-- KEYS  one"), "missing in its KEYS line"),
        (("k_many(n)", "k_many(n, n)"), "must have the parts"),
        (("k_many(n)", "k_many"), "must have the parts"),
        (("-- Returns {position}.", "-- It returns."), "needs a header line"),
        (("-- probe: a", "-- a"), "must begin with '-- probe"),
        (("meta n text", "meta n text extra"), "does not use its argument extra"),
    ],
)
def test_the_header_is_checked(change: tuple[str, str], expected: str) -> None:
    """A header that disagrees with the body, or declares what apps cannot use, is rejected."""
    with pytest.raises(ScriptError, match=expected):
        load(GOOD.replace(*change))
