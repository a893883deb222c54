"""Finds out what inline code does from the modules that it imports and the functions that it calls.

`python -c "import boto3; boto3.client('s3').delete_bucket(...)"` imports `boto` and calls `delete bucket`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.guard import regex
from claudebench.guard.facts.action_words import words_in

if TYPE_CHECKING:
    from claudebench.shell import ShellCommand

CODE_CHARS_MAX = 20_000
# Only at the beginning of a statement, because a script that edits source files has other code in its strings.
_IMPORT = re.compile(
    r"(?:^|[;\n{(]|['\"] ?)\s*(?:(?:const|let|var|import|from)\s[^=;\n]{1,60}(?:=\s*(?:await\s+)?|from\s+))?"
    r"(?:new\s+)?\(?(?:import|from|require|use|using|library)\W{1,3}([\w@/.:-]+)"
)
_IMPORT_OPTION = re.compile(r"-[rM]([\w:/-]{3,})")
_PACKAGE = re.compile(r"\b(?:new\s+([\w\\]+)|([\w.]++)::)")  # in PHP and R
_CALL = re.compile(
    r"(?<!def )(?<!function )\b([A-Za-z_]\w*+)[!?]?(?=\(|\s?\{|[!?][\s;\"')}]|[!?]?$)|&:(\w+)|\.(\w+)(?=\s+[\"'])"
)
# Searched with RE2, which is thirty times as fast as `re` in long code.
_FOR_TESTS = r"localhost|127\.0\.0\.1|0\.0\.0\.0|:memory:|\bmoto\b|mock|sk_test|emulator|_test\b|\btest_db|sandbox"


class CodeWords(NamedTuple):
    """The words in the names of imported modules, and of called functions."""

    imports: frozenset[str]
    calls: frozenset[str]


NO_CODE = CodeWords(frozenset(), frozenset())


def code_words(command: ShellCommand) -> CodeWords:
    """Return the words of the code in the arguments or the standard input. Code that uses a mock has none."""
    texts = [word for word in command.words[1:] if "(" in word or "&:" in word or "delete" in word]
    if not texts and command.stdin:
        texts = [command.stdin]
    code = "\n".join(texts)[:CODE_CHARS_MAX]
    if not code or regex.search(_FOR_TESTS, code) or any("test" in value for _, value in command.assignments):
        return NO_CODE
    modules = _IMPORT.findall(code) + [" ".join(groups) for groups in _PACKAGE.findall(code)]
    modules = [module for module in modules if not module.startswith("django.")]  # `django.contrib.auth` is no service
    modules += [option[1] for option in map(_IMPORT_OPTION.fullmatch, command.words) if option]
    names = (next(filter(None, groups), "") for groups in _CALL.findall(code))
    return CodeWords(frozenset(words_in(" ".join(modules))), frozenset(words_in(" ".join(names))))
