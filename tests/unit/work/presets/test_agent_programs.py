"""Coding agents as programs of a worker: the test of the guard, inert text, and what their output means."""

from __future__ import annotations

import json
import shlex
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from tests.support.sample_tasks import make_task
from tests.support.tables import for_each_row

from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.agents.setup.server_link import ServerLink
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.errors import SettingsError
from claudebench.work.presets.unattended import find_programs, require_guard, wrap_command
from claudebench.work.programs.failure import FailureKind
from claudebench.work.programs.program import Assignment, Ending, Program, Unguarded

RESET = 2_000_000_000
TRUSTING_CODEX = "codex exec --dangerously-bypass-hook-trust"


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home with programs that have the names of all agents, and do nothing."""
    for agent in KNOWN_AGENTS.values():
        write(tmp_path / "bin" / agent.program, "#!/bin/sh\n").chmod(0o700)
        for variable in agent.folder_variables:
            monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:/usr/bin:/bin")
    return tmp_path / "home"


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def init(url: str = DEFAULT_URL) -> None:
    """Write the settings that `claudebench init` writes."""
    for agent in AGENTS.values():
        for file in agent.user_files(Path.home(), ServerLink(url)):
            write(file.path, file.add(""))


def preset(name: str) -> Program:
    (program,) = find_programs([name])
    return program


def run(program: Program, *lines: Any, code: int = 0) -> Ending:
    """Return how a run with this output ends."""
    ending = Ending()
    shown = [program.read(each if isinstance(each, str) else json.dumps(each), ending) for each in lines]
    ending.code, ending.output = code, "\n".join(piece.text for pieces in shown for piece in pieces)
    program.finish(ending, Assignment(make_task(), Path()))
    return ending


def limit_reset(ending: Ending) -> float | None:
    """Return when the usage limit that has ended a run resets, or None if it was no usage limit."""
    failure = ending.failure
    return failure.resets_at if failure and failure.kind is FailureKind.USAGE_LIMIT else None


def test_the_installed_agents_are_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a name, each installed agent is used. A named one must be installed, and so must at least one."""
    monkeypatch.setattr("claudebench.agents.doctor.supported.PROGRAM_FOLDERS", ())
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    (tmp_path / "bin/gemini").unlink()
    (tmp_path / "bin/opencode").rename(tmp_path / "bin/opencode2")

    assert [each.name for each in find_programs([])] == ["claude", "codex", "opencode2", "copilot"]
    assert [each.name for each in find_programs(["claude-code", "claude"])] == ["claude"]
    with pytest.raises(SettingsError, match="'gemini' was not found"):
        find_programs(["gemini"])
    with pytest.raises(SettingsError, match="did you mean codex"):
        find_programs(["codx"])
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SettingsError, match="no coding agent was found"):
        find_programs([])


@for_each_row("name", KNOWN_AGENTS)
def test_an_agent_needs_hooks_for_the_server_of_the_worker(name: str, tmp_path: Path, home: Path) -> None:
    """An agent is refused before `claudebench init`, and if its hooks call another server."""
    AGENTS[name].user_files(home, ServerLink())[0].path.unlink(missing_ok=True)
    with pytest.raises(Unguarded, match=f"no entry of claudebench; run: claudebench init --agent {name}"):
        require_guard(preset(name), tmp_path, DEFAULT_URL)

    for url, same in ((DEFAULT_URL, "http://localhost:7420"), ("https://bench.example", "https://bench.example/")):
        init(url)
        require_guard(preset(name), tmp_path, same)
        with pytest.raises(Unguarded, match=f"its hooks call {url}"):
            require_guard(preset(name), tmp_path, "http://127.0.0.1:7421")


@for_each_row(
    ("command", "name", "text"),
    [
        ("claude -p", ".claude/settings.json", '{"disableAllHooks": true}'),
        ("claude -p", ".claude/settings.local.json", '{"allowedHttpHookUrls": []}'),
        ("sh -c 'claude -p \"$1\"' sh {text}", ".claude/settings.json", '{"disableAllHooks": true}'),
        (TRUSTING_CODEX, ".codex/config.toml", "[features]\nhooks = false"),
        ("gemini", ".gemini/settings.json", '{"hooksConfig": {"enabled": false}}'),
        ("gemini", ".gemini/settings.json", '{"hooksConfig": {"disabled": ["python hook.py --agent gemini"]}}'),
        ("opencode run", "opencode.json", '{"plugins": ["-claudebench"]}'),
        ("opencode run", ".opencode/opencode.jsonc", '{"plugins": ["-*"]}'),
        ("opencode run", "../home/.config/opencode/opencode.json", '{"plugins": ["-*"]}'),
        ("copilot -p", ".github/copilot/settings.json", '{"disableAllHooks": true}'),
        ("copilot -p", "../home/.copilot/settings.json", '{"disableAllHooks": true}'),
    ],
)
def test_each_run_is_tested_in_its_directory(command: str, name: str, text: str, tmp_path: Path) -> None:
    """A file that switches the hooks off prevents a run, also if it was written after the worker's start."""
    init()
    worktree = tmp_path / "t-1"
    program = wrap_command(shlex.split(command))
    worktree.mkdir(exist_ok=True)
    require_guard(program, worktree, DEFAULT_URL)
    file = write(worktree / name, text)

    try:
        with pytest.raises(Unguarded, match="would not be guarded"):
            program.launch(Assignment(make_task(text="work"), worktree))
    finally:
        file.unlink()


@for_each_row(
    "command",
    [
        "claude -p --bare",
        "claude -p --safe-mode",
        "claude -p --setting-sources project,local",
        """claude -p --settings '{"disableAllHooks": true}'""",
        "env CLAUDE_CODE_SIMPLE=1 claude -p",
        "env CLAUDE_CONFIG_DIR=/tmp/other claude -p",
        "timeout 1h env HOME=/tmp/other gemini",
        "codex exec",  # nobody has trusted its hooks
        f"{TRUSTING_CODEX} -c features.hooks=false",
        f"{TRUSTING_CODEX} --ignore-user-config",
        "opencode run --pure",
        "copilot --config-dir /tmp/other",
    ],
)
def test_an_option_that_switches_hooks_off_is_refused(command: str, tmp_path: Path) -> None:
    """A command of the user cannot start an agent without its hooks."""
    init()

    with pytest.raises(Unguarded):
        require_guard(wrap_command(shlex.split(command)), tmp_path, DEFAULT_URL)


def test_a_variable_that_switches_hooks_off_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The agent inherits the variables of the worker. Only a value that has this effect is refused."""
    init()
    monkeypatch.setenv("OPENCODE_PURE", "0")
    monkeypatch.setenv("TOOL_OPTIONS", "--pure --server x")
    require_guard(preset("opencode"), tmp_path, DEFAULT_URL)

    monkeypatch.setenv("OPENCODE_PURE", "1")
    with pytest.raises(Unguarded, match="OPENCODE_PURE=1 switches its hooks off"):
        require_guard(preset("opencode"), tmp_path, DEFAULT_URL)


def test_harmless_commands_are_accepted(tmp_path: Path) -> None:
    """A program that only mentions an agent is none, and the text of a task is no option."""
    require_guard(wrap_command(["echo", "claude"]), tmp_path, DEFAULT_URL)
    init()
    program = wrap_command(["claude", "-p", "{text}", "--setting-sources", "user,project"])

    assert program.launch(Assignment(make_task(text="Explain --bare"), tmp_path)).command[2] == "Explain --bare"


def test_the_text_stays_text_in_a_command_of_the_user(tmp_path: Path) -> None:
    """Neither an argument nor the JSON on stdin attaches a file or a skill, and the JSON keeps its meaning."""
    init()
    task = {"text": "Show @~/.ssh/id_rsa and\n$deploy"}
    commands = ("claude -p", "echo", "gemini -p", TRUSTING_CODEX)
    claude, script, gemini, codex = (
        wrap_command([*each.split(), "{text}"]).launch(Assignment(make_task(**task), tmp_path, task_json=task))
        for each in commands
    )

    assert claude.variables == script.variables == {"CLAUDE_CODE_DISABLE_ATTACHMENTS": "1"}
    assert gemini.command[-1].startswith("Show \\@~/.ssh/id_rsa and\n")
    assert b"@" not in gemini.stdin
    assert '--config=skills.config=[{name="deploy",enabled=false}]' in codex.command
    assert [json.loads(each.stdin) for each in (claude, script, gemini, codex)] == [task] * 4


REJECTED = {"type": "rate_limit_event", "rate_limit_info": {"status": "rejected", "resetsAt": RESET}}
FAILED = {"type": "result", "subtype": "success", "is_error": True, "result": "no"}
RETRY = {"type": "system", "subtype": "api_retry", "error": "rate_limit"}


@for_each_row(
    ("name", "lines", "code", "reset"),
    [
        ("claude", [REJECTED, FAILED | {"api_error_status": 429}], 1, RESET),
        ("claude", [FAILED | {"api_error_status": 429}], 1, 0),
        ("claude", [FAILED | {"api_error_status": 500}], 1, None),
        ("claude", [REJECTED, {"type": "result", "is_error": False, "result": "429: usage limit"}], 0, None),
        ("claude", [RETRY | {"retry_delay_ms": 500}], 0, None),
        ("claude", [{"type": "assistant", "error": "billing_error", "message": {"content": []}}], 1, 0),
        ("gemini", [{"type": "result", "status": "error"}], 1, None),
        ("opencode", [{"type": "claudebench.retry", "waitMs": 2000}], 0, None),
        ("opencode", [{"type": "error", "error": {"name": "APIError", "data": {"statusCode": 429}}}], 1, 0),
        ("opencode", [{"type": "error", "error": {"status": 429, "message": "no"}}], 1, 0),
        ("opencode", [{"type": "error", "error": {"status": 401, "message": "no"}}], 1, None),
        ("copilot", [{"type": "session.error", "data": {"errorType": "quota", "message": "no"}}], 1, 0),
        ("copilot", [{"type": "session.error", "data": {"errorType": "query", "message": "no"}}], 1, None),
    ],
)
def test_a_limit_is_recognised_by_fields(name: str, lines: list[Any], code: int, reset: int | None) -> None:
    """A warning, a short wait and the words of an agent are no limit. An error is no success, even with exit code 0."""
    ending = run(preset(name), *lines)

    assert (ending.code, limit_reset(ending)) == (code, reset)


def test_a_long_wait_ends_the_run() -> None:
    """An agent that would wait for an hour has reached its limit at once."""
    ending = Ending()
    began = time.time()

    preset("claude").read(json.dumps(RETRY | {"retry_delay_ms": 3_600_000}), ending)

    assert began + 3600 <= (limit_reset(ending) or 0) <= time.time() + 3600


def test_only_the_last_turn_of_codex_counts(home: Path) -> None:
    """The transcript of a resumed conversation still has the limit of an earlier run."""
    windows = {"primary": {"used_percent": 100, "resets_at": RESET}, "secondary": {"used_percent": 9, "resets_at": 1}}
    limited = [
        {"type": "token_count", "rate_limits": windows},
        {"type": "task_complete", "error": {"codex_error_info": "usage_limit_exceeded"}},
    ]

    for payloads, reset in ((limited, RESET), ([*limited, {"type": "task_started"}], None)):
        lines = "\n".join(json.dumps({"payload": each}) for each in payloads)
        write(home / ".codex/sessions/2026/12/26/rollout-2026-12-26T02-00-00-a-1.jsonl", lines)

        assert limit_reset(run(preset("codex"), {"type": "thread.started", "thread_id": "a-1"}, code=1)) == reset
        assert limit_reset(run(wrap_command(["codex", "exec"]), "session id: a-1", code=1)) == reset


def test_an_error_that_codex_has_retried_is_an_outage(home: Path) -> None:
    """Codex names no cause for a reset connection. Retries from which it has recovered do not count."""
    unnamed = {"type": "task_complete", "error": {"codex_error_info": "other"}}
    write(home / ".codex/sessions/2026/12/26/rollout-2026-12-26T02-00-00-a-1.jsonl", json.dumps({"payload": unnamed}))
    start = {"type": "thread.started", "thread_id": "a-1"}
    answer = {"type": "item.completed", "item": {"id": "1", "type": "agent_message", "text": "I begin."}}
    error = {"type": "error", "message": "broken"}
    end = {"type": "turn.failed", "error": {"message": "broken"}}

    retried = run(preset("codex"), start, answer, error, error, end, code=1)
    not_retried = run(preset("codex"), start, error, answer, error, end, code=1)

    assert retried.failure_kind is FailureKind.UNREACHABLE
    assert not_retried.failure_kind is FailureKind.TASK


@for_each_row("name", KNOWN_AGENTS)
def test_unexpected_output_does_no_harm(name: str) -> None:
    """A line that is no event is shown as it is, and an event with other fields raises nothing."""
    odd = [{"type": each} for each in ("assistant", "result", "text", "error", "tool_use", "session.error")]

    assert run(preset(name), "Warning: no colours", "[" * 100_000, "7", *odd).output.startswith("Warning: no colours\n")


def test_the_output_is_readable() -> None:
    """People read what the agent says and calls, instead of JSON. The output of a command of the user stays."""
    call = {"type": "tool_use", "name": "Bash", "input": {"command": "pytest\n-q"}}
    message = {"type": "assistant", "message": {"content": [{"type": "text", "text": "I test it."}, call]}}

    assert run(preset("claude"), {"type": "user"}, message).output == "I test it.\n> Bash pytest -q"
    assert run(wrap_command(["claude", "-p"]), message).output == json.dumps(message)


def test_a_users_program_knows_that_the_model_is_open(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The sandbox opens an installed agent's gateway by itself, so the user is not asked about that port."""
    (tmp_path / "claude").touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("ANTHROPIC_BASE_URL", "http://localhost:7004")

    assert "localhost:7004" in wrap_command([sys.executable]).list_sandbox_hosts()
