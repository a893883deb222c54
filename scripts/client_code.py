"""Generates the typed methods of the Python client and their types from the OpenRPC document.

Fields get snake_case names. In results, type checkers know the values of an enumeration, but any `str` is accepted, so
that a client can read the values of a newer server. The records in `claudebench.client.records` are not generated.
"""

from __future__ import annotations

import inspect
import keyword
import pkgutil
import re
import textwrap
from importlib import import_module
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.base.identity import ROLES
from claudebench.client import records
from claudebench.core.rpc.openrpc import ApiDescription
from claudebench.server.app import COMMANDS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Json = dict[str, Any]
WIDTH = 120
PLURALS = {"batch": "batches", "workspace": "workspaces"}  # a client has other attributes with these names
NOTE = """
Generated from the commands by `python scripts/reference.py`. Do not edit.
\"\"\"

# fmt: off"""
SCALARS = {"string": "str", "integer": "int", "number": "float", "boolean": "bool"}
_CAMEL = re.compile(r"(?<=[a-z0-9])([A-Z])")
_ALIAS = re.compile(r"Alias of `(\w+)`")
_FIELD = re.compile(r"`([a-z]+[A-Z]\w*)`")


def _load_document() -> Json:
    api = ApiDescription("", {})
    ordered = sorted(COMMANDS, key=lambda command: command.name)
    api.registry = SimpleNamespace(all=lambda: [SimpleNamespace(command=each) for each in ordered])  # type: ignore[assignment]
    document: Json = msgspec.json.decode(api.text)
    return document


def _find_shared_records() -> dict[str, str]:
    """Return the module of each class in `claudebench.client.records`, by the name of the class."""
    modules = [import_module(each.name) for each in pkgutil.iter_modules(records.__path__, f"{records.__name__}.")]
    return {
        name: module.__name__
        for module in modules
        for name, class_ in inspect.getmembers(module, inspect.isclass)
        if class_.__module__ == module.__name__
    }


SHARED_RECORDS = _find_shared_records()
DOCUMENT = _load_document()
SCHEMAS: Json = DOCUMENT["components"]["schemas"]
ENVELOPE = SCHEMAS["EmptyRequest"]["properties"]
"""Fields that many requests accept only because the 2025 contract has them."""


def _snake(name: str) -> str:
    snake = _CAMEL.sub(r"_\1", name).lower()
    return f"{snake}_" if keyword.iskeyword(snake) else snake


def _about(text: str) -> str:
    return _FIELD.sub(lambda field: f"`{_snake(field[1])}`", inspect.cleandoc(text)).replace("\\", "\\\\")


def _docstring(text: str, indent: str) -> Iterator[str]:
    """Yield the lines of a docstring, wrapped like those written by hand."""
    text = _about(text)
    if "\n" not in text and len(text) + len(indent) + 6 <= WIDTH:
        yield f'{indent}"""{text}"""'
        return
    if len(text.partition("\n")[0]) + len(indent) + 3 > WIDTH:
        first, _, rest = text.partition(". ")
        text = f"{first}.\n\n{textwrap.fill(rest, WIDTH - len(indent))}" if rest else text
    paragraphs = (textwrap.fill(each, WIDTH - len(indent)) for each in f'"""{text}'.split("\n\n"))
    yield from (f"{indent}{line}".rstrip() for line in ("\n\n".join(paragraphs) + '\n"""').splitlines())


def _wrap(start: str, parts: Iterable[str], end: str, indent: str) -> Iterator[str]:
    """Yield a call or a signature on one line, or its parts on as few indented lines as possible."""
    parts = list(parts)
    if len(line := f"{indent}{start}{', '.join(parts)}{end}") <= WIDTH:
        yield line
        return
    yield f"{indent}{start}"
    line = ""
    for part in parts:
        if len(indent) + 4 + len(line) + len(part) + 2 > WIDTH:
            full = f"{indent}    {line.rstrip()}"
            yield full if len(full) <= WIDTH else f"{full}  # noqa: E501"
            line = ""
        line += f"{part}, "
    yield f"{indent}    {line.rstrip(', ')},"
    yield f"{indent}{end}"


# -- types


def _is_class(name: str) -> bool:
    """Return whether a named schema is a class in Python. Other enumerations are written out where they are used."""
    return name in SHARED_RECORDS or SCHEMAS[name].get("type") == "object"


def _annotation(schema: Json, *, is_param: bool) -> str:
    """Return the Python type of a JSON Schema."""
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return name if _is_class(name) else _annotation(SCHEMAS[name], is_param=is_param)
    if "anyOf" in schema:
        types = [_annotation(each, is_param=is_param) for each in schema["anyOf"] if each.get("type") != "null"]
        return " | ".join(dict.fromkeys(types))
    if "enum" in schema:
        items = ", ".join(f'"{value}"' for value in schema["enum"])
        return f"{'Literal' if is_param else 'KnownValues'}[{items}]"
    if schema.get("type") == "array":
        return f"{'Sequence' if is_param else 'list'}[{_annotation(schema.get('items', {}), is_param=is_param)}]"
    if schema.get("type") == "object":
        values = schema.get("additionalProperties")
        inner = _annotation(values, is_param=is_param) if isinstance(values, dict) else "Any"
        return f"{'Mapping' if is_param else 'dict'}[str, {inner}]"
    return SCALARS.get(schema.get("type", ""), "Any")


def _struct_names(schema: Any, *, with_nested: bool = True) -> Iterator[str]:
    """Yield the names of all structs in a schema and, `with_nested`, in those structs."""
    for key, value in schema.items() if isinstance(schema, dict) else enumerate(schema):
        if key == "$ref" and _is_class(name := value.rpartition("/")[2]):
            yield name
            if with_nested and name not in SHARED_RECORDS:
                yield from _struct_names(SCHEMAS[name])
        elif isinstance(value, dict | list):
            yield from _struct_names(value, with_nested=with_nested)


def _imports(names: Iterable[str]) -> Iterator[str]:
    """Yield the statements that import generated types and shared records."""
    by_module: dict[str, list[str]] = {}
    for name in sorted(names):
        by_module.setdefault(SHARED_RECORDS.get(name, "claudebench.client.generated.types"), []).append(name)
    for module, items in sorted(by_module.items()):
        line = f"from {module} import {', '.join(items)}"
        yield from [line] if len(line) <= WIDTH else _wrap(f"from {module} import (", items, ")", "")


def _struct(name: str) -> Iterator[str]:
    schema = SCHEMAS[name]
    yield from ("", "", f"class {name}(ApiType, kw_only=True):")
    yield from _docstring(schema.get("description", "The result of a command."), "    ")
    yield ""
    for field, each in schema["properties"].items():
        declaration = f"{_snake(field)}: {_annotation(each, is_param=False)}"
        yield from _wrap_values(declaration + _default(each, field in schema["required"]))
        if "description" in each:
            yield from _docstring(each["description"], "    ")


def _wrap_values(declaration: str) -> Iterator[str]:
    """Yield the lines of a field. Only the values of an enumeration can make it too long for one."""
    parts = re.fullmatch(r"(.*KnownValues\[)(.*?)(\].*)", declaration)
    if parts:
        yield from _wrap(parts[1], parts[2].split(", "), parts[3], "    ")
    else:
        yield f"    {declaration}"


def _default(schema: Json, is_required: bool) -> str:  # noqa: FBT001
    """Return the end of the declaration of a field. Without a default value in the schema, an absent field is None."""
    if is_required:
        return ""
    is_struct = "$ref" in schema and isinstance(schema.get("default"), dict)  # its default has no literal
    if schema.get("default") is not None and not is_struct:
        return f" = {msgspec.json.encode(schema['default']).decode().replace('false', 'False').replace('true', 'True')}"
    return " = None" if _annotation(schema, is_param=False) == "Any" else " | None = None"


def types_module() -> str:
    """Return the module with the types of all results."""
    schemas = [each["schema"] for method in DOCUMENT["methods"] for each in (method["result"], *_params(method))]
    names = sorted(set(_struct_names(schemas)) - SHARED_RECORDS.keys())
    used = set(_struct_names([SCHEMAS[name] for name in names], with_nested=False))
    head = [
        f'"""The types of results. A field without a value is None.\n{NOTE}',
        "from __future__ import annotations", "", "from typing import Any", "", "import msgspec", "",
        "from claudebench.client.command_group import KnownValues", *_imports(used & SHARED_RECORDS.keys()), "", "",
        'class ApiType(msgspec.Struct, rename="camel", omit_defaults=True, repr_omit_defaults=True):',
        '    """Base class of all types. Unknown fields of a newer server are ignored."""',
    ]  # fmt: skip
    return "\n".join([*head, *(line for name in names for line in _struct(name)), ""])


# -- methods


def _params(method: Json) -> list[Json]:
    """Return the parameters of a method, required ones first. A parameter that has an alias is required."""
    given = [each for each in method["params"] if each["required"] or each["schema"] != ENVELOPE.get(each["name"])]
    aliases = {each["name"]: found[1] for each in given if (found := _ALIAS.match(each.get("description", "")))}
    names = set(aliases.values())
    params = [each | {"required": each["required"] or each["name"] in names} for each in given]
    return sorted(
        (each for each in params if each["name"] not in aliases),
        key=lambda each: (not each["required"], each["name"] not in names),
    )


def _flat(params: list[Json]) -> Iterator[Json]:
    """Yield the parameters, with the fields of an object instead of the object."""
    for each in params:
        struct = each["schema"].get("$ref", "").rpartition("/")[2]
        if struct and struct not in SHARED_RECORDS and (fields := SCHEMAS[struct].get("properties")):
            yield from ({"name": name, "required": False, "schema": field} for name, field in fields.items())
        else:
            yield each


def _signature(params: list[Json]) -> Iterator[str]:
    yield "self"
    is_optional = False
    for each in _flat(params):
        type_ = _annotation(each["schema"], is_param=True)
        if not each["required"] and not is_optional:
            is_optional = True
            yield "*"
        name = _snake(each["name"])
        yield f"{name}: {type_}" if each["required"] else f"{name}: {type_}{' | None' * (type_ != 'Any')} = None"
    yield "**options: Unpack[CallOptions]"


def _argument(param: Json) -> str:
    return f"{param['name']}={_snake(param['name'])}"


def _result(method: Json) -> str:
    return str(method["result"]["schema"]["$ref"]).rpartition("/")[2]


def client_method(command: str) -> str:
    """Return the group and the method that call a command: `event.dead_list` for `event.dead.list`."""
    group, *words = command.split(".")
    return f"{PLURALS.get(group, group)}.{_snake('_'.join(words))}"


def _method(method: Json, prefix: str) -> Iterator[str]:
    params = _params(method)
    _, name = client_method(method["name"]).split(".")
    result = _result(method)
    yield ""
    yield from _wrap(f"{prefix}def {name}(", _signature(params), f") -> {result}:", "    ")
    yield from _docstring(method["summary"], "        ")
    for each in params:
        if (fields := list(_flat([each]))) != [each]:
            yield from _wrap(f"{_snake(each['name'])} = given(", map(_argument, fields), ")", "        ")
    items = [f'"{method["name"]}"', result, "options", *map(_argument, params)]
    yield from _wrap(f"return {'await ' * bool(prefix)}self._run(", items, ")", "        ")


def _describe_group(group: str, methods: list[Json]) -> str:
    """Return the docstring of a group, with the rights of the methods that an agent cannot call."""
    names: dict[str, list[str]] = {}
    for method in methods:
        if "agent" not in ROLES[right := method["x-claudebench"]["right"]]:
            names.setdefault(right, []).append("_".join(method["name"].split(".")[1:]))
    rights = (f" Right `{right}`: {', '.join(each)}." for right, each in names.items())
    return f"The commands `{group}.*`.{''.join(rights)}"


def _group_name(group: str, client: str) -> str:
    return f"{client.removesuffix('Client')}{group.title().replace('_', '')}Commands"


def commands_module(client: str) -> str:
    """Return the module with the typed methods of `Client` or `AsyncClient`."""
    prefix, base = ("async ", "AsyncCommandGroup") if client == "AsyncClient" else ("", "CommandGroup")
    kind = "Async" if client == "AsyncClient" else "Blocking"
    groups: dict[str, list[Json]] = {}
    for method in DOCUMENT["methods"]:
        groups.setdefault(method["name"].partition(".")[0], []).append(method)
    names = {_result(method) for method in DOCUMENT["methods"]}
    for method in DOCUMENT["methods"]:
        for parameter in _flat(_params(method)):
            names.update(_struct_names(parameter, with_nested=False))
    lines = [
        f'"""The typed methods of `{client}`.\n{NOTE}', "from __future__ import annotations", "",
        "from typing import TYPE_CHECKING, Any, Literal, Unpack", "",
        f"from claudebench.client.command_group import {kind}Caller, {base}, given",
        *_imports(names), "", "if TYPE_CHECKING:",
        "    from collections.abc import Mapping, Sequence", "",
        "    from claudebench.client.command_group import CallOptions",
    ]  # fmt: skip
    for group, methods in groups.items():
        lines += [
            "",
            "",
            f"class {_group_name(group, client)}({base}):",
            *_docstring(_describe_group(group, methods), "    "),
        ]
        lines += [line for method in methods for line in _method(method, prefix)]
    lines += ["", "", f"class {kind}Commands({kind}Caller):", f'    """The groups of commands of `{client}`."""']
    for group in groups:
        name = _group_name(group, client)
        lines += ["", "    @property", f"    def {PLURALS.get(group, group)}(self) -> {name}:"]
        lines += [f'        """The commands `{group}.*`."""']
        lines += [f"        return {name}(self)"]
    return "\n".join([*lines, ""])


def kinds_module() -> str:
    """Return the module with the names of the commands that need no idempotency key, or a user's token."""
    names = [method["name"] for method in DOCUMENT["methods"] if method["x-claudebench"]["idempotent"]]
    rows = [*_wrap("REPEATABLE = frozenset({", (f'"{name}"' for name in names), "})", "")]
    names = [each["name"] for each in DOCUMENT["methods"] if each["x-claudebench"]["right"] not in {"read", "work"}]
    rows = [*rows, *_wrap("FOR_PERSONS = frozenset({", (f'"{name}"' for name in names), "})", "")]
    return "\n".join([f'"""Commands that can run twice without harm, and those for users.\n{NOTE}', *rows, ""])


FILES = {
    "types": types_module,
    "commands": lambda: commands_module("Client"),
    "async_commands": lambda: commands_module("AsyncClient"),
    "kinds": kinds_module,
}
"""The modules of `claudebench.client.generated` with the functions that return their text."""
