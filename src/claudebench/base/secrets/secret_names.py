"""Recognise names of secrets, such as `api_key` and `password`, to mask their values in logs and events."""

from __future__ import annotations

import re
from functools import lru_cache
from urllib.parse import unquote

# Bounded repetition keeps the match time linear.
_PART = r"[\w-]{0,64}"
_SUFFIX = r"(?:[_-]?(?:\d{1,3}|prod|production|staging|dev|test|live|old|new))?"  # of one secret among several
SECRET_NAME = (
    rf"(?:{_PART}secret{_PART}|{_PART}(?:token|apikey|authkey|password|passwd|passphrase){_SUFFIX}"
    rf"|{_PART}[_-](?:key|pass|pwd|pw|auth|credentials?){_SUFFIX}|{_PART}(?<!ask)(?<!by)(?<!com)pass)"
)
PUBLIC_KEY = r"(?:public|sort|primary|foreign|partition|cache|unique|idempotency|host)[_-]?key"
MASK = "***"
_FIELD_NAME = r"\w{0,64}(?:Key|Pwd)|(?:proxy-)?authorization|auth|key|pwd|credentials?|bearer|(?:set-)?cookie"
_SECRET_NAME = re.compile(SECRET_NAME, re.IGNORECASE)
_SECRET_FIELD = re.compile(_FIELD_NAME, re.IGNORECASE)
_NOT_SECRET = frozenset({"idempotencykey", "partitionkey"})
_NAME_MAX = 200  # longer than any match


def may_contain_secret(text: bytes) -> bool:
    """Return False if a JSON text certainly contains no name of a secret, escaped or not."""
    # Chained `in` is several times faster here than a loop or an expression, and twice as fast on text as on bytes.
    low = text.lower().decode("latin-1")
    if "pass" in low or "token" in low or "secret" in low or "key" in low or "pwd" in low or "auth" in low:
        return True
    if "credential" in low or "bearer" in low or "cookie" in low:
        return True
    return "\\" in low and "\\u" in low  # an escape can hide a name


def is_secret_name(name: str) -> bool:
    """Whether a JSON field with this name holds a secret."""
    return len(name) <= _NAME_MAX and _matches(name)


def names_secret(name: str) -> bool:
    """Return `is_secret_name`, but False for names whose values programs read, such as `key` and `cacheKey`."""
    return is_secret_name(name) and not re.fullmatch(rf"key|{PUBLIC_KEY}", name, re.IGNORECASE)


@lru_cache(maxsize=512)
def _matches(name: str) -> bool:
    return bool(_SECRET_NAME.fullmatch(name) or _SECRET_FIELD.fullmatch(name)) and name.lower() not in _NOT_SECRET


def mask_url(url: str) -> str:
    """Return a URL with `***` instead of its password and of secrets in its query."""
    scheme, separator, rest = url.partition("://")
    before, mark, query = rest.partition("?")
    if "@" in query and "@" not in before and "/" not in before:  # the `?` is part of the password
        before = rest
        mark = ""
        query = ""
    login, at, address = before.rpartition("@")
    user, colon, _ = login.partition(":")
    shown = f"{user}{colon}{MASK if colon else ''}{at}{address}"
    masked_query = "&".join(map(_mask_parameter, query.split("&")))
    return f"{scheme}{separator}{shown}{mark}{masked_query}"


def _mask_parameter(parameter: str) -> str:
    """Mask the value of a query parameter `name=value` if it is a secret or a secret's file, such as `ssl_keyfile`."""
    name, equals, _ = parameter.partition("=")
    return f"{name}{equals}{MASK}" if equals and is_secret_name(unquote(name).removesuffix("file")) else parameter
