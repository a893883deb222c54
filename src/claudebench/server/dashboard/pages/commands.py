"""The page of all commands, with their measurements and a form for each."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

from claudebench.core.domains.resilience import circuits as circuit_commands
from claudebench.core.domains.resilience import limits as limit_commands
from claudebench.core.domains.resilience.model import CircuitList, LimitList
from claudebench.core.domains.system import system as system_commands
from claudebench.core.domains.system.model import MetricsRequest
from claudebench.core.rpc.empty_request import IGNORED, EmptyRequest
from claudebench.errors import NotFound, nearest
from claudebench.server.dashboard.page import PageContent

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.core.domains.resilience.model import CommandLimits, LimitPage
    from claudebench.core.domains.system.model import CommandInfo, CommandMetrics
    from claudebench.server.dashboard.page import PageRequest

Schema = dict[str, Any]
LONG_TEXT = 500  # a field that accepts this many characters gets a text area

DEFAULT = "task.create"
PERCENTILE_CALLS_MIN = 100
"""A 99th percentile needs this number of calls."""
LETTERS = {"centralized": "A", "distributed": "B", "hybrid": "C"}
UNITS = {"s": "second", "m": "minute", "h": "hour", "d": "day"}
SORTS = {"calls": "Calls", "p50": "p50 ms", "p99": "p99 ms", "errors": "Errors"}
"""The columns by which the list can be sorted, highest first; else it is sorted by name."""


class FormField(NamedTuple):
    """A field of a request. `kind` selects its control: `json` accepts any JSON value, `list` texts between commas."""

    name: str
    kind: Literal["text", "long", "number", "checkbox", "choice", "list", "json"]
    description: str
    is_required: bool
    default: str
    choices: list[str]
    attributes: dict[str, int | float]

    @property
    def hint(self) -> str:
        """Its bounds and its default, in a few words."""
        low = self.attributes.get("min")
        high = self.attributes.get("max")
        bounds = f"{low:,} to {high:,}" if low is not None and high is not None else ""
        form = {"list": "separated by commas", "json": "JSON"}.get(self.kind, bounds)
        default = f"default {self.default}" if self.default and self.kind != "checkbox" else ""
        return ", ".join(part for part in ("required" if self.is_required else "", form, default) if part)


def form_fields(schema: Schema) -> list[FormField]:
    """Return the fields of a request, the required ones first, without those that the server ignores."""
    definitions = schema.get("$defs", {})
    request = _resolve(schema, definitions)
    required = set(request.get("required", ()))
    fields = [
        _field(name, _resolve(property_, definitions), name in required)
        for name, property_ in request.get("properties", {}).items()
        if property_.get("description") != IGNORED.description
    ]
    return sorted(fields, key=lambda field: not field.is_required)


def _resolve(schema: Schema, definitions: Mapping[str, Schema]) -> Schema:
    """Return a JSON schema with its `$ref` inlined, and with `anyOf: [X, null]` reduced to X."""
    if reference := schema.get("$ref"):
        schema = {**definitions[reference.rpartition("/")[2]], **{key: schema[key] for key in schema if key != "$ref"}}
    choices = [choice for choice in schema.get("anyOf", ()) if choice.get("type") != "null"]
    if len(choices) == 1:
        return {**_resolve(choices[0], definitions), **{key: schema[key] for key in schema if key != "anyOf"}}
    return schema


def _field(name: str, schema: Schema, is_required: bool) -> FormField:  # noqa: FBT001
    """Return the form field for a property's JSON schema, with its bounds as HTML attributes."""
    limits = {"min": "minimum", "max": "maximum", "minlength": "minLength", "maxlength": "maxLength"}
    return FormField(
        name,
        _kind(schema),
        schema.get("description", ""),
        is_required,
        _format_default(schema.get("default")),
        schema.get("enum", []),
        {attribute: schema[keyword] for attribute, keyword in limits.items() if keyword in schema},
    )


def _kind(schema: Schema) -> Literal["text", "long", "number", "checkbox", "choice", "list", "json"]:
    """Return the kind of form control that suits a JSON schema."""
    if "enum" in schema:
        return "choice"
    match schema.get("type"):
        case "string":
            return "long" if schema.get("maxLength", 0) >= LONG_TEXT else "text"
        case "integer" | "number":
            return "number"
        case "boolean":
            return "checkbox"
        case "array" if schema.get("items", {}).get("type") == "string":
            return "list"
    return "json"


def _format_default(value: Any) -> str:
    """Return a parameter's default value as text, or '' if it is missing or empty."""
    if value in (None, "", [], {}):
        return ""
    if isinstance(value, str):
        return value
    return msgspec.json.encode(value).decode()


class CommandRow(NamedTuple):
    """A command. `metrics` is None if it has not been called since the server started."""

    info: CommandInfo
    metrics: CommandMetrics | None
    circuit: str

    @property
    def calls(self) -> int:
        return self.metrics.calls if self.metrics else 0

    @property
    def p50(self) -> float | None:
        return self.metrics.p50_ms if self.metrics else None

    @property
    def p99(self) -> float | None:
        return self.metrics.p99_ms if self.metrics and self.metrics.calls >= PERCENTILE_CALLS_MIN else None

    @property
    def errors(self) -> int:
        return sum(self.metrics.errors.values()) if self.metrics else 0


async def read_commands(page: PageRequest) -> PageContent:
    """Return the page `/commands` or `/commands/NAME`."""
    listed, metrics, circuits = await asyncio.gather(
        page.read(system_commands.discover, EmptyRequest()),
        page.read(system_commands.metrics, MetricsRequest()),
        page.read(circuit_commands.list_circuits, CircuitList()),
    )
    measured = {figures.command: figures for figures in metrics.commands if figures.calls}
    open_circuits = {circuit.circuit: circuit.state for circuit in circuits.circuits if circuit.state != "closed"}
    rows = {
        info.name: CommandRow(info, measured.get(info.name), open_circuits.get(info.name, ""))
        for info in listed.commands
        if "http" in info.transports
    }
    name = page.path.removeprefix("/commands").strip("/")
    selected = rows.get(name or DEFAULT)
    if selected is None:
        near = nearest(name, rows)
        raise NotFound(f"there is no command {name[:60]!r}" + (f"; did you mean {near}?" if near else ""))
    words = page.query.get("q", "").lower().split()
    sort = page.query.get("sort", "")
    fields = form_fields(selected.info.input)
    values = {
        "rows": _sort([row for row in rows.values() if all(word in _searchable_text(row) for word in words)], sort),
        "sort": sort,
        "sorts": SORTS,
        "url": partial(_url, page),
        "total": len(rows),
        "words": page.query.get("q", ""),
        "is_chosen": bool(name),
        "selected": selected,
        "letter": LETTERS[selected.info.pattern],
        "limits": _describe_limits(await page.read(limit_commands.list_limits, LimitList(command=selected.info.name))),
        "fields": fields,
        "has_workspace": not any(field.name == "workspace" for field in fields),
        "names": await page.workspaces(),
    }
    return PageContent("commands.html", "Commands", values)


def _url(page: PageRequest, name: str, sort: str) -> str:
    """Return the path of a command, with the search of the page."""
    return page.url(f"/commands/{name}", q=page.query.get("q", ""), sort=sort)


def _sort(rows: list[CommandRow], column: str) -> list[CommandRow]:
    return sorted(rows, key=lambda row: getattr(row, column) or 0, reverse=True) if column in SORTS else rows


def _searchable_text(row: CommandRow) -> str:
    return f"{row.info.name} {row.info.summary}".lower()


def _describe_limits(page: LimitPage) -> str:
    """Return a sentence about the rate limits in a reply of `limit.list`."""
    limits: list[CommandLimits] = page.commands
    if not page.enabled:
        return "This server applies no rate limits."
    rules = []
    for command in limits:
        for rule in command.limits:
            count, unit = rule.rate.split("/")
            scope = "for each caller" if rule.key == "caller" else "in all"
            rules.append(f"{count} a {UNITS.get(unit, unit)} {scope}")
    return f"At most {' and '.join(rules)}." if rules else "No rate limit."
