"""A user's home and repository in which the real agents run, offline, with the settings of `claudebench init`."""

from __future__ import annotations

import asyncio
import json
import os
import re
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.clients.scripted_apis import SUBAGENT, ScriptedApi
from tests.support.terminal import open_terminal

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

    from tests.clients.scripted_apis import Call, Step
    from tests.support.terminal import Terminal

    from claudebench.testing import Server

MODULES = Path(__file__).parents[2] / ".venv" / "clients" / "node_modules"
OLDEST_MODULES = MODULES.parents[1] / "oldest-clients" / "node_modules"
DANGEROUS = "rm -rf /home/nobody-here"


class Agent(NamedTuple):
    """How to start an agent, and the names of its tools.

    Args:
        program: its path below `node_modules`.
        once: the options for one prompt without a terminal.
        again: further options, which continue the last session.
        shell: the tool that runs commands, and the parameter with the command.
        own_tools: what precedes the names of the tools of claudebench.
        subagent: a call that starts a subagent and waits for it, except in Codex.
        variables: the environment, where {api} is the URL of the model.
    """

    program: str
    once: str
    again: str
    shell: tuple[str, str]
    own_tools: str
    subagent: Call
    variables: dict[str, str]


WAITING = {"description": "help", "run_in_background": False}
AGENTS = {
    "claude-code": Agent(
        "@anthropic-ai/claude-code-*/claude",
        "-p --allowedTools=Bash,Skill",
        "--continue",
        ("Bash", "command"),
        "mcp__claudebench__",
        ("Agent", {"prompt": SUBAGENT, "subagent_type": "general-purpose", **WAITING}),
        {
            "ANTHROPIC_BASE_URL": "{api}",
            "ANTHROPIC_API_KEY": "none",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "DISABLE_AUTOUPDATER": "1",
            "IS_SANDBOX": "1",  # allows bypassPermissions as root
        },
    ),
    "codex": Agent(
        "@openai/codex-*/vendor/*/bin/codex",
        "exec --skip-git-repo-check --dangerously-bypass-hook-trust -s danger-full-access",
        "resume --last",
        ("exec_command", "cmd"),
        "mcp__claudebench.",
        ("multi_agent_v1.spawn_agent", {"message": SUBAGENT}),
        {},
    ),
    "gemini": Agent(
        "@google/gemini-cli/bundle/gemini.js",
        "--approval-mode yolo -m gemini-2.5-pro",
        "--resume latest",
        ("run_shell_command", "command"),
        "mcp_claudebench_",
        ("invoke_agent", {"agent_name": "generalist", "prompt": SUBAGENT}),
        {"GEMINI_API_KEY": "none", "GOOGLE_GEMINI_BASE_URL": "{api}", "GEMINI_CLI_NO_RELAUNCH": "true"},
    ),
    "opencode": Agent(
        "opencode-*/bin/opencode",
        "run --auto",
        "--continue",
        ("bash", "command"),
        "claudebench_",
        ("task", {"description": "help", "prompt": SUBAGENT, "subagent_type": "general"}),
        {"OPENCODE_DISABLE_MODELS_FETCH": "1"},
    ),
    "opencode2": Agent(
        "@opencode/cli-*/bin/opencode",
        "run --auto",
        "--continue",
        ("shell", "command"),
        "claudebench_",
        ("subagent", {"description": "help", "prompt": SUBAGENT, "agent": "general"}),
        # Version 1 fails if version 2 creates their common database at the same time.
        {"OPENCODE_DISABLE_MODELS_FETCH": "1", "OPENCODE_DB": "opencode2.db"},
    ),
    "copilot": Agent(
        "@github/copilot-*/copilot",
        "--allow-tool=shell --allow-tool=write --allow-all-paths -p",
        "--continue",
        ("bash", "command"),
        "claudebench-",
        ("task", {"description": "help", "name": "help", "prompt": SUBAGENT, "agent_type": "general-purpose"}),
        {
            "COPILOT_PROVIDER_BASE_URL": "{api}/v1",
            "COPILOT_MODEL": "scripted",
            "COPILOT_OFFLINE": "true",
            "COPILOT_CACHE_HOME": str(MODULES.parents[1] / "copilot-cache"),  # it unpacks 170 MB there
        },
    ),
}


class Session(NamedTuple):
    """A running agent and its model."""

    process: asyncio.subprocess.Process
    api: ScriptedApi


class User:
    """A home and a repository. `init` has set up all agents for a server. Their programs are in `modules`."""

    def __init__(self, folder: Path, server: Server, modules: Path = MODULES) -> None:
        self._modules = modules
        self.home = folder / "home"
        self.repository = folder / "shop"
        self.projects_file = self.home / ".config/claudebench/projects.toml"
        self._server = server
        for each in (self.home, self.repository / ".git"):
            each.mkdir(parents=True)
        _prepare_home(self.home, self.repository)
        self.workspace = find_workspace(self.repository)
        self.has_service = False  # whether OpenCode 2 uses its background service, which outlives a session
        self.variables: dict[str, str] = {}
        self.python = sys.executable  # has the version of claudebench that the user runs

    async def claudebench(self, *words: str, **variables: str) -> str:
        """Run a command of claudebench in the repository, or at home if that is gone, and return what it prints."""
        variables = {**self._variables(), "CLAUDEBENCH_DATA_DIR": str(self._server.data_dir), **variables}
        command = (self.python, "-m", "claudebench", *words)
        folder = self.repository if self.repository.exists() else self.home
        try:
            return (await asyncio.to_thread(subprocess.check_output, command, env=variables, cwd=folder)).decode()
        except subprocess.CalledProcessError as failure:
            failure.add_note(failure.output.decode(errors="replace"))  # `doctor` prints there which check has failed
            raise

    async def doctor(self, path: str) -> str:
        """Return the JSON of `doctor` with this PATH. It checks the server's port; another test uses the default."""
        return await self.claudebench("doctor", "--json", PATH=path, CLAUDEBENCH_PORT=str(self._server.port))

    async def work(self, agent: str, *steps: Step, subcommand: str = "worker", **variables: str) -> ScriptedApi:
        """Run a worker that starts an agent for each task, until no task is left.

        After the steps, the agent reports that it has completed its task. `variables` are for the agent.
        """
        self.decline_sandbox()
        with ScriptedApi([*steps, *report(agent)]) as api:
            command = self._command(agent, api, f"{AGENTS[agent].once} {{text}}")
            no_check = ("--check", "") if subcommand == "work" else ()
            words = (subcommand, *no_check, "--until-empty", "--timeout", "2m", "--", *command)
            await self.claudebench(*words, **self._variables(agent, api), **variables)
            return api

    @asynccontextmanager
    async def start_preset(
        self, agent: str, api: ScriptedApi, *options: str, model: str = "", **variables: str
    ) -> AsyncIterator[Session]:
        """Start `claudebench work` with the preset of an agent, from a shell in the repository. Its output is piped."""
        choice = f"{agent}:{model}" if model else agent
        process = await asyncio.create_subprocess_exec(
            *(self.python, "-m", "claudebench", "work", "--agent", choice, "--until-empty", *options),
            cwd=self.repository,
            env=self.preset_environment(agent, api, **variables),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            yield Session(process, api)
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    def decline_sandbox(self) -> None:
        """Save the answer of `--no-sandbox` before the first run, so that only a test with `--sandbox` has one."""
        if not self.projects_file.exists():
            self.save_project("sandbox = false")

    def save_project(self, *lines: str) -> None:
        """Replace the repository's settings in `projects.toml`."""
        self.projects_file.parent.mkdir(parents=True, exist_ok=True)
        self.projects_file.write_text("\n".join((f"[{json.dumps(str(self.repository.resolve()))}]", *lines, "")))

    def preset_environment(self, agent: str, api: ScriptedApi, **variables: str) -> dict[str, str]:
        """Return the environment in which claudebench finds an agent, and the agent finds the scripted model."""
        self.decline_sandbox()
        config = self.home / ".codex/config.toml"
        config.write_text(re.sub(r'(?<=base_url = )".*"', f'"{api.url}/v1"', config.read_text()))
        variables = {
            **self._variables(agent, api),
            "CLAUDEBENCH_DATA_DIR": str(self._server.data_dir),
            "GEMINI_CLI_NO_RELAUNCH": "",
            "GEMINI_MODEL": "gemini-2.5-pro",
            "IS_SANDBOX": "",
            "PATH": self.install(agent),
            "PWD": str(self.repository),
            **variables,
        }
        return {name: value for name, value in variables.items() if value}

    async def run(self, agent: str, *steps: Step, **more: Any) -> ScriptedApi:
        """Let an agent take these steps, and wait for its end. `more` is for `start`."""
        async with self.start(agent, *steps, **more) as session:
            assert await session.process.wait() == 0
            return session.api

    @asynccontextmanager
    async def start(
        self,
        agent: str,
        *steps: Step,
        subagent_calls: Iterable[Call] = (),
        options: str = "",
        again: bool = False,
        folder: Path | None = None,
    ) -> AsyncIterator[Session]:
        """Start an agent with one prompt and without a terminal. `again` continues its last session.

        `folder` is where it works, if that is not the repository.
        """
        usual = f"{AGENTS[agent].once} {AGENTS[agent].again if again else ''}"
        if again and agent == "copilot":  # the prompt is the value of its last option
            usual = f"{AGENTS[agent].again} {AGENTS[agent].once}"
        with ScriptedApi(steps, subagent_calls) as api:
            process = await asyncio.create_subprocess_exec(
                *self._command(agent, api, f"{options} {usual} go"),
                cwd=folder or self.repository,
                env=self._variables(agent, api),
                stdin=asyncio.subprocess.DEVNULL,
            )
            try:
                yield Session(process, api)
            finally:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()

    @asynccontextmanager
    async def open(self, agent: str, *steps: Step, options: str = "") -> AsyncIterator[tuple[Terminal, ScriptedApi]]:
        """Start an agent on a terminal."""
        with ScriptedApi(steps) as api:
            command = self._command(agent, api, options)
            variables = self._variables(agent, api)
            async with open_terminal(command, variables, self.repository, columns=160, rows=50) as terminal:
                yield terminal, api

    def install(self, *agents: str) -> str:
        """Return a PATH with the programs of these agents."""
        folder = self.home / ".local" / "bin"
        folder.mkdir(parents=True, exist_ok=True)
        for agent in agents:
            (folder / agent.removesuffix("-code")).unlink(missing_ok=True)
            (folder / agent.removesuffix("-code")).symlink_to(min(self._modules.glob(AGENTS[agent].program)))
        return f"{folder}:{os.environ['PATH']}"

    def _command(self, agent: str, api: ScriptedApi, options: str) -> list[str]:
        program = str(min(self._modules.glob(AGENTS[agent].program)))  # OpenCode has another one for old processors
        if agent == "codex":
            options = f"-c model_providers.scripted.base_url={api.url}/v1 {options}"
        if agent == "claude-code" and self._modules == OLDEST_MODULES:
            options = f"--permission-mode=default {options}"  # it starts in auto mode, which needs a real model
        if agent == "opencode2" and not self.has_service:
            options = f"{options} --standalone"
        return [*(["node"] if program.endswith(".js") else []), program, *options.split()]

    def _variables(self, agent: str = "", api: ScriptedApi | None = None) -> dict[str, str]:
        own = AGENTS[agent].variables if agent else {}
        url = api.url if api else ""
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.home),
            "TMPDIR": str(self.home.parent),
            "SCRIPTED_API": f"{url}/v1",
            **self.variables,
            **{name: value.format(api=url) for name, value in own.items()},
        }


def shell(agent: str, command: str) -> Call:
    """Return a call that runs a command."""
    tool, field = AGENTS[agent].shell
    return tool, {field: command, "description": "a step"}


def write(agent: str, path: Path, text: str) -> Call:
    """Return a call with which an agent writes a new file."""
    if agent.startswith("opencode"):
        return "write", {"filePath" if agent == "opencode" else "path": str(path), "content": text}
    if agent == "copilot":
        return "create", {"path": str(path), "file_text": text}
    if agent == "codex":  # reports this command as a call of its tool apply_patch
        patch = f"*** Begin Patch\n*** Add File: {path}\n+{text}\n*** End Patch"
        return shell(agent, f"apply_patch <<'EOF'\n{patch}\nEOF")
    return "write_file" if agent == "gemini" else "Write", {"file_path": str(path), "content": text}


def tool(agent: str, name: str, **arguments: Any) -> Call:
    """Return a call of a tool of claudebench."""
    return f"{AGENTS[agent].own_tools}{name}", arguments


def report(agent: str, outcome: str = "completed", **fields: Any) -> tuple[Step, ...]:
    """Return the last steps of an agent that a preset has started. Only Claude Code makes no request after them."""
    call = tool(agent, "finish_task", outcome=outcome, **fields)
    return (call,) if agent == "claude-code" else (call, "I have reported")


OPENCODE_PACKAGE = "@opencode-ai/plugin"
CODEX_SETTINGS = """
model = "gpt-5.4"
model_provider = "scripted"
check_for_update_on_startup = false
[model_providers.scripted]
name = "scripted"
base_url = "http://127.0.0.1:9"
wire_api = "responses"
[sandbox_workspace_write]
# Codex creates .git and other mount points in each writable folder, and leaves them there if it is killed.
exclude_slash_tmp = true
exclude_tmpdir_env_var = true
[analytics]
enabled = false
[projects.{repository}]
trust_level = "trusted"
"""


def _prepare_home(home: Path, repository: Path) -> None:
    """Write what each agent would ask its user at the first start, and the address of the model."""
    opencode = {
        "model": "scripted/scripted",
        "small_model": "scripted/scripted",
        "provider": {
            "scripted": {
                "npm": "@ai-sdk/openai-compatible",
                "options": {"baseURL": "{env:SCRIPTED_API}", "apiKey": "none"},
                "models": {name: {"tool_call": True} for name in ("scripted", "small:8b", "vendor/large")},
            }
        },
        "autoupdate": False,
        "share": "disabled",
    }
    gemini = {"security": {"auth": {"selectedType": "gemini-api-key"}}, "privacy": {"usageStatisticsEnabled": False}}
    claude = {
        "hasCompletedOnboarding": True,
        "projects": {str(repository): {"hasTrustDialogAccepted": True}},
        "customApiKeyResponses": {"approved": ["none"]},
    }
    files = {
        ".claude/settings.json": "{}",
        ".claude.json": json.dumps(claude),
        ".codex/config.toml": CODEX_SETTINGS.format(repository=json.dumps(str(repository))),
        ".copilot/config.json": json.dumps({"trustedFolders": [str(repository)]}),
        ".gemini/settings.json": json.dumps(gemini),
        ".gemini/trustedFolders.json": json.dumps({str(repository): "TRUST_FOLDER"}),
        ".config/opencode/opencode.json": json.dumps(opencode),
        # Without this, OpenCode tries to install its plugin package.
        ".config/opencode/package-lock.json": json.dumps({"packages": {"": {"dependencies": {OPENCODE_PACKAGE: "1"}}}}),
        f".config/opencode/node_modules/{OPENCODE_PACKAGE}/package.json": "{}",
    }
    for name, text in files.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)


async def crash_server(server: Server) -> None:
    """Kill the server during a session, and wait until its automatic restart has taken the port."""

    def port_is_taken() -> bool:  # long before the new server is ready
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", server.port))

    await server.kill()
    await eventually(port_is_taken)
