"""`claudebench up`: runs the server."""

from __future__ import annotations

import gc
import os
import sys
from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.parsing.options import data_dir_option, database_url_option, example, json_option, redis_url_option
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.base.settings import Settings


@click.command(epilog=example("claudebench up --data-dir ./data --durability always"))
@click.option("--host", help="Address to listen on [default: 127.0.0.1].")
@click.option("--port", metavar="PORT", help="Port to listen on; 0 selects a free port [default: 7420].")
@click.option("--processes", metavar="N", help="Processes that run commands, at most one for each core [default: 1].")
@click.option("--advertise", metavar="URL", help="URL at which other machines reach this server [default: its own].")
@data_dir_option
@redis_url_option
@click.option(
    "--confirm-replicas",
    metavar="N",
    help="Acknowledge a change only when N replicas of the store have it [default: 0].",
)
@click.option("--consensus", metavar="URL", help="Decide on leader, locks, votes and state in etcd://HOST:PORT.")
@database_url_option
@click.option("--workspace", help="Workspace of requests that name none [default: default].")
@click.option("--durability", help="When writes reach the disk: everysec or always [default: everysec].")
@click.option("--limits", help="Rate limits and loop detection, on or off [default: on].")
@click.option("--notify", help="Notify you when an agent has waited for you for 20 s, on or off [default: off].")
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
@click.option("--detached", is_flag=True, hidden=True, help="This is the process that --detach has started.")
@click.option("--child", is_flag=True, hidden=True, help="This is a process that --processes has started.")
@json_option
def up(detach: bool, detached: bool, child: bool, json: bool, **values: str | None) -> None:
    """Run the server until it is interrupted, or in the background.

    The options and `CLAUDEBENCH_*` variables of `--detach` apply to each later start. An empty value removes one.
    """
    # `values` holds the options that override server settings, with None for those left out.
    gc.disable()  # until `run` has imported the server, as in `entry_point`
    _import_structlog()
    if child:
        from claudebench.server.run import run

        run(settings=None, json=json)  # a child gets its settings from the main process
        return
    from claudebench.agents.programs.server_start import REMEMBERED, ServerStarter
    from claudebench.base.settings import load
    from claudebench.cli.caller import current_workspace

    current_workspace()  # called only for its warnings about ignored repository settings
    explicit_options = {name: value for name, value in values.items() if value is not None}
    starter = ServerStarter(load(data_dir=values["data_dir"], host="localhost").data_dir)
    options = explicit_options
    remembered = {} if detached else starter.read(REMEMBERED)  # a detached process got them from its parent
    if remembered:
        for name, value in remembered["variables"].items():
            os.environ.setdefault(name, value)
        options = {name: value for name, value in (remembered["options"] | explicit_options).items() if value}
    settings = load(**options)
    if "rules_file" in options and not settings.rules_file.exists():  # the default file is optional
        raise SettingsError(f"--rules-file {settings.rules_file} does not exist; create it, or correct the path")
    is_exposed_without_tls = not settings.is_loopback and not settings.trusted_proxies
    if is_exposed_without_tls and not detached and not json:
        output.print_note("other machines need a token, which travels in clear text without a proxy for TLS")
    if detach:
        _start_in_background(settings, explicit_options, json=json)
        return
    from claudebench.server.run import run

    if detached or settings.redis_url:
        run(settings, json=json)
    else:  # a server that the user stops in the foreground must not start again automatically
        run(settings, json=json, on_ready=starter.set_state, on_stop=lambda: starter.set_state(stopped=True))


def _start_in_background(settings: Settings, options: dict[str, str], *, json: bool) -> None:
    """Start the server for `--detach`. If it requires a token, add one to the agents' settings."""
    from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles
    from claudebench.base.settings import absolute
    from claudebench.cli.setup import background, restart
    from claudebench.core.store.datadir import DataDir

    absolute_options = {name: absolute(name, value) for name, value in options.items() if name != "data_dir"}
    background.start_detached(settings.data_dir, absolute_options, json=json)
    if not settings.token:
        return
    if holder := DataDir(settings.data_dir).find_holder():
        with SettingsFiles(settings.data_dir / BACKUPS).locked():
            outcome = restart.renew_settings(settings.data_dir, str(holder.url))
            for note in restart.describe_renewal(outcome):
                output.print_note(note)


def _import_structlog() -> None:
    """Import structlog without the optional packages that it would load: 80 ms of CPU and several megabytes."""
    hidden = {"colorama", "greenlet", "rich"} - sys.modules.keys()
    for name in hidden:
        sys.modules[name] = None  # type: ignore[assignment]  # makes its import raise ImportError
    import structlog  # noqa: F401 - the import is the purpose

    for name in hidden:
        del sys.modules[name]
