"""Checks requests and replies against GitHub's OpenAPI description, from the npm package @octokit/openapi."""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from jsonschema import Draft4Validator  # type: ignore[import-untyped]

if TYPE_CHECKING:
    from tests.support.web_server import WebReply, WebRequest

NODE_MODULES = Path(__file__).parents[2] / ".venv" / "forge" / "node_modules"
GENERAL_STATUSES = frozenset({401, 403, 404, 429})  # any operation can return these, but few list them
PLACEHOLDERS = {"date-time": "2026-01-01T00:00:00Z", "integer": 1, "number": 1, "boolean": False, "array": []}

Json = dict[str, Any]


class GitHubDescription:
    """The description of one edition of GitHub."""

    def __init__(self, edition: str) -> None:
        text = (NODE_MODULES / "@octokit" / "openapi" / "generated" / f"{edition}.json").read_text()
        self._document = json.loads(text, object_hook=_translate_nullable)
        self._validator = Draft4Validator(self._document)
        templates = [path for path in self._document["paths"] if path.startswith("/repos/")]
        templates.sort(key=lambda template: template.count("{"))  # a fixed segment takes precedence
        self._patterns = {path: re.compile(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", path)) for path in templates}

    def check_request(self, request: WebRequest) -> None:
        """Fail unless the operation exists, and each parameter and field is described and valid."""
        operation, path_values = self._find(request)
        values = path_values | request.query
        parameters = {entry["name"]: entry for entry in map(self._resolve, operation["parameters"])}
        assert values.keys() <= parameters.keys(), f"unknown parameter in {request.target}"
        for name, parameter in parameters.items():
            if name in values:
                is_integer = parameter["schema"].get("type") == "integer"
                self._validate(int(values[name]) if is_integer else values[name], parameter["schema"])
            else:
                assert not parameter.get("required"), f"{name} is missing"
        if request.body or "requestBody" in operation:
            schema = operation["requestBody"]["content"][request.headers["content-type"]]["schema"]
            self._validate(json.loads(request.body), {**schema, "additionalProperties": False})

    def complete_reply(self, request: WebRequest, reply: WebReply) -> object:
        """Return a reply's body with placeholders for the required fields that it lacks. Fail unless it is valid."""
        operation, _ = self._find(request)
        if reply.status in GENERAL_STATUSES:
            schema = self._document["components"]["schemas"]["basic-error"]
        else:
            response = self._resolve(operation["responses"][str(reply.status)])
            if "content" not in response:
                assert reply.body == b""
                return b""
            schema = response["content"]["application/json"]["schema"]
        body = self._complete(reply.body, schema)
        self._validate(body, schema)
        return body

    def _find(self, request: WebRequest) -> tuple[Json, dict[str, str]]:
        for template, pattern in self._patterns.items():
            if match := pattern.fullmatch(request.path):
                return self._document["paths"][template][request.method.lower()], match.groupdict()
        raise AssertionError(f"unknown path {request.path}")

    def _validate(self, value: object, schema: Json) -> None:
        self._validator.evolve(schema=schema).validate(value)

    def _resolve(self, entry: Json) -> Json:
        if "$ref" not in entry:
            return entry
        *_, section, name = entry["$ref"].split("/")
        return dict(self._document["components"][section][name])

    def _complete(self, value: object, schema: Json) -> object:
        schema = self._resolve(schema)
        if isinstance(value, list):
            return [self._complete(entry, schema["items"]) for entry in value]
        if not isinstance(value, dict):
            return value
        for alternative in map(self._resolve, schema.get("anyOf", ())):
            if value.keys() <= alternative["properties"].keys():
                return self._complete(value, alternative)
        properties = schema.get("properties", {})
        assert value.keys() <= properties.keys(), f"unknown field among {list(value)}"
        required = {name: self._placeholder(properties[name]) for name in schema.get("required", ())}
        return {name: self._complete(field, properties[name]) for name, field in (required | value).items()}

    def _placeholder(self, schema: Json) -> object:
        schema = self._resolve(schema)
        if schema.get("nullable"):
            return None
        if "enum" in schema:
            return schema["enum"][0]
        if schema["type"] == "object":
            return {}
        return PLACEHOLDERS.get(schema.get("format", ""), PLACEHOLDERS.get(schema["type"], ""))


@cache
def load_description(edition: str) -> GitHubDescription:
    """Load a description, such as `api.github.com`, once."""
    return GitHubDescription(edition)


def _translate_nullable(schema: Json) -> Json:
    """Express OpenAPI's `nullable` in JSON Schema."""
    if schema.get("nullable") is True:
        if "type" in schema:
            schema["type"] = [schema["type"], "null"]
        if "enum" in schema:
            schema["enum"].append(None)
    return schema
