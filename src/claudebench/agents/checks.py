"""Checks whether the guard and the tools work in each agent, for `claudebench init` and `claudebench doctor`."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple
from urllib.parse import urlsplit

from claudebench.agents.claude_code import settings as claude_code
from claudebench.agents.claude_code import settings_check
from claudebench.agents.claude_code.canary import run_canary
from claudebench.agents.codex import settings as codex
from claudebench.agents.codex.settings import is_trusted
from claudebench.agents.setup.json_settings import find_hook_url, read_object
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import decode, user_folder
from claudebench.agents.supported import AGENTS
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.agents.supported import Agent

# In JSON, in TOML and in the plugin of OpenCode: the Python interpreter and the program that it runs.
MCP_SERVER = re.compile(r'"(/[^"]+)"[\s,]*(?:"?args"?\s*[:=]\s*\[\s*)?"-I",\s*(?:"-S",\s*"(/[^"]+)"|"-c")')


class AgentCheck(NamedTuple):
    """The result for one agent. `fix` is what to do about it."""

    agent: str
    level: Literal["ok", "warning", "error"]
    message: str
    fix: str = ""


def check_installed(home: Path) -> list[AgentCheck]:
    """Check the agents on this machine, including those that are not set up."""
    return _run_all(_check_settings, [agent for agent in AGENTS.values() if agent.is_installed(home)], home)


def check_clients(agents: Iterable[Agent], home: Path) -> list[AgentCheck]:
    """Check agents whose settings have just been written."""
    return _run_all(_check_client, agents, home)


def _run_all(check: Callable[[Agent, Path], AgentCheck], agents: Iterable[Agent], home: Path) -> list[AgentCheck]:
    """Run the checks at the same time, because clients take seconds to start."""
    with ThreadPoolExecutor() as threads:
        return list(threads.map(lambda agent: check(agent, home), agents))


def _check_settings(agent: Agent, home: Path) -> AgentCheck:
    for file in agent.user_files(home, ServerLink()):
        try:
            text = file.read()
        except SettingsError as error:
            return AgentCheck(agent.program, "warning", f"not guarded: {error}", "claudebench init")
        if file.remove(text) == text:
            message = f"nothing is guarded: {file.path} has no entry of claudebench"
            return AgentCheck(agent.program, "warning", message, "claudebench init")
        if missing := _find_missing_program(text):
            message = f"its hooks and tools cannot start: {missing} was moved or deleted"
            return AgentCheck(agent.program, "error", message, "claudebench init")
    return _check_client(agent, home)


def _find_missing_program(text: str) -> str | None:
    """Return a program of claudebench that the settings of an agent start and that does not exist."""
    starts = MCP_SERVER.findall(text)
    return next((path for start in starts for path in start if path and not Path(path).exists()), None)


def _check_client(agent: Agent, home: Path) -> AgentCheck:
    if file := find_disabling_file(agent.name, Path.cwd()):
        message = f"not guarded in this directory: {file} switches the hooks off"
        return AgentCheck(agent.program, "error", message, "correct this file")
    program, check = agent.find_program(), CLIENT_CHECKS.get(agent.name)
    if not program:
        return AgentCheck(agent.program, "ok", "set up, not checked: the program is not installed")
    if not check:
        return AgentCheck(agent.program, "ok", "set up, not checked with the real client")
    try:
        return check(program, home)
    except (OSError, ValueError, KeyError) as error:
        return AgentCheck(agent.program, "warning", f"set up, not checked: {error}")


def find_disabling_file(agent: str, directory: Path) -> Path | None:
    """Return the settings file, in or above a directory, that switches the hooks of Codex or Gemini off.

    A repository can do this for everybody who trusts its folder.
    """
    name, switch = HOOK_SWITCHES.get(agent, ("", None))
    if not switch:
        return None
    for file in (folder / name for folder in (directory, *directory.parents)):
        with suppress(OSError):
            if file.is_file():
                with file.open(encoding="utf-8", errors="replace") as opened:
                    if switch.search(opened.read(FILE_CHARS_MAX)):
                        return file
    return None


def _check_claude(program: str, home: Path) -> AgentCheck:
    settings = claude_code.user_settings(home)
    server = urlsplit(find_hook_url(read_object(decode(settings.read_bytes())))).netloc
    session = {"cwd": str(Path.cwd()), "transcript_path": f"{settings.parent}/projects/"}
    if problem := settings_check.find_problem(settings_check.files_of(session), server):
        return AgentCheck("claude", "error", f"not guarded in this directory: {problem}", "correct these settings")
    result = run_canary(program, settings, claude_code.user_servers(home))
    if result.is_server_away:
        message = f"it can only read, because no server answers at {server}"
        return AgentCheck("claude", "error", message, "claudebench init")
    if result.problem:
        return AgentCheck("claude", "warning", f"set up, not checked with the real client: {result.problem}")
    if not result.denies or not result.rewrites:
        failed = "ignores a rewrite" if result.denies else "runs `rm -rf ~`"
        return AgentCheck("claude", "error", f"not guarded: the real client {failed}", "update Claude Code")
    if not result.has_tools:
        message = "guarded, but without the tools for the shared task list"
        return AgentCheck("claude", "warning", message, "claudebench mcp --agent claude-code, to see why")
    return AgentCheck("claude", "ok", "checked with the real client: `rm -rf ~` is denied, a rewrite arrives")


def _check_codex(program: str, home: Path) -> AgentCheck:
    if is_trusted(program, user_folder(codex.AGENT, home) / codex.CONFIG, home):
        return AgentCheck("codex", "ok", "the hooks are trusted")
    message = 'open it once and choose "Trust all" for the hooks, until then nothing is guarded there'
    return AgentCheck("codex", "warning", message, "codex")


FILE_CHARS_MAX = 65_536
HOOK_SWITCHES = {
    "codex": (".codex/config.toml", re.compile(r"hooks\"?\s*=\s*false\b")),
    "gemini": (".gemini/settings.json", re.compile(r'"hooksConfig"[^}]{0,500}"enabled"\s*:\s*false\b')),
}
"""A settings file, and the text in it that switches the hooks off."""
CLIENT_CHECKS = {"claude-code": _check_claude, "codex": _check_codex}
