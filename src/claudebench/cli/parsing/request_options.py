"""Exposes a server command on the command line, with its request fields as options.

The request type is imported only when the options are needed, since importing the server's types is slow.
"""

from __future__ import annotations

import dataclasses
import os
import re
import sys
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Generic, TypeVar

import click

from claudebench.base.retry import format_wait
from claudebench.cli import output
from claudebench.cli.parsing.groups import LazyCommand, SectionedGroup
from claudebench.cli.parsing.options import complete_from, example, idempotency_key_option, json_option, server_options
from claudebench.cli.parsing.values import OBJECT_METAVAR, format_duration, parse_duration, parse_object, parse_value
from claudebench.errors import ClaudeBenchError, InvalidParams, SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.cli.client import TerminalClient

T = TypeVar("T")
Schema = dict[str, Any]
PAGE_SIZE = 1000
ALL_WORKSPACES = ", without --workspace of the 50 workspaces that changed last"
TASK_ID_START = "^t-"  # of the pattern in a field's schema
HOW_TO_FIND_ISSUE_TASK = "To find an issue's task, type: claudebench task list --label issue"
METAVARS = {"integer": "N", "number": "N", "array": "A,B", "object": OBJECT_METAVAR, "": "JSON|TEXT"}
# The JSON Schema keywords for a lower and an upper bound, and the unit that the help shows.
BOUND_KEYWORDS = (("minimum", "maximum", ""), ("minLength", "maxLength", " characters"), ("minItems", "maxItems", ""))


@dataclass(frozen=True, slots=True)
class Pagination:
    """How a list command is paginated: the names of its items field, cursor parameter and next-cursor field.

    `--all` also reads other workspaces if `all_workspaces` is set and the user selected none.
    """

    items_field: str
    cursor_param: str
    next_cursor_field: str
    all_workspaces: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestCommand(Generic[T]):
    """The declaration of a CLI command that calls one server command. Its options come from the request type.

    Fields are named as on the wire, with a dot for a nested field: `task.text`.

    Attributes:
        name: The name on the command line.
        command: The server command to call.
        request_type: The request struct, as `module:Class`.
        result_type: Returns the struct that `show`, `is_failure` and `summary` receive.
        help: The help text.
        example: A command line shown at the end of the help.
        arguments: The fields that are positional arguments. All other fields are options.
        hidden: The fields that get no option.
        descriptions: Replacement help for fields whose descriptions were written for models.
        joins_words: Whether the last argument takes several words, which are joined with spaces.
        changes: Whether the command changes state. If so, it gets `--idempotency-key`, and on a terminal its output
            ends with the workspace.
        pagination: How to fetch further pages of a list.
        show: Prints the result. By default, each field of the reply is printed on a line.
        show_with_client: Replaces `show` if printing needs further calls.
        is_failure: Returns whether a successful reply must still exit with 1.
        in_session: Whether to call the command as the agent session whose shell runs it.
        may_instruct: Whether the command sends a text that is an instruction if the user has typed it.
        for_worker: The server command that a worker's program calls instead, with its task's id and epoch.
        names_agent: The field that holds an agent's name. That agent's workspace becomes the default.
        defaults: Returns values for fields that the user did not set.
        extra_query: A second server command, whose reply is merged into an unfiltered list.
        summary: Builds a line from the reply and the workspace. On a terminal, it replaces `show`.
    """

    name: str
    command: str
    request_type: str
    result_type: Callable[[], type[T]] | None = None
    help: str
    example: str
    arguments: tuple[str, ...] = ()
    hidden: tuple[str, ...] = ()
    descriptions: dict[str, str] = dataclasses.field(default_factory=dict)
    joins_words: bool = False
    changes: bool = True
    pagination: Pagination | None = None
    show: Callable[[T], None] | None = None
    show_with_client: Callable[[TerminalClient, T], None] | None = None
    is_failure: Callable[[T], bool] | None = None
    in_session: bool = False
    may_instruct: bool = False
    for_worker: str = ""
    names_agent: str = ""
    defaults: Callable[[], dict[str, Any]] = dict
    extra_query: str = ""
    summary: Callable[[T, str], str] | None = None


def add_commands(app: SectionedGroup, *commands: RequestCommand[Any], section: str = "Commands") -> None:
    """Add commands to a section of a group. Each command's options are built only when it is used."""
    for command in commands:
        app.add_section(section, LazyCommand(command.name, command.help, partial(_build_command, command)))


def _build_command(command: RequestCommand[Any]) -> click.Command:
    """Build the click command for a declaration, with a parameter for each request field."""
    fields = list(_request_fields(command))
    for field in fields:
        description = command.descriptions.get(field.path[-1]) or field.schema.get("description", "")
        field.schema["description"] = _with_option_names(description, fields)
    params = [field.build_parameter() for field in fields]
    if command.pagination:
        scope = ALL_WORKSPACES if command.pagination.all_workspaces else ""
        params.append(click.Option(["--all", "all_"], is_flag=True, help=f"Fetch all pages{scope}."))
    run = server_options(json_option(partial(_run_command, command, fields)))
    declare = click.command(command.name, params=params, help=command.help, epilog=example(command.example))
    return declare(idempotency_key_option(run) if command.changes else run)


# -- request fields as options


@dataclass(frozen=True, slots=True)
class RequestField:
    """A field of a request, possibly nested, and the option or argument that sets it."""

    path: tuple[str, ...]
    schema: Schema
    is_argument: bool
    default: Any
    joins_words: bool = False
    is_optional: bool = False

    @property
    def name(self) -> str:
        """The name of the parameter. Arguments get a suffix to avoid clashes with options such as --url."""
        name = "_".join(self.path).lower()
        return f"{name}_" if self.is_argument else name

    @property
    def cli_name(self) -> str:
        """The name that the user sees: `instanceId` becomes `--instance-id`, or `INSTANCE-ID` as an argument."""
        name = self.path[-1].removesuffix("Ms") if self.is_duration else self.path[-1]
        words = re.sub(r"(?<=[a-z])(?=[A-Z])|_", "-", name)
        return words.upper() if self.is_argument else f"--{words.lower()}"

    @property
    def is_duration(self) -> bool:
        """Whether the field is a number of milliseconds. The option takes a number with a unit instead."""
        return self.path[-1].endswith("Ms") and self.json_type == "integer"

    @property
    def json_type(self) -> str:
        """The JSON type, '' for any."""
        return str(self.schema.get("type", ""))

    def build_parameter(self) -> click.Parameter:
        """Return a parameter that takes any text: the server checks the value."""
        if self.is_argument:
            metavar = f"{self.cli_name}..." if self.joins_words else self.cli_name
            nargs = -1 if self.joins_words else 1
            metavar = f"[{metavar}]" if self.is_optional else metavar
            required = not self.is_optional
            return click.Argument([self.name], required=required, metavar=metavar, nargs=nargs, help=self._help_text())
        if self.json_type == "boolean":
            return click.Option([self.cli_name, self.name], is_flag=True, help=self._help_text())
        choices = self.schema.get("enum", ())
        placeholder = "|".join(choices) or METAVARS.get(self.json_type)
        return click.Option(
            [self.cli_name, self.name],
            metavar="10m" if self.is_duration else placeholder,
            multiple=self.json_type in ("array", "object"),
            shell_complete=complete_from(choices),
            help=self._help_text(),
        )

    def parse(self, value: Any) -> Any:
        """Convert the value that click has collected to the field's JSON value."""
        if self.is_duration:
            return self._parse_duration(value)
        if self.joins_words:
            return " ".join(value)
        if self.schema.get("pattern", "").startswith(TASK_ID_START) and re.fullmatch(r"#[0-9]+", value):
            raise click.UsageError(f"{value} is not a task's id. {HOW_TO_FIND_ISSUE_TASK}")
        if "$ref" in self.schema.get("items", ()):  # an array of objects: one for each use of the option
            return [parse_value(text) for text in value]
        if self.json_type == "array":
            return [element for text in value for element in text.split(",") if element]
        if self.json_type == "object":
            return parse_object(value)
        return value if self.json_type in ("string", "boolean") else parse_value(value)

    def _parse_duration(self, text: str) -> int:
        """Convert a duration such as `30s` to milliseconds, and check it against the field's limits."""
        ms = int(parse_duration(text, self.cli_name) / timedelta(milliseconds=1))
        min_ms = self.schema.get("minimum", 0)
        max_ms = self.schema.get("maximum", inf)
        if ms < min_ms:
            raise SettingsError(f"{self.cli_name} must be at least {format_wait(min_ms / 1000)}, not {text}")
        if ms > max_ms:
            raise SettingsError(f"{self.cli_name} must be at most {format_wait(max_ms / 1000)}, not {text}")
        return ms

    def _help_text(self) -> str:
        """Return the field's description, followed by its bounds and its default."""
        description = self.schema.get("description", "")
        if self.is_duration:
            default = f" [default: {format_duration(self.default)}]" if self.default else ""
            return f"{description.replace(', in milliseconds', '')}.{default}"
        bounds = []
        for minimum, maximum, unit in BOUND_KEYWORDS:
            if minimum in self.schema and maximum in self.schema:
                bounds.append(f"{self.schema[minimum]} to {self.schema[maximum]}{unit}")
            elif maximum in self.schema:
                bounds.append(f"at most {self.schema[maximum]}{unit}")
        limits = f" ({', '.join(bounds)})" if bounds else ""
        if description.endswith("]"):  # it names its own default
            return str(description)
        default = "" if self.default in (None, "", [], {}, False) else f" [default: {self.default}]"
        return f"{description}{limits}.{default}"


def _request_fields(command: RequestCommand[Any]) -> Iterator[RequestField]:
    """Yield the arguments in their declared order, then the options in the order of the type."""
    from importlib import import_module

    from claudebench.core.rpc.empty_request import IGNORED

    module, _, name = command.request_type.partition(":")
    request_type = getattr(import_module(module), name)
    fields = {".".join(field.path): field for field in _walk_fields(request_type, command)}
    yield from (fields.pop(name) for name in command.arguments)
    for name, field in fields.items():
        if name not in command.hidden and field.schema.get("description") != IGNORED.description:
            yield field


def _walk_fields(type_: Any, command: RequestCommand[Any], parents: tuple[str, ...] = ()) -> Iterator[RequestField]:
    """Yield the fields of a request struct, replacing each nested struct with its own fields."""
    import msgspec

    for field in msgspec.structs.fields(type_):
        path = (*parents, field.encode_name)
        if isinstance(field.type, type) and issubclass(field.type, msgspec.Struct):
            yield from _walk_fields(field.type, command, path)
            continue
        schema = msgspec.json.schema(field.type)
        # For a union, such as `str | None`, use the first variant that is not null.
        variants = [variant for variant in schema.get("anyOf", (schema,)) if variant.get("type") != "null"]
        field_schema = dict(variants[0])
        if "description" in schema:
            field_schema["description"] = schema["description"]
        name = ".".join(path)
        joins_words = command.joins_words and name == command.arguments[-1]
        yield RequestField(
            path=path,
            schema=field_schema,
            is_argument=name in command.arguments,
            default=None if field.default in (msgspec.NODEFAULT, msgspec.UNSET) else field.default,
            joins_words=joins_words,
            is_optional=joins_words and field.default is None,
        )


# -- running a command


def _run_command(command: RequestCommand[Any], fields: list[RequestField], /, **values: Any) -> int:
    """Build the request from the option values, call the server and print the reply. Return the exit code."""
    from claudebench.cli.client import CommandReply

    params = command.defaults()
    for field in fields:
        value = values[field.name]
        if value not in (None, False, ()):  # click's values for an option that was left out
            _set_path(params, field.path, field.parse(value))
    client = _connect(command, params, values)
    idempotency_key = values.get("idempotency_key")
    metadata = {} if idempotency_key is None else {"idempotencyKey": idempotency_key}
    try:
        if command.pagination:
            limit = _item_limit(fields, params, fetch_all=values["all_"])
            json = _fetch_list(client, command.command, command.pagination, params, limit, values["workspace"])
        else:
            json = _call(client, command, metadata, params)
        if command.extra_query and not params and not values.get("all_"):
            json |= client.call(command.extra_query)
    except ClaudeBenchError as error:
        raise _translate_error(error, command, fields) from None
    reply = CommandReply(json, command.result_type() if command.result_type else dict)
    if values["json"]:
        output.print_json(reply.json)
    elif command.summary and sys.stdout.isatty():
        output.print_text(command.summary(reply.result, client.workspace))
    elif command.show_with_client:
        command.show_with_client(client, reply.result)
    else:
        show = command.show or (lambda _: output.print_fields(reply.json))
        show(reply.result)
        if command.changes and client.workspace and sys.stdout.isatty():
            output.print_fields({"workspace": client.workspace})
    return 1 if command.is_failure and command.is_failure(reply.result) else 0


def _call(
    client: TerminalClient, command: RequestCommand[Any], metadata: dict[str, Any], params: dict[str, Any]
) -> Any:
    """Call the server as a worker's program, as an agent session, or directly, as the command declares."""
    from claudebench.cli.client import SESSION_VARIABLE, call_as_author, call_in_session

    worker_task_id = os.environ.get("CLAUDEBENCH_TASK")
    if command.for_worker and worker_task_id and params.get("id", worker_task_id) == worker_task_id:
        epoch = parse_value(os.environ.get("CLAUDEBENCH_EPOCH") or "null")
        return client.call(command.for_worker, metadata, **params | {"id": worker_task_id, "epoch": epoch})
    if command.may_instruct:
        return call_as_author(client, command.command, metadata, params)
    if command.in_session:
        return call_in_session(client, command.command, metadata, params)
    session = os.environ.get(SESSION_VARIABLE)
    if command.command == "task.create" and session:
        metadata["sessionId"] = session  # so that the server can tell an agent in a loop from a script
    return client.call(command.command, metadata, **params)


def _connect(command: RequestCommand[Any], params: dict[str, Any], values: dict[str, Any]) -> TerminalClient:
    """Return a client for the command's workspace. `params` is the request, and `values` has the parsed options.

    A command that changes state may create the workspace. One that addresses an agent uses that agent's by default.
    """
    from claudebench.cli.client import connect, select_workspace_of

    may_create = command.changes and not command.names_agent
    client = connect(values["url"], values["workspace"], values["token_file"], may_create=may_create)
    if command.names_agent and not values["workspace"]:
        select_workspace_of(client, params[command.names_agent])
    return client


def _set_path(params: dict[str, Any], path: tuple[str, ...], value: Any) -> None:
    """Set a value in nested dictionaries, creating the missing levels."""
    *parents, last = path
    for name in parents:
        params = params.setdefault(name, {})
    params[last] = value


def _item_limit(fields: list[RequestField], params: dict[str, Any], *, fetch_all: Any) -> float:
    """Return the number of requested items. An invalid limit counts as 0, so that the server rejects it."""
    default = next(field.default for field in fields if field.path == ("limit",))
    limit = params.get("limit", default)
    if fetch_all:
        return inf
    return limit if isinstance(limit, int) else 0


def _fetch_list(
    client: TerminalClient,
    method: str,
    pagination: Pagination,
    params: dict[str, Any],
    limit: float,
    workspace: str | None,
) -> dict[str, Any]:
    """Fetch up to `limit` items. An unlimited list may cover all workspaces; each item then names its workspace."""
    has_cursor = pagination.cursor_param in params
    covers_all_workspaces = pagination.all_workspaces and limit == inf and not workspace and not has_cursor
    with output.progress(pagination.items_field) as report:
        if not covers_all_workspaces:
            return _fetch_items(client, method, pagination, params, limit, report)
        items: list[Any] = []
        for name in client.workspaces.list().workspaces:
            client.select_workspace(name)
            workspace_items = _fetch_items(client, method, pagination, params, limit, report)[pagination.items_field]
            items += [{"workspace": name, **item} for item in workspace_items]
    return {pagination.items_field: items, "hasMore": False}


def _fetch_items(
    client: TerminalClient,
    method: str,
    pagination: Pagination,
    params: dict[str, Any],
    limit: float,
    report: Callable[[int, int | None], None],
) -> dict[str, Any]:
    """Fetch pages until enough items are collected. Return the last page with all items.

    `report` shows progress. It receives the number of items so far, and the total or None if it is unknown.
    """
    items: list[Any] = []
    query = dict(params)
    if limit == inf:
        query.setdefault("limit", PAGE_SIZE)
    elif limit > PAGE_SIZE:
        query["limit"] = PAGE_SIZE
    while True:
        page = client.call(method, **query)
        items += page[pagination.items_field]
        report(len(items), page.get("totalCount"))
        if not page["hasMore"] or len(items) >= limit:
            return {**page, pagination.items_field: items}
        query[pagination.cursor_param] = page[pagination.next_cursor_field]
        if limit < inf:
            query["limit"] = min(limit - len(items), PAGE_SIZE)


def _translate_error(
    error: ClaudeBenchError, command: RequestCommand[Any], fields: list[RequestField]
) -> ClaudeBenchError:
    """Rewrite a server error for the command line, replacing field names with option names."""
    if not command.changes:
        error.outcome = "not_done"  # a query has no effect, so its outcome is never unknown
    if isinstance(error, InvalidParams):
        issues: Any = error.data.get("errors", ())
        for issue in issues:
            issue["message"] = _with_option_names(issue["message"], fields)
            if options := _nested_options(issue["path"], fields):
                issue |= {"path": "", "message": f"pass at least one of {', '.join(options)}"}
            else:
                issue["path"] = _option_name(issue["path"], fields)
    error.args = (_with_option_names(error.message, fields),)
    return error


def _with_option_names(text: str, fields: list[RequestField]) -> str:
    """Replace fields in backticks by their options: "leave out `to`" becomes "leave out --to"."""
    options = {".".join(field.path): field.cli_name for field in fields}
    return re.sub(r"`([\w.]+)`", lambda match: options.get(match[1], match[0]), text)


def _nested_options(path: str, fields: list[RequestField]) -> list[str]:
    """Return the options that set the fields of the nested object at `path`."""
    return [field.cli_name for field in fields if path and ".".join(field.path).startswith(f"{path}.")]


def _option_name(path: str, fields: list[RequestField]) -> str:
    """Convert the field path in a validation error to its option: `metadata.ticket` becomes `--metadata ticket`."""
    for field in fields:
        dotted = ".".join(field.path)
        if path.startswith(f"{dotted}["):  # the message describes the entry
            return field.cli_name
        if path == dotted or path.startswith(f"{dotted}."):
            return f"{field.cli_name} {path[len(dotted) :].lstrip('.')}".rstrip()
    return path
