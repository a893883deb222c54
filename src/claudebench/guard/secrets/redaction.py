"""Replaces secrets in a text with `***`, before the text is stored or shown.

A secret is recognised by its position in a known command, URL or header, by the name before it, by the prefix of a
known kind of token, or because it looks random. Hexadecimal text is kept, since most of it is hashes and ids.
"""

from __future__ import annotations

import re
from base64 import b64decode
from typing import TYPE_CHECKING, Any

from claudebench.core.telemetry.secret_names import MASK, is_secret_name
from claudebench.core.telemetry.secret_names import SECRET_NAME as _NAME
from claudebench.guard import regex
from claudebench.guard.secrets.secret_arguments import find_secrets, mask_arguments

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

HIDDEN_MIN = 3  # characters; a shorter secret would hide parts of other words
RANDOM_MIN = 20  # characters
PATH_NAME_MAX = 12  # text with only shorter parts between slashes is a path, such as `cd/A87860_01/doc`
RANDOM_SHARE = 0.5  # of characters outside of words; names in CamelCase have less, random text has more

# All expressions take linear time: they start only at a name or a URL, and look ahead a limited distance.
_PUBLIC_KEY = r"(?:public|sort|primary|foreign|partition|cache|unique|idempotency|host)[_-]?key"
_NOT_SECRET = rf"(?!-{{0,2}}(?:[\w-]{{0,32}}[_-])?{_PUBLIC_KEY}|nopasswd)"
_VALUE = r"""(?!(?:\d\d?|true|false|null|none)\b)(?:\\*"(?:[^"\\]|\\(?!"))*(?:\\?"|\Z)|'[^']*'?|[^\s"'&;|<>,)}]+)"""
_ASSIGNED = r"\\*[\"']?\]?\s?[:=]\s?"
_ASSIGNED_NAME = rf"{_NAME}|--otp|pwd(?=\\*[\"']?\s?:)|(?:x-amz-|x-goog-)?sig(?:nature)?(?==)"
_NAMED = re.compile(
    rf"(?<![\w$-])(?=[\w-]++{_ASSIGNED})({_NOT_SECRET}(?:{_ASSIGNED_NAME}){_ASSIGNED})({_VALUE})", re.IGNORECASE
)
_OPTION_NAME = rf"--(?:{_NAME}|otp)|-\w{{0,32}}(?:token|pass|password|secret)"
_OPTION = re.compile(rf"(?<![\w-])(?=-)({_NOT_SECRET}(?:{_OPTION_NAME})\s)(?!-|id=)({_VALUE})", re.IGNORECASE)
# a parameter of a URL: ?key=SECRET
_PARAMETER = re.compile(r"([?&](?:key|auth|code|credential)=)[^&\s\"'#]+", re.IGNORECASE)
# IDENTIFIED BY 'SECRET'
_SQL = re.compile(r"(?<!\w)((?:password|identified by)(?:\s\(?|\(\s?))('[^']+'|\"[^\"]+\")", re.IGNORECASE)
# in Python: auth=('user', 'SECRET')
_PAIR = re.compile(r"(?<!\w)(auth=\(\s?(?:'[^']{0,64}'|\"[^\"]{0,64}\"),\s?)('[^']+'|\"[^\"]+\")")
# login USER password SECRET
_NETRC = re.compile(r"(?<!\w)(login\s++\S{1,128}+\s++password\s++)([^\s\"']+)")
_HEADER = re.compile(
    r"(?<!\w)((?:(?:proxy-)?authorization|(?:set-)?cookie)\s?[:=]\s?[\"']?)[^\"'\\\r\n]+", re.IGNORECASE
)
_BEARER = re.compile(r"(?<!\w)(bearer\s)(?!-)[\w.~+/=-]{4,}", re.IGNORECASE)
# https://user:SECRET@host
_USERINFO = re.compile(r"(://[^/\s:@]*:)[^/\s]+@")
# https://SECRET@host
_URL_TOKEN = re.compile(r"(https?://)(?![a-z_][a-z._-]*(?::\*\*\*)?@)[^/\s:@\"'<>]+((?::\*\*\*)?@)")
_WEBHOOK = re.compile(r"(hooks\.slack\.com/[a-z]+/|discord(?:app)?\.com/api/webhooks/\d+/)[\w/-]+")
_PRIVATE_KEY = re.compile(
    r"(-----BEGIN [A-Z ]{0,32}PRIVATE KEY(?: BLOCK)?-----).*?(-----END [A-Z ]{0,32}PRIVATE KEY(?: BLOCK)?-----|\Z)",
    re.DOTALL,
)
_KNOWN_TOKEN = re.compile(
    r"(?<![A-Za-z0-9])(?:(?:gh[pousr]_|github_pat_|glpat-|glsa_|sk-|[sr]k_(?:live|test)_|xox[abeprs]-|xapp-|AKIA|ASIA|npm_"
    r"|pypi-|AIza|ya29\.|hf_|hvs\.|SG\.|dckr_pat_|dop_v1_|shpat_|tskey-|whsec_|ATATT|AGE-SECRET-KEY-1)[\w.-]{16,}"
    r"|eyJ[\w-]{8,}\.[\w.-]{8,})"
)
# Not checksums, which begin with `SHA256:`, `sha512-` or `h1:`, and not public SSH keys, which begin with `AAAA`.
_RANDOM = re.compile(
    r"(?<![\w+/=-])(?<!SHA256:)(?<!h1:)(?!sha\d{1,3}-|AAAA[BCE][23][NV][zj])[\w+/-]{" + str(RANDOM_MIN) + r",}={0,2}"
)
_HEX = re.compile(r"(?<![^\W_])I?(?:[0-9a-f-]{7,}|[0-9A-F-]{7,})(?![^\W_])")
_OPENING_QUOTE = re.compile(r"\\*[\"']")
_WORD = re.compile(r"[A-Z]?[a-z]{3,}|[A-Z]{4,}")

# Matches every text that one of the expressions above can change. This one search is faster than all of them.
_HINT = (
    r"(?i)pass|token|secret|apikey|authkey|[_-](?:key|pwd|pw|auth|credential)|pwd\W|auth=|identified by"
    r"|[?&](?:key|auth|code|credential)=|authorization|bearer|cookie|sig|--otp|://[^/\s]*@"
    r"|private key|hooks\.slack|discord|gh[pousr]_|github_pat_|glpat-|glsa_|sk-|k_live_|k_test_|xox|xapp-|AKIA|ASIA"
    r"|npm_|pypi-|AIza|ya29|hf_|hvs\.|SG\.|dckr_|dop_v1|shpat_|tskey-|ATATT|eyJ"
)
_WHOLE_WORD = re.compile(rf"({_NOT_SECRET}-{{0,2}}{_NAME}=).+", re.IGNORECASE | re.DOTALL)
_WHOLE_OPTION = re.compile(rf"{_NOT_SECRET}(?:{_OPTION_NAME})", re.IGNORECASE)


def masked(text: str) -> str:
    """Return the text with recognised secrets replaced."""
    text = mask_arguments(text, MASK)
    if regex.search(_HINT, text):
        text = _mask_known(text)
    return _RANDOM.sub(_masked_random, text)


def _mask_known(text: str) -> str:
    text = _PRIVATE_KEY.sub(rf"\1{MASK}\2", text)
    text = _HEADER.sub(rf"\1{MASK}", text)
    text = _BEARER.sub(rf"\1{MASK}", text)
    text = _USERINFO.sub(rf"\1{MASK}@", text)
    text = _URL_TOKEN.sub(rf"\1{MASK}\2", text)
    text = _WEBHOOK.sub(rf"\1{MASK}", text)
    text = _PARAMETER.sub(rf"\1{MASK}", text)
    text = _NETRC.sub(rf"\1{MASK}", text)
    text = _SQL.sub(_masked_value, text)
    text = _PAIR.sub(_masked_value, text)
    text = _OPTION.sub(_masked_value, text)
    text = _NAMED.sub(_masked_value, text)
    return _KNOWN_TOKEN.sub(MASK, text)


def _masked_value(found: re.Match[str]) -> str:
    """Keep the quotes, so that a JSON text stays valid."""
    before, value = found[1], found[2]
    if value.endswith(MASK):
        return found[0]
    opening = _OPENING_QUOTE.match(value)
    quote = opening[0] if opening and value.endswith(opening[0]) and len(value) > len(opening[0]) else ""
    return f"{before}{quote}{MASK}{quote}"


def _masked_random(found: re.Match[str]) -> str:
    text = _HEX.sub("", found[0])
    outside = _WORD.sub("", text)
    is_mixed = any(map(str.isdigit, text)) and any(map(str.isupper, outside)) and any(map(str.islower, outside))
    is_path = max(map(len, text.split("/"))) < PATH_NAME_MAX
    is_random = is_mixed and not is_path and len(text) >= RANDOM_MIN and len(outside) >= RANDOM_SHARE * len(text)
    return MASK if is_random and not _is_encoded_text(found[0]) else found[0]


def _is_encoded_text(text: str) -> bool:
    """Whether this is readable text in base64: a hidden command, which the log must show, and no random token."""
    try:
        return b64decode(text + "=" * (-len(text) % 4), validate=True).decode().replace("\n", " ").isprintable()
    except ValueError:
        return False


def mask_json(value: Any) -> Any:
    """Return a copy of a JSON value without recognised secrets. A member with the name of a secret becomes `***`."""
    if isinstance(value, str):
        return masked(value)
    if isinstance(value, list):
        return [mask_json(each) for each in value]
    if isinstance(value, dict):
        return {name: MASK if is_secret_name(name) else mask_json(each) for name, each in value.items()}
    return value


def hide_secrets(text: str, secrets: Iterable[str]) -> str:
    """Mask secrets in a text that quotes a part of a line. `find_argument_secrets` finds them in the whole line.

    In `echo SECRET | docker login --password-stdin`, only the second command shows that the first one prints a secret.
    """
    for secret in secrets:
        if len(secret) >= HIDDEN_MIN:
            text = text.replace(secret, MASK)
    return text


def masked_words(words: Sequence[str]) -> Iterator[str]:
    """Mask the arguments of a parsed command. They have no quotes left, so a value extends to the end of its string."""
    secrets = dict(reversed(list(find_secrets(words))))  # of several positions in a word, the first one counts
    previous = ""
    for index, word in enumerate(words):
        yield f"{word[: secrets[index]]}{MASK}" if word and index in secrets else _masked_word(word, previous)
        previous = word


def _masked_word(word: str, previous: str) -> str:
    if _WHOLE_OPTION.fullmatch(previous) and not word.startswith("-"):
        return MASK
    if whole := _WHOLE_WORD.fullmatch(word):
        return f"{whole[1]}{MASK}"
    return masked(word)
