"""Describes everything that the compatibility promise covers, as facts about the members of sections.

`scripts/promised.py` selects the commands, events and settings. `comparison.py` has the text form of a description, and
the meaning of the facts.
"""

from __future__ import annotations

import dis
import inspect
import json
from enum import Enum
from importlib import import_module
from typing import TYPE_CHECKING, Any

import click
import msgspec
from scripts.promised import client_method

from claudebench import Client, Event, errors
from claudebench.agents.guard.rules.exceptions import RuleException
from claudebench.agents.guard.rules.rule import Rule
from claudebench.agents.guard.rules.rule_file import FileSettings, HookSwitch, Override
from claudebench.base.identity import ROLES, TASK_COMMANDS, Identity
from claudebench.base.machine.project import Project
from claudebench.base.settings import Settings
from claudebench.cli.main import app
from claudebench.cli.output import errors as exits
from claudebench.client.generated.async_commands import AsyncCommands
from claudebench.client.generated.commands import BlockingCommands
from claudebench.server.app import CATALOGUE, COMMANDS
from claudebench.server.transports.messages import CLIENT_MESSAGES, SERVER_MESSAGES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.compatibility.comparison import Interface, Section

Json = dict[str, Any]
MODULES = ("claudebench", "claudebench.testing", "claudebench.testing.faults")
RECEIVED = {"AppStore", "Context", "Decision", "Delivery", "Job", "PartitionLease"}
"""Users receive these objects, or get them from a class method. Their constructors are internal."""
INTERNAL = {
    "AsyncClient": "is_crowded",
    "Context": "begin_attempt begin_wait fingerprint has_changed record_change waited_ns",
    "Decision": "because command consequence effects file_use only_discards",
    "Job": "awaited key mark_cancelled restore_report set_mask set_waiting take_report",
    "Key": "lua parts",
    "PartitionLease": "arguments",
    "Server": "launcher",
    "Worker": "around processes",
}
"""Members that have no underscore only because other modules of the package use them."""
COMMAND_GROUPS = (BlockingCommands, AsyncCommands)
"""These give a client a method for every command, also for the internal ones."""
LIMITS = {
    "minimum": "min", "exclusiveMinimum": "min", "minLength": "min", "minItems": "min", "minProperties": "min",
    "maximum": "max", "exclusiveMaximum": "max", "maxLength": "max", "maxItems": "max", "maxProperties": "max",
    "pattern": "pattern",
}  # fmt: skip
SPECIAL_METHODS = {"__call__", "__enter__", "__aenter__", "__iter__", "__aiter__", "__await__"}


def describe_interface(promised: set[str]) -> Interface:
    """Return the interface of the installed code, without the commands, events and settings that are not promised."""
    commands = [command for command in COMMANDS if f"command {command.name}" in promised]
    inputs: dict[str, Any] = {f"request {each.name}": each.input for each in commands}
    inputs |= {f"request frame {each.__struct_config__.tag}": each for each in CLIENT_MESSAGES}
    inputs |= {"settings of a repository": Project}
    inputs |= {f"settings of rules, {each.__name__}": each for each in (Rule, RuleException, Override, HookSwitch)}
    inputs |= {"settings of rules": FileSettings}
    outputs: dict[str, Any] = {f"result {each.output.__name__}": each.output for each in commands}
    outputs |= {f"result frame {each.__struct_config__.tag}": each for each in SERVER_MESSAGES}
    outputs |= {f"event {name}": each.payload for name, each in CATALOGUE.types.items() if f"event {name}" in promised}
    outputs |= {"result Event": Event}
    named = (*_commands(), *_server_settings(), *_command_line(app.load_all(), "claudebench"))
    return {
        **{title: section for title, section in named if title in promised},
        **_structs(inputs, "request"),
        **_structs(outputs, "result"),
        **_errors(),
        **dict(_python()),
        **_client_methods({client_method(command.name) for command in commands}),
    }


def _server_settings() -> Iterator[tuple[str, Section]]:
    for name, facts in _structs({"server": Settings}, "request")["server"].items():
        yield f"setting {name}", {"value": facts}


def _commands() -> Iterator[tuple[str, Section]]:
    for each in COMMANDS:
        callers = [*sorted(ROLES[each.right]), *["task token"] * (each.name in TASK_COMMANDS)]
        callers += ["phone"] * Identity("operator", is_phone=True).has_right(each.right)
        section = {"callers": callers, "transports": sorted(each.transports), "result": [each.output.__name__]}
        yield f"command {each.name}", section | ({"repeatable": []} if each.idempotent else {})


def _errors() -> Interface:
    codes = {each.__name__: [f"code {each.code}", f"status {each.status}"] for each in errors.API_ERRORS}
    for each in errors.API_ERRORS:
        codes[each.__name__].append(f"exit code {exits.exit_code(each())}")
    others = {"SettingsError": errors.SettingsError(), "unreachable": errors.Unavailable(reason="server")}
    return {"errors": codes | {name: [f"exit code {exits.exit_code(each)}"] for name, each in others.items()}}


def _structs(roots: dict[str, Any], kind: str) -> Interface:
    """Return a section for each root, and for each struct that a root contains."""
    references, schemas = msgspec.json.schema_components(
        roots.values(), schema_hook=lambda _: {"type": "string"}, ref_template="{name}"
    )
    waiting = [(title, each["$ref"]) for title, each in zip(roots, references, strict=True)]
    sections: Interface = {}
    while waiting:
        title, name = waiting.pop()
        if title not in sections:
            sections[title] = dict(describe_fields(schemas[name], schemas, is_input=kind == "request"))
            used = {fact.rpartition("]")[2] for facts in sections[title].values() for fact in facts}
            waiting += [(f"{kind} {each}", each) for each in used & schemas.keys()]
    return sections


def describe_fields(struct: Json, schemas: Json, *, is_input: bool) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the facts of each field in the JSON Schema of a struct."""
    for name, field in struct["properties"].items():
        facts = list(dict.fromkeys(_schema_facts(field, schemas, is_input=is_input)))
        if name in struct["required"]:
            facts += ["required"] * is_input
        else:
            facts += _default(field.get("default")) if is_input else ["optional"]
        yield name, facts


def _schema_facts(schema: Json, schemas: Json, *, is_input: bool) -> Iterator[str]:
    if name := schema.get("$ref"):
        yield from [name] if "properties" in schemas[name] else _schema_facts(schemas[name], schemas, is_input=is_input)
    elif "anyOf" in schema:
        for each in schema["anyOf"]:
            yield from _schema_facts(each, schemas, is_input=is_input)
    elif "enum" in schema:
        yield from map(json.dumps, sorted(schema["enum"], key=str))
    else:
        yield schema.get("type", "any")
    if is_input:
        yield from (f"{word} {schema[key]}" for key, word in LIMITS.items() if key in schema)
    parts = {"[]": schema.get("items"), "[*]": schema.get("additionalProperties"), "[key]": schema.get("propertyNames")}
    parts |= {f"[{index}]": each for index, each in enumerate(schema.get("prefixItems", ()))}
    for prefix, part in parts.items():
        if isinstance(part, dict):
            yield from (prefix + fact for fact in _schema_facts(part, schemas, is_input=is_input))


def _default(value: object) -> list[str]:
    """Return the fact about a default, unless it is empty or could depend on the machine."""
    return [f"default {json.dumps(value)}"] if value and isinstance(value, str | int | float) else []


def _command_line(command: click.Command, path: str) -> Iterator[tuple[str, Section]]:
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    options = [each for each in command.params if isinstance(each, click.Option) and not each.hidden]
    section = {f"argument{number}": describe_parameter(each) for number, each in enumerate(arguments, 1)}
    section |= {name: describe_parameter(each) for each in options for name in (*each.opts, *each.secondary_opts)}
    yield f"cli {path}", section
    for name, each in getattr(command, "commands", {}).items():
        if not each.hidden:
            yield from _command_line(each, f"{path} {name}")


def describe_parameter(parameter: click.Parameter) -> list[str]:
    """Return the facts of an option or an argument."""
    kind = parameter.type
    values = [json.dumps(each) for each in sorted(getattr(kind, "choices", ()))]
    facts = ["flag"] if getattr(parameter, "is_flag", False) else values or [_value_type(kind)]
    facts += [f"{end} {limit}" for end in ("min", "max") if (limit := getattr(kind, end, None)) is not None]
    facts += ["repeated"] * (parameter.multiple or parameter.nargs == -1) + ["required"] * parameter.required
    return [*facts, *_default(parameter.default), *([f"variable {parameter.envvar}"] if parameter.envvar else [])]


def _value_type(kind: Any) -> str:
    return {"integer": "integer", "float": "number"}.get(kind.name.removesuffix(" range"), "string")


def _python() -> Iterator[tuple[str, Section]]:
    for module in map(import_module, MODULES):
        own = [name for name, each in vars(module).items() if getattr(each, "__module__", "") == module.__name__]
        exported = {name: getattr(module, name) for name in getattr(module, "__all__", own) if _is_public(name)}
        facts = {name: [] if name in RECEIVED else describe_object(each) for name, each in exported.items()}
        yield f"python {module.__name__}", facts
        for name, each in exported.items():
            if inspect.isclass(each):
                yield f"python {module.__name__}.{name}", _members(each)


def _client_methods(methods: set[str]) -> Interface:
    """Return the generated methods with names such as `task.create`. `AsyncClient` has the same ones."""
    sections: Interface = {}
    for method in sorted(methods):
        group, name = method.split(".")
        members = _members(type(getattr(Client, group).fget(None)))
        sections.setdefault(f"python claudebench.Client.{group}", {})[name] = members[name]
    return sections


def _members(owner: type) -> Section:
    """Return the public attributes and methods, without those that the standard library adds."""
    members: Section = {}
    for base in reversed(owner.__mro__):
        if base.__module__.startswith("claudebench") and base not in COMMAND_GROUPS:
            constructor = vars(base).get("__init__")
            steps = dis.get_instructions(constructor) if inspect.isfunction(constructor) else ()
            members |= {step.argval: [] for step in steps if step.opname == "STORE_ATTR"}
            members |= {name: [] for name in inspect.get_annotations(base)}
            declared = ((name, getattr(each, "__func__", each)) for name, each in vars(base).items())
            members |= {name: describe_object(each) for name, each in declared if _is_public(name)}
    if issubclass(owner, Enum):
        members = {each.name: [json.dumps(each.value)] for each in owner}
    internal = INTERNAL.get(owner.__name__, "").split()
    return {name: members[name] for name in sorted(members) if _is_public(name) and name not in internal}


def _is_public(name: str) -> bool:
    return not name.startswith("_") or name in SPECIAL_METHODS


def describe_object(value: Any) -> list[str]:
    """Return the parameters of a function or a class, and the classes as which an exception can be caught."""
    facts = ["async"] * inspect.iscoroutinefunction(value)
    if inspect.isclass(value) and issubclass(value, BaseException):
        facts += [f"is {base.__name__}" for base in value.__mro__[1:-2]]
        value = value.__init__
    elif getattr(value, "_is_protocol", False):
        return facts
    if not (inspect.isfunction(value) or (inspect.isclass(value) and not issubclass(value, Enum))):
        return facts
    parameters = [each for each in inspect.signature(value).parameters.values() if each.name not in {"self", "cls"}]
    for number, each in enumerate(parameters, 1):
        names: dict[object, str] = {
            each.POSITIONAL_ONLY: f"{number}:",
            each.POSITIONAL_OR_KEYWORD: f"{number}:{each.name}",
            each.KEYWORD_ONLY: each.name,
        }
        name = names.get(each.kind)
        facts += [name or ("*" if each.kind == each.VAR_POSITIONAL else "**")]
        facts += [f"required {each.name if each.kind != each.POSITIONAL_ONLY else number}"] * (
            bool(name) and each.default is each.empty
        )
        facts += [f"{fact} of {each.name}" for fact in _default(each.default)]
    return facts
