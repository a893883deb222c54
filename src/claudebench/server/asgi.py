"""The ASGI application: checks each request and routes it to a transport."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, quote

from msgspec.structs import replace

from claudebench.core.cluster.ping import PING_PATH, SERVER_HEADER
from claudebench.core.cluster.servers import Servers
from claudebench.core.feed.tailer import Tailer
from claudebench.core.rpc.context import ClientConnection
from claudebench.core.rpc.dispatcher import log_internal_error
from claudebench.core.rpc.event_waits import EventWaits
from claudebench.core.store.workspaces import Workspaces
from claudebench.domains.sessions.directory import SessionDirectory
from claudebench.domains.tasks.waiting_claims import WaitingClaims
from claudebench.errors import ClaudeBenchError, NotFound, Unauthorized, Unavailable, UnknownCommand
from claudebench.server.access import sign_in_pages
from claudebench.server.access.access_control import READ_METHODS, SESSION_PATH, AccessControl, client_address
from claudebench.server.dashboard import assets, updates
from claudebench.server.dashboard.page import PageRequest
from claudebench.server.transports import hooks, http, jsonrpc, mcp, rest, sse, websocket
from claudebench.server.transports.access_policy import HOOKS_PREFIX, MCP_PATH, CallerAccess
from claudebench.server.transports.connections import CONNECTION, HttpLimits, StreamConnections
from claudebench.server.transports.file_watches import FileWatches
from claudebench.server.transports.http import HttpResponse, Refused, encode_json

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.rpc.context import Role
    from claudebench.server.app import App
    from claudebench.server.transports.access_policy import GrantAccess
    from claudebench.server.transports.http import Receive, Scope, Send

STARTING_RETRY_MS = 250
GET_PATHS = frozenset({"/", "/login", "/health", "/metrics", "/openrpc.json"})
POST_PATHS = frozenset({"/rpc", MCP_PATH, SESSION_PATH})
STREAM_PATHS = frozenset({websocket.PATH, sse.PATH})
ALIVE = HttpResponse(200, b'{"status":"alive"}')
INVALID_WORKSPACE = "/"  # not a valid name, so it is rejected later


class AsgiApp:
    def __init__(self, app: App) -> None:
        self._app = app
        self._is_stopping = False
        self._bodies = http.BodyReader(app.settings.body_timeout_ms / 1000)
        self._refused_bodies = http.BodyReader(app.settings.body_timeout_ms / 1000)
        self._access_control = AccessControl(app)
        self._connections = StreamConnections(app.settings.max_streams)
        self._updates = updates.UpdateFeed(app)
        self._file_watches = FileWatches(app.settings.data_dir.resolve() / "watched-files")
        self.http_limits = HttpLimits.from_settings(app.settings)
        app.count_connections = self._connections.count_by_kind

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one ASGI connection. An unexpected error is logged, and the response refers to the log entry."""
        if scope["type"] == "websocket":
            await self._serve_websocket(scope, receive, send)
            return
        if scope["type"] != "http":
            raise RuntimeError(f"unsupported ASGI scope {scope['type']}")
        try:
            if scope["method"] == "GET" and scope["path"].endswith((sse.PATH, updates.PATH)) and not _is_page(scope):
                response = await self._serve_stream(scope, receive, send)
                if response is None:
                    return
            else:
                response = await self._respond(scope, receive)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the last resort
            response = _error_response(scope, self._unexpected_error(scope["path"], error))
        await http.send_response(response, scope, send)

    def _unexpected_error(self, path: str, error: BaseException) -> ClaudeBenchError:
        if self._is_stopping and isinstance(error, asyncio.CancelledError):
            return Unavailable("the server stopped during the request; its result is not known", outcome="unknown")
        return log_internal_error(path, error)

    async def drain(self) -> None:
        """End waiting calls, and close all open WebSockets and streams, before the server stops."""
        self._is_stopping = True
        if self._app.ready:
            self._app.services[WaitingClaims].stop()
            self._app.services[EventWaits].stop()
            self._app.withdraw_url()
        await self._connections.drain()

    async def _serve_websocket(self, scope: Scope, receive: Receive, send: Send) -> None:
        await receive()
        try:
            headers = websocket.add_subprotocol_token(self._access_control.check_headers(scope), scope["subprotocols"])
            grant_access = await self._stream_access(scope, headers, websocket.PATH)
            tailer = self._ready_app().services[Tailer]
            await websocket.answer(
                scope,
                receive,
                send,
                grant_access,
                tailer=tailer,
                connections=self._connections,
                tracer=self._app.tracer,
            )
        except ClaudeBenchError as error:
            await websocket.reject_upgrade(http.problem_response(error), send)

    async def _serve_stream(self, scope: Scope, receive: Receive, send: Send) -> HttpResponse | None:
        """Stream events or updates, or return the error response."""
        try:
            headers = self._access_control.check_headers(scope)
            workspace, path = _split_workspace(scope["path"])
            if path == updates.PATH:
                self._page_request(scope, headers, workspace, path)  # checks the access
                await self._updates.answer(scope, receive, send, self._connections)
                return None
            grant_access = await self._stream_access(scope, headers, sse.PATH)
            await sse.answer(
                scope,
                receive,
                send,
                grant_access,
                tailer=self._ready_app().services[Tailer],
                connections=self._connections,
                last_event_id=headers.get(b"last-event-id", b""),
            )
        except ClaudeBenchError as error:
            return http.problem_response(error)
        return None

    async def _stream_access(self, scope: Scope, headers: dict[bytes, bytes], expected_path: str) -> GrantAccess:
        """Return the access check of a long-lived connection, which is repeated for each command."""
        workspace, path = _split_workspace(scope["path"])
        if path != expected_path:
            raise NotFound(f"no resource at {path[:100]}")
        role = self._access_control.authenticate(scope, headers, path)
        await self._ready_app().services[Workspaces].load(workspace)
        name = self._app.resolve_workspace(workspace)
        return lambda: self._access(name, role, scope, headers)

    def _access(self, workspace: str, role: Role, scope: Scope, headers: dict[bytes, bytes]) -> CallerAccess:
        app = self._ready_app()
        is_local = self._access_control.is_own_user(scope, headers)
        sessions = app.services[SessionDirectory]
        connection = scope.get("state", {}).get(CONNECTION)
        if connection and not is_local:
            connection = ClientConnection(connection.closed, connection.begin_wait, is_direct=False)
        return CallerAccess(app.dispatcher, sessions, workspace, role, client_address(scope), is_local, connection)

    async def _respond(self, scope: Scope, receive: Receive) -> HttpResponse:
        try:
            return await self._route(scope, receive)
        except ClaudeBenchError as error:
            return _error_response(scope, error)

    async def _route(self, scope: Scope, receive: Receive) -> HttpResponse:
        if scope["path"] == PING_PATH:
            return self._answer_ping(scope)
        headers = self._access_control.check_headers(scope)
        _, path = _split_workspace(scope["path"])
        if not path.startswith(HOOKS_PREFIX):
            self.http_limits.connections.check_limit()
        if path in STREAM_PATHS and not _is_page(scope):
            raise _upgrade_required(path, scope["method"])
        if scope["method"] == "DELETE" and path == SESSION_PATH:
            return self._access_control.log_out(headers)
        if scope["method"] != "POST":
            return await self._answer_get(scope, path, headers)
        return await self._answer_post(scope, headers, receive)

    async def _answer_post(self, scope: Scope, headers: dict[bytes, bytes], receive: Receive) -> HttpResponse:
        http.require_json(headers)
        workspace, path = _split_workspace(scope["path"])
        if path == SESSION_PATH:
            self._ready_app()
            return await self._access_control.create_login_code(scope, headers)
        role = self._find_role_or_error(scope, headers, path)
        # Callers without access get their error after the body. Their bodies have a limit of their own.
        bodies = self._refused_bodies if isinstance(role, Unauthorized) else self._bodies
        if workspace and self._app.ready and bodies is self._bodies:
            await self._app.services[Workspaces].load(workspace)
        full_name = workspace

        def grant_access() -> CallerAccess:
            nonlocal full_name
            if isinstance(role, Unauthorized):
                self._access_control.record_denied(role, "token", scope)
                raise role
            full_name = self._app.resolve_workspace(workspace)
            return self._access(full_name, role, scope, headers)

        traceparent = headers.get(b"traceparent", b"").decode("latin-1")
        with self._app.tracer.begin("request", f"POST {path}", traceparent) as span:
            read_body = partial(bodies.read, headers, receive)
            try:
                response = await self._run_command(scope, path, headers, read_body, grant_access)
            except ClaudeBenchError as error:
                response = http.problem_response(error)
                span.fail(error.code)
            if workspace and len(full_name) > len(workspace):
                response = replace(
                    response, headers=(*response.headers, (b"claudebench-workspace", full_name.encode()))
                )
            return http.add_trace(response, span.trace_id)

    async def _run_command(
        self,
        scope: Scope,
        path: str,
        headers: dict[bytes, bytes],
        read_body: Callable[[], Awaitable[bytes]],
        grant_access: GrantAccess,
    ) -> HttpResponse:
        if path == "/rpc":
            self._ready_app()
            return await jsonrpc.answer(await read_body(), grant_access, headers)
        if path == MCP_PATH:
            self._ready_app()
            return await mcp.answer(await read_body(), grant_access, headers)
        if path.startswith(HOOKS_PREFIX):
            adapter = hooks.find_adapter(path.removeprefix(HOOKS_PREFIX))
            sender = hooks.read_sender(headers, scope["query_string"])
            return await hooks.answer(adapter, sender, headers, read_body(), grant_access, watches=self._file_watches)
        if path in GET_PATHS:
            raise _not_allowed(path, "GET, HEAD")
        self._ready_app()
        if not rest.is_command_path(path):
            raise NotFound(f"no resource at {path[:100]}")
        root = scope["path"][: -len(path)]
        return await rest.answer(path, root, headers, await read_body(), grant_access)

    def _find_role_or_error(self, scope: Scope, headers: dict[bytes, bytes], path: str) -> Role | Unauthorized:
        try:
            return self._access_control.find_role(scope, headers, path)
        except Unauthorized as error:
            return error

    async def _answer_page(self, scope: Scope, headers: dict[bytes, bytes], path: str) -> HttpResponse:
        from claudebench.server.dashboard import routes  # noqa: PLC0415 - imports Jinja2 on first use

        try:
            page = self._page_request(scope, headers, _split_workspace(scope["path"])[0], path)
        except Unauthorized:
            return sign_in_pages.refused_page(headers)
        return await routes.answer(page)

    def _page_request(self, scope: Scope, headers: dict[bytes, bytes], workspace: str, path: str) -> PageRequest:
        app = self._ready_app()  # first, because a starting server does not know its browser sessions yet
        role = self._access_control.authenticate(scope, headers, path)
        query = dict(parse_qsl(scope["query_string"].decode("latin-1")))
        return PageRequest(app, workspace and app.resolve_workspace(workspace), role, path, query)

    def _ready_app(self) -> App:
        if not self._app.ready:
            raise Unavailable("the server is starting", retryAfterMs=STARTING_RETRY_MS, reason="starting")
        if self._app.newer_schema_version:
            raise Unavailable(
                f"a newer server upgraded the store to schema version {self._app.newer_schema_version}; "
                "stop this one and upgrade it",
                reason="format",
            )
        return self._app

    async def _answer_get(self, scope: Scope, path: str, headers: dict[bytes, bytes]) -> HttpResponse:
        """Handle all methods except POST. For HEAD, uvicorn omits the body."""
        method = scope["method"]
        if method not in ("GET", "HEAD"):
            raise _not_allowed(path, "GET, HEAD" if path in GET_PATHS else "POST")
        if method == "HEAD":
            scope.pop("extensions", None)
        response = await self._route_get(scope, path, headers)
        if response.status == http.NOT_MODIFIED:
            scope.pop("extensions", None)
        return response

    async def _route_get(self, scope: Scope, path: str, headers: dict[bytes, bytes]) -> HttpResponse:
        if path == "/health" and scope["query_string"] == b"live":
            return self._answer_alive(scope, headers)
        if path == "/login" and scope["method"] == "GET":
            self._ready_app()
            return await self._access_control.log_in(scope, headers)
        if path.startswith(assets.PREFIX):
            return assets.answer(path)
        if path == "/" or _is_page(scope):
            return await self._answer_page(scope, headers, path)
        return await self._answer_program(self._ready_app(), scope, headers, path)

    async def _answer_program(self, app: App, scope: Scope, headers: dict[bytes, bytes], path: str) -> HttpResponse:
        if path == "/health":
            return await self._answer_health(app, scope, headers)
        self._access_control.authenticate(scope, headers, path)
        if path == "/metrics":
            from claudebench.server.metrics import prometheus  # noqa: PLC0415 - imports psutil on first use

            return prometheus.answer(app, {"http": self.http_limits.connections, "stream": self._connections})
        if path == "/openrpc.json":
            return await asyncio.to_thread(rest.document, app.api, headers)  # the first time takes 0.1 s of CPU
        if path in POST_PATHS or path.startswith(HOOKS_PREFIX) or _is_command(app, path):
            raise _not_allowed(path, "POST")
        raise NotFound(f"no resource at {path[:100]}")

    def _answer_ping(self, scope: Scope) -> HttpResponse:
        """Return the name of the server. Other servers ask for it all the time, so nothing else is checked."""
        if scope["method"] not in READ_METHODS:
            raise _not_allowed(PING_PATH, "GET, HEAD")
        if not self._app.ready:
            raise Unavailable("the server is starting", retryAfterMs=STARTING_RETRY_MS, reason="starting")
        if scope["method"] == "HEAD":
            scope.pop("extensions", None)
        name = self._app.services[Servers].name
        return HttpResponse(200, encode_json({"server": name}), (http.JSON_HEADER, (SERVER_HEADER, name.encode())))

    def _answer_alive(self, scope: Scope, headers: dict[bytes, bytes]) -> HttpResponse:
        """Return the status. The user of the server also gets its data directory, in which clients find the token."""
        if not self._access_control.is_own_user(scope, headers):
            return ALIVE
        folder = quote(str(self._app.data_dir.path)).encode()
        return HttpResponse(ALIVE.status, ALIVE.body, (*ALIVE.headers, (http.DATA_DIR_HEADER, folder)))

    async def _answer_health(self, app: App, scope: Scope, headers: dict[bytes, bytes]) -> HttpResponse:
        """Return the health of the services. A caller without access gets the status only, for load balancers."""
        health = await app.health()
        status = 200 if health.status != "unhealthy" else 503
        try:
            self._access_control.find_role(scope, headers, "/health")
        except Unauthorized:
            return HttpResponse(status, encode_json({"status": health.status}))
        return HttpResponse(status, encode_json(health))


def _is_command(app: App, path: str) -> bool:
    try:
        return bool(rest.find_command(app.dispatcher.registry, path))
    except UnknownCommand:
        return False


def _is_page(scope: Scope) -> bool:
    """Return whether a browser requests a page: `/events` and `/health` also have a format for programs."""
    accepted = next((value for name, value in scope["headers"] if name == b"accept"), b"")
    return scope["method"] in READ_METHODS and b"text/html" in accepted


def _error_response(scope: Scope, error: ClaudeBenchError) -> HttpResponse:
    """Return an error as a page for browsers, and as JSON for programs."""
    problem = http.problem_response(error)
    if _is_page(scope) and error.data.get("reason") == "updated":  # the templates can be gone
        return HttpResponse(problem.status, error.message.encode(), ((b"content-type", b"text/plain; charset=utf-8"),))
    return sign_in_pages.error_page(error.message, problem) if _is_page(scope) else problem


def _not_allowed(path: str, allow: str) -> Refused:
    return Refused(405, f"{path[:100]} supports only {allow}", allow=allow)


def _upgrade_required(path: str, method: str) -> Refused:
    return (
        Refused(426, "this path accepts WebSocket connections only") if method == "GET" else _not_allowed(path, "GET")
    )


def _split_workspace(path: str) -> tuple[str, str]:
    """Split `/w/{workspace}/...` into the workspace ('' for the default) and the remaining path."""
    if not path.startswith("/w/"):
        return "", path
    workspace, _, rest = path.removeprefix("/w/").partition("/")
    return workspace or INVALID_WORKSPACE, f"/{rest}"
