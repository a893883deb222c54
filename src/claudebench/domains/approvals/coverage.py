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
from claudebench.guard.facts.tools import ARGUMENT_FIELDS, FOLDER_FIELDS, LINE_FIELDS, kind_of, lines_of
from claudebench.guard.secrets.call_summary import NOTE_FIELDS, TEXT_MAX, identify_call, mask_start, summarise_call
from claudebench.guard.secrets.redaction import mask_json

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.checkouts import FileLocation
    from claudebench.guard.model import ToolCall

COVERED_TEXT_MAX = 200  # characters
BY_ALL = ", by every agent"
_encode = msgspec.json.Encoder(order="sorted").encode


class Coverage(NamedTuple):
    """The hashes of the calls that an answer covers: only this call, those of its session, and those of all agents."""

    call: str
    session: str
    always: str
    covers: Covers


def find_coverage(call: ToolCall, rule_id: str, directory: FileLocation, files: Sequence[FileLocation]) -> Coverage:
    """Return what the answers to a call cover.

    Args:
        call: the call.
        rule_id: the rule that asks.
        directory: where the call runs.
        files: the files that it writes.
    """
    exact, kind = identify_call(call), kind_of(call.tool, call.params)

    def digest(*parts: object) -> str:
        return sha256(_encode((rule_id, kind, *parts))).hexdigest()

    if kind == "shell":
        in_session = always = digest(directory.repository, directory.path, exact)
        line = f"exactly `{_shorten('; '.join(lines_of(call.params)))}` in {show_directory(directory)}"
        covers = Covers(line, line + BY_ALL)
    elif kind == "write" and files:
        places = sorted({(each.repository, each.path) for each in files})
        always = digest(call.tool, places)
        names = _shorten(", ".join(sorted({each.path for each in files})))
        if directory.name and all(each.checkout == directory.checkout for each in files):
            in_session, in_checkout = (
                digest(call.tool, directory.checkout),
                f"{call.tool} of all files in {directory.name}",
            )
        else:
            in_session, in_checkout = always, f"{call.tool} of {names}"
        covers = Covers(in_checkout, f"{call.tool} of {names} in {show_directory(directory)}{BY_ALL}")
    else:
        in_session = always = digest(call.tool)
        covers = Covers(f"every call of {call.tool}", f"every call of {call.tool}{BY_ALL}")
    return Coverage(digest(call.tool, call.cwd, exact), in_session, always, covers)


def show_directory(location: FileLocation) -> str:
    """Return a directory for people: `shop/web` in a repository, else the absolute path."""
    return "/".join(filter(None, (location.name, location.path)))


def describe_call(call: ToolCall) -> str:
    """Return a call for the person who decides about it, with secrets masked. The text states if a part is missing."""
    summary: dict[str, Any] = summarise_call(call)
    if "paths" in summary:
        return " ".join((call.tool, *summary["paths"]))
    text = summary["command"] if "command" in summary else f"{call.tool} {summary['input']}"
    length = len("\n".join(lines_of(call.params))) if "command" in summary else len(_encode(call.params))
    return text if length <= TEXT_MAX else f"{text}... (the first {TEXT_MAX} of {length} characters)"


def describe_options(call: ToolCall) -> str:
    """Return the parameters that change what a command line does, such as its environment, with secrets masked."""
    if not isinstance(call.params, dict) or kind_of(call.tool, call.params) != "shell":
        return ""
    known = {*LINE_FIELDS, *ARGUMENT_FIELDS, *FOLDER_FIELDS, *NOTE_FIELDS}
    options = {name: value for name, value in call.params.items() if name not in known}
    return f" (with {_shorten(_encode(mask_json(options)).decode())})" if options else ""


def _shorten(text: str) -> str:
    shown = mask_start(text)
    return shown if len(shown) <= COVERED_TEXT_MAX else f"{shown[:COVERED_TEXT_MAX]}..."
