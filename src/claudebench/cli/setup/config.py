"""`claudebench config`: the settings that apply here, and their sources."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

from claudebench.cli import output
from claudebench.cli.caller import current_workspace, default_workspace
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import example, json_option

if TYPE_CHECKING:
    from collections.abc import Iterator

# One row of `config show`. This syntax is needed because `from` is a Python keyword.
SettingRow = TypedDict("SettingRow", {"name": str, "value": Any, "from": str, "variable": str})

app = create_group("config", "claudebench config show")


@app.command(epilog=example("claudebench config show"))
@json_option
def show(json: bool) -> None:
    """Show all settings with their sources. Secrets are masked."""
    if workspace := current_workspace():
        output.print_note(f"commands in this directory use the workspace {workspace!r}")
    rows = list(_setting_rows())
    if json:
        output.print_json({"settings": rows})
        return
    output.print_table(("setting", "value", "source", "variable"), (list(row.values()) for row in rows))


def _setting_rows() -> Iterator[SettingRow]:
    """Yield the server's settings, and then the two that only clients use."""
    from claudebench.base.settings import DEFAULT, ENVIRONMENT, PREFIX
    from claudebench.cli.setup.background import load_remembered
    from claudebench.client.address import find_own_server

    settings, sources = load_remembered()
    for name, source in sources.items():
        yield _setting_row(name, _displayed_value(name, getattr(settings, name)), source, PREFIX)
    for name, value in {"url": find_own_server(), "token_file": None}.items():
        configured = os.environ.get(f"{PREFIX}{name.upper()}")
        yield _setting_row(name, configured or value, ENVIRONMENT if configured else DEFAULT, PREFIX)


def _setting_row(name: str, value: Any, source: str, prefix: str) -> SettingRow:
    return {"name": name, "value": value, "from": source, "variable": f"{prefix}{name.upper()}"}


def _displayed_value(name: str, value: Any) -> Any:
    """Return a setting's value in a form that can be printed, with secrets masked."""
    from claudebench.base.secrets.secret_names import MASK, mask_url
    from claudebench.base.settings import SECRET_NAMES

    if value is not None and name in SECRET_NAMES:
        return MASK
    if name in {"redis_url", "database_url"} and value:
        return mask_url(value)
    return str(value) if isinstance(value, Path) else value


@app.command("workspace", epilog=example('curl -s "http://127.0.0.1:7420/w/$(claudebench config workspace)/task/list"'))
@json_option
def show_workspace(json: bool) -> None:
    """Print the workspace that commands in this directory use."""
    name = default_workspace()
    if json:
        output.print_json({"workspace": name})
    else:
        output.print_text(name)


app.add_command(lazy("completion", "parsing.completion", "Print or install a shell's completion script."))
