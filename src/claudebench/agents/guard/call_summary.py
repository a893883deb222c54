"""Converts a tool call to a short summary for the event log, and back for `claudebench guard replay`."""

from __future__ import annotations

from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.agents.guard.facts.tools import (
    ARGUMENT_FIELDS,
    PATCH_FIELDS,
    PATH_FIELDS,
    kind_of,
    language_of,
    lines_of,
    paths_of,
)
from claudebench.agents.guard.model import ToolCall
from claudebench.base.secrets.redaction import LINE_FIELDS, find_candidates, mask_json, masked

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.base.shell import Language

TEXT_MAX = 2_048  # characters
MASKING_MARGIN = 1_024  # characters after the end that are masked too, so that no secret is cut before it is found
PATHS_MAX = 32
PATCH_MAX = 64 * 1024  # characters
LIST_MAX = 1_024  # entries of a list, such as the words of a command, and of an object
NOTE_FIELDS = frozenset({
    "description", "justification", "timeout", "timeout_ms", "yield_time_ms", "max_output_tokens", "run_in_background",
})  # fmt: skip
"""Parameters that do not change what a command does."""
CALL_FIELDS = (*LINE_FIELDS, *ARGUMENT_FIELDS, *PATH_FIELDS, *PATCH_FIELDS)
_json = msgspec.json.Encoder().encode
_cached_masked = lru_cache(maxsize=256)(masked)  # a hook shows the same texts in its event and in the activity


def summarise_call(call: ToolCall) -> dict[str, Any]:
    """Return the command, the paths or the parameters of a call, shortened and with secrets masked.

    For a long patch, only the files in its first 65,536 characters are returned.
    """
    kind = kind_of(call.tool, call.params)
    if kind == "shell":
        command = _command_text(call)
        if command is not None:
            return {"command": mask_start(command, language_of(call))}
    elif kind == "write":
        paths = paths_of(_shorten(call))
        if paths:
            return {"paths": [mask_start(str(path)) for path in paths[:PATHS_MAX]]}
    params = _cut(call.params)
    encoded = _json(params)
    if len(encoded) <= TEXT_MAX:
        return {"input": _json(mask_json(params)).decode()[:TEXT_MAX]}
    text = encoded[: TEXT_MAX + MASKING_MARGIN + 1].decode(errors="ignore")
    return {"input": mask_start(text.replace("\\n", "\n"))}  # a command is recognised at the start of its line


def is_slow_to_summarise(call: ToolCall) -> bool:
    """Whether a call's command line may hold a secret. Masking then parses it again, which can take 0.1 s."""
    return bool(find_candidates((_command_text(call) or "")[: TEXT_MAX + MASKING_MARGIN]))


def _command_text(call: ToolCall) -> str | None:
    """Return a call's command lines as one text, or None if it has none."""
    params = call.params
    if isinstance(params, dict) and params.keys() - NOTE_FIELDS == {"command"} and isinstance(params["command"], str):
        return params["command"]  # most calls
    lines = lines_of(_shorten(call).params)
    return "\n".join(lines) if lines else None


def _shorten(call: ToolCall) -> ToolCall:
    """Return a call with only the parameters that hold command lines and paths, truncated."""
    params = call.params
    if isinstance(params, dict):
        params = {name: params[name] for name in CALL_FIELDS if name in params}
    return call.with_params(_cut(params))


def _cut(value: object) -> object:
    """Return a copy of a JSON value with long strings, lists and objects truncated, to bound the work on it."""
    if isinstance(value, str):
        return value[:PATCH_MAX]
    if isinstance(value, dict):
        return {name: _cut(field) for name, field in islice(value.items(), LIST_MAX)}
    return [_cut(element) for element in value[:LIST_MAX]] if isinstance(value, list) else value


def describe_call(call: ToolCall) -> str:
    """Return a call as its user would type it: the command line, or the tool and its paths. Long text is cut off."""
    call = _shorten(call)
    text = "; ".join(lines_of(call.params)) or " ".join((call.tool, *map(str, paths_of(call))))
    text = "".join(char if char.isprintable() or char == "\n" else "?" for char in text[: TEXT_MAX + 1])
    return text if len(text) <= TEXT_MAX else f"{text[:TEXT_MAX]}... (cut off)"


def identify_call(call: ToolCall) -> object:
    """Return a JSON value that is equal for calls that do the same, such as a command line with another description."""
    if not isinstance(call.params, dict) or kind_of(call.tool, call.params) != "shell":
        return call.params
    ignored = {*NOTE_FIELDS, *LINE_FIELDS}
    return [lines_of(call.params), {name: value for name, value in call.params.items() if name not in ignored}]


def call_from_summary(payload: Mapping[str, Any]) -> ToolCall | None:
    """Return the call of a `hook.decided` event as far as it was recorded, or None if its parameters were cut off."""
    tool = payload.get("tool")
    cwd = payload.get("cwd")
    if not isinstance(tool, str):
        return None
    if "command" in payload:
        return ToolCall(tool, {"command": payload["command"]}, cwd=cwd)
    if payload.get("paths"):
        first_two_paths = dict(zip(("file_path", "path"), payload["paths"], strict=False))
        return ToolCall(tool, {"edits": [], **first_two_paths}, cwd=cwd)
    try:
        return ToolCall(tool, msgspec.json.decode(payload.get("input", "")), cwd=cwd)
    except msgspec.DecodeError:
        return None


def mask_start(text: str, language: Language | None = None) -> str:
    """Return the first 2,048 characters of a text, with secrets masked."""
    shown = _cached_masked(text[: TEXT_MAX + MASKING_MARGIN], language)
    if len(text) > TEXT_MAX + MASKING_MARGIN:
        shown = shown[:-MASKING_MARGIN]  # may end with the beginning of a secret
    return shown[:TEXT_MAX]
