"""Which calls an answer covers, as hashes for the comparison and as text for the user who answers.

An answer for a session or for always covers these calls, if the same rule asks about them:

- a command line: exactly this one in this directory, also in other worktrees of the repository;
- a tool that writes files: all files of the checkout for a session, and only these files for always;
- another tool: all its calls.

An answer about a call that acts for the user, such as the start of a run, covers only that call.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.domains.approvals.model import Covers
from claudebench.agents.guard.call_summary import NOTE_FIELDS, identify_call, mask_start
from claudebench.agents.guard.delegation import decide_delegation
from claudebench.agents.guard.facts.tools import FOLDER_FIELDS, kind_of, language_of, lines_of, paths_of
from claudebench.base.secrets.redaction import LINE_FIELDS, mask_json, masked
from claudebench.errors import LimitReached

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.guard.model import ToolCall
    from claudebench.agents.repository.checkouts import FileLocation
    from claudebench.base.shell import Language

CALL_MAX = 32_768  # characters: twice the longest line that the guard reads
COVERED_TEXT_MAX = 200  # characters
BY_ALL = ", by every agent"
_encode = msgspec.json.Encoder(order="sorted").encode


class Coverage(NamedTuple):
    """The hashes of the calls that an answer covers: only this call, its session's calls, and all agents' calls."""

    call: str
    session: str
    always: str
    covers: Covers


def find_coverage(
    call: ToolCall, rule_id: str, directory: FileLocation, files: Sequence[FileLocation], member: str = ""
) -> Coverage:
    """Return which calls an answer to `call` would cover, for each scope: once, session and always.

    Args:
        call: the call.
        rule_id: the rule that asks.
        directory: where the call runs.
        files: the files that it writes.
        member: the member whose agent asks. An answer never covers another member's agents.
    """
    call_identity = identify_call(call)
    kind = kind_of(call.tool, call.params)
    by_all = f"{BY_ALL} of {member}" if member else BY_ALL

    def digest(*parts: object) -> str:
        """Return the hash for one scope. An answer covers the calls that have the same hash."""
        return sha256(_encode((rule_id, kind, *parts)) + member.encode()).hexdigest()

    if decide_delegation(call):
        always_hash = digest()  # no answer is ever stored under it
        session_hash = always_hash
        covers = Covers("", "")
    elif kind == "shell":
        always_hash = digest(directory.repository, directory.path, call_identity)
        session_hash = always_hash
        command = _shorten("; ".join(lines_of(call.params)), language_of(call))
        line = f"exactly `{command}` in {show_directory(directory)}"
        covers = Covers(line, line + by_all)
    elif kind == "write" and files:
        places = sorted({(file.repository, file.path) for file in files})
        always_hash = digest(call.tool, places)
        names = _shorten(", ".join(sorted({file.path for file in files})))
        if directory.name and all(file.checkout == directory.checkout for file in files):
            session_hash = digest(call.tool, directory.checkout)
            session_text = f"{call.tool} of all files in {directory.name}"
        else:
            session_hash = always_hash
            session_text = f"{call.tool} of {names}"
        covers = Covers(session_text, f"{call.tool} of {names} in {show_directory(directory)}{by_all}")
    else:
        always_hash = digest(call.tool)
        session_hash = always_hash
        covers = Covers(f"every call of {call.tool}", f"every call of {call.tool}{by_all}")
    return Coverage(digest(call.tool, call.cwd, call_identity), session_hash, always_hash, covers)


def show_directory(location: FileLocation) -> str:
    """Return a directory's display name: `shop/web` in a repository, otherwise the absolute path."""
    return "/".join(filter(None, (location.name, location.path)))


def describe_call(call: ToolCall) -> str:
    """Return a whole call for the user who decides about it, with secrets masked and control characters escaped.

    Raises:
        LimitReached: the call is too long to show. Users must not approve a call that they see only in part.
    """
    if len(_encode(call.params)) <= CALL_MAX:
        text = _escape_controls(_describe(call))
        if len(text) <= CALL_MAX:
            return text
    raise LimitReached(f"a request shows at most {CALL_MAX} characters; split the call", reason="call")


def _describe(call: ToolCall) -> str:
    """Return a call's command lines, or its tool and paths, followed by its other parameters. Secrets are masked."""
    params = call.params if isinstance(call.params, dict) else {"input": call.params}
    is_shell = kind_of(call.tool, call.params) == "shell"
    lines = lines_of(call.params) if is_shell else None
    if lines:
        known = {*LINE_FIELDS, *FOLDER_FIELDS, *NOTE_FIELDS}
        # Leave out the parameters that only repeat the command, its directory or its description.
        options = {name: value for name, value in params.items() if name not in known and [value] != lines}
        text = "\n".join(masked(line, language_of(call)) for line in lines)
        return f"{text} (with{_list_values(mask_json(options, 'unknown'))})" if options else text
    paths = [path for path in paths_of(call) if isinstance(path, str)]
    others = {name: value for name, value in params.items() if [value] != paths}
    return " ".join((call.tool, *mask_json(paths, "unknown"))) + _list_values(mask_json(others, "unknown"))


def _list_values(value: Any) -> str:
    """Format a JSON value like YAML, to follow `name:`. Objects, lists and multi-line texts become indented lines."""
    if isinstance(value, (dict, list)):
        items = value.items() if isinstance(value, dict) else enumerate(value, 1)
        block = "".join(f"\n{name}:{_list_values(item)}" for name, item in items)
    else:
        text = value if isinstance(value, str) else _encode(value).decode()
        if "\n" not in text:
            return f" {text}"
        block = f"\n{text}"
    return block.replace("\n", "\n  ")


def _escape_controls(text: str) -> str:
    """Replace unprintable characters, except newline and tab, with their Python escape sequences."""
    return "".join(char if char.isprintable() or char in "\n\t" else repr(char)[1:-1] for char in text)


def _shorten(text: str, language: Language | None = None) -> str:
    """Return the start of a text for display, with secrets masked and control characters escaped."""
    shown = _escape_controls(mask_start(text, language))
    return shown if len(shown) <= COVERED_TEXT_MAX else f"{shown[:COVERED_TEXT_MAX]}..."
