"""`claudebench data backup` and `claudebench data restore`."""

from __future__ import annotations

import asyncio
import shlex
from typing import TYPE_CHECKING, Any, TypeVar

import click
import msgspec

from claudebench.base.machine.workspace import EXACT
from claudebench.base.secrets.secret_names import mask_url
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.parsing.options import (
    PATH,
    data_dir_option,
    database_url_option,
    example,
    json_option,
    redis_url_option,
)
from claudebench.cli.setup.background import replacing_data
from claudebench.core.domains.audit.keys import AUDIT_KEY_FILE as AUDIT_KEY
from claudebench.errors import ClaudeBenchError, SettingsError
from claudebench.server.backup.restore import restore
from claudebench.server.backup.take import TOKEN_FILE, create_backup

if TYPE_CHECKING:
    from collections.abc import Coroutine
    from pathlib import Path

    from claudebench.base.settings import Settings
    from claudebench.server.backup.restore import RestoreResult

T = TypeVar("T")
SECRETS_NOTE = "the file contains {}, unencrypted: keep it as safe as a private key"


@click.command(epilog=example("claudebench data backup ~/claudebench-2026-03-01.backup"))
@click.argument("file", type=PATH, help="File to write.")
@data_dir_option
@redis_url_option
@database_url_option
@click.option("--force", is_flag=True, help="Overwrite FILE if it exists.")
@json_option
def backup(file: Path, force: bool, json: bool, **locations: str | None) -> None:
    """Write a backup to one file.

    It contains the store, the SQL record, the audit and the keys, so keep it secret. The server may be running.
    """
    # `locations` holds the options that override where the data is stored, such as --data-dir.
    file = file.expanduser().absolute()
    if not file.parent.is_dir():
        raise SettingsError(f"the directory {file.parent} does not exist")
    with output.progress("backup") as report:
        manifest, warnings = _run_atomic(create_backup(load(**locations), file, report, overwrite=force))
    result = {"file": str(file), "bytes": file.stat().st_size, **msgspec.to_builtins(manifest), "warnings": warnings}
    for warning in warnings:
        output.print_note(f"warning: {warning}")
    if json:
        output.print_json(result)
        return
    output.print_fields({name: result[name] for name in ("file", "bytes", "madeAt", "version", "record")})
    output.print_note(SECRETS_NOTE.format(_describe_secrets([part.name for part in manifest.parts])))


def _run_atomic(operation: Coroutine[Any, Any, T]) -> T:
    """Run an all-or-nothing operation. If it fails, set the error's outcome to `not_done`."""
    try:
        return asyncio.run(operation)
    except ClaudeBenchError as error:
        error.outcome = "not_done"
        raise


def _describe_secrets(names: list[str]) -> str:
    """Describe the confidential content of a backup, given the names of its parts."""
    secrets = []
    if TOKEN_FILE in names:
        secrets.append("the operator token")
    if AUDIT_KEY in names:
        secrets.append("the audit key")
    if not secrets:
        return "the text of your tasks"
    return f"{', '.join(secrets)} and the text of your tasks"


@click.command("restore", epilog=example("claudebench data restore ~/claudebench-2026-03-01.backup --data-dir ./data"))
@click.argument("file", type=PATH, help="A file written by `claudebench data backup`.")
@data_dir_option
@redis_url_option
@database_url_option
@click.option("--force", is_flag=True, help="Rename a data directory that is not empty, and restore.")
@click.option(
    "--trust", is_flag=True, help="The backup is your own: load it even if the store engine has known security holes."
)
@json_option
def restore_backup(file: Path, force: bool, trust: bool, json: bool, **locations: str | None) -> None:
    """Restore a backup into an empty data directory.

    The backup is verified before anything is changed.
    """
    # `locations` holds the options that override where the data is stored, such as --data-dir.
    settings = load(**locations)
    with replacing_data(settings.data_dir), output.progress("restore") as report:
        result = _run_atomic(restore(file.expanduser(), settings, report, force=force, trust=trust))
    if json:
        output.print_json(msgspec.to_builtins(result))
        return
    fields = msgspec.to_builtins(result)
    output.print_fields({name: fields[name] for name in ("dataDir", "madeAt", "version", "movedTo") if fields[name]})
    output.print_note(
        "webhooks, subscribers and schedules are paused, so that they repeat nothing that the original has sent; "
        "start them with: claudebench event delivery resume"
    )
    _print_access(result)
    if settings.data_dir != load().data_dir:
        variable = f"CLAUDEBENCH_DATA_DIR={shlex.quote(result.data_dir)}"
        output.print_note(f"other commands use {load().data_dir} until you type: export {variable}")
    output.print_note(f"start the server with: claudebench up {_start_options(result.data_dir, settings)}")


def _print_access(result: RestoreResult) -> None:
    """Print who has lost access through a restore, and the commands that let them back in."""
    output.print_note("browsers and phones are signed out; sign in with: claudebench open")
    if result.new_tokens:
        output.print_note(
            f"the backup's tokens may have been revoked, so {result.data_dir} has a new "
            f"{' and '.join(result.new_tokens)}; replace your copies on other machines and servers. "
            "If your agents here use a token, update them with: claudebench init"
        )
    if result.removed_members:
        output.print_note(
            "these members have no access, because it may have been revoked. Once the server runs, add those who "
            "still belong, check their rights, and send each the printed line for joining. Their tasks are kept:"
        )
    for member in result.removed_members:
        words = [member.name, "--role", member.role]
        for workspace in member.workspaces:
            words += ["--workspace", workspace + EXACT]
        if member.url:
            words += ["--public-url", member.url]
        output.print_note(f"  claudebench member add {output.format_cell(shlex.join(words))}")


def _start_options(data_dir: str, settings: Settings) -> str:
    """Return the options for a server on the restored data, without passwords."""
    words = ["--data-dir", data_dir]
    if settings.redis_url:
        words += ["--redis-url", mask_url(settings.redis_url)]
    if settings.database_url:
        words += ["--database-url", mask_url(settings.database_url)]
    return shlex.join(words)
