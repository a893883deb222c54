"""Command groups whose modules are imported when one of their commands is needed."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

import typer
from typer.core import TyperGroup
from typer.main import get_group

from claudebench.cli.parsing.options import example

if TYPE_CHECKING:
    from collections.abc import MutableMapping

COMMAND_GROUPS = {
    "task": ("Create, assign, claim and complete tasks.", "claudebench task list --status pending"),
    "approval": ("Answer the questions of agents. Needs the operator token.", "claudebench approval watch"),
    "lease": ("Show and release the files that agents are changing.", "claudebench lease list"),
    "schedule": (
        "Create tasks at given times.",
        'claudebench schedule add nightly --cron "0 2 * * *" -- Update the dependencies',
    ),
    "batch": ("Run a command once for each line of a file.", "claudebench batch run task.create tasks.jsonl"),
    "instance": ("List registered workers, servers and agent sessions.", "claudebench instance list"),
    "event": ("Read and follow the event log.", "claudebench event tail"),
    "webhook": (
        "Send events to URLs. Changes need the operator token.",
        "claudebench webhook add https://hooks.example.com/tasks --events 'task.*'",
    ),
    "delivery": (
        "Pause and start webhooks, subscribers and schedules. Needs the operator token.",
        "claudebench delivery pause",
    ),
    "audit": ("Read and verify the audit log. Needs the operator token.", "claudebench audit verify"),
    "record": ("Check and rebuild the SQL record, a copy of tasks and events.", "claudebench record status"),
    "pattern": (
        "Show and switch the delivery strategy of a component.",
        "claudebench pattern switch events distributed",
    ),
    "circuit": ("Show, open and close the circuit breakers of the commands.", "claudebench circuit list"),
    "limit": ("Show and set the rate limits of the commands.", "claudebench limit set task.create 50/s --burst 500"),
    "lock": ("Let one program at a time do something, on any machine.", "claudebench lock run deploy -- ./deploy.sh"),
    "fleet": ("Show the servers, and whether they reach each other.", "claudebench fleet show"),
    "vote": ("Decide something by a majority.", "claudebench vote cast release-1.4 yes --electorate ada,bob,eve"),
    "state": ("Share small values between instances.", "claudebench state set limits/builds 4 --expected-version 0"),
    "metrics": (
        "Print alert rules for Prometheus and a dashboard for Grafana.",
        "claudebench metrics alerts > claudebench.rules.yml",
    ),
    "command": ("List and call any command of the server.", "claudebench command list"),
    "guard": ("Explain how the guard decides, and change its rules.", "claudebench guard explain 'rm -rf /'"),
    "new": ("Create an app from a template.", "claudebench new handler notes"),
    "config": ("Show the settings and where they come from.", "claudebench config show"),
}


_MODULES: dict[str | None, str] = {
    "circuit": "commands.resilience", "vote": "commands.coordination", "metrics": "commands.monitoring",
    "config": "setup.config", **{name: name for name in ("guard", "state", "limit", "delivery", "instance", "new")},
}  # fmt: skip
SECOND_NAMES = {"ballot": "vote"}
"""Groups that people also look for under the name that events and requests use. The help does not list these names."""


def add_command_groups(app: typer.Typer) -> None:
    """Add all groups to the app. The commands of a group are the `app` of the module with its name."""
    for name, (help_text, example_line) in COMMAND_GROUPS.items():
        app.add_typer(create_group(help_text, example_line, cls=_LazyGroup), name=name)
    for name, group in SECOND_NAMES.items():
        app.add_typer(create_group(*COMMAND_GROUPS[group], cls=_LazyGroup), name=name, hidden=True)


def create_group(help_text: str, example_line: str, **options: Any) -> typer.Typer:
    return typer.Typer(
        help=help_text,
        epilog=example(example_line),
        no_args_is_help=True,
        rich_markup_mode=None,
        **options,
    )


def create_app() -> typer.Typer:
    return typer.Typer(rich_markup_mode=None)


class _LazyGroup(TyperGroup):
    _commands: MutableMapping[str, Any] | None = None

    @property
    def commands(self) -> MutableMapping[str, Any]:
        if self._commands is None:
            module = SECOND_NAMES.get(str(self.name), self.name)
            self._commands = get_group(
                import_module(f"claudebench.cli.{_MODULES.get(module, f'commands.{module}')}").app
            ).commands
        return self._commands

    @commands.setter
    def commands(self, _empty: MutableMapping[str, Any]) -> None:
        """Ignore the empty dictionary that the base class assigns."""
