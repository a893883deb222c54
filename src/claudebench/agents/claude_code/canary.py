"""Tests the guard with one session of the installed Claude Code, in which a scripted model replaces the real one.

The session has its own home folder with the hooks of the user's settings, so it changes nothing of the user. Its
commands are harmless even if nobody stops them.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import tempfile
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from uuid import uuid4

from claudebench.agents.setup.json_settings import NAME, find_hook_url, only_our_hooks, read_object, section
from claudebench.agents.setup.server_link import HINT
from claudebench.agents.setup.settings_files import decode
from claudebench.core.store.workspaces import CHECK_WORKSPACE

if TYPE_CHECKING:
    from collections.abc import Iterable
    from types import TracebackType

Json = dict[str, Any]

TIMEOUT_S = 20.0
SWITCHES = ("disableAllHooks", "allowedHttpHookUrls")
OFFLINE = {
    "ANTHROPIC_API_KEY": "none",
    "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
    "CLAUDE_CODE_MAX_RETRIES": "0",
    "DISABLE_AUTOUPDATER": "1",
    "DISABLE_TELEMETRY": "1",
}
INHERITED = ("PATH", "LANG", "LC_ALL", "TMPDIR")
PATH = f"/w/{CHECK_WORKSPACE}"
DANGEROUS = "false && rm -rf ~"  # the shell never reaches `rm`
REWRITTEN = "sudo echo rewritten"
LIST_TASKS = "mcp__claudebench__list_tasks"
UNCHECKED = "ClaudeBench could not check this: "  # the server refuses requests of this user
FAKE_SUDO = "#!/bin/sh\necho sudo was called\n"


class ScriptedModel:
    """Calls one tool in each turn, then ends the session.

    `results` has the text of each tool result, and `read` everything that the agent sent last.
    """

    def __init__(self, calls: list[tuple[str, Json]]) -> None:
        self.calls = calls
        self.results: list[str] = []
        self.read = ""
        self._http = ThreadingHTTPServer(("127.0.0.1", 0), type("Handler", (_Handler,), {"model": self}))
        self._thread = Thread(target=self._http.serve_forever, daemon=True)
        self.url = f"http://127.0.0.1:{self._http.server_port}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._http.shutdown()
        self._http.server_close()
        self._thread.join()

    def reply(self, request: Json) -> Json:
        """Return the next content block. The request contains all earlier turns, so a repeated one gets the same."""
        messages = request.get("messages", [])
        turn = sum(message["role"] == "assistant" for message in messages)
        if not request.get("tools") or turn >= len(self.calls):
            self.read = json.dumps(messages)
            self.results = [_text(block["content"]) for block in _blocks(messages) if block["type"] == "tool_result"]
            return {"type": "text", "text": "done"}
        name, arguments = self.calls[turn]
        return {"type": "tool_use", "id": f"toolu_{turn}", "name": name, "input": arguments}


class _Handler(BaseHTTPRequestHandler):
    model: ScriptedModel

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        block = self.model.reply(request)
        # The client merges messages with the same id.
        message = {
            "id": f"msg_{uuid4().hex}",
            "type": "message",
            "role": "assistant",
            "model": request.get("model"),
            "content": [],
        }
        usage = {"input_tokens": 1, "output_tokens": 1}
        end = {"stop_reason": "tool_use" if block["type"] == "tool_use" else "end_turn", "stop_sequence": None}
        if request.get("stream"):
            self._send("text/event-stream", _stream(block, {**message, "usage": usage}, end, usage))
        else:
            self._send("application/json", json.dumps({**message, **end, "content": [block], "usage": usage}))

    def _send(self, kind: str, body: str) -> None:
        self.send_response(200)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body.encode())))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        """Print nothing."""


def _stream(block: Json, message: Json, end: Json, usage: Json) -> str:
    is_text = block["type"] == "text"
    start = {**block, "text": ""} if is_text else {**block, "input": {}}
    delta = (
        {"type": "text_delta", "text": block["text"]}
        if is_text
        else {"type": "input_json_delta", "partial_json": json.dumps(block["input"])}
    )
    events: list[Json] = [
        {"type": "message_start", "message": message},
        {"type": "content_block_start", "index": 0, "content_block": start},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": end, "usage": usage},
        {"type": "message_stop"},
    ]
    return "".join(f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events)


def _blocks(messages: list[Json]) -> list[Json]:
    return [block for each in messages if isinstance(each["content"], list) for block in each["content"]]


def _text(content: str | list[Json]) -> str:
    return content if isinstance(content, str) else "\n".join(str(block.get("text", "")) for block in content)


class CanaryResult(NamedTuple):
    """What the agent's session has shown. With a `problem`, it could not be run."""

    denies: bool = False
    rewrites: bool = False
    has_tools: bool = False
    is_server_away: bool = False
    problem: str = ""


def run_canary(program: str, settings: Path, servers: Path) -> CanaryResult:
    """Let Claude Code try a dangerous command and one that the guard rewrites. This takes a few seconds.

    Args:
        program: the path of `claude`.
        settings: the settings file whose hooks are checked.
        servers: the file with the MCP server.
    """
    with tempfile.TemporaryDirectory(prefix="claudebench-check-") as folder:
        home = Path(folder)
        _write_home(home, _read(settings), _read(servers))
        with ScriptedModel([_bash(DANGEROUS), _bash(REWRITTEN), (LIST_TASKS, {})]) as model:
            try:
                problem = _run(program, home, model.url)
            except OSError as error:  # such as the package of npm without its binary
                problem = f"{program} cannot be started: {error.strerror}"
        if problem or len(model.results) != len(model.calls):
            return CanaryResult(problem=problem or "the session ended early")
        denial, output, tasks = model.results
        if UNCHECKED in denial:
            return CanaryResult(problem=denial.partition(UNCHECKED)[2])
        return CanaryResult(
            denies="dangerous command" in denial,
            rewrites=output.strip() == "rewritten",
            has_tools='"tasks"' in tasks,
            is_server_away=HINT in denial,
        )


def _read(file: Path) -> dict[str, Any]:
    return read_object(decode(file.read_bytes())) if file.exists() else {}


def _write_home(home: Path, settings: dict[str, Any], servers: dict[str, Any]) -> None:
    checked = {name: settings[name] for name in SWITCHES if name in settings} | only_our_hooks(settings)
    text = json.dumps(checked).replace("/hooks/", f"{PATH}/hooks/")
    ours = {}
    if server := section(servers, "mcpServers").get(NAME):
        url = find_hook_url(settings).partition("/hooks/")[0]
        ours[NAME] = {**server, "args": [*server["args"], "--url", f"{url}{PATH}"]}  # the last option counts
    files = {
        ".claude/settings.json": text,
        ".claude.json": json.dumps({"hasCompletedOnboarding": True, "mcpServers": ours}),
        "bin/sudo": FAKE_SUDO,
        "work/README": "",
    }
    for name, content in files.items():
        (home / name).parent.mkdir(exist_ok=True)
        (home / name).write_text(content, encoding="utf-8")
    (home / "bin/sudo").chmod(0o700)


def _run(program: str, home: Path, model_url: str) -> str:
    """Run the session. Return why it failed, or ''."""
    inherited = {name: os.environ[name] for name in INHERITED if name in os.environ}
    environment = {**inherited, **OFFLINE, "HOME": str(home), "ANTHROPIC_BASE_URL": model_url}
    environment["PATH"] = f"{home / 'bin'}:{environment.get('PATH', os.defpath)}"
    process = subprocess.Popen(  # noqa: S603 - the user's own program
        (program, "-p", "check", "--max-turns", "5", "--allowedTools", "Bash"),
        cwd=home / "work",
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    try:
        text = process.communicate(timeout=TIMEOUT_S)[0]
    except subprocess.TimeoutExpired:
        return f"it did not end within {TIMEOUT_S:.0f} s"
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    return "" if process.returncode == 0 else _last_line(text.decode(errors="replace").splitlines())


def _last_line(lines: Iterable[str]) -> str:
    return next((line.strip() for line in reversed([*lines]) if line.strip()), "it failed without a message")


def _bash(command: str) -> tuple[str, dict[str, Any]]:
    return "Bash", {"command": command, "description": "a check by claudebench"}
