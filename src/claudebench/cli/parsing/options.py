"""Options that several commands share, and the example at the end of a help text."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer._coercion import build_runtime_param
from typer.core import TyperArgument, TyperCommand, TyperOption

if TYPE_CHECKING:
    from collections.abc import Iterable

NO_WRAP = "\b\n"
OWN_SERVER = ""
"""The URL that stands for the server of this user on this machine."""

Json = Annotated[bool, typer.Option("--json", help="Print JSON.")]
Url = Annotated[
    str,
    typer.Option(
        "--url",
        envvar="CLAUDEBENCH_URL",
        show_default=False,
        help="URL of the server [default: yours on this machine].",
    ),
]
Workspace = Annotated[
    str | None,
    typer.Option(
        "--workspace",
        envvar="CLAUDEBENCH_WORKSPACE",
        metavar="NAME",
        show_default=False,
        help="Workspace [default: that of the repository, else of the server].",
    ),
]
TokenFile = Annotated[
    Path | None,
    typer.Option(
        "--token-file",
        envvar="CLAUDEBENCH_TOKEN_FILE",
        metavar="FILE",
        help="File with your token; the operator token is DATA_DIR/token [default: the value of CLAUDEBENCH_TOKEN].",
    ),
]
DataDir = Annotated[
    str | None, typer.Option(metavar="DIR", help="Directory of the store, its lock and the operator token.")
]
RedisUrl = Annotated[
    str | None, typer.Option(help="Use this Redis or Valkey (7.0 or later) instead of the embedded store.")
]
DatabaseUrl = Annotated[
    str | None,
    typer.Option(help="PostgreSQL URL of the SQL record, or 'none' [default: SQLite; none with --redis-url]."),
]
IdempotencyKey = Annotated[
    str | None,
    typer.Option(
        "--idempotency-key",
        metavar="KEY",
        help="Unique key of this change. Repeating the command with it returns the first result.",
    ),
]


def example(line: str) -> str:
    """Return an example as the epilog of a help text, protected from wrapping."""
    return f"{NO_WRAP}Example: {line}"


class TextCommand(TyperCommand):
    """A command whose parameters receive the text of the command line, without conversion by typer."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        pass_text(self.params)


def pass_text(params: Iterable[Any]) -> None:
    """Disable the conversion of parameter values."""
    for param in params:
        param._runtime_param = _TEXT  # noqa: SLF001 - pyproject.toml bounds typer


class _Text:
    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:  # noqa: ARG002 - the signature is typer's
        """Return the value unchanged; an omitted list becomes an empty tuple."""
        return () if value is None and param.multiple else value


_TEXT = _Text()


class _Converted:
    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:
        """Convert a value as typer does, but texts, paths and missing values without pydantic."""
        kind = param.type_descriptor
        if value is None:
            return () if param.multiple or param.nargs == -1 else None
        if type(value) is kind.annotation:
            return value
        if kind.annotation is Path and not kind.parameter_info.exists:
            return Path(value)
        if kind.annotation == list[str]:
            return list(value)
        return build_runtime_param(kind).coerce(value, param, ctx)


_CONVERTED: Any = _Converted()
for _class in (TyperArgument, TyperOption):  # typer would import pydantic for each command: 150 ms of CPU
    _class.get_runtime_param = lambda self: self._runtime_param or _CONVERTED  # type: ignore[method-assign]
