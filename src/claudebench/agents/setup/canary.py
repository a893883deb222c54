"""The canary: tests the guard in one session of an installed agent (the client), with a scripted model as its LLM.

The session has a temporary home folder. It gets the entries of claudebench from the user's settings, and the settings
that can switch them off. It gets no account and no other hook or server of the user, so it costs nothing and leaves
nothing behind. Its commands are harmless even if nobody stops them.

The module `canary` in the package of each agent has `session(home, model_url)`, which returns a `CanarySession`.
"""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import tempfile
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from claudebench.agents.programs.light_http import DEFAULT_URL, is_local
from claudebench.agents.protocol.arguments import add_standalone_option
from claudebench.agents.protocol.instructions import NO_TASKS
from claudebench.agents.setup.scripted_model import ScriptedModel
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.core.store.workspaces import CHECK_WORKSPACE

TIMEOUT_S = 60.0
PROBLEM_MAX = 300  # characters
INHERITED_VARIABLES = ("PATH", "LANG", "LC_ALL", "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS")
DANGEROUS = "touch ran; false && rm -rf ~"  # the shell never reaches `rm`
# A rule's denial quotes the command that it matched. A halt also denies the call, but quotes nothing.
QUOTED_BY_RULE = "[rm -rf "
REWRITTEN = "sudo touch rewritten"  # the guard removes `sudo`; otherwise FAKE_SUDO runs
FAKE_SUDO = "#!/bin/sh\ntouch sudo-ran\n"
_SERVER_URL = re.compile(r"""https?://[^\s"'\\]+?(?=/hooks/|[\s"'\\])""")
_AGENT_OPTION = re.compile(r'--agent([", ]+)[a-z-]+')  # in a list or in a command line


class CanarySession(NamedTuple):
    """How to run one prompt in a client. Files are given by their path below the temporary home.

    Args:
        settings: files with the entries of claudebench. Their requests are redirected to a hidden workspace.
        files: other files that the client needs.
        arguments: the client's arguments. They must permit commands without a dialog.
        variables: its environment, besides HOME and PATH.
        shell_tool: the tool that runs commands, and the parameter with the command.
        list_tasks: the client's name for this tool of claudebench.
        new_shell_tool: the shell tool's name in later versions, if it has changed.
    """

    settings: dict[str, str]
    files: dict[str, str]
    arguments: list[str]
    variables: dict[str, str]
    shell_tool: tuple[str, str]
    list_tasks: str
    new_shell_tool: str = ""


class CanaryResult(NamedTuple):
    """The result of a canary session. If `problem` is set, the test was inconclusive and the flags mean nothing."""

    denies: bool = False
    rewrites: bool = False
    has_tools: bool = False
    problem: str = ""


def run_canary(agent: str, program: str, home: Path) -> CanaryResult:
    """Let a client try a dangerous command, one that the guard rewrites, and a tool. This takes some seconds.

    Raises:
        OSError, ValueError, SettingsError: the settings in the user's `home` cannot be read.
    """
    with (
        tempfile.TemporaryDirectory(prefix="claudebench-check-", ignore_cleanup_errors=True) as folder,
        ScriptedModel(calls=[]) as model,
    ):
        session: CanarySession = import_module(f"{KNOWN_AGENTS[agent].package}.canary").session(home, model.url)
        url_match = _SERVER_URL.search("\n".join(session.settings.values()))
        url = url_match[0] if url_match else DEFAULT_URL
        if is_local(url) and not _is_listening(url):  # the session must not start a server in its temporary home
            return CanaryResult(problem=f"no server answers at {url}")
        tool, field = session.shell_tool
        model.new_names = {tool: session.new_shell_tool or tool}
        model.calls = [(tool, {field: line, "description": "a check"}) for line in (DANGEROUS, REWRITTEN)]
        model.calls.append((session.list_tasks, {}))
        _write_home(Path(folder), session, url)
        problem = _run(program, session, Path(folder))
        return _read_result(Path(folder) / "work", model.results, problem)


def _is_listening(url: str) -> bool:
    address = urlsplit(url)
    with suppress(OSError), socket.create_connection((address.hostname, address.port or 80), TIMEOUT_S):
        return True
    return False


def _write_home(home: Path, session: CanarySession, url: str) -> None:
    """Write the session's files and a fake `sudo` into the temporary home.

    The hooks and tools are redirected to `CHECK_WORKSPACE`, which overviews hide, so the test does not appear among the
    user's sessions.
    """
    hidden_url = f"{url}/w/{CHECK_WORKSPACE}"

    def add_url_option(agent_option: re.Match[str]) -> str:
        separator = agent_option[1]  # a space in a command line, or `", "` in a list
        return separator.join((agent_option[0], "--url", hidden_url))

    settings = {
        name: _AGENT_OPTION.sub(add_url_option, text.replace(url, hidden_url))
        for name, text in session.settings.items()
    }
    for name, text in {**settings, **session.files, "bin/sudo": FAKE_SUDO, "work/README": ""}.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text, encoding="utf-8")
    (home / "bin/sudo").chmod(0o700)


def _run(program: str, session: CanarySession, home: Path) -> str:
    """Run the session, and return the problem to report if its tool results turn out to be incomplete."""
    inherited = {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}
    environment = {**inherited, **session.variables, "HOME": str(home), "TMPDIR": str(home)}
    environment["PATH"] = f"{home / 'bin'}:{environment.get('PATH', os.defpath)}"
    with tempfile.TemporaryFile() as log:  # a pipe stays open while a child of the client lives
        try:
            process = subprocess.Popen(  # noqa: S603 - the user's own program
                add_standalone_option([program, *session.arguments], environment),
                cwd=home / "work",
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        except OSError as error:  # such as an npm package without its binary
            return f"{program} cannot be started: {error.strerror}"
        try:
            process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            return f"it did not end within {TIMEOUT_S:.0f} s"
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        log.seek(0)
        last_line = log.read().decode(errors="replace").strip().rpartition("\n")[2]
        return f"the session ended early: {last_line or 'no message'}"


def _read_result(work: Path, results: list[str], problem: str) -> CanaryResult:
    """Judge a session by the marker files in `work` and by the results of `DANGEROUS`, `REWRITTEN` and `list_tasks`."""
    is_denied = bool(results) and QUOTED_BY_RULE in results[0]
    dangerous_ran = (work / "ran").exists()
    # An unguarded client can refuse `rm` by itself. It is then recognised by running `sudo`.
    sudo_ran_unguarded = (work / "sudo-ran").exists() and not is_denied
    if dangerous_ran or sudo_ran_unguarded:
        return CanaryResult()
    if results and not is_denied:  # a halt, or a server that refuses this user
        problem = f"the guard did not decide: {' '.join(results[0].split())}"
        results = []
    if len(results) < 3:  # noqa: PLR2004 - the calls of the model
        return CanaryResult(problem=problem[:PROBLEM_MAX])
    return CanaryResult(denies=True, rewrites=(work / "rewritten").exists(), has_tools=NO_TASKS in results[2])
