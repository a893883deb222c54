"""Which calls an answer covers, as hashes for the comparison and as text for the person who answers.

An answer for a session or for always covers these calls, if the same rule asks about them:

- a command line: exactly this one in this directory, also in other worktrees of the repository;
- a tool that writes files: all files of the checkout for a session, and only these files for always;
- another tool: all its calls.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.domains.approvals.model import Covers
from claudebench.errors import LimitReached
from claudebench.guard.facts.tools import FOLDER_FIELDS, LINE_FIELDS, kind_of, language_of, lines_of, paths_of
from claudebench.guard.secrets.call_summary import NOTE_FIELDS, identify_call, mask_start
from claudebench.guard.secrets.redaction import mask_json, masked

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.checkouts import FileLocation
    from claudebench.guard.model import ToolCall
    from claudebench.shell import Language

CALL_MAX = 32_768  # characters: twice the longest line that the guard reads
COVERED_TEXT_MAX = 200  # characters
BY_ALL = ", by every agent"
_encode = msgspec.json.Encoder(order="sorted").encode


class Coverage(NamedTuple):
    """The hashes of the calls that an answer covers: only this call, those of its session, and those of all agents."""

    call: str
    session: str
    always: str
    covers: Covers


def find_coverage(
    call: ToolCall, rule_id: str, directory: FileLocation, files: Sequence[FileLocation], member: str = ""
) -> Coverage:
    """Return what the answers to a call cover.

    Args:
        call: the call.
        rule_id: the rule that asks.
        directory: where the call runs.
        files: the files that it writes.
        member: the person whose agent asks. An answer never covers the agents of another one.
    """
    exact = identify_call(call)
    kind = kind_of(call.tool, call.params)
    by_all = f"{BY_ALL} of {member}" if member else BY_ALL

    def digest(*parts: object) -> str:
        return sha256(_encode((rule_id, kind, *parts)) + member.encode()).hexdigest()

    if kind == "shell":
        in_session = always = digest(directory.repository, directory.path, exact)
        line = (
            f"exactly `{_shorten('; '.join(lines_of(call.params)), language_of(call))}` in {show_directory(directory)}"
        )
        covers = Covers(line, line + by_all)
    elif kind == "write" and files:
        places = sorted({(each.repository, each.path) for each in files})
        always = digest(call.tool, places)
        names = _shorten(", ".join(sorted({each.path for each in files})))
        if directory.name and all(each.checkout == directory.checkout for each in files):
            in_session = digest(call.tool, directory.checkout)
            in_checkout = f"{call.tool} of all files in {directory.name}"
        else:
            in_session = always
            in_checkout = f"{call.tool} of {names}"
        covers = Covers(in_checkout, f"{call.tool} of {names} in {show_directory(directory)}{by_all}")
    else:
        in_session = always = digest(call.tool)
        covers = Covers(f"every call of {call.tool}", f"every call of {call.tool}{by_all}")
    return Coverage(digest(call.tool, call.cwd, exact), in_session, always, covers)


def show_directory(location: FileLocation) -> str:
    """Return a directory for people: `shop/web` in a repository, else the absolute path."""
    return "/".join(filter(None, (location.name, location.path)))


def describe_call(call: ToolCall) -> str:
    """Return a whole call for the person who decides about it, with secrets masked and control characters escaped.

    Raises:
        LimitReached: the call is too long. Nobody may approve it from a part.
    """
    if len(_encode(call.params)) > CALL_MAX or len(text := _escape_controls(_describe(call))) > CALL_MAX:
        raise LimitReached(f"a question shows at most {CALL_MAX} characters; split the call", reason="call")
    return text


def _describe(call: ToolCall) -> str:
    params = call.params if isinstance(call.params, dict) else {"input": call.params}
    if kind_of(call.tool, call.params) == "shell" and (lines := lines_of(call.params)):
        known = {*LINE_FIELDS, *FOLDER_FIELDS, *NOTE_FIELDS}
        options = {name: value for name, value in params.items() if name not in known and [value] != lines}
        text = "\n".join(masked(line, language_of(call)) for line in lines)
        return f"{text} (with{_list_values(mask_json(options, 'unknown'))})" if options else text
    paths = [path for path in paths_of(call) if isinstance(path, str)]
    others = {name: value for name, value in params.items() if [value] != paths}
    return " ".join((call.tool, *mask_json(paths, "unknown"))) + _list_values(mask_json(others, "unknown"))


def _list_values(value: Any) -> str:
    """Return what follows the name of a JSON value: its text, or an indented line `name: value` for each member."""
    if isinstance(value, (dict, list)):
        members = value.items() if isinstance(value, dict) else enumerate(value, 1)
        return "".join(f"\n{name}:{_list_values(each)}" for name, each in members).replace("\n", "\n  ")
    text = value if isinstance(value, str) else _encode(value).decode()
    return f"\n{text}".replace("\n", "\n  ") if "\n" in text else f" {text}"


def _escape_controls(text: str) -> str:
    return "".join(each if each.isprintable() or each in "\n\t" else repr(each)[1:-1] for each in text)


def _shorten(text: str, language: Language | None = None) -> str:
    shown = _escape_controls(mask_start(text, language))
    return shown if len(shown) <= COVERED_TEXT_MAX else f"{shown[:COVERED_TEXT_MAX]}..."
