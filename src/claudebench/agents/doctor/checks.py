"""Checks whether the guard and the tools work in each agent, for `claudebench init` and `claudebench doctor`.

The client is the agent's installed program. The canary (`canary.py`) is a test session of it with a scripted model.
"""

from __future__ import annotations

import re
import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple
from urllib.parse import urlsplit

from claudebench.agents.adapters.claude_code import settings as claude_code
from claudebench.agents.adapters.claude_code import settings_check
from claudebench.agents.adapters.claude_code.mods import find_overruling_mods
from claudebench.agents.adapters.codex import settings as codex
from claudebench.agents.adapters.codex.settings import is_trusted
from claudebench.agents.adapters.copilot.settings import sandbox_blocks_hooks
from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.doctor.versions import find_unknown_events_problem, find_version_problem
from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.agents.setup.canary import run_canary
from claudebench.agents.setup.json_settings import find_hook_url, read_object
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import decode, user_folder
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from claudebench.agents.doctor.supported import Agent
    from claudebench.agents.setup.settings_files import SettingsFile

# In JSON, in TOML and in the plugin of OpenCode: the Python interpreter and the program that it runs.
MCP_SERVER = re.compile(r'"(/[^"]+)"[\s,]*(?:"?args"?\s*[:=]\s*\[\s*)?"-I",\s*(?:"-S",\s*"(/[^"]+)"|"-c")')
_CODEX_HOOK_OFF = re.compile(r"pre_tool_use[^[]*enabled\s*=\s*false")


class AgentCheck(NamedTuple):
    """The result for one agent. `fix` is what to do about it. `unchecked` means that the client may be unguarded."""

    agent: str
    level: Literal["ok", "warning", "unchecked", "error"]
    message: str
    fix: str = ""


def check_installed(home: Path) -> Iterator[AgentCheck]:
    """Check the agents on this machine, including those that are not set up."""
    return _run_all(_check_settings, [agent for agent in AGENTS.values() if agent.is_installed(home)], home)


def check_clients(agents: Iterable[Agent], home: Path) -> Iterator[AgentCheck]:
    """Check agents whose settings have just been written. Results are yielded in order, as they become available."""
    return _run_all(_check_client, agents, home)


def check_sandbox(agent: Agent, home: Path) -> AgentCheck | None:
    """Report the state of an agent's own sandbox, or return None if the agent is not set up.

    A disabled sandbox is the user's choice, and causes no warning.
    """
    program = agent.find_program()
    if not program or _find_file_problem(agent.user_files(home, ServerLink())):
        return None
    try:
        state = agent.describe_sandbox(program, home)
    except (OSError, ValueError, KeyError, SettingsError) as error:
        state = f"unknown: {error}"
    return AgentCheck(f"{agent.program} sandbox", "warning" if state.startswith(("unknown", "broken")) else "ok", state)


def _run_all(check: Callable[[Agent, Path], AgentCheck], agents: Iterable[Agent], home: Path) -> Iterator[AgentCheck]:
    """Run the checks at the same time, because clients take seconds to start."""
    clients = list(_with_opencode2(agents))
    with ThreadPoolExecutor() as threads:
        results = threads.map(lambda agent: check(agent, home), clients)
        version_warnings = threads.map(_check_version, clients)
        yield from results
        yield from filter(None, version_warnings)


def _check_version(agent: Agent) -> AgentCheck | None:
    """Return a warning if the client is older than the oldest supported version, or lacks hook events."""
    program = agent.find_program()
    if not program:
        return None
    problem = find_version_problem(agent.name, program)
    if not problem and agent.name == "claude-code":
        problem = find_unknown_events_problem(program)
    return AgentCheck(f"{agent.program} version", "warning", problem) if problem else None


def _with_opencode2(agents: Iterable[Agent]) -> Iterator[Agent]:
    """Yield the agents, and also `opencode2` if it is installed as a separate program beside `opencode`."""
    for agent in agents:
        yield agent
        second = shutil.which("opencode2") if agent.name == "opencode" else None
        if second and Path(second).resolve() != Path(agent.find_program() or "").resolve():
            yield agent._replace(program="opencode2")


def find_guard_problem(name: str, command: Sequence[str], directory: Path, url: str) -> str | None:
    """Return why the server at `url` would not check an agent that `command` starts, and what to do.

    It only reads files, except for a Codex whose hooks need the user's trust.
    """
    agent = AGENTS[name]
    home = Path.home()
    # Skip Claude Code's file of MCP servers, which is large.
    files = [file for file in agent.user_files(home, ServerLink()) if file.name != "servers"]
    if file_problem := _find_file_problem(files):
        return f"{file_problem.reason}; run: claudebench init --agent {name}"
    text = "".join(file.read() for file in files)
    url_option = re.search(rf'--agent[\s",]+{name}[\s",]+--url[\s",]+([^\s"]+)', text)
    server = url_option[1] if url_option else DEFAULT_URL
    if url and not settings_check.is_same_server(server, url):
        return f"its hooks call {server}, and this worker uses {url}; run claudebench init for that server"
    if name == "claude-code":
        problem = _find_claude_problem(home, directory, is_forced=settings_check.HOOKS_ON in command)
        return f"{problem}; correct these settings" if problem else None
    if codex.HOOKS_ON not in command:
        disabling_file = find_disabling_file(name, directory)
        if disabling_file:
            return f"{disabling_file} switches the hooks off; correct this file"
    if name == "codex" and not _codex_runs_hooks(command, files[0].path, text, directory):
        return 'its hooks are not trusted or are disabled; open codex, and choose "Trust all"'
    return None


def _codex_runs_hooks(command: Sequence[str], config: Path, settings_text: str, directory: Path) -> bool:
    """Whether our hooks are trusted and enabled in the Codex that `command` starts. False if that is unknown."""
    bypasses_trust = codex.HOOKS_TRUSTED in " ".join(command)
    if bypasses_trust and not _CODEX_HOOK_OFF.search(settings_text):
        return True
    program = command[0] if Path(command[0]).name == "codex" else "codex"
    try:
        return is_trusted(program, config, directory)
    except (OSError, ValueError):
        return False


class SettingsFileProblem(NamedTuple):
    """Why an agent's settings file does not guard it. `message` is the reason, with its consequence."""

    level: Literal["warning", "error"]
    reason: str
    message: str


def _find_file_problem(files: Iterable[SettingsFile]) -> SettingsFileProblem | None:
    """Return the problem of the first file that is unreadable, lacks our entries or names a missing program."""
    for file in files:
        try:
            text = file.read()
        except SettingsError as error:
            return SettingsFileProblem("warning", str(error), f"not guarded: {error}")
        if file.remove(text) == text:
            reason = f"{file.path} has no entry of claudebench"
            return SettingsFileProblem("warning", reason, f"nothing is guarded: {reason}")
        if missing := _find_missing_program(text):
            reason = f"its hooks and tools cannot start: {missing} was moved or deleted"
            return SettingsFileProblem("error", reason, message=reason)
    return None


def _check_settings(agent: Agent, home: Path) -> AgentCheck:
    """Check an agent's settings files, then its client, then the mods of Claude Code."""
    if problem := _find_file_problem(agent.user_files(home, ServerLink())):
        return AgentCheck(agent.program, problem.level, problem.message, "claudebench init")
    client_check = _check_client(agent, home)
    is_guarded = client_check.level in ("ok", "warning")
    if agent.name == "claude-code" and is_guarded:
        # `init` skips this: the client runs in the user's real home, and can rewrite files that `uninstall` restores.
        return _check_mods(agent) or client_check
    return client_check


def _check_mods(agent: Agent) -> AgentCheck | None:
    """Return a warning if a mod (a plugin with code that runs inside Claude Code) can overrule the guard, or None."""
    program = agent.find_program()
    try:
        mods = find_overruling_mods(program) if program else []
    except (OSError, ValueError, KeyError) as error:
        return AgentCheck(
            "claude", "unchecked", f"guarded, but its mods are not checked: {error}", "claude plugin list"
        )
    fix = " && ".join(shlex.join(("claude", "plugin", "disable", mod)) for mod in mods)
    message = f"guarded, but these mods can run a call that the guard denies: {', '.join(mods)}"
    return AgentCheck("claude", "warning", message, fix) if mods else None


def _find_missing_program(text: str) -> str | None:
    """Return a program of claudebench that the settings of an agent start and that does not exist."""
    for interpreter, script in MCP_SERVER.findall(text):
        for path in (interpreter, script):
            if path and not Path(path).exists():
                return str(path)
    return None


def _check_client(agent: Agent, home: Path) -> AgentCheck:
    """Check that the installed client obeys the guard. Known obstacles are checked first, since the canary is slow."""
    if file := find_disabling_file(agent.name, Path.cwd()):
        message = f"not guarded in this directory: {file} switches the hooks off"
        return AgentCheck(agent.program, "error", message, "correct this file")
    program = agent.find_program()
    check = CLIENT_CHECKS.get(agent.name)
    if not program:  # its folder is often left from an earlier installation
        return AgentCheck(agent.program, "warning", "set up, not checked: the program is not installed")
    try:
        if agent.name == "copilot" and sandbox_blocks_hooks(home):
            sandbox_state = agent.describe_sandbox(program, home)
            return AgentCheck(agent.program, "error", sandbox_state, "claudebench uninstall --agent copilot")
        failed_check = check(program, home) if check else None
        return failed_check or _check_canary(agent, program, home)
    except (OSError, ValueError, KeyError, SettingsError) as error:
        return AgentCheck(agent.program, "unchecked", f"set up, not checked: {error}", "claudebench doctor")


def _check_canary(agent: Agent, program: str, home: Path) -> AgentCheck:
    """Run a test session, and report whether the agent obeyed a denial and a rewrite, and could call our tools."""
    result = run_canary(agent.name, program, home)
    name = agent.program
    if result.problem:
        return AgentCheck(name, "unchecked", f"set up, not checked: {result.problem}", "claudebench doctor")
    if not result.denies or not result.rewrites:
        failed = "ignores a rewrite" if result.denies else "runs commands that the guard has not checked"
        fix = f"claudebench init; if that does not help, update claudebench and {name}"
        return AgentCheck(name, "error", f"not guarded: the real client {failed}", fix)
    if not result.has_tools:
        message = "guarded, but without the tools for the shared task list"
        return AgentCheck(name, "warning", message, f"claudebench mcp --agent {agent.name}, to see why")
    return AgentCheck(name, "ok", "checked with the real client and a scripted model: the guard works")


def find_disabling_file(agent: str, directory: Path) -> Path | None:
    """Return the settings file that switches an agent's hooks off: in `directory`, above it, or in the user's home.

    A repository can do this for everybody who trusts its folder.
    """
    if agent not in HOOK_SWITCHES:
        return None
    names, switch = HOOK_SWITCHES[agent]
    project_files = [folder / name for folder in (directory, *directory.parents) for name in names]
    user_files = [user_folder(agent, Path.home()) / Path(name).name for name in names]
    for file in project_files + user_files:
        if file.parent == Path.home() / ".claude":  # Copilot reads `.claude` only in a repository
            continue
        with suppress(OSError):
            if file.is_file():
                with file.open(encoding="utf-8", errors="replace") as opened:
                    if switch.search(opened.read(FILE_CHARS_MAX)):
                        return file
    return None


def _find_claude_problem(home: Path, directory: Path, *, is_forced: bool = False) -> str | None:
    """Return why a Claude Code session in `directory` would not call the server in the user's settings, or None."""
    settings = claude_code.user_settings(home)
    server = urlsplit(find_hook_url(read_object(decode(settings.read_bytes())))).netloc
    # `files_of` expects a hook event, and finds the user's folder from the transcript's path.
    session = {"cwd": str(directory), "transcript_path": f"{settings.parent}/projects/"}
    return settings_check.find_problem(settings_check.files_of(session), server, is_forced=is_forced)


def _check_claude(_program: str, home: Path) -> AgentCheck | None:
    """Return a failed check if Claude Code's settings disable our hooks in the working directory, or None."""
    if problem := _find_claude_problem(home, Path.cwd()):
        return AgentCheck("claude", "error", f"not guarded in this directory: {problem}", "correct these settings")
    return None


def _check_codex(program: str, home: Path) -> AgentCheck | None:
    """Return a failed check unless the user has trusted our hooks, since Codex silently ignores untrusted ones."""
    if is_trusted(program, user_folder(codex.AGENT, home) / codex.CONFIG, home):
        return None
    message = 'open it once and choose "Trust all" for the hooks, until then nothing is guarded there'
    return AgentCheck("codex", "unchecked", message, "codex")


FILE_CHARS_MAX = 65_536
HOOK_SWITCHES = {
    "codex": ([".codex/config.toml"], re.compile(r"(?m)^[^#\n]*\b(codex_)?hooks\"?\s*=\s*false\b")),
    "gemini": (
        [".gemini/settings.json"],
        re.compile(
            r'(?m)^(?![ \t]*//).*"hooksConfig"[^}]{0,500}(?<!// )"enabled"\s*:\s*false\b'
            r'|"disabled"\s*:[^]]{0,5000}--agent gemini'
        ),
    ),
    "opencode": (
        ["opencode.json", "opencode.jsonc", ".opencode/opencode.json", ".opencode/opencode.jsonc"],
        re.compile(r'"plugins"\s*:[^]]{0,2000}"-(claudebench|\*)"'),
    ),
    "copilot": (
        [
            ".github/copilot/settings.json",
            ".github/copilot/settings.local.json",
            ".claude/settings.json",
            ".claude/settings.local.json",
        ],
        re.compile(r'"disableAllHooks"\s*:\s*true\b'),
    ),
}
"""Settings files, and the text in them that switches the hooks off."""
CLIENT_CHECKS = {"claude-code": _check_claude, "codex": _check_codex}
"""Checks before the canary. They return None if they find nothing."""
