"""Checks the Lua scripts of an app before they are loaded, so that no script can access keys of another app.

The checker splits a script into tokens and enforces three rules:

- `redis.call` names its command as a string literal, and the command is in `KEY_COUNTS`.
- Every key argument is `k_<key>` or `k_<key>(parts)`, where the app declares the key.
- Names that could bypass these rules (`KEYS`, `_G`, `loadstring`, ...) and long brackets are forbidden.

The checker does not detect endless loops, wrong types or key parts that a caller controls.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.store.script import LuaSource, ScriptError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from claudebench.core.store.keys import Key

LIBRARY_PARTS = ("clock", "event", "presence", "processed", "refuse", "sweep")
ALLOWED_FLAGS = ("allow-oom",)
_FORBIDDEN = """
    K KEYS _G _ENV server debug package require module load loadstring loadfile dofile getfenv setfenv rawset
"""
_ALLOWED_ATTRIBUTES = frozenset({"sha1hex", "error_reply", "status_reply", "log", "LOG_WARNING", "LOG_NOTICE"})
_RESERVED = """
    and break do else elseif end false for function goto if in local nil not or repeat return then true until
    while redis emit refuse now_ms once_key fingerprint
"""
_ONE_KEY_COMMANDS = """
    APPEND BITCOUNT BITFIELD BITFIELD_RO BITPOS DECR DECRBY EXPIRE EXPIREAT EXPIRETIME GEOADD GEODIST GEOHASH
    GEOPOS GEOSEARCH GET GETBIT GETDEL GETEX GETRANGE GETSET HDEL HEXISTS HGET HGETALL HINCRBY HINCRBYFLOAT
    HKEYS HLEN HMGET HMSET HRANDFIELD HSET HSETNX HSTRLEN HVALS INCR INCRBY INCRBYFLOAT LINDEX LINSERT LLEN LPOP
    LPOS LPUSH LPUSHX LRANGE LREM LSET LTRIM PERSIST PEXPIRE PEXPIREAT PEXPIRETIME PFADD PSETEX PTTL RPOP RPUSH
    RPUSHX SADD SCARD SET SETBIT SETEX SETNX SETRANGE SISMEMBER SMEMBERS SMISMEMBER SPOP SRANDMEMBER SREM STRLEN
    TTL TYPE XADD XDEL XLEN XRANGE XREVRANGE XTRIM ZADD ZCARD ZCOUNT ZINCRBY ZLEXCOUNT ZMSCORE ZPOPMAX ZPOPMIN
    ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE
    ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK ZSCORE
"""
_TWO_KEY_COMMANDS = "GEOSEARCHSTORE LCS LMOVE RENAME RENAMENX RPOPLPUSH SMOVE ZRANGESTORE"
_ALL_KEY_COMMANDS = (
    "DEL EXISTS MGET PFCOUNT PFMERGE SDIFF SDIFFSTORE SINTER SINTERSTORE SUNION SUNIONSTORE TOUCH UNLINK"
)
_ALL_ARGUMENTS = -1
# How many of the first arguments of each allowed command are keys.
KEY_COUNTS = (
    {"TIME": 0}
    | dict.fromkeys(_ONE_KEY_COMMANDS.split(), 1)
    | dict.fromkeys(_TWO_KEY_COMMANDS.split(), 2)
    | dict.fromkeys(_ALL_KEY_COMMANDS.split(), _ALL_ARGUMENTS)
)
_TOKEN = re.compile(
    r"""(?P<comment>--[^\n]*)
      | (?P<text>'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*")
      | (?P<name>[A-Za-z_][A-Za-z0-9_]*)
      | (?P<number>[0-9][0-9A-Za-z.]*)
      | (?P<space>\s+)
      | (?P<sign>.)""",
    re.VERBOSE | re.DOTALL,
)
_LONG_BRACKET = re.compile(r"(--)?\[=*\[")
_IDENTIFIER = re.compile(r"[a-z_][a-z0-9_]*\Z")
_OPEN = frozenset("([{")
_CLOSE = frozenset(")]}")


class LuaToken(NamedTuple):
    """A token of a Lua script. `kind` is `name`, `number`, `text` (a quoted string) or `sign` (any other character)."""

    kind: str
    text: str


class AppLuaScope(NamedTuple):
    """The keys, with the app's prefix, and the events that an app's scripts may use."""

    app: str
    keys: Mapping[str, Key]
    events: Collection[str]


def read_script(name: str, text: str, scope: AppLuaScope) -> LuaSource:
    """Check the script `name` of an app and return it.

    Raises:
        ScriptError: the header and the body disagree, or the script could access a key or event of another app.
    """
    code = "\n".join(line for line in text.splitlines() if not line.startswith("--"))
    tokens = list(_tokenize(name, code))
    for index, token in enumerate(tokens):
        if token.kind == "name":
            _check_name(name, tokens, index, scope)
        elif token.kind == "text" and re.search(r"\bk_\w", token.text):
            raise ScriptError(f"{name}.lua: k_<name> cannot be used inside a string: {token.text}")
        elif token.kind == "sign" and not token.text.isascii():
            raise ScriptError(f"{name}.lua: unexpected character {token.text!r}")
    source = LuaSource(name, text, scope.keys)
    _check_header(source)
    return source


def _tokenize(name: str, code: str) -> Iterator[LuaToken]:
    """Yield the tokens of the script `name`, without comments and white space."""
    for match in _TOKEN.finditer(code):
        kind = match.lastgroup or ""
        if kind in {"comment", "sign"}:
            bracket = _LONG_BRACKET.match(code, match.start())
            if bracket:
                raise ScriptError(f"{name}.lua: long brackets {bracket[0]} are not supported; use a quoted string")
        if match[0] in {"'", '"'}:
            raise ScriptError(f"{name}.lua: unterminated string")
        if kind not in {"comment", "space"}:
            yield LuaToken(kind, match[0])


def _check_header(source: LuaSource) -> None:
    """Check a script's header comments, such as `-- uses clock` and `-- ARGV id`, against what apps may declare."""
    for field, allowed in (("uses", LIBRARY_PARTS), ("flags", ALLOWED_FLAGS), ("needs", ()), ("when", ())):
        if invalid := [value for value in source.header_words(field) if value not in allowed]:
            known = " ".join(allowed) or "nothing"
            raise ScriptError(f"{source.name}.lua: apps cannot declare `{field} {invalid[0]}`; allowed: {known}")
    for argument in source.header_words("ARGV"):
        is_reserved = argument in _RESERVED.split() or argument.startswith("k_")
        if argument != "..." and (is_reserved or not _IDENTIFIER.match(argument)):
            raise ScriptError(f"{source.name}.lua: {argument!r} is not a valid argument name")


def _check_name(name: str, tokens: list[LuaToken], index: int, scope: AppLuaScope) -> None:
    """Check how the script `name` uses the identifier at `tokens[index]`."""
    text = tokens[index].text
    if text in _FORBIDDEN.split():
        raise ScriptError(f"{name}.lua: apps cannot use {text}; write a key as k_<name>")
    if text == "redis":
        _check_redis(name, tokens, index)
    if text == "emit":
        _check_emit(name, tokens, index, scope)
    if text.startswith("k_") and _text_at(tokens, index + 1) == "(":
        _check_parts(name, text, _arguments(tokens, index + 2))


def _check_redis(name: str, tokens: list[LuaToken], index: int) -> None:
    """Check that the `redis` at `tokens[index]` begins a harmless helper, or an allowed command on the app's keys."""
    attribute = _text_at(tokens, index + 2) if _text_at(tokens, index + 1) == "." else ""
    if attribute in _ALLOWED_ATTRIBUTES:
        return
    if attribute not in {"call", "pcall"} or _text_at(tokens, index + 3) != "(":
        raise ScriptError(f"{name}.lua: apps can use redis only as redis.call('COMMAND', k_<name>, ...)")
    first, *arguments = _arguments(tokens, index + 4)
    if len(first) != 1 or first[0].kind != "text":
        raise ScriptError(f"{name}.lua: the command of redis.{attribute} must be a quoted string")
    command = first[0].text[1:-1].upper()
    if command not in KEY_COUNTS:
        raise ScriptError(f"{name}.lua: apps cannot call {command}")
    # The command's first `count` arguments are keys, and each must belong to the app.
    count = KEY_COUNTS[command]
    if count == _ALL_ARGUMENTS:
        count = max(len(arguments), 1)
    for position in range(count):
        if position >= len(arguments) or not _is_key(arguments[position]):
            actual = " ".join(token.text for token in arguments[position]) if position < len(arguments) else "nothing"
            raise ScriptError(f"{name}.lua: {command} needs a key of the app, written k_<name>, not {actual}")


def _check_emit(name: str, tokens: list[LuaToken], index: int, scope: AppLuaScope) -> None:
    """Check that the `emit` at `tokens[index]` is a call whose first argument is a declared event, as a literal."""
    is_call = _text_at(tokens, index + 1) == "("
    first = _arguments(tokens, index + 2)[0] if is_call else []
    if not first or first[0].kind != "text":
        raise ScriptError(f"{name}.lua: the event of emit must be a quoted string, such as 'x.{scope.app}.<fact>'")
    if len(first) != 1 or first[0].text[1:-1] not in scope.events:
        event = "".join(token.text for token in first)
        raise ScriptError(f"{name}.lua: {scope.app} does not declare the event {event}")


def _check_parts(name: str, key: str, parts: list[list[LuaToken]]) -> None:
    """Reject a key such as `k_note('a,b')`, whose arguments (`parts`) have a string with a comma or bracket."""
    # The script loader splits key parts at commas and brackets, also inside strings.
    strings = [token.text for part in parts for token in part if token.kind == "text"]
    if any(set("(),") & set(string) for string in strings):
        raise ScriptError(f"{name}.lua: a string in the parts of {key} has a bracket or comma; assign it to a local")


def _is_key(argument: list[LuaToken]) -> bool:
    """Return whether an argument is exactly `k_name` or `k_name(parts)`, without further parentheses."""
    if not argument or argument[0].kind != "name" or not argument[0].text.startswith("k_"):
        return False
    if len(argument) == 1:
        return True
    is_call = argument[1].text == "(" and argument[-1].text == ")"
    has_inner_parentheses = any(token.text in "()" for token in argument[2:-1])
    return is_call and not has_inner_parentheses


def _arguments(tokens: list[LuaToken], start: int) -> list[list[LuaToken]]:
    """Return the arguments of a call; `start` is the index after its opening bracket."""
    arguments: list[list[LuaToken]] = [[]]
    depth = 0
    for token in tokens[start:]:
        if token.kind == "sign" and token.text in _CLOSE:
            depth -= 1
            if depth < 0:
                break
        if token.kind == "sign" and token.text == "," and not depth:
            arguments.append([])
            continue
        if token.kind == "sign" and token.text in _OPEN:
            depth += 1
        arguments[-1].append(token)
    return arguments


def _text_at(tokens: list[LuaToken], index: int) -> str:
    """Return a token's text, or '' if the token is a string literal or the index is out of range."""
    return tokens[index].text if 0 <= index < len(tokens) and tokens[index].kind != "text" else ""
