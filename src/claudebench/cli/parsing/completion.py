"""`claudebench config completion`: tab completion for bash, zsh and fish."""

from __future__ import annotations

from pathlib import Path

import click
from click.shell_completion import FishComplete, ZshComplete

from claudebench.cli import output
from claudebench.cli.parsing.options import COMPLETE_VARIABLE, PROGRAM_NAME, complete_from, example
from claudebench.errors import nearest

# The script of click needs bash 4.4, while macOS has 3.2, and it offers no file names for the program of a worker.
BASH_SCRIPT = f"""\
_claudebench_completion() {{
    local IFS=$'\\n'
    COMPREPLY=($(env COMP_WORDS="${{COMP_WORDS[*]}}" COMP_CWORD=$COMP_CWORD {COMPLETE_VARIABLE}=bash_complete "$1" |
        sed -n 's/^plain,//p'))
}}
complete -o default -F _claudebench_completion {PROGRAM_NAME}
"""
SHELLS = {
    "bash": (".bash_completions/claudebench.sh", ".bashrc", "source ~/.bash_completions/claudebench.sh"),
    "zsh": (".zfunc/_claudebench", ".zshrc", "fpath+=~/.zfunc; autoload -Uz compinit; compinit"),
    "fish": (".config/fish/completions/claudebench.fish", "", ""),
}
"""The script in the home directory, and the startup file with the line that loads it."""


@click.command(epilog=example("claudebench config completion bash --install"))
@click.argument("shell", metavar="|".join(SHELLS), shell_complete=complete_from(SHELLS), help="Name of the shell.")
@click.option("--install", is_flag=True, help="Install the script instead of printing it.")
def completion(shell: str, install: bool) -> None:
    """Print or install the completion script of a shell."""
    if shell not in SHELLS:
        suggestion = f"; did you mean {similar}?" if (similar := nearest(shell, SHELLS)) else ""
        raise click.BadParameter(f"{shell!r} is not supported; use one of {', '.join(SHELLS)}{suggestion}")
    kind = {"zsh": ZshComplete, "fish": FishComplete}.get(shell)
    script = kind(completion, {}, PROGRAM_NAME, COMPLETE_VARIABLE).source() if kind else BASH_SCRIPT
    if not install:
        output.print_text(script, end="")
        return
    name, startup_name, line = SHELLS[shell]
    path = Path.home() / name
    startup = Path.home() / startup_name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(script, encoding="utf-8")
    if line and not (startup.exists() and line.encode() in startup.read_bytes()):
        with startup.open("a", encoding="utf-8") as file:
            file.write(f"\n{line}\n")
    output.print_text(f"installed {path}; start a new {shell} to use it")
