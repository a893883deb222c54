"""The MCP server that agents start for each session. It forwards messages to `/mcp` of the ClaudeBench server.

    python -I -S mcp_stdio.py --agent codex [--url http://127.0.0.1:7420] [--token-file FILE] [--data-dir DIR]

It runs as long as its agent does, and restarts the server of `--data-dir` whenever that server exits, which an http
hook cannot do. While the server is down, this program lists the tools that it last saw there, and `outage.py` decides
the hooks of Codex, which call the tool `hook_event`.
"""

from __future__ import annotations

import os
import sys
from _thread import allocate_lock, start_new_thread
from time import monotonic

if __name__ == "__main__":  # -I and -S leave only the standard library
    sys.path.append(__file__.rpartition("/claudebench/")[0])

from claudebench.agents.programs.light_http import (
    DEFAULT_URL,
    EVENT_BYTES_MAX,
    PROXY_FAILURES,
    KeptConnections,
    is_local,
    post,
    post_event,
    quote,
    session_headers,
    workspace_header,
)
from claudebench.agents.programs.light_json import decode, encode
from claudebench.agents.programs.outage import CALL_EVENTS, TOO_LARGE, Outage
from claudebench.agents.programs.server_start import CUT_OFF, ServerStarter
from claudebench.agents.programs.stop_signals import handle_stop_signals
from claudebench.agents.programs.transcript_watch import USAGE_EVENT, TranscriptWatch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from _thread import LockType
    from collections.abc import Callable, Iterator
    from typing import Any, BinaryIO

    Json = dict[str, Any]

OPTIONS = {"--agent": "", "--url": DEFAULT_URL, "--token-file": "", "--data-dir": ""}
HOOK_TOOL = "hook_event"
CANCELLED = "notifications/cancelled"
RESULT_UNKNOWN = (
    "The connection to ClaudeBench was lost, so this call may have taken effect. Check that before you repeat it."
)
VERSION_KEY = "io.modelcontextprotocol/protocolVersion"
CLIENT_KEY = "io.modelcontextprotocol/clientInfo"
ABOUT = {"name": "claudebench", "version": "0"}
HANDSHAKES = ("initialize", "server/discover")
CACHED_METHODS = (*HANDSHAKES, "tools/list")
CACHED_FIELDS = ("tools", "instructions", "serverInfo", "capabilities")
LIST_WITHIN_S = 5.0
CALL_WITHIN_S = 600.0
HOOK_WITHIN_S = 10.0  # with a start of the server, less than the time that Codex gives a hook
FINISH_WITHIN_S = 5.0
LINE_BYTES_MAX = 4 * 1_048_576
AGENT_MAX = 32  # characters
CALLS_MAX = 64  # at once; then the next message waits
PARSE_ERROR = -32700
INTERNAL_ERROR = -32603
UNAVAILABLE = -32001


class _RequestCancelled(Exception):
    """The client does not wait for the reply any more."""


class _ServerAway(Exception):
    """No server could be started. The text is the reason, if one is known."""


class StdioServer:
    """An MCP server for one client. It forwards requests to ClaudeBench, and answers them itself during an outage."""

    def __init__(self, agent: str, url: str, token_file: str, data_dir: str = "") -> None:
        self._agent = agent
        self._url = url.rstrip("/")
        self._token_file = token_file
        # By request id, the function that aborts the request, or None once it has been cancelled.
        self._abort_by_request: dict[str, Callable[[], None] | None] = {}
        self._headers = {**session_headers(agent), **workspace_header(url, token_file)}
        self._starter = ServerStarter(data_dir)
        # A proxy or a tunnel can drop an idle connection without notice.
        self._hook_connections = KeptConnections() if is_local(url) and not token_file else None
        self._watch = TranscriptWatch(lambda event: self._decide(event, trace={}, request_id=USAGE_EVENT))

    def keep_server_running(self) -> None:
        """Start a thread that restarts the user's ClaudeBench server whenever it exits."""
        start_new_thread(self._starter.keep_running, (self._url,))

    def watch_transcript(self) -> None:
        """For Codex, start a thread that reports the model requests between its hooks."""
        if self._agent == "codex":
            start_new_thread(self._watch.run, ())

    def answer(self, line: bytes) -> bytes:
        """Return the reply to a message, or nothing for a notification."""
        try:
            message = decode(line)
        except (ValueError, RecursionError):
            return _error(request_id=None, code=PARSE_ERROR, text="the message is not valid JSON, or too long")
        params = _object(message.get("params")) if isinstance(message, dict) else {}
        if "requestId" in params and message.get("method") == CANCELLED:
            self._cancel(str(params["requestId"]))
        if not isinstance(message, dict) or "id" not in message or not isinstance(message.get("method"), str):
            return b""
        try:
            name = _client_name(params)
            if name == "copilot-cli":  # Copilot also starts Claude Code's entry in .mcp.json
                self._headers["claudebench-agent"] = "copilot"
            elif name and not self._agent:
                self._headers["claudebench-agent"] = name
            if message["method"] == "tools/call" and params.get("name") == HOOK_TOOL:
                event = _read_event(params)
                self._watch.note_hook(event)
                decision = self._decide(event, _trace_header(params), str(message["id"]))
                return _result(message, _text(decision))
            reply = self._forward(message, params, line)
            is_codex_handshake = self._agent == "codex" and message["method"] in HANDSHAKES
            return _forbid_lazy_start(reply) if is_codex_handshake else reply
        except _RequestCancelled:
            return b""
        except Exception as error:  # noqa: BLE001 - a client waits for a missing reply without end
            return _error(message["id"], INTERNAL_ERROR, f"{type(error).__name__}: {error}")

    def _forward(self, message: Json, params: Json, line: bytes) -> bytes:
        """Send a request to the server's `/mcp` and return the reply. If that fails, answer the request locally.

        The tool list and the handshake are also cached on disk, so that they can be answered during an outage.
        """
        method = message["method"]
        within_s = CALL_WITHIN_S if method == "tools/call" else LIST_WITHIN_S
        try:
            _, body = self._post("/mcp", line, _routing_headers(method, params), within_s, str(message["id"]))
            reply = decode(body)
            if "jsonrpc" in reply:
                if method in CACHED_METHODS and "result" in reply:
                    _write_cache(self._cache_file(method), reply["result"])
                return body
            reason = f"{self._url} refused the request: {reply['detail']}"
        except _ServerAway as away:
            reason = f"Tell the user: {Outage(self._starter, self._url, str(away)).describe()}"
        except PermissionError as error:
            reason = str(error)
        except (OSError, ValueError, TypeError, KeyError):  # also if another program has the port
            reason = RESULT_UNKNOWN
        return self._answer_without_server(message, params, reason)

    def _post(
        self, path: str, body: bytes, headers: dict[str, str], within_s: float, request_id: str
    ) -> tuple[int, bytes]:
        """Send a POST request. If the server is down and a retry is safe, start the server and retry once.

        Raises:
            _ServerAway: no server runs, and none could be started.
            _RequestCancelled: the client has cancelled the request.
            OSError: there is no complete response.
        """

        def begin_wait(abort: Callable[[], None]) -> None:
            self._abort_by_request[request_id] = abort

        request = (f"{self._url}{path}", body, {**self._headers, **headers}, within_s, self._token_file)
        is_hook = path != "/mcp"
        try:
            try:
                return post(*request, begin_wait=begin_wait, kept=self._hook_connections if is_hook else None)
            except OSError as error:  # a hook can be repeated after a crash, but a tool may have taken effect
                is_repeatable = isinstance(error, ConnectionRefusedError) or is_hook
                if not is_repeatable or self._is_cancelled(request_id):
                    raise
                if self._starter.is_cut_off(self._url, self._token_file, error):
                    raise _ServerAway(CUT_OFF) from None
                if not self._starter.may_help(error):
                    raise
                if problem := self._starter.ensure_running(self._url):
                    raise _ServerAway(problem) from None
            return post(*request, begin_wait=begin_wait)
        except ConnectionRefusedError:
            raise _ServerAway from None
        except OSError:
            if self._is_cancelled(request_id):
                raise _RequestCancelled from None
            raise
        finally:
            self._abort_by_request.pop(request_id, None)

    def _is_cancelled(self, request_id: str) -> bool:
        """Whether the client has cancelled a request. `_cancel` marks it by replacing its abort function with None."""
        return self._abort_by_request.get(request_id, "not sent") is None

    def _cancel(self, request_id: str) -> None:
        """Close a request's connection, so that the server ends the request, such as a question to the user."""
        if abort := self._abort_by_request.get(request_id):
            self._abort_by_request[request_id] = None
            abort()

    def _answer_without_server(self, message: Json, params: Json, reason: str) -> bytes:
        """Answer a request from the cache if possible, and otherwise with `reason` as the error."""
        method = message["method"]
        if method == "tools/call":
            return _result(message, {**_text(reason), "isError": True})
        if method == "ping":
            return _result(message, {})
        if method not in CACHED_METHODS:
            return _error(message["id"], UNAVAILABLE, reason)
        return _result(message, _adapt_cached_result(method, params, _read_cache(self._cache_file(method))))

    def _cache_file(self, method: str) -> str:
        """Return the file for the last result of `tools/list`, or of the first request of a session."""
        folder = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")  # noqa: PTH111 - see above
        name = f"{self._url.partition('://')[2]} {'tools' if method == 'tools/list' else 'server'}"
        safe = "".join(char if char.isalnum() or char in ".-" else "_" for char in name)
        return f"{folder}/claudebench/mcp_{safe[:150]}.json"

    def _decide(self, event: Json, trace: dict[str, str], request_id: str) -> str:
        """Send a hook event to the server, and return the reply in the agent's format. `Outage` decides if that fails.

        `wait_s` is removed from the event. It is how long the server may hold the reply for a user's approval.
        """
        wait_s = event.pop("wait_s", "0")
        body = encode(event)
        if len(body) > EVENT_BYTES_MAX:  # such as a long result, which the server would refuse
            is_call = event.get("hook_event_name") in CALL_EVENTS
            return _deny(TOO_LARGE) if is_call else "{}"
        headers = {"claudebench-wait": wait_s, **trace}

        def send(payload: bytes) -> tuple[int, bytes]:
            return self._post(f"/hooks/{self._agent}", payload, headers, HOOK_WITHIN_S + int(wait_s), request_id)

        problem = ""
        try:
            status, reply = post_event(self._agent, self._url, self._token_file, body, send)
            if status == 200 and isinstance(decode(reply), dict):  # noqa: PLR2004 - OK
                return reply.decode()
            problem = CUT_OFF if status in PROXY_FAILURES else ""
        except _ServerAway as away:
            problem = str(away)
        except (OSError, ValueError):
            pass
        outage = Outage(self._starter, self._url, problem)
        reason = outage.denial(self._agent, event)
        return _deny(reason) if reason else encode(outage.reply(self._agent, event)).decode()


def _forbid_lazy_start(handshake: bytes) -> bytes:
    """Add the capability that makes Codex start this program as soon as it starts a subagent.

    With a cached list of tools, Codex waits until the subagent calls one. Older versions skip its hooks until then.
    """
    reply = decode(handshake)
    capabilities = _object(_object(reply.get("result")).get("capabilities"))
    capabilities["experimental"] = {"codex/tool-catalog-cache": {"cacheable": False}}
    return encode(reply)


def _read_event(params: Json) -> Json:
    """Return the hook event in a call. Codex names the subagent of a tool call only in `_meta`, as the thread."""
    event = _object(params.get("arguments"))
    thread = _object(params.get("_meta")).get("threadId")
    is_subagent = thread and thread != event.get("session_id")
    return {"agent_id": thread, **event} if is_subagent else event


def _trace_header(params: Json) -> dict[str, str]:
    """Return the header with the span of this call. Codex sends one if it exports its traces."""
    traceparent = _object(params.get("_meta")).get("traceparent")
    return {"traceparent": quote(traceparent)} if isinstance(traceparent, str) else {}


def _deny(reason: str) -> str:
    denial = {"hookEventName": "PreToolUse", "permissionDecision": "deny", "permissionDecisionReason": reason}
    return encode({"hookSpecificOutput": denial}).decode()


def _client_name(params: Json) -> str:
    """Return the name that a client gives itself, as the name of an agent: `visual-studio-code`."""
    about = _object(params.get("clientInfo") or _object(params.get("_meta")).get(CLIENT_KEY))
    name = "".join(char if char.isascii() and char.isalnum() else "-" for char in str(about.get("name", "")).lower())
    return name.strip("-")[:AGENT_MAX].rstrip("-")


def _revision(params: Json) -> str:
    """Return the MCP protocol version that a request names, or ''."""
    revision = params.get("protocolVersion") or _object(params.get("_meta")).get(VERSION_KEY)
    return revision if isinstance(revision, str) else ""


def _routing_headers(method: str, params: Json) -> dict[str, str]:
    """Return the headers that revision 2026-07-28 requires over HTTP; none for older clients."""
    meta = _object(params.get("_meta"))
    if VERSION_KEY not in meta:
        return {}
    headers = {"MCP-Protocol-Version": meta[VERSION_KEY], "Mcp-Method": method, "Mcp-Name": params.get("name")}
    return {
        name: value
        for name, value in headers.items()
        if isinstance(value, str) and value.isascii() and value.isprintable()
    }


def _adapt_cached_result(method: str, params: Json, cached: Json) -> Json:
    """Adapt a cached result to this client's protocol revision, and add defaults for missing fields."""
    revision = _revision(params)
    if method == "initialize":
        return {"capabilities": {"tools": {}}, "serverInfo": ABOUT, **cached, "protocolVersion": revision}
    caching = {"ttlMs": 0, "cacheScope": "private"} if VERSION_KEY in _object(params.get("_meta")) else {}
    if method == "tools/list":
        return {"tools": [], **cached, **caching}
    return {"capabilities": {"tools": {}}, **cached, "supportedVersions": [revision], **caching}


def _write_cache(path: str, result: Json) -> None:
    """Write a result to the cache if it has changed. Errors are ignored, since only an outage needs the cache."""
    result = {name: result[name] for name in CACHED_FIELDS if name in result}
    if _read_cache(path) == result:
        return
    partial = f"{path}.{os.getpid()}"
    try:
        os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)  # noqa: PTH103, PTH120 - see above
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(encode(result))
        os.replace(partial, path)  # noqa: PTH105
    except OSError:
        pass


def _read_cache(path: str) -> Json:
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - see above
            return _object(decode(file.read()))
    except (OSError, ValueError):
        return {}


def _text(text: str) -> Json:
    return {"content": [{"type": "text", "text": text}]}


def _object(value: object) -> Json:
    return value if isinstance(value, dict) else {}


def _result(message: Json, result: Json) -> bytes:
    """Encode the JSON-RPC reply to `message`. Newer clients, which name their version in `_meta`, get `resultType`."""
    if VERSION_KEY in _object(_object(message.get("params")).get("_meta")):
        result = {"resultType": "complete", **result}
    return encode({"jsonrpc": "2.0", "id": message["id"], "result": result})


def _error(request_id: object, code: int, text: str) -> bytes:
    return encode({"jsonrpc": "2.0", "id": request_id, "error": {"code": code, "message": text}})


def remember_tools(url: str) -> None:
    """Fill the cache, so that an agent finds the tools even if the server is away when its first session begins."""
    server = StdioServer(agent="", url=url, token_file="")
    for method in ("initialize", "tools/list"):
        server.answer(encode({"jsonrpc": "2.0", "id": 1, "method": method}))


def read_lines(stream: BinaryIO) -> Iterator[bytes]:
    """Yield the lines of a stream. A line that is too long is replaced by an empty one."""
    while line := stream.readline(LINE_BYTES_MAX):
        is_whole = line.endswith(b"\n") or len(line) < LINE_BYTES_MAX
        while len(line) == LINE_BYTES_MAX and not line.endswith(b"\n"):
            line = stream.readline(LINE_BYTES_MAX)
        yield line if is_whole else b""


def serve(server: StdioServer, messages: BinaryIO, replies: BinaryIO) -> None:
    """Answer messages until the input ends, several at once: a slow call must not delay a hook."""
    writing = allocate_lock()

    def answer(line: bytes, running: LockType) -> None:
        """Handle one MCP message and write any reply as one line. Releasing `running` signals that it is done."""
        try:
            if reply := server.answer(line):
                with writing:
                    replies.write(reply.replace(b"\n", b" ") + b"\n")
                    replies.flush()
        except OSError:
            pass  # the client has closed its end
        finally:
            running.release()

    # Each thread holds a lock until it ends, so acquiring the lock joins the thread. `threading` is slow to import.
    calls: list[LockType] = []
    for line in read_lines(messages):
        calls = [running for running in calls if running.locked()]
        if len(calls) >= CALLS_MAX:
            calls[0].acquire()  # wait for the oldest call
        running = allocate_lock()
        running.acquire()
        calls.append(running)
        start_new_thread(answer, (line, running))
    deadline = monotonic() + FINISH_WITHIN_S
    for running in calls:
        running.acquire(timeout=max(0, deadline - monotonic()))


def main(arguments: list[str]) -> None:
    """Run the server on stdin and stdout."""
    options = OPTIONS | dict(zip(arguments[::2], arguments[1::2], strict=False))
    if len(arguments) % 2 or len(options) > len(OPTIONS):
        sys.exit("usage: mcp_stdio.py --agent NAME [--url URL] [--token-file FILE] [--data-dir DIR]")
    if not sys.stdin.isatty():
        handle_stop_signals(options["--agent"])
    server = StdioServer(options["--agent"], options["--url"], options["--token-file"], options["--data-dir"])
    server.keep_server_running()
    server.watch_transcript()
    try:
        serve(server, sys.stdin.buffer, sys.stdout.buffer)
    finally:  # a normal exit waits for the thread that first imported `threading`, and the starter's thread never ends
        os._exit(1 if sys.exc_info()[0] else 0)


if __name__ == "__main__":
    main(sys.argv[1:])
