"""Finds and masks tokens of known formats, private keys and given values. RE2 keeps each search linear."""

from __future__ import annotations

import re
import time
from base64 import urlsafe_b64decode
from collections import Counter
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple, TypeVar, cast

import msgspec
import re2

from claudebench.base.secrets.secret_names import MASK
from claudebench.base.secrets.token_formats import PRIVATE_KEY_HEADER, TOKEN_FORMATS, WEBHOOK_PREFIX, TokenFormat

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

T = TypeVar("T")
JWT = TokenFormat("a JSON Web Token", "eyJ", r"[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]{40,}")
WEBHOOK = TokenFormat("a webhook's URL", WEBHOOK_PREFIX, r"[\w/-]{40,}")
PATTERNS = {token: f"(?:{token.prefix})(?:{token.body})".encode() for token in (*TOKEN_FORMATS, JWT, WEBHOOK)}
KEY_HEADER = PRIVATE_KEY_HEADER.encode().replace(b" ", rb"\s")  # wrapping a message can break this line
KEY_FOOTER = KEY_HEADER.replace(b"BEGIN", b"END")
KEY_END = rb"[A-Za-z0-9+/]*\s*(?:[A-Za-z0-9+/=]{60,}\s+)+[A-Za-z0-9+/=]*\s*" + KEY_FOOTER
"""A key's last lines. Truncated output can lack the header."""
ANY_FORMAT = b"|".join([*PATTERNS.values(), KEY_HEADER, KEY_FOOTER])
PLACEHOLDER = re.compile(rb"(?i:example|placeholder|redacted|(?<![a-z0-9])your[_ -]|x{8}|0{12})")
WORDS = re.compile(rb"[a-z_.-]+")
# The end of a word or of base64, but not of an escape such as `\n` or `%3D`.
WORD_END = re.compile(rb"(?<!\\)(?<!%\w)[A-Za-z0-9]\Z|[A-Za-z0-9+/]{40}\Z")
WORD_END_BYTES = 40
KEY_BYTES_MAX = 16_384
KEY_START = re.compile(rb"(?:\W|(?<=\\)[nr]|(?<=\W)b(?=[\"'])|[\w-]{1,20}: [^\n\\]{0,100}+){0,200}+[A-Za-z0-9+/]{32}")
"""What follows a real key's header: line breaks, quotes and fields such as `Proc-Type: 4`, and then base64."""
KEY_LINE = re.compile(rb"(?<!\\)[A-Za-z0-9][A-Za-z0-9+/]{15,}")
PATTERN_MEMORY_MAX = 64 << 20


class SecretMatch(NamedTuple):
    """A secret that starts at `offset`. `parts` are a private key's lines, or else the one value.

    A given value may be a weak password, so even its hash must stay on this machine. Its `number` among the values
    of its kind identifies it instead. Other secrets have the number 0.
    """

    offset: int
    kind: str
    parts: tuple[bytes, ...]
    number: int = 0


class SecretMatcher:
    """Recognises the known formats, and `values`, which maps further secrets to their descriptions."""

    def __init__(self, values: Mapping[bytes, str]) -> None:
        self._kinds: dict[tuple[bytes, ...], tuple[str, int]] = {}  # a kind and a number, by the value's words
        counts: Counter[str] = Counter()
        for value, kind in values.items():
            counts[kind] += 1
            self._kinds[tuple(value.split())] = (kind, counts[kind])
        # A wrapped commit message can have a line break in place of a passphrase's space.
        patterns = [rb"[\s\v]+".join(map(_escape, words)) for words in self._kinds]
        patterns.sort(key=len, reverse=True)  # one value can be the start of another
        self._any_value = b"|".join(patterns)

    def find(self, content: bytes) -> Iterator[SecretMatch]:
        """Yield the secrets in some content. A secret that is recognised in two ways is yielded twice."""
        if _compile(ANY_FORMAT).search(content):
            yield from _find_tokens(content)
            yield from find_private_keys(content)
        if self._any_value:
            for match in _compile(self._any_value).finditer(content):
                kind, number = self._kinds[tuple(match[0].split())]
                yield SecretMatch(match.start(), kind, (match[0],), number)

    def mask(self, value: T) -> T:
        """Return a copy of a text, list or struct with `***` in place of each secret."""
        if isinstance(value, str):
            return cast("T", self._mask_text(value))
        if isinstance(value, list):
            return cast("T", [self.mask(element) for element in value])
        if isinstance(value, msgspec.Struct):
            fields = {name: self.mask(field) for name, field in msgspec.structs.asdict(value).items()}
            return cast("T", msgspec.structs.replace(value, **fields))
        return value

    def _mask_text(self, text: str) -> str:
        # Without these two characters, a secret from a UTF-16 file is recognised too.
        content = text.replace("\0", "").replace("\ufffd", "").encode(errors="replace")
        spans = []
        for secret in self.find(content):
            end = secret.offset
            for part in secret.parts:
                start = content.index(part, end)
                end = start + len(part)
                spans.append((start, end))
        if not spans:
            return text
        visible = []
        position = 0
        for start, end in sorted(spans):
            if start >= position:
                visible.append(content[position:start])
            position = max(position, end)
        return MASK.encode().join([*visible, content[position:]]).decode(errors="replace")


def find_private_keys(content: bytes) -> Iterator[SecretMatch]:
    """Yield the private keys in PEM format. A header alone, as in a parser's source, is no key."""
    for header in _compile(KEY_HEADER).finditer(content):
        body = content[header.end() : header.end() + KEY_BYTES_MAX].partition(b"-----")[0]
        if KEY_START.match(body):
            yield SecretMatch(header.start(), "a private key", tuple(KEY_LINE.findall(body)))
    for end in _compile(KEY_END).finditer(content):
        yield SecretMatch(end.start(), "a private key", tuple(KEY_LINE.findall(end[0])))


def _find_tokens(content: bytes) -> Iterator[SecretMatch]:
    for token, pattern in PATTERNS.items():
        for match in _compile(pattern).finditer(content):
            start = match.start()
            if not token.is_distinctive and WORD_END.search(content[max(start - WORD_END_BYTES, 0) : start]):
                continue
            if PLACEHOLDER.search(match[0]) or WORDS.fullmatch(match[0]):
                continue
            if token is not JWT or _may_be_valid(match[0]):
                yield SecretMatch(start, token.kind, (match[0],))


def _may_be_valid(jwt: bytes) -> bool:
    """Return False for a JSON Web Token that has expired, or has the subject of the usual example."""
    try:
        claims = msgspec.json.decode(urlsafe_b64decode(jwt.split(b".")[1] + b"=="))
        has_expired = "exp" in claims and claims["exp"] < time.time()
    except (ValueError, TypeError, RecursionError):
        return True
    return not has_expired and claims.get("sub") != "1234567890"


def _escape(literal: bytes) -> bytes:
    return b"".join(rb"\x%02x" % byte for byte in literal)


@lru_cache(maxsize=64)
def _compile(pattern: bytes) -> re2._Regexp:
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1  # files can have any bytes
    options.max_mem = PATTERN_MEMORY_MAX
    options.log_errors = False
    return re2.compile(pattern, options)
