"""`claudebench config completion`: tab completion for bash, zsh and fish."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import click
from click.shell_completion import FishComplete, ZshComplete

from claudebench.cli import output
from claudebench.cli.parsing.options import COMPLETE_VARIABLE, PROGRAM_NAME, complete_from, example
from claudebench.errors import nearest

# click's script needs bash 4.4, but macOS has 3.2. It also completes no file names for a worker's program.
BASH_SCRIPT = f"""\
_claudebench_completion() {{
    local IFS=$'\\n'
    COMPREPLY=($(env COMP_WORDS="${{COMP_WORDS[*]}}" COMP_CWORD=$COMP_CWORD {COMPLETE_VARIABLE}=bash_complete "$1" |
        sed -n 's/^plain,//p'))
}}
complete -o default -F _claudebench_completion {PROGRAM_NAME}
"""


class CompletionFiles(NamedTuple):
    """Where a shell's completion is installed, relative to the home directory.

    `load_line` is added to `startup_file`. Both are empty for a shell that finds the script by itself.
    """

    script: str
    startup_file: str = ""
    load_line: str = ""


SHELLS = {
    "bash": CompletionFiles(".bash_completions/claudebench.sh", ".bashrc", "source ~/.bash_completions/claudebench.sh"),
    "zsh": CompletionFiles(".zfunc/_claudebench", ".zshrc", "fpath+=~/.zfunc; autoload -Uz compinit; compinit"),
    "fish": CompletionFiles(".config/fish/completions/claudebench.fish"),
}


@click.command(epilog=example("claudebench config completion bash --install"))
@click.argument("shell", metavar="|".join(SHELLS), shell_complete=complete_from(SHELLS), help="Name of the shell.")
@click.option("--install", is_flag=True, help="Install the script instead of printing it.")
def completion(shell: str, install: bool) -> None:
    """Print or install a shell's completion script."""
    if shell not in SHELLS:
        similar = nearest(shell, SHELLS)
        suggestion = f"; did you mean {similar}?" if similar else ""
        raise click.BadParameter(f"{shell!r} is not supported; use one of {', '.join(SHELLS)}{suggestion}")
    completer = {"zsh": ZshComplete, "fish": FishComplete}.get(shell)
    script = completer(completion, {}, PROGRAM_NAME, COMPLETE_VARIABLE).source() if completer else BASH_SCRIPT
    if not install:
        output.print_text(script, end="")
        return
    files = SHELLS[shell]
    path = Path.home() / files.script
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(script, encoding="utf-8")
    if files.startup_file:
        # Make the shell load the script at startup, unless an earlier installation did so.
        startup = Path.home() / files.startup_file
        is_loaded = startup.exists() and files.load_line.encode() in startup.read_bytes()
        if not is_loaded:
            with startup.open("a", encoding="utf-8") as file:
                file.write(f"\n{files.load_line}\n")
    output.print_text(f"installed {path}; start a new {shell} to use it")
