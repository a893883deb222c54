"""Replaces secrets in a text with `***`, before the text is stored or shown.

A secret is recognised by its position in a known command, URL or header, by the name before it, by the prefix of a
known kind of token, or because it looks random. Hexadecimal text is kept, since most of it is hashes and ids.

Whoever writes a command line can make any part of it look like a secret. In a command line, a mask therefore covers
only one run of plain characters, so it hides no operator, expansion or second word, in any language and at any depth of
quotes.
"""

from __future__ import annotations

import os
import re
import shlex
from base64 import b64decode
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Literal

from claudebench.base import regex
from claudebench.base.secrets.secret_arguments import PRINTERS, find_argument_secrets
from claudebench.base.secrets.secret_names import MASK, PUBLIC_KEY, is_secret_name
from claudebench.base.secrets.secret_names import SECRET_NAME as _NAME
from claudebench.base.secrets.token_formats import PREFIXES, PRIVATE_KEY_HEADER, URL_PASSWORD, WEBHOOK_PREFIX
from claudebench.base.shell import parse

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.base.shell.model import Language, TextSpan

    CodeLanguage = Language | Literal["unknown"]

LINE_FIELDS = ("command", "cmd", "script", "command_line", "commandLine", "cli_command", "chars")
HIDDEN_MIN = 3  # characters; a shorter secret would hide parts of other words
RANDOM_MIN = 20  # characters
PATH_NAME_MAX = 12  # text with only shorter parts between slashes is a path, such as `cd/A87860_01/doc`
RANDOM_SHARE = 0.5  # of characters outside of words; names in CamelCase have less, random text has more
# Programs that take no secret. Their arguments state what a line destroys.
FILE_PROGRAMS = frozenset({"rm", "rmdir", "mv", "cp", "ln", "dd", "tee", "shred", "truncate", "chmod", "chown", "cd"})

# All expressions take linear time: they start only at a name or a URL, and look ahead a limited distance.
# The secret is the last group that matches. A quoted value is not consumed, since it may contain another secret.
_NOT_SECRET = rf"(?!-{{0,2}}(?:[\w-]{{0,32}}[_-])?{PUBLIC_KEY}|nopasswd)"
_QUOTED = r"""\\*"(?=((?:[^"\\]|\\(?!"))*))|'(?=([^']*))"""
_VALUE = rf"""(?!(?:\d\d?|true|false|null|none)\b)(?:[bfr]?(?:{_QUOTED})|([^\s"'&;|<>,)}}]+))"""
_ASSIGNED = r"\\*[\"']?\]?(?::[-=?+]|=|[ \t]?:[ \t]?|[ \t]=[ \t]?)"  # in `TOKEN= ls`, the value is empty
_ASSIGNED_NAME = rf"{_NAME}|--otp|pwd(?=\\*[\"']?\s?:)|(?:x-amz-|x-goog-)?sig(?:nature)?(?==)"
_NAMED = re.compile(
    rf"(?<![\w$-])(?=[\w-]++{_ASSIGNED}){_NOT_SECRET}(?:{_ASSIGNED_NAME}){_ASSIGNED}(?: (?=[\"']))?{_VALUE}",
    re.IGNORECASE,
)
_OPTION_NAME = rf"--(?:{_NAME}|otp)|-\w{{0,32}}(?:token|pass|password|secret)"
_OPTION = re.compile(rf"(?<![\w-])(?=-){_NOT_SECRET}(?:{_OPTION_NAME})[ \t](?!-|id=){_VALUE}", re.IGNORECASE)
# a parameter of a URL: ?key=SECRET
_PARAMETER = re.compile(r"[?&](?:key|auth|code|credential)=([^&\s\"'#]+)", re.IGNORECASE)
# IDENTIFIED BY 'SECRET'
_SQL = re.compile(r"(?<!\w)(?:password|identified by)(?:\s\(?|\(\s?)(?:'([^']+)'|\"([^\"]+)\")", re.IGNORECASE)
# in Python: auth=('user', 'SECRET')
_PAIR = re.compile(r"(?<!\w)auth=\(\s?(?:'[^']{0,64}'|\"[^\"]{0,64}\"),\s?(?:'([^']+)'|\"([^\"]+)\")")
# login USER password SECRET
_NETRC = re.compile(r"(?<!\w)login\s++\S{1,128}+\s++password[ \t]++([^\s\"']+)")
_HEADER = re.compile(
    r"(?<!\w)(?:authorization(?:: ?[\"']?[a-z]{2,12} (?![-;&|<>])|[ \t]?[:=][ \t]?)|cookie[ \t]?[:=][ \t]?)"
    r"[\"']?([^\"'\\\r\n]+)",
    re.IGNORECASE,
)
_COOKIES = re.compile(r"[\"'](?:set-)?cookie:[^\"'\r\n]+", re.IGNORECASE)
_COOKIE_VALUE = re.compile(r"; ?[\w.-]+=([^;\s]+)")
_BEARER = re.compile(r"(?<!\w)bearer[ \t](?!-)([\w.~+/=-]{4,})", re.IGNORECASE)
# https://user:SECRET@host
_USERINFO = re.compile(URL_PASSWORD)
# https://SECRET@host
_URL_TOKEN = re.compile(r"https?://(?![a-z_][a-z._-]*[:@])([^/\s:@\"'<>]+)(?::[^/\s]+)?@")
_WEBHOOK = re.compile(rf"{WEBHOOK_PREFIX}([\w/-]+)")
_PRIVATE_KEY = re.compile(rf"{PRIVATE_KEY_HEADER}(.*?)(?=-----END |\Z)", re.DOTALL)
_KEY_LINE = re.compile(r"(?:\n|\\n)[ \t]*+(?!-)([\w+/=-]{12,}+)(?![ \t])")
_JWT = r"(?<![_-])eyJ[\w-]{8,}\.[\w.-]{8,}"
_NPM_VARIABLE = "npm_(?:config|package|lifecycle)_"
KNOWN_TOKEN = re.compile(
    rf"(?<![A-Za-z0-9])(?!{_NPM_VARIABLE})(?:whsec_[\w+/=]{{16,}}|(?:{PREFIXES})[\w.-]{{16,}}|{_JWT})"
)
# Not checksums, which begin with `SHA256:`, `sha512-` or `h1:`, and not public SSH keys, which begin with `AAAA`.
_RANDOM = re.compile(
    r"(?<![\w+/=-])(?<!SHA256:)(?<!h1:)(?!sha\d{1,3}-|AAAA[BCE][23][NV][zj])[\w+/-]{" + str(RANDOM_MIN) + r",}={0,2}"
)
_MIXED = r"[A-Z][\w+/-]*\d|\d[\w+/-]*[A-Z]|[^\x00-\x7f]"  # for RE2: random text has a capital and a digit
_HEX = re.compile(r"(?<![^\W_])I?(?:[0-9a-f-]{7,}|[0-9A-F-]{7,})(?![^\W_])")
# The start of a candidate secret that can be masked in code without hiding any syntax. It is group 1.
_PLAIN = re.compile(
    r"""
    (?: \\*["'] | \$\{\w+:?- )*+                               # opening quotes, or the default value of a variable
    (?! (?<=\$) | (?<=\$\{) | %[A-Za-z_]\w+% | (?<=\s)-        # not a variable, an option
      | [~*] | \.\.?/ | (?<=[~.}])/ | /[A-Za-z]?[a-z]*(?![\w+]) )  # or a path
    (?=[!#%*+./?@^_-]*[^\W_])
    ( (?<=["']) [a-z]{4} (?:[ ][a-z]{4}){3} \Z                 # an app password of Google
    | ( (?: [\w!#%*+,./:=?@^~\[\]-] | \$\$ )++ ) (?:\\n\2)? )  # a new password is typed twice
    (?!\() (?<!\[)                                             # not a function call or a subscript
    """,
    re.VERBOSE,
)
# Generated passwords contain `$` and `&`, which mean nothing between single quotes.
_QUOTED_PASSWORD = re.compile(r"'?(?<=')([\w!#%&*@^][\w!#$%&*+,.:=?@^-]*)'")
_WORD = re.compile(r"[A-Z]?[a-z]{3,}|[A-Z]{4,}")

# A hint matches every text that one of its expressions matches, and RE2 finds it much faster.
_BY_HINT = {
    r"(?i)authorization|bearer|cookie": (_HEADER, _BEARER),
    r"://[^/\s]*@|hooks\.slack|discord|PRIVATE KEY": (_USERINFO, _URL_TOKEN, _WEBHOOK, _PRIVATE_KEY),
    r"(?i)password|identified by|auth=": (_NETRC, _SQL, _PAIR),
    r"(?i)-\S*(?:pass|token|secret|key|pw|auth|credential|otp)": (_OPTION,),
    r"(?i)(?:pass|token|secret|key|pw|auth|credential|otp|sig|[?&]code)[^\s:=]*[ \t]?[:=]": (_NAMED, _PARAMETER),
    f"{PREFIXES}|eyJ": (KNOWN_TOKEN,),
}
_ANY_HINT = regex.union(_BY_HINT)
OWN_TOKENS: set[str] = set()  # the tokens in the server's settings and files, which need not look like secrets


def masked(text: str, language: CodeLanguage | None = None) -> str:
    """Return the text with recognised secrets replaced. With a language, it is code: no command is hidden."""
    return _replace(text, _find_secrets(text, language), MASK)


def mask_tokens(prose: str) -> str:
    """Mask only the secrets that their own form reveals. `masked` would also hide words, as in `a Bearer token`."""
    patterns = (KNOWN_TOKEN, _USERINFO, _WEBHOOK, _PRIVATE_KEY)
    spans = [match.span(match.lastindex or 0) for pattern in patterns for match in pattern.finditer(prose)]
    return _replace(prose, [*spans, *_find_own_tokens(prose)], MASK)


def mask_text(text: str, before: str = "") -> str:
    """Mask a text that continues `before`, so that a secret split across the two is found. Return only `text`.

    A single word may be an id, so it is not masked merely because it looks random.
    """
    whole = before + text
    offset = len(before)
    spans = find_candidates(whole, may_be_random=" " in whole or "\n" in whole)
    return _replace(text, [(max(0, start - offset), end - offset) for start, end in spans if end > offset], MASK)


@lru_cache(maxsize=4)  # a hook first checks a text for candidates, then masks the same text
def find_candidates(text: str, *, may_be_random: bool = True) -> list[TextSpan]:
    """Return all spans that look like secrets, including those whose mask would hide a command."""
    spans = find_argument_secrets(text) + _find_own_tokens(text)
    if may_be_random and regex.search(_MIXED, text):
        spans += [match.span() for match in _RANDOM.finditer(text) if _is_random(match[0])]
    if regex.search(_ANY_HINT, text):
        patterns = [pattern for hint, hinted in _BY_HINT.items() if regex.search(hint, text) for pattern in hinted]
        spans += [match.span(match.lastindex or 0) for pattern in patterns for match in pattern.finditer(text)]
        # In code, a mask covers one run of plain characters, so each line of a key and each cookie needs its own span.
        for whole, part in ((_PRIVATE_KEY, _KEY_LINE), (_COOKIES, _COOKIE_VALUE)):
            spans += [match.span(1) for outer in whole.finditer(text) for match in part.finditer(text, *outer.span())]
    # A reason quotes a command that is masked already. What follows its masks must stay visible.
    return [(start, end) for start, end in spans if start < end and not text.startswith(MASK, start)]


def _find_own_tokens(text: str) -> list[TextSpan]:
    own_tokens = (*OWN_TOKENS, *os.environ.get("CLAUDEBENCH_TOKEN", "").split())
    return [match.span() for token in own_tokens if token in text for match in re.finditer(re.escape(token), text)]


def _find_secrets(text: str, language: CodeLanguage | None) -> list[TextSpan]:
    """Return the spans to mask. With a `language`, the text is code, and the spans must hide no command."""
    spans = find_candidates(text)
    return _keep_commands_visible(text, spans, language) if spans and language else spans


def _keep_commands_visible(line: str, spans: list[TextSpan], language: CodeLanguage) -> list[TextSpan]:
    """Narrow or drop candidate spans, so that masking them does not hide what a line runs.

    Each span is cut to a quoted password or a run of plain characters. The line is then parsed with and without the
    spans. If the outlines differ, spans whose text is in the outline are dropped. If they still differ, all are.
    """
    quoted = [_QUOTED_PASSWORD.match(line, start, end + 1) for start, end in spans if language == "bash"]
    plain = [_PLAIN.match(line, *span) for span in spans]
    spans = [match.span(1) for match in (*quoted, *plain) if match]
    if not spans or language == "unknown":
        return spans
    outline = _outline(line, language)
    if outline == _outline(_replace(line, spans), language):
        return spans
    outline_text = str(outline)  # parsing again for each span would let a hostile line cause any number of parses
    spans = [(start, end) for start, end in spans if line[start:end] not in outline_text]
    return spans if _outline(_replace(line, spans), language) == outline else []


def _outline(line: str, language: Language) -> list[object]:
    """Return a summary of what a line runs: its programs, files, and printed text that is run as code.

    A mask is safe if the line has the same outline with and without it.
    """
    commands = parse(line, language).commands
    code_sources = {index for command in commands for index in range(*command.code_from)}
    outline: list[object] = []
    for index, command in enumerate(commands):
        shows_arguments = command.program in FILE_PROGRAMS or (command.program in PRINTERS and index in code_sources)
        words = command.words if shows_arguments else command.words[:1]
        outline.append((words, len(command.words), command.wrappers, command.redirects))
    return outline


def _replace(text: str, spans: list[TextSpan], mask: str = "") -> str:
    """Replace spans, which may overlap, with the mask.

    Without a mask, a span becomes a letter that differs from its text. Unlike `***`, it parses in every language.
    """
    parts = list[str]()
    position = 0
    for start, end in sorted(spans):
        if start > position or not parts:
            placeholder = "y" if text[start] == "x" else "x"
            parts += [text[position:start], mask or placeholder]
        position = max(position, end)
    return "".join([*parts, text[position:]])


def _is_random(candidate: str) -> bool:
    """Whether text looks like a generated token, rather than a hash, a path, a CamelCase name or encoded text."""
    text = _HEX.sub("", candidate)
    non_words = _WORD.sub("", text)
    is_mixed = any(map(str.isdigit, text)) and any(map(str.isupper, non_words)) and any(map(str.islower, non_words))
    is_path = max(map(len, text.split("/"))) < PATH_NAME_MAX
    is_random = is_mixed and not is_path and len(text) >= RANDOM_MIN and len(non_words) >= RANDOM_SHARE * len(text)
    return is_random and not _is_encoded_text(candidate)


def _is_encoded_text(text: str) -> bool:
    """Whether this is readable text in base64: a hidden command, which the log must show, and no random token."""
    try:
        return b64decode(text + "=" * (-len(text) % 4), validate=True).decode().replace("\n", " ").isprintable()
    except ValueError:
        return False


def mask_json(value: Any, language: CodeLanguage | None = None) -> Any:
    """Return a copy of a JSON value without recognised secrets. A field with the name of a secret becomes `***`."""
    if isinstance(value, str):
        return masked(value, language)
    if isinstance(value, list):
        return [mask_json(element, language) for element in value]
    if isinstance(value, dict):
        fields: dict[str, Any] = {}
        for name, field in value.items():
            if is_secret_name(name):
                fields[name] = MASK
            else:
                fields[name] = mask_json(field, "bash" if name in LINE_FIELDS else language)
        return fields
    return value


def find_hidden_secrets(line: str, language: Language) -> set[str]:
    """Return the secrets of a command line that occur nowhere in the masked line, for `hide_secrets`."""
    spans = _find_secrets(line, language)
    shown = _replace(line, spans, MASK)
    hidden = set()
    for start, end in spans:
        secret = line[start:end]
        if len(secret) >= HIDDEN_MIN and secret not in shown:
            hidden.add(secret)
    return hidden


def hide_secrets(text: str, secrets: Iterable[str]) -> str:
    """Mask the secrets of a whole line in a text that quotes a part of it.

    In `echo SECRET | docker login --password-stdin`, only the second command shows that the first one prints a secret.
    """
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, MASK)
    return text


def masked_words(words: Sequence[str]) -> list[str]:
    """Mask the words of a parsed command."""
    return shlex.split(masked(shlex.join(words), "bash"))
