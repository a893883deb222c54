"""Reads the secrets of the files that `.worktreeinclude` copies into each worktree.

One expression covers the assignments of dotenv, JSON, YAML, TOML, INI and npmrc files. Unlike a parser, it also works
for templates and for files with syntax errors.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import unquote

from claudebench.base.secrets.secret_names import names_secret
from claudebench.base.secrets.token_formats import URL_PASSWORD
from claudebench.work.merge_queue.screening.matching import PLACEHOLDER, find_private_keys

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

FILES_MAX = 500
FILE_BYTES_MAX = 262_144
VALUES_MAX = 1_000
VALUE_BYTES_MIN = 8
VALUE_BYTES_MAX = 4_096  # a longer value is recognised by its start

# The value is not consumed, because it can contain further assignments, as a connection string does.
ASSIGNMENT = re.compile(
    r"""
    (?<![\w-]) (?P<name>[\w-]++) ["']? [ \t]*+ (?: : [ \t]*+ [|>][-+]?\r?\n | => | [:=] ) [ \t]*+
    (?= "(?P<double>(?:[^"\\\n]|\\.){0,4096})" | '(?P<single>[^'\n]{0,4096})' | (?P<bare>[^\r\n]{1,4096}) )
    """,
    re.VERBOSE,
)
NETRC_PASSWORD = re.compile(r"\bpassword\s+(\S+)")
NOT_SECRET_NAME = re.compile(r"public|publishable|(name|path|file|dir|region)$", re.IGNORECASE)
KEY_FILE_NAME = re.compile(r"key|token|secret|pass", re.IGNORECASE)
TRIVIAL_VALUE = re.compile(
    r"""
    [A-Z]?[a-z]{1,11} | \d{1,11} | (.)\1+                       # a word or a number
    | (?i: (?: change | replace | me | this | my | dev(?:elopment)? | test | local | dummy | fake | admin | postgres
             | secret | password | token | api | key | 123 | [-_ ] )++ )
    | -----BEGIN.*                                              # a key's lines are values of their own
    | \$[A-Z_]+ | \$[{(].* | <.*> | \{\{.* | \{".* | [a-z_.]+[(\[]["'].*  # a variable, a template or code
    | (?: ~ | \.\.? | /[a-z]+ ) /.* | [\w/-]+\.(?:json|pem|key) | https?://[\w.:-]+/?  # where a secret is
    """,
    re.VERBOSE,
)


def read_included_values(top: Path, paths: Sequence[str]) -> dict[bytes, str]:
    """Return the files' secrets, each with a description such as `the value of DB_PASSWORD from .env`."""
    values: dict[bytes, str] = {}
    # Settings are near the top. Deep paths are mostly data.
    for path in sorted(paths, key=lambda path: path.count("/"))[:FILES_MAX]:
        for description, text in _find_values(path, _read_text(top / path)):
            value = text.encode(errors="replace")[:VALUE_BYTES_MAX].strip()
            is_trivial = len(value) < VALUE_BYTES_MIN or TRIVIAL_VALUE.fullmatch(text) or PLACEHOLDER.search(value)
            if not is_trivial and text.isprintable() and len(values) < VALUES_MAX:
                values.setdefault(value, f"{description} from {path}")
    return values


def _read_text(path: Path) -> str:
    with suppress(OSError):
        if path.is_file():  # a named pipe would block
            with path.open("rb") as file:
                return file.read(FILE_BYTES_MAX).replace(b"\0", b"").decode("utf-8-sig", errors="ignore")
    return ""


def _find_values(path: str, text: str) -> Iterator[tuple[str, str]]:
    """Yield a description and a value for each possible secret of a file."""
    for key in find_private_keys(text.encode()):
        for line in key.parts:
            yield "a private key", line.decode()
    for assignment in ASSIGNMENT.finditer(text):
        name = assignment["name"]
        if names_secret(name) and not NOT_SECRET_NAME.search(name):
            for value in _read_value(assignment):
                yield f"the value of {name}", value
    for password in re.findall(URL_PASSWORD, text):
        yield "a URL's password", password
        yield "a URL's password", unquote(password)
    if path.endswith("netrc"):
        for password in NETRC_PASSWORD.findall(text):
            yield "a password", password
    if KEY_FILE_NAME.search(path) and len(text.split()) == 1:  # such as config/master.key
        yield "the key", text.strip()


def _read_value(assignment: re.Match[str]) -> Iterator[str]:
    """Yield each way to read an assignment's value, since the file's format is unknown."""
    if quoted := assignment["double"]:
        yield quoted
        with suppress(ValueError):
            yield json.loads(f'"{quoted}"')
    elif assignment["single"]:
        yield assignment["single"]
    elif bare := assignment["bare"]:
        value = bare.partition(" #")[0].strip()
        yield value
        yield re.split(r"[;&,\"']", value)[0]  # a field of a connection string or a query
