"""`claudebench new`: create an app from a template."""

from __future__ import annotations

import json as jsonlib
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated

import typer

from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import Json, example

app = create_app()


@app.callback()
def main() -> None:
    """Keep `handler` a subcommand: typer would run the only command of an app without its name."""


@app.command(epilog=example("claudebench new handler notes"))
def handler(
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="Name of the app, such as notes. Its package and commands get the same name."
        ),
    ],
    directory: Annotated[Path, typer.Option(help="Parent directory, created if missing.")] = Path(),
    json: Json = False,
) -> None:
    """Create an app with commands, Lua scripts and a test."""
    from claudebench.domains.apps.loader import reserved_domains
    from claudebench.domains.apps.scaffold import write_app
    from claudebench.server.app import COMMANDS

    is_new = not directory.exists()
    files = write_app(name, directory, reserved_domains(command.name for command in COMMANDS))
    app_dir = directory / name
    if json:
        print(
            jsonlib.dumps(
                {
                    "directory": str(app_dir),
                    "app": str(app_dir / name / "handlers.py"),
                    "files": [str(each) for each in files],
                }
            )
        )
        return
    print("\n".join((*([f"created the directory {directory}"] if is_new else []), *map(str, files))))
    needs = "" if find_spec("pytest") else "  # first: pip install pytest"
    print(f"\ncd {app_dir}\npython -m pytest{needs}\nclaudebench up --app {name}/handlers.py")
