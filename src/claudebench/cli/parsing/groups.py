"""Groups of commands. A group lists its commands in sections, and loads only the one that is used."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Self

import click

from claudebench.cli.parsing.options import example

if TYPE_CHECKING:
    from collections.abc import Callable, Container


class LazyCommand(click.Command):
    """A placeholder for a command in its group's help and completions. `load` returns the real command."""

    def __init__(self, name: str, summary: str, load: Callable[[], click.Command]) -> None:
        super().__init__(name, help=summary)
        self.load = load


def lazy(name: str, module: str, summary: str) -> LazyCommand:
    """Return a placeholder for the command `name` in `claudebench.cli.<module>`, which is imported on first use.

    The group's help shows `summary`. It also becomes the help text of a command that has none.
    """

    def load() -> click.Command:
        declared = vars(import_module(f"claudebench.cli.{module}")).values()
        (command,) = (value for value in declared if isinstance(value, click.Command) and value.name == name)
        command.help = command.help or summary
        return command

    return LazyCommand(name, summary, load)


class SectionedGroup(click.Group):
    """A group whose commands keep their order. If `listed` is set, the help shows only those commands."""

    listed: Container[str] | None = None

    def __init__(self, *args: Any, **options: Any) -> None:
        """Create an empty map of help sections. `args` and `options` are passed to `click.Group`."""
        super().__init__(*args, **options)
        self._section_by_command: dict[str | None, str] = {}

    def add_section(self, title: str, *commands: click.Command) -> None:
        for command in commands:
            self.add_command(command)
            self._section_by_command[command.name] = title

    def load_all(self) -> Self:
        """Replace every lazy command by the real one, at all levels. This is for documentation and tests."""
        for name, entry in self.commands.items():
            command = entry.load() if isinstance(entry, LazyCommand) else entry
            self.commands[name] = command
            if isinstance(command, SectionedGroup):
                command.load_all()
        return self

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - the signature is click's
        return list(self.commands)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args[:1] == ["--"]:  # the guard sees no options after it, but the command would still accept them
            ctx.fail("write the name of the command before --")
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the subcommand that `args` name, and import it if it is still a lazy placeholder."""
        name, command, rest = super().resolve_command(ctx, args)
        if isinstance(command, LazyCommand):
            command = command.load()
        return name, command, rest

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the sections of commands, and the options below them."""
        names = [name for name in self.commands if self.listed is None or name in self.listed]
        width = max(map(len, names))
        sections = dict[str, list[tuple[str, str]]]()
        for name in names:
            row = name.ljust(width), self.commands[name].get_short_help_str(formatter.width - width - 4)
            sections.setdefault(self._section_by_command.get(name, "Commands"), []).append(row)
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)
        click.Command.format_options(self, ctx, formatter)


class GroupWithDefault(SectionedGroup):
    """A group that runs its `default` command unless the first argument names another command."""

    def __init__(self, name: str, default: str, **options: Any) -> None:
        """Create a group whose default subcommand is `default`. `options` are passed to `click.Group`."""
        super().__init__(name, **options)
        self.default = default

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        names_command = bool(args) and args[0] in {*self.commands, *ctx.help_option_names, "--"}
        if not names_command and not ctx.resilient_parsing:  # click parses resiliently during tab completion
            args = [self.default, *args]
        return super().parse_args(ctx, args)


def create_group(name: str, example_line: str, help_text: str | None = None) -> SectionedGroup:
    return SectionedGroup(name, help=help_text, epilog=example(example_line))
