"""`claudebench completion`: tab completion for bash, zsh and fish.

typer's own options for this would import pydantic on every run.
"""

from __future__ import annotations

import os

import typer

from claudebench.cli import output
from claudebench.errors import nearest

SHELLS = ("bash", "zsh", "fish")
PROGRAM_NAME = "claudebench"
COMPLETE_VARIABLE = "_CLAUDEBENCH_COMPLETE"
# zsh loads the installed script at the first Tab; without this line only the second Tab is completed.
SCRIPT_SUFFIXES = {"zsh": f'[[ $funcstack[1] == _{PROGRAM_NAME} ]] && _{PROGRAM_NAME}_completion "$@"\n'}


def print_or_install(shell: str, *, install: bool) -> None:
    """Print the completion script of a shell, or install it.

    Raises:
        typer.BadParameter: the shell is not supported.
    """
    from typer._completion_shared import get_completion_script
    from typer._completion_shared import install as install_script

    if shell not in SHELLS:
        suggestion = nearest(shell, SHELLS)
        raise typer.BadParameter(
            f"{shell!r} is not supported; use one of {', '.join(SHELLS)}"
            + (f"; did you mean {suggestion}?" if suggestion else "")
        )
    if not install:
        output.print_text(get_completion_script(prog_name=PROGRAM_NAME, complete_var=COMPLETE_VARIABLE, shell=shell))
        return
    _, path = install_script(shell, prog_name=PROGRAM_NAME, complete_var=COMPLETE_VARIABLE)
    if shell in SCRIPT_SUFFIXES:
        path.write_text(f"{path.read_text().rstrip()}\n{SCRIPT_SUFFIXES[shell]}")
    output.print_text(f"installed {path}; start a new {shell} to use it")


def enable_if_requested() -> None:
    """Enable completion if a shell requests it through the environment."""
    if COMPLETE_VARIABLE in os.environ:
        from typer._completion_classes import completion_init

        completion_init()
