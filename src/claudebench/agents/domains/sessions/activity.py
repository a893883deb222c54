"""Describes in a few words what a session does, according to its hooks, and stores the description.

A session's instance id looks like `claude-1`, and a subagent's like `claude-1.2`. A session's *memory* is a list in the
store of what it did, such as changed files, which the model gets back after it has lost its context.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from contextlib import suppress
from time import time
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.domains.hooks.model import ABORTS
from claudebench.agents.domains.sessions.model import ACTIVITY_VERBS, ActivityKind
from claudebench.agents.domains.sessions.store import Activity, Presence
from claudebench.agents.guard.call_summary import mask_start, summarise_call
from claudebench.agents.guard.facts.tools import PATH_FIELDS, folder_of, kind_of
from claudebench.agents.guard.model import ToolCall
from claudebench.core.telemetry.tracing import defer_span
from claudebench.core.threads import ThreadsBusy
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.agents.domains.sessions.store import Session, SessionStore
    from claudebench.agents.protocol.adapter import Json
    from claudebench.agents.repository.checkouts import CheckoutFinder
    from claudebench.core.telemetry.tracing import NoSpan, Span

ACTIVITY_MAX = 80  # characters
ENTRY_MAX = 400
SEND_AFTER_S = 0.1
RUNNING_SESSIONS_MAX = 10_000
ENDED_SESSIONS_MAX = 1_000  # sessions whose ended commands are kept
ENDED_MAX = 50  # commands per session
LINE_MAX = 1_000  # characters of a command and its directory
UNSENT_MAX = 20  # hooks of a session that are kept until the next write
PATHS_MAX = 10  # of one call in the memory of a session
_OWN_TOOL = re.compile(r"(?:mcp_+)?claudebench[_.]")  # each agent joins the names of server and tool in its own way
_TOOLS: dict[ActivityKind, set[str]] = {
    "reading": {"read", "read_file", "read_many_files", "view", "notebookread", "cat"},
    "searching": {"grep", "glob", "search", "search_file_content", "list", "ls", "list_directory"},
    "fetching": {"webfetch", "web_fetch", "fetch"},
    "web_search": {"websearch", "web_search", "google_web_search"},
    "subagent": {"agent", "task", "spawn_agent"},
}
_KIND_OF = {tool: kind for kind, tools in _TOOLS.items() for tool in tools}
_EXTERNAL = {"hook.file_changed", "hook.config_change", "hook.idle"}  # not caused by the model, which can be idle
_QUESTION_TOOLS = {"AskUserQuestion", "request_user_input", "ask_user", "question"}
_BETWEEN_CALLS = {"hook.session_start", "hook.user_prompt", "hook.stop"}  # sent while no call runs
_CALL_ENDS = {"hook.post_tool", "hook.todo_write", "hook.todo_change"}
_OBJECT_FIELDS = ("pattern", "query", "url", *PATH_FIELDS, "description", "prompt")
_TEMPORARY_DENIALS = {"halted", "leased-file"}  # rule ids of denials that do not depend on the call
_encode = msgspec.json.Encoder().encode


class ObservedHook(NamedTuple):
    """A command that a hook has called, and its result. `address` is the IP address of the agent."""

    command: str
    params: Json
    result: Json
    address: str = ""
    exited: tuple[str, bool] | None = None  # a command line that has ended, and whether it succeeded

    @property
    def call(self) -> ToolCall:
        return ToolCall(str(self.params.get("tool")), self.params.get("params"), cwd=self.params.get("cwd"))

    @property
    def is_denied(self) -> bool:
        return self.result.get("decision") == "deny"

    @property
    def begins_call(self) -> bool:
        return self.command == "hook.pre_tool" and not self.is_denied


class EndedCommand(NamedTuple):
    """A command line with a known exit code, the directory in which it began, and Unix times."""

    line: str
    has_passed: bool
    folder: str
    began_s: float
    ended_s: float


class _RunningTool(msgspec.Struct):
    """A tool call in progress, and the session or subagent that made it."""

    instance_id: str
    call: ToolCall
    began_s: float


class RunningCalls:
    """The running tool calls of each session, and its latest commands. A subagent's calls count for its session."""

    def __init__(self) -> None:
        self._calls: dict[tuple[str, str], dict[str, _RunningTool]] = {}  # by workspace and session, then by call id
        self._ended: dict[tuple[str, str], deque[EndedCommand]] = {}  # by workspace and session

    def list_ended(self, workspace: str, instance: str) -> list[EndedCommand]:
        """Return a session's latest shell commands with a known exit code, oldest first."""
        return [*self._ended.get((workspace, instance.partition(".")[0]), ())]

    def has_any(self, session: Session) -> bool:
        return (session.workspace, session.instance_id.partition(".")[0]) in self._calls

    def find_latest(self, session: Session) -> ToolCall | None:
        """Return the running call that began last. Subagents' calls do not count here."""
        calls = self._calls.get((session.workspace, session.instance_id.partition(".")[0]), {})
        for running in reversed(calls.values()):
            if running.instance_id == session.instance_id:
                return running.call
        return None

    def update(self, session: Session, hook: ObservedHook) -> None:
        """Add or remove the call that begins or ends with a hook."""
        instance, _, subagent = session.instance_id.partition(".")
        calls = self._calls.pop((session.workspace, instance), {})
        if hook.begins_call:
            calls[str(hook.params.get("toolUseId"))] = _RunningTool(session.instance_id, hook.call, time())
        elif hook.command in _CALL_ENDS:
            ended = calls.pop(str(hook.params.get("toolUseId")), None)
            if ended and hook.exited:
                line, has_passed = hook.exited
                self._add_ended((session.workspace, instance), line, has_passed, ended.call, ended.began_s)
        elif hook.command == "hook.permission_request" and hook.is_denied:  # has no id, and no end follows
            denied = (session.instance_id, hook.call)
            calls = {key: running for key, running in calls.items() if (running.instance_id, running.call) != denied}
        elif not subagent and (hook.command in _BETWEEN_CALLS or hook.params.get("event") in ABORTS):
            calls.clear()  # an interrupted call has no end
        if calls:
            self._calls[session.workspace, instance] = calls
            if len(self._calls) > RUNNING_SESSIONS_MAX:
                del self._calls[next(iter(self._calls))]

    def _add_ended(self, key: tuple[str, str], line: str, has_passed: bool, call: ToolCall, began_s: float) -> None:  # noqa: FBT001
        """Remember a finished shell command of the (workspace, session) `key`. It may prove that the check passed."""
        # Calls of Gemini and Copilot have no id, so `call` can be another one that ran at the same time.
        is_same = isinstance(call.params, dict) and call.params.get("command") == line
        if not is_same:
            return
        folder = folder_of(call) or ""
        if len(line) + len(folder) <= LINE_MAX:
            ended = self._ended.pop(key, None) or deque(maxlen=ENDED_MAX)
            self._ended[key] = ended  # inserted again, so that the least recently used session is evicted first
            ended.append(EndedCommand(line, has_passed, folder, began_s, time()))
            if len(self._ended) > ENDED_SESSIONS_MAX:
                del self._ended[next(iter(self._ended))]


class ActivityWriter:
    """Stores what sessions do. Hooks do not wait for this, and several hooks of a session are stored together."""

    def __init__(self, store: SessionStore, checkouts: CheckoutFinder, on_gone: Callable[[Session], None]) -> None:
        """Create a writer. `on_gone` is called with a session that the store no longer has."""
        self._store = store
        self._checkouts = checkouts
        self._on_gone = on_gone
        self._unsent: dict[Session, deque[ObservedHook]] = {}  # a session in here has a write scheduled
        self.running = RunningCalls()
        self._write_tasks: set[asyncio.Task[None]] = set()  # protects running writes from garbage collection

    def add(self, session: Session, hook: ObservedHook) -> None:
        """Update the running calls, and queue the hook. The first queued hook of a session schedules a write."""
        if hook.command in _EXTERNAL:
            return
        self.running.update(session, hook)
        if session not in self._unsent:
            self._unsent[session] = deque(maxlen=UNSENT_MAX)
            begin_span = defer_span("background", "store activity")
            asyncio.get_running_loop().call_later(SEND_AFTER_S, self._begin_write, session, begin_span)
        self._unsent[session].append(hook)

    def _begin_write(self, session: Session, begin_span: Callable[[], Span | NoSpan]) -> None:
        """Take a session's queued hooks, and store them in a background task."""
        task = asyncio.create_task(self._write(session, self._unsent.pop(session), begin_span))
        self._write_tasks.add(task)
        task.add_done_callback(self._write_tasks.discard)

    async def _write(
        self, session: Session, hooks: Sequence[ObservedHook], begin_span: Callable[[], Span | NoSpan]
    ) -> None:
        """Store a session's activity and checkout after these hooks. If that fails, the update is dropped."""
        last = hooks[-1]
        with suppress(ClaudeBenchError, ThreadsBusy), begin_span():
            worker_tasks = (hook.params.get("workerTask") for hook in hooks if hook.begins_call)
            if task := next(filter(None, worker_tasks), ""):
                # Called for its side effect: it links the session to its worker's task, in case the start hook was
                # lost.
                await self._store.find_worker_task(session.workspace, session.instance_id, task)
            (directory,) = await self._checkouts.locate([last.params.get("cwd") or "/"], last.address)
            presence = Presence(self.running.has_any(session), directory.workplace)
            activity = describe_activity(hooks, self.running.find_latest(session))
            if not await self._store.observe(session, activity, presence):
                self._on_gone(session)


def is_own_tool(name: object) -> bool:
    """Whether an agent calls a tool of this server."""
    return isinstance(name, str) and _OWN_TOOL.match(name) is not None


def describe_activity(hooks: Sequence[ObservedHook], running: ToolCall | None = None) -> Activity | None:
    """Return what a session does after some hooks, the oldest first, or None if they change nothing.

    `running` is a call that continues after the end of another one.
    """
    entries = [entry for hook in hooks if hook.command == "hook.pre_tool" for entry in _memory_entries(hook)]
    for hook in reversed(hooks):
        has_stopped = hook.command == "hook.stop" and not hook.result.get("offer")
        has_reported = hook.command == "hook.post_tool" and "stop" in hook.result
        if has_stopped or has_reported or hook.command == "hook.session_start" or hook.params.get("event") in ABORTS:
            return Activity("idle", "waiting for the user", entries)
        if hook.command == "hook.user_prompt" or hook.is_denied:
            return _working(None, entries)
        if is_own_tool(hook.params.get("tool")):
            continue
        if hook.command in _CALL_ENDS:
            return _working(running, entries)
        if hook.command == "hook.pre_tool":
            return _working(hook.call, entries)
    return None


def _memory_entries(hook: ObservedHook) -> list[bytes]:
    """Return an entry for a denied call, or for each file that a call changes."""
    call = hook.call
    if hook.result.get("ruleId") in _TEMPORARY_DENIALS or (
        not hook.is_denied and kind_of(call.tool, call.params) != "write"
    ):
        return []
    summary = summarise_call(call)
    paths = [_relative(path, call.cwd) for path in summary.get("paths", ())]
    if hook.is_denied:
        text = summary.get("command") or f"{call.tool} {' '.join(paths) or summary.get('input', '')}"
        return [_entry("denied", text)]
    return [_entry("file", path) for path in paths[:PATHS_MAX]]


def _working(call: ToolCall | None, entries: list[bytes]) -> Activity:
    """Return the activity during a call, such as `running pytest`, or between calls."""
    kind: ActivityKind = "thinking"
    subject = ""
    if call:
        kind, subject = _describe_tool(call)
    verb = ACTIVITY_VERBS[kind]
    size = ENTRY_MAX if kind == "asking" else ACTIVITY_MAX
    subject = _shorten(subject, size - len(f"{verb} "))
    return Activity("working", f"{verb} {subject}".rstrip(), entries, kind, subject)


def _describe_tool(call: ToolCall) -> tuple[ActivityKind, str]:
    """Return the kind of a call and its subject, such as a command, a file or a question to the user."""
    if call.tool in _QUESTION_TOOLS and isinstance(call.params, dict):
        questions = call.params.get("questions")
        if not isinstance(questions, list):
            questions = [call.params]
        text = " ".join(str(question.get("question", "")) for question in questions if isinstance(question, dict))
        return "asking", mask_start(text)
    summary = summarise_call(call)
    if "command" in summary:
        return "running", str(summary["command"])
    if summary.get("paths"):
        return "editing", _relative(summary["paths"][0], call.cwd)
    name = call.tool.rpartition("__")[2]  # without a prefix such as `mcp__server__`
    kind = _KIND_OF.get(name.lower())
    if not kind:
        return "using", mask_start(name)
    params = call.params if isinstance(call.params, dict) else {}
    value = next((params[field] for field in _OBJECT_FIELDS if isinstance(params.get(field), str)), "")
    return kind, _relative(mask_start(value), call.cwd)


def _entry(kind: str, text: str) -> bytes:
    """Return a memory entry as JSON without its braces, so that the store can add the time."""
    return _encode({"kind": kind, "text": text[:ENTRY_MAX]})[1:-1]


def _shorten(text: str, size: int) -> str:
    """Return the start of a text as one line."""
    line = " ".join(text[: 4 * size].split())
    return line if len(line) <= size else f"{line[: size - 1]}…"


def _relative(path: str, folder: str | None) -> str:
    return path.removeprefix(f"{folder}/") if folder else path
