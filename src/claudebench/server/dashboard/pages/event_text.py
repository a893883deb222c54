"""Describes events in one line."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.core.log.event import APP_PREFIX
from claudebench.domains.hooks.hooks import HookDecided
from claudebench.server.dashboard.formats import begin_sentence, describe_value

if TYPE_CHECKING:
    from claudebench.core.log.event import Catalogue, Event

DECISIONS = {"allow": "Allowed", "deny": "Denied", "ask": "Asks you:", "rewrite": "Rewrote"}
CODE_FIELDS = ("paths", "question", "tool", "command", "key")
TEXT_FIELDS = ("text", "message", "note", "error", "reason", "name", "decision", "instanceId", "group")
"""The fields of a payload that describe an event. The first one that exists is shown."""


class EventText(NamedTuple):
    """What happened, with the command or the files as `code`, and a `detail` such as an error."""

    words: str
    code: str = ""
    detail: str = ""


def describe_event(event: Event, catalogue: Catalogue, task_text: str) -> EventText:
    """Return what happened. `task_text` is that of the task with this subject, or ''."""
    if event.type == "hook.decided":
        return _describe_decision(msgspec.json.decode(event.payload, type=HookDecided))
    payload = event.data
    if event.type.startswith(APP_PREFIX) or not isinstance(payload, dict):
        return EventText("", describe_value(payload))
    code = "" if event.type.startswith("task.") else _first(payload, CODE_FIELDS)
    detail = "" if code else _first(payload, TEXT_FIELDS)
    if event.type.startswith("task.") and (text := task_text or payload.get("doc", {}).get("text")):
        return EventText(describe_value(text), "", detail)
    words = catalogue.types[event.type].description if event.type in catalogue.types else event.type
    return EventText(begin_sentence(words) + (":" if code else ""), code, detail)


def explain_decision(event: Event) -> str:
    """Return why the guard decided on a tool call as it did."""
    call = msgspec.json.decode(event.payload, type=HookDecided)
    took = f"It took {call.took_us / 1000:.1f} ms with the rules {call.rules_version}."
    if not call.rule_id:
        return f"No rule of the guard matches this call. {took}"
    return f"The rule {call.rule_id} ({call.severity}) matches this call: {call.reason} {took}"


def explain_command(event: Event) -> str:
    """Return the command that shows how the guard reads a command line, or '' for other tool calls."""
    call = msgspec.json.decode(event.payload, type=HookDecided)
    return f"claudebench guard explain {shlex.quote(call.command)}" if call.command else ""


def _describe_decision(call: HookDecided) -> EventText:
    paths = " ".join(path.removeprefix(f"{call.cwd}/") for path in call.paths or ())
    what = describe_value(call.command or f"{call.tool} {paths or call.input or ''}")
    return EventText(DECISIONS[call.decision], what, describe_value(call.reason or ""))


def _first(payload: dict[str, Any], names: tuple[str, ...]) -> str:
    value = next((payload[name] for name in names if payload.get(name)), "")
    if isinstance(value, dict) and "call" in value:  # the call of a question
        value = value["call"]
    if isinstance(value, list):
        value = " ".join(map(str, value))
    return describe_value(value)
