"""`claudebench backup` and `claudebench restore`."""

from __future__ import annotations

import asyncio
import shlex
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from claudebench.backup.restore import restore
from claudebench.backup.take import TOKEN_FILE, create_backup
from claudebench.cli import output
from claudebench.core.telemetry.secret_names import mask_url
from claudebench.domains.audit.keys import AUDIT_KEY_FILE as AUDIT_KEY
from claudebench.errors import ClaudeBenchError, SettingsError

if TYPE_CHECKING:
    from collections.abc import Coroutine
    from pathlib import Path

    from claudebench.settings import Settings

T = TypeVar("T")
SECRETS_NOTE = "the file contains {}, unencrypted: keep it as safe as a private key"


def take_backup(file: Path, settings: Settings, *, force: bool, json: bool) -> None:
    file = file.expanduser().absolute()
    if not file.parent.is_dir():
        raise SettingsError(f"the directory {file.parent} does not exist")
    with output.progress("backup") as report:
        manifest, warnings = _run_atomic(create_backup(settings, file, report, overwrite=force))
    result = {"file": str(file), "bytes": file.stat().st_size, **msgspec.to_builtins(manifest), "warnings": warnings}
    for each in warnings:
        output.print_note(f"warning: {each}")
    if json:
        output.print_json(result)
        return
    output.print_fields({name: result[name] for name in ("file", "bytes", "madeAt", "version", "record")})
    output.print_note(SECRETS_NOTE.format(_describe_secrets([part.name for part in manifest.parts])))


def _run_atomic(operation: Coroutine[Any, Any, T]) -> T:
    """Run an operation that has no partial effect, and mark its errors as such."""
    try:
        return asyncio.run(operation)
    except ClaudeBenchError as error:
        error.outcome = "not_done"
        raise


def _describe_secrets(names: list[str]) -> str:
    secrets = [
        text for name, text in ((TOKEN_FILE, "the operator token"), (AUDIT_KEY, "the audit key")) if name in names
    ]
    return " and ".join(filter(None, (", ".join(secrets), "the text of your tasks")))


def restore_backup(file: Path, settings: Settings, *, force: bool, trust: bool, json: bool) -> None:
    with output.progress("restore") as report:
        result = _run_atomic(restore(file.expanduser(), settings, report, force=force, trust=trust))
    if json:
        output.print_json(msgspec.to_builtins(result))
        return
    output.print_fields({name: value for name, value in msgspec.to_builtins(result).items() if value})
    output.print_note(
        "webhooks, subscribers and schedules are paused, so that they repeat nothing that the original has sent; "
        "start them with: claudebench delivery resume"
    )
    output.print_note(f"start the server with: claudebench up {_start_options(result.data_dir, settings)}")


def _start_options(data_dir: str, settings: Settings) -> str:
    """Return the options for a server on the restored data, without passwords."""
    urls = {"--redis-url": settings.redis_url, "--database-url": settings.database_url}
    options = {"--data-dir": data_dir} | {name: mask_url(url) for name, url in urls.items() if url}
    return shlex.join(text for option in options.items() for text in option)
