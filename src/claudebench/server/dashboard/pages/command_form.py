"""The fields of a form for a command, made from the JSON Schema of its request."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

Schema = dict[str, Any]
IGNORED = "Ignored"
LONG_TEXT = 500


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
        low, high = self.attributes.get("min"), self.attributes.get("max")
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
        if not property_.get("description", "").startswith(IGNORED)
    ]
    return sorted(fields, key=lambda field: not field.is_required)


def _resolve(schema: Schema, definitions: Mapping[str, Schema]) -> Schema:
    """Follow a reference, and take the only alternative to null."""
    if reference := schema.get("$ref"):
        schema = {**definitions[reference.rpartition("/")[2]], **{key: schema[key] for key in schema if key != "$ref"}}
    choices = [each for each in schema.get("anyOf", ()) if each.get("type") != "null"]
    if len(choices) == 1:
        return {**_resolve(choices[0], definitions), **{key: schema[key] for key in schema if key != "anyOf"}}
    return schema


def _field(name: str, schema: Schema, is_required: bool) -> FormField:  # noqa: FBT001
    default = schema.get("default")
    limits = {"min": "minimum", "max": "maximum", "minlength": "minLength", "maxlength": "maxLength"}
    return FormField(
        name,
        _kind(schema),
        schema.get("description", ""),
        is_required,
        "" if default in (None, "", [], {}) else default if isinstance(default, str) else _encode(default),
        schema.get("enum", []),
        {attribute: schema[keyword] for attribute, keyword in limits.items() if keyword in schema},
    )


def _kind(schema: Schema) -> Literal["text", "long", "number", "checkbox", "choice", "list", "json"]:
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


def _encode(value: Any) -> str:
    return msgspec.json.encode(value).decode()
