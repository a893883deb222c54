"""`claudebench up`: runs the server."""

from __future__ import annotations

import gc
import sys

import click

from claudebench.cli.parsing.options import data_dir_option, database_url_option, example, json_option, redis_url_option
from claudebench.errors import SettingsError


@click.command(epilog=example("claudebench up --data-dir ./data --durability always"))
@click.option("--host", help="Address to listen on [default: 127.0.0.1].")
@click.option("--port", metavar="PORT", help="Port to listen on; 0 selects a free port [default: 7420].")
@click.option("--advertise", metavar="URL", help="URL at which other machines reach this server [default: its own].")
@data_dir_option
@redis_url_option
@database_url_option
@click.option("--workspace", help="Workspace of requests that name none [default: default].")
@click.option("--durability", help="When writes reach the disk: everysec or always [default: everysec].")
@click.option("--limits", help="Rate limits and loop detection, on or off [default: on].")
@click.option("--notify", help="Notify you when a question of an agent has waited for 20 s, on or off [default: off].")
@click.option(
    "--retain-days", metavar="DAYS", help="Days to keep finished tasks and handled events, 1 to 3650 [default: 7]."
)
@click.option(
    "--priority-aging", metavar="POINTS", help="Priority that a waiting task gains per minute, 0 to 100 [default: 1]."
)
@click.option("--max-memory", help="Memory limit of the embedded store, such as 512mb.")
@click.option("--rules-file", metavar="FILE", help="Additional guard rules; reloaded when the file changes.")
@click.option(
    "--app",
    metavar="APPS",
    help="Python files or installed modules to load, comma-separated, with @handler, @on and @hook functions.",
)
@click.option(
    "--webhook-allowed-hosts",
    metavar="HOSTS",
    help="Private hosts and networks that webhooks may reach, comma-separated.",
)
@click.option("--log-file", metavar="FILE", help="Write the log there once the server is ready.")
@click.option("--detach", "-d", is_flag=True, help="Run in the background, and return when ready.")
@json_option
def up(detach: bool, json: bool, **options: str | None) -> None:
    """Run the server until it is interrupted, or in the background."""
    gc.disable()  # until `run` has imported the server, as in `entry_point`
    _import_structlog()
    from claudebench.cli.caller import current_workspace
    from claudebench.settings import load

    current_workspace()  # reports what is ignored; the workspace itself is for the commands that call a server
    settings = load(**options)
    if options["rules_file"] and not settings.rules_file.exists():  # the default file is optional
        raise SettingsError(f"--rules-file {settings.rules_file} does not exist; create it, or correct the path")
    if detach:
        from claudebench.cli.setup import background

        background.start_detached(settings.data_dir, json=json)
    else:
        from claudebench.server.run import run

        run(settings, json=json)


def _import_structlog() -> None:
    """Import structlog without rich, which its development renderer would load: 80 ms of CPU."""
    is_loaded = "rich" in sys.modules
    if not is_loaded:
        sys.modules["rich"] = None  # type: ignore[assignment]  # makes `import rich` raise ImportError
    import structlog  # noqa: F401 - the import is the purpose

    if not is_loaded:
        del sys.modules["rich"]
