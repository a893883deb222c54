"""AppleScript: the shell code that it runs or types, and the files that it deletes.

The code is searched for the commands that have these effects. Rules see the code itself as an argument of `osascript`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.languages.side_effects import HOME
from claudebench.base.shell.quoting import quote_word

if TYPE_CHECKING:
    from claudebench.base.shell.languages.side_effects import SideEffects

_COMMENT = re.compile(r'("(?:\\.|[^"\\])*"?)|--[^\n]*|\(\*.*?(?:\*\)|\Z)', re.DOTALL)
_RUNS_SHELL = re.compile(
    r"\b(?:do\s+shell\s+script|do\s+script|write\s+text|doShellScript|doScript)\b[\s(]*", re.IGNORECASE
)
_RUNS_CODE = re.compile(r"\brun\s+script\s+(?=\"|\w+\s*$)", re.IGNORECASE | re.MULTILINE)
_AS_ADMINISTRATOR = re.compile(
    r"[^\n]*\badministrator\s+privileges|[^\n]*\badministratorPrivileges\s*:\s*true", re.IGNORECASE
)
_DELETES = re.compile(
    r"\b(?:delete\s+([^\n]*)|move\s+([^\n]{0,200}?)\s+to\s+(?:the\s+)?trash)|(?:removeItemAtPath|trashItemAtURL)([^\n]*)",
    re.IGNORECASE,
)
_FILE_MANAGER = re.compile(r"[\"'](?:Finder|System Events|com\.apple\.finder)[\"']|NSFileManager", re.IGNORECASE)
_FOLDERS = {
    "startup disk": "/", "home": "~", "desktop": "~/Desktop", "documents": "~/Documents", "downloads": "~/Downloads",
    "library": "~/Library",
}  # fmt: skip
_FOLDER = re.compile(rf"\b(?:{'|'.join(_FOLDERS)})\b", re.IGNORECASE)
_ASSIGNED = re.compile(r"\b(?:set\s+(\w+)\s+to|(?:const|let|var)\s+(\w+)\s*=)\s+", re.IGNORECASE)
_STRING = r"""\"(?:\\.|[^\"\\])*\"|'(?:\\.|[^'\\])*'|`[^`]*`"""
_TERM = re.compile(
    rf"\s*(?P<quoted>quoted\s+form\s+of\s+)?(?:(?P<text>{_STRING})|(?P<other>[^&+\n\"'`]+))", re.IGNORECASE
)
_OPTIONS = re.compile(r"\s(?:with|without|as|in|to|user|password|altering)\b.*", re.IGNORECASE | re.DOTALL)
_NAME = re.compile(r"[(\s]*(\w+)[)\s]*")
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)
_ESCAPES = {"n": "\n", "r": "\n", "t": "\t"}
_CALLS_MAX = 64
_TERMS_MAX = 32
_NESTED_MAX = 4


def read_applescript(effects: SideEffects, code: str, nested: int = 0) -> None:
    """Record the shell code and the deletions in AppleScript, or in JavaScript for the same objects."""
    # Remove comments, and join lines that end with AppleScript's continuation character.
    code = _COMMENT.sub(lambda match: match[1] or " ", code).replace("\u00ac\n", " ")
    calls = [match for pattern in (_ASSIGNED, _RUNS_SHELL, _RUNS_CODE, _DELETES) for match in pattern.finditer(code)]
    if len(calls) > _CALLS_MAX or nested > _NESTED_MAX:
        effects.mark_uncertain("is too long to analyse")
        return
    values: dict[str, str] = {}
    for call in sorted(calls, key=re.Match.start):
        if call.re is _DELETES:
            if _FILE_MANAGER.search(code):
                _delete(effects, next(filter(None, call.groups()), ""))
            continue
        value = _evaluate(code, call.end(), values)
        if call.re is _ASSIGNED:
            values[call[1] or call[2]] = value
        elif call.re is _RUNS_CODE:
            read_applescript(effects, value, nested + 1)
        elif _AS_ADMINISTRATOR.match(code, call.end()):
            effects.command(("sudo", "sh", "-c", value))
        else:
            effects.shell(value)


def _evaluate(code: str, index: int, values: dict[str, str]) -> str:
    """Evaluate the string concatenation at `index`, such as `"rm " & quoted form of p`, as shell code.

    `values` holds the variables assigned so far. An unknown part becomes `$_`, which the shell parser treats as
    unknown.
    """
    parts: list[str] = []
    while len(parts) < _TERMS_MAX:
        term = _TERM.match(code, index)
        if not term:
            break
        other = _OPTIONS.sub("", term["other"] or "")
        name = _NAME.fullmatch(other)
        text = values.get(name[1]) if name else None
        if "path to home" in (term["other"] or "").lower():
            text = "$HOME/"
        if term["text"]:
            text = _ESCAPED.sub(lambda match: _ESCAPES.get(match[1], match[1]), term["text"][1:-1])
        if term["quoted"]:
            # `quoted form of` makes one shell word. A leading `$HOME` must still expand.
            home = '"$HOME"' if text and text.startswith("$HOME") else ""
            parts.append('"$_"' if text is None else home + quote_word(text.removeprefix("$HOME")))
        else:
            parts.append("$_" if text is None else text)
        index = term.end()
        while code[index : index + 1] in (" ", ")"):
            index += 1
        if code[index : index + 1] not in ("&", "+"):
            break
        index += 1
    return "".join(parts)


def _delete(effects: SideEffects, operand: str) -> None:
    """Record a deletion by Finder. `folder "b" of folder "a" of home` is `~/a/b`."""
    names = [name[1:-1] for name in re.findall(_STRING, operand)]
    folder = _FOLDER.search(re.sub(_STRING, "", operand))
    path = re.sub("^~(?=/|$)", HOME, "/".join(reversed(names)))
    if ":" in path:  # "Macintosh HD:Users:dev"
        path = "/" + path.partition(":")[2].replace(":", "/")
    elif folder:
        path = f"{_FOLDERS[folder[0].lower()].replace('~', HOME)}/{path}"
    if path:
        effects.change("trash", path)
    else:
        effects.mark_uncertain("deletes files that are known only at run time")
