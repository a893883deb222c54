"""The JSON Schema of a command's request in the form that agents accept for an MCP tool."""

from __future__ import annotations

from functools import cache
from typing import Any

import msgspec

Json = dict[str, Any]
OMITTED = ("title", "pattern")  # names of Python classes, and expressions that errors explain better


@cache
def input_schema(request: type[msgspec.Struct]) -> Json:
    """Return the JSON Schema of a request without references, which not every client resolves.

    Raises:
        TypeError: the type contains itself.
    """
    schema = msgspec.json.schema(request)
    definitions = schema.pop("$defs", {})
    flat: Json = _resolve(schema, definitions, ())
    flat.pop("description", None)  # the docstring of the class
    return flat


def _resolve(schema: Any, definitions: Json, inside: tuple[str, ...]) -> Any:
    """Return a simplified schema with each `$ref` inlined. `inside` names the enclosing types, to detect a cycle."""
    if isinstance(schema, list):
        return [_resolve(subschema, definitions, inside) for subschema in schema]
    if not isinstance(schema, dict):
        return schema
    if ref := schema.get("$ref"):
        name = ref.rpartition("/")[2]
        if name in inside:
            raise TypeError(f"the request type {name} contains itself, which the schema of an MCP tool cannot express")
        siblings = {key: value for key, value in schema.items() if key != "$ref"}
        return _resolve(definitions[name] | siblings, definitions, (*inside, name))
    if "properties" in schema:  # the names of fields are no keywords
        fields = {name: _resolve(subschema, definitions, inside) for name, subschema in schema["properties"].items()}
        return _simplify(schema) | {"properties": fields}
    return {key: _resolve(value, definitions, inside) for key, value in _simplify(schema).items()}


def _simplify(schema: Json) -> Json:
    """Omit what models do not need: titles, patterns, and null as the value of an omitted field."""
    simple = {key: value for key, value in schema.items() if key not in OMITTED}
    if "default" in simple and simple["default"] is None:
        del simple["default"]
    variants = [variant for variant in simple.get("anyOf", ()) if variant != {"type": "null"}]
    if len(variants) == 1:
        del simple["anyOf"]
        return _simplify(variants[0]) | simple
    if "enum" in simple and all(isinstance(value, str) for value in simple["enum"]):
        return {"type": "string"} | simple
    return simple
