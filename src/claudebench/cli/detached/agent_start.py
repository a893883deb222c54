"""What `claudebench work` does when the user's own agent has started it.

The guard has asked the user about the command line, but not about the variables of the agent's shell, which can
redirect settings and programs. So the run gets the environment in which the user started that agent instead.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from claudebench.base.machine.project import projects_file
from claudebench.cli.caller import AGENT_VARIABLES, find_agent_processes, is_run_by_agent
from claudebench.client.address import VARIABLES, find_own_server, parse_url
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

AGENT_OPTIONS = ("--agents", "--agent", "--budget", "--until-empty", "--detach")
# An editor that starts an agent sets some of these in the agent's own environment.
SESSION_MARKERS = re.compile(r"CLAUDECODE|CLAUDE_PID|CLAUDE_CODE_(SESSION_ID|CHILD_SESSION|ENTRYPOINT|SSE_PORT)")
USER_MUST_START = "ask the user to type this in a terminal: claudebench work --detach"


def admit_agent(context: click.Context) -> bool:
    """Return whether an agent is starting the user's agents. If so, replace this process's environment.

    Raises:
        SettingsError: an agent may not start this run.
    """
    if not is_run_by_agent():
        return False
    user_environment = read_user_environment()
    if _is_private_installation(context.params["url"], user_environment):
        return False
    if not context.params["stop"]:  # it starts nothing, and the guard has asked the user
        _require_agent_options(context)
    if not user_environment:
        raise SettingsError(f"the environment in which this agent was started cannot be read; {USER_MUST_START}")
    _replace_environment(user_environment)
    return True


def leave_agent() -> None:
    """In the run's own process, make sure that the agent can neither answer its questions nor pass for its parent."""
    with open(os.devnull, "rb") as nothing:  # noqa: PTH123 - not a path of ours
        os.dup2(nothing.fileno(), 0)  # some agents give their commands a terminal
    if find_agent_processes():  # it adopts orphans, as the first process of a container does
        raise SettingsError(f"the run would end with this agent; {USER_MUST_START}")


def read_user_environment() -> dict[str, str]:
    """Return the environment of the outermost agent, which no agent has chosen; {} if it cannot be read."""
    import psutil

    environment: dict[str, str] = {}
    with suppress(psutil.Error, OSError, IndexError):
        environment = find_agent_processes()[-1].environ()
    dropped = {*VARIABLES, *AGENT_VARIABLES}
    return {
        name: value
        for name, value in environment.items()
        if name not in dropped and not SESSION_MARKERS.fullmatch(name)
    }


def _is_private_installation(url: str, user_environment: Mapping[str, str]) -> bool:
    """Return whether the command uses neither the user's settings nor their server, as in a demo or a test."""
    settings, port = _locate_installation(url)
    own_environment = dict(os.environ)
    _replace_environment(user_environment)
    try:
        user_settings, user_port = _locate_installation("")
    finally:
        _replace_environment(own_environment)
    return settings != user_settings and port != user_port


def _locate_installation(url: str) -> tuple[Path, int]:
    return projects_file().resolve(), parse_url(url or find_own_server()).port


def _require_agent_options(context: click.Context) -> None:
    for parameter in context.command.params:
        is_typed = context.get_parameter_source(parameter.name or "") is click.ParameterSource.COMMANDLINE
        if is_typed and parameter.opts[0] not in AGENT_OPTIONS:
            raise SettingsError(
                f"an agent may pass only {', '.join(AGENT_OPTIONS)}; ask the user to type this command in a terminal"
            )
    if not context.params["budget"]:
        raise SettingsError("a run that an agent starts needs a budget; pass one, such as --budget 5M")


def _replace_environment(environment: Mapping[str, str]) -> None:
    os.environ.clear()
    os.environ.update(environment)
