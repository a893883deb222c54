"""`claudebench guard`: explain and test decisions, and change the rules."""

from __future__ import annotations

from pathlib import Path

import click

from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import EXISTING_FILE, PATH

cwd_option = click.option(
    "--cwd",
    type=PATH,
    default=Path.cwd,
    help="Directory that the tool calls come from [default: the current directory].",
)
file_argument = click.argument("file", type=EXISTING_FILE, help="A TOML file.")
app = create_group("guard", "claudebench guard explain 'rm -rf /'")
app.add_section(
    "Commands",
    lazy("explain", "guard.explain", "Explain how the guard decides on a tool call, without running it."),
    lazy("rules", "guard.rules", "List, check and sign the rules of the guard."),
    lazy("mode", "guard.settings", "Show or change how strict the guard is."),
    lazy("watched", "guard.replay", "List the calls that the guard would have stopped in the mode watch."),
    lazy("packs", "guard.settings", "List the rule packs, or switch some on or off."),
    lazy("stats", "guard.stats", "Show how often each rule asked and how you answered."),
    lazy("silence", "guard.stats", "Let a rule warn the agent instead of asking you."),
    lazy("learn", "guard.replay", "Propose rules for calls that you always allow or deny."),
    lazy("replay", "guard.replay", "Show which recorded decisions a rules file would change."),
    lazy("test", "guard.explain", "Compare the guard's decisions with the expected ones in a file."),
)
