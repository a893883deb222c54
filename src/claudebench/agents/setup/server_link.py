"""How the hooks and the MCP server of an agent reach the server of claudebench."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path
from typing import Literal, NamedTuple
from urllib.parse import urlencode

from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.errors import SettingsError

HINT = "retry-once-then-ask-the-user-to-run-claudebench-up"
"""Agents show the URL of a hook that fails, so it contains what to do."""
PROGRAMS = Path(__file__).parents[1] / "programs"
Scope = Literal["user", "project", "managed"]


class ServerLink(NamedTuple):
    """The server that settings refer to.

    Args:
        url: the base URL.
        token: the token for a server on another machine. It is written into the headers of hooks only.
        token_file: the file that contains it, which programs read.
        scope: whose settings they are. A project's settings must work on every machine.
        data_dir: the data directory of the server that the programs start. An agent's environment may name another.
    """

    url: str = DEFAULT_URL
    token: str = ""
    token_file: Path | None = None
    scope: Scope = "user"
    data_dir: Path | None = None

    @property
    def is_required(self) -> bool:
        """Whether agents are blocked while the server is down. Not in a project: colleagues may have no claudebench."""
        return self.scope != "project"

    def hook_url(self, agent: str) -> str:
        """Return the URL of an agent's http hooks. It names the scope, since clients skip hooks with the same URL."""
        return f"{self.url}/hooks/{agent}?{urlencode({'by': self.scope, 'if-down': HINT})}"

    def mcp_command(self, agent: str) -> list[str]:
        """Return the command that runs the stdio MCP server for an agent."""
        return self._command("mcp", "mcp_stdio.py", agent)

    def hook_command(self, agent: str) -> list[str]:
        """Return the command that sends an event of an agent to the server."""
        return self._command("hook", "hook_command.py", agent)

    def wake_command(self, agent: str) -> list[str]:
        """Return the command that waits for a reason to wake an agent. The settings of a project have none."""
        return self._command(subcommand="", program="wake_hook.py", agent=agent)

    def hook_line(self, agent: str, wait_s: int = 0) -> str:
        """Return `hook_command` for a shell. In a project, it does nothing for a colleague without claudebench."""
        command = self.hook_command(agent)
        if wait_s:
            command += ["--wait", str(wait_s)]
        line = shlex.join(command)
        return line if self.is_required else f"! command -v claudebench >/dev/null || {line}"

    def _command(self, subcommand: str, program: str, agent: str) -> list[str]:
        """Return the command line of an agent program, with the options that make it reach this server.

        A project's settings must work on every machine, so they run `claudebench SUBCOMMAND` from PATH. Other settings
        run the file `program` directly with this Python.
        """
        start = ["claudebench", subcommand] if self.scope == "project" else launcher(program)
        options = ["--agent", agent]
        if self.url != DEFAULT_URL:
            options += ["--url", self.url]
        if self.token_file:
            options += ["--token-file", str(self.token_file)]
        if self.data_dir and self.scope == "user":
            options += ["--data-dir", str(self.data_dir)]
        return [*start, *options]


def lasting_python() -> str:
    """Return a path to this interpreter that stays valid if its environment is recreated with another Python."""
    return f"{sys.prefix}/bin/python" if sys.prefix != sys.base_prefix else sys.executable


def launcher(program: str) -> list[str]:
    """Return the command that runs `main` of a file in `agents/programs`, also after an update."""
    if not PROGRAMS.is_relative_to(f"{sys.prefix}/lib"):  # such as a checkout; -S saves 3 ms of its `.pth` files
        return [lasting_python(), "-I", "-S", str(PROGRAMS / program)]
    # The path of an installed file contains the version of Python. `-m` would take 8 ms longer.
    module = f"claudebench.agents.programs.{program.removesuffix('.py')}"
    return [lasting_python(), "-I", "-c", f"import sys, {module} as p; sys.exit(p.main(sys.argv[1:]))"]


def check_installation() -> None:
    """Raise SettingsError if this program runs from a cache, as with `uvx` and `pipx run`."""
    # https://bford.info/cachedir/. uv also marks each environment itself.
    cache = next((folder for folder in Path(sys.prefix).parents if (folder / "CACHEDIR.TAG").exists()), None)
    if cache:
        from importlib.metadata import distribution  # noqa: PLC0415 - takes 30 ms

        origin = json.loads(distribution("claudebench").read_text("direct_url.json") or "{}")
        source = ("git+" if "vcs_info" in origin else "") + origin.get("url", "claudebench")
        installer = "pipx" if "pipx" in str(cache) else "uv tool"
        raise SettingsError(
            f"claudebench runs from the cache {cache}, and your agents would stop when that is cleaned; "
            f"install it first: {installer} install {shlex.quote(source)} && claudebench init"
        )
