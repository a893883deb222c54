"""A program that runs Pygments within a CPU limit. It imports nothing from ClaudeBench, so that it starts quickly.

A lexer can backtrack for hours on hostile text. It holds the GIL meanwhile, and only a signal to the main thread stops
it, so it cannot run in the server.

The input is a JSON list of `[path, text, line number]`. For each of them, one line of output lists the tokens of each
line as `[class, length]`. The list is empty if the language is unknown, or if the lexer fails.
"""

from __future__ import annotations

import json
import re
import signal
import sys
import time
from functools import cache
from typing import Any

from pygments.lexers import find_lexer_class, get_all_lexers
from pygments.token import STANDARD_TYPES

TOTAL_CPU_S = 2.0
TEXT_CPU_S = 1.0
PLAIN_CLASSES = {"w", "n", "p", "err"}  # a fragment of valid code often has lexical errors
PREFERRED_LANGUAGES = {"C", "C++", "HTML", "Objective-C", "Perl", "S", "SQL", "XML"}  # where several share a suffix
TRIPLE_QUOTE = '"""'
BEFORE_OPENING_QUOTE = re.compile(r"([=(\[{,:]|\breturn)\s*[rbfRBF]{0,2}\Z")
COMMENT_CONTINUATION = re.compile(r"\s+\*(\s|/)")


def main() -> None:
    """Answer the request on stdin. When the time is used up, the output ends early."""
    signal.signal(signal.SIGPROF, _interrupt)
    for path, text, line_number in json.load(sys.stdin):
        remaining_s = TOTAL_CPU_S - time.process_time()
        if remaining_s <= 0:
            return
        signal.setitimer(signal.ITIMER_PROF, min(TEXT_CPU_S, remaining_s))
        try:
            lines = _lex(path, text, line_number)
        except Exception:  # noqa: BLE001 - after a timeout or a lexer's bug, the text stays plain
            lines = []
        signal.setitimer(signal.ITIMER_PROF, 0)
        sys.stdout.write(json.dumps(lines) + "\n")


def _interrupt(*_: object) -> None:
    raise TimeoutError


def _lex(path: str, text: str, line_number: int) -> list[list[tuple[str, int]]]:
    lexer = _find_lexer(path.rpartition("/")[2])
    if not lexer:
        return []
    opening = _guess_opening(lexer.name, text) if line_number > 1 else ""
    closing = "*/\n" if text.rfind("/*") > text.rfind("*/") or opening == "/*\n" else ""
    lines: list[list[tuple[str, int]]] = [[]]
    for _, token_type, value in lexer.get_tokens_unprocessed(opening + text + closing):
        token_class = _short_class(token_type)
        for index, part in enumerate(value.split("\n")):
            if index:
                lines.append([])
            line = lines[-1]
            if line and line[-1][0] == token_class:
                line[-1] = (token_class, line[-1][1] + len(part))
            elif part:
                line.append((token_class, len(part)))
    return lines[1:] if opening else lines


def _guess_opening(language: str, text: str) -> str:
    """Return a line that opens the docstring or comment in which a text seems to start, or ''."""
    if language == "Python":
        return f"{TRIPLE_QUOTE}\n" if _starts_in_string(text) else ""
    return "/*\n" if COMMENT_CONTINUATION.match(text) else ""


def _starts_in_string(text: str) -> bool:
    before, quote, after = text.partition(TRIPLE_QUOTE)
    if not quote or not after.startswith(("\n", "\r", ")", ",", ".")):
        return False
    if not before.strip():  # a blank line usually follows a docstring, and rarely begins one
        return after.startswith("\n\n") or text.count(TRIPLE_QUOTE) % 2 == 1
    return not BEFORE_OPENING_QUOTE.search(before)


@cache
def _find_lexer(name: str) -> Any:
    """Return the lexer for a file name, or None. Pygments' own search scans all installed packages for each name."""
    suffix = name.rpartition(".")[2]
    languages = _languages_by_pattern()
    found = languages.get(name) or languages.get(f"*.{suffix}")
    if not found:
        return None
    language = next((language for language in found if language in PREFERRED_LANGUAGES), found[0])
    return find_lexer_class(language)(startinline=True)  # a hunk of PHP has no `<?php`


@cache
def _languages_by_pattern() -> dict[str, list[str]]:
    languages: dict[str, list[str]] = {}
    for language, _, patterns, _ in get_all_lexers(plugins=False):
        for pattern in patterns:
            languages.setdefault(pattern, []).append(language)
    return languages


@cache
def _short_class(token_type: Any) -> str:
    while token_type not in STANDARD_TYPES:
        token_type = token_type.parent
    name: str = STANDARD_TYPES[token_type]
    return "" if name in PLAIN_CLASSES else name


if __name__ == "__main__":
    main()
