"""Options that several commands share, and the example at the end of a help text."""

from __future__ import annotations

from functools import partial, wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    Callback = Callable[..., Any]

PROGRAM_NAME = "claudebench"
COMPLETE_VARIABLE = "_CLAUDEBENCH_COMPLETE"
NO_WRAP = "\b\n"  # click does not rewrap a help paragraph that starts with this
OWN_SERVER = ""
"""The URL that stands for the server of this user on this machine."""
PATH = click.Path(readable=False, path_type=Path)
EXISTING_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)

json_option = click.option("--json", is_flag=True, help="Print JSON.")
url_option = click.option(
    "--url", default=OWN_SERVER, envvar="CLAUDEBENCH_URL", show_envvar=True, metavar="URL",
    help="URL of the server [default: yours on this machine].",
)  # fmt: skip
workspace_option = click.option(
    "--workspace", envvar="CLAUDEBENCH_WORKSPACE", show_envvar=True, metavar="NAME",
    help="Workspace [default: the repository's, or else the server's].",
)  # fmt: skip
token_file_option = click.option(
    "--token-file", type=PATH, envvar="CLAUDEBENCH_TOKEN_FILE", show_envvar=True, metavar="FILE",
    help="File with your token; the operator token is DATA_DIR/token [default: the value of CLAUDEBENCH_TOKEN].",
)  # fmt: skip
data_dir_option = click.option(
    "--data-dir", metavar="DIR", help="Directory of the store, its lock and the operator token."
)
redis_url_option = click.option(
    "--redis-url", help="Use this Redis or Valkey (7.0 or later) instead of the embedded store."
)
database_url_option = click.option(
    "--database-url", help="PostgreSQL URL of the SQL record, or 'none' [default: SQLite; none with --redis-url]."
)
idempotency_key_option = click.option(
    "--idempotency-key",
    metavar="KEY",
    help="Unique key of this change. Repeating the command with it returns the first result.",
)


def example(line: str) -> str:
    """Return an example as the epilog of a help text, protected from wrapping."""
    return f"{NO_WRAP}Example: {line}"


def complete_from(choices: Iterable[str]) -> Callback:
    """Return a `shell_complete` function. Unlike `click.Choice`, it lets other values through."""
    return lambda _context, _parameter, typed: [choice for choice in choices if choice.startswith(typed)]


def server_options(function: Callback) -> Callback:
    """Add --url, --workspace and --token-file. Their values can be passed to `connect` as keyword arguments."""
    return url_option(workspace_option(token_file_option(function)))


def with_client(function: Callback, **settings: Any) -> Callback:
    """Add the `server_options`, and pass a client as the first argument instead of their values.

    `settings` are further arguments of `connect`.
    """
    return server_options(_pass_client(function, "url", "workspace", "token_file", **settings))


with_creating_client = partial(with_client, may_create=True)
"""Like `with_client`, for a command whose workspace need not exist yet."""
with_agent_client = partial(with_creating_client, acts_as_user="never")
"""For a command that calls any method by name. An agent may run it, so it never uses the user's personal token."""


def with_global_client(function: Callback) -> Callback:
    """Like `with_client`, but without --workspace: for a command that concerns all workspaces."""
    return url_option(token_file_option(_pass_client(function, "url", "token_file")))


def _pass_client(function: Callback, *names: str, **settings: Any) -> Callback:
    """Wrap a command so that it receives a client in place of the options in `names`. `settings` go to `connect`."""

    @wraps(function)
    def run(**values: Any) -> Any:
        # `values` are the command's parsed arguments and options.
        from claudebench.cli.client import connect

        connect_options = {name: values.pop(name) for name in names}
        return function(connect(**connect_options, **settings), **values)

    return run
