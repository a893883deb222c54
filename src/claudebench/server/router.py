"""Checks each HTTP request, and routes it to a transport or the dashboard."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import lru_cache, partial
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, quote
from weakref import WeakValueDictionary

import msgspec

from claudebench.agents.domains.sessions.directory import SessionDirectory
from claudebench.agents.domains.usage.counter import UsageCounter
from claudebench.base.identity import OWN_AGENT, Identity
from claudebench.core.cluster.ping import PING_PATH, SERVER_HEADER
from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.tasks.waiting_claims import WaitingClaims
from claudebench.core.feed.tailer import Tailer
from claudebench.core.rpc.context import ClientConnection
from claudebench.core.rpc.dispatcher import log_internal_error
from claudebench.core.rpc.event_waits import EventWaits
from claudebench.core.rpc.stages import STAGED_CALLS_MIN, next_stage
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import ClaudeBenchError, NotFound, Unauthorized, Unavailable, UnknownCommand
from claudebench.server.access import sign_in_pages
from claudebench.server.access.access_control import READ_METHODS, SESSION_PATH, AccessControl
from claudebench.server.dashboard import assets, updates
from claudebench.server.dashboard.page import PageRequest
from claudebench.server.transports import hooks, http, jsonrpc, mcp, rest, sse, websocket
from claudebench.server.transports.access_policy import HOOKS_PREFIX, MCP_PATH, CallerAccess
from claudebench.server.transports.connections import HttpConnections, StreamConnections
from claudebench.server.transports.file_watches import FileWatches
from claudebench.server.transports.http import HttpResponse, Refused, encode_json

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from claudebench.server.app import App
    from claudebench.server.transports.access_policy import GrantAccess
    from claudebench.server.transports.http import HttpRequest

STARTING_RETRY_MS = 250
GET_PATHS = frozenset({"/", "/login", "/health", "/metrics", "/openrpc.json"})
POST_PATHS = frozenset({"/rpc", MCP_PATH, SESSION_PATH})
STREAM_PATHS = frozenset({websocket.PATH, sse.PATH})
ALIVE = HttpResponse(200, b'{"status":"alive"}')
INVALID_WORKSPACE = "/"  # not a valid name, so it is rejected later


class RequestRoute(msgspec.Struct, frozen=True):
    """The parts of `/w/{workspace}/...`: the workspace ('' for the default) and the remaining path."""

    workspace: str
    path: str
    is_hook: bool


class RequestRouter:
    """The entry point of all HTTP requests: checks headers, access and limits, then calls a transport or a page."""

    def __init__(self, app: App) -> None:
        self._app = app
        self._is_stopping = False
        self._body_reader = http.BodyReader(app.settings.timeouts.request_body_s)
        # Unauthenticated requests have a separate memory limit, so that they cannot use up the one above.
        self._unauthenticated_body_reader = http.BodyReader(app.settings.timeouts.request_body_s)
        self._access_control = AccessControl(app)
        self._streams = StreamConnections(app.settings.max_streams)
        self._update_feeds = WeakValueDictionary[Identity, updates.UpdateFeed]()
        self._file_watches = FileWatches(app.settings.data_dir.resolve() / "watched-files")
        self.http_connections = HttpConnections(app.settings.max_connections)
        app.count_connections = self._streams.count_by_kind

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Return the response, or None after a stream. An unexpected error is logged, and the response refers to it."""
        try:
            if request.path == PING_PATH:
                return self._answer_ping(request)
            self._access_control.check_headers(request)
            route = _find_route(request.path)
            path = route.path
            if request.is_upgrade:
                websocket.add_subprotocol_token(request)
            if b"authorization" in request.headers:
                await self._access_control.check_sender(request, path)
            if request.method == "GET" and _is_stream(request, path):
                await self._serve_stream(request, route.workspace, path)
                return None
            if not route.is_hook:
                self.http_connections.check_limit()
            if request.method == "POST":
                return await self._answer_post(request, route)
            return await self._answer_get(request, route.workspace, path)
        except ClaudeBenchError as error:
            return _error_response(request, error)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the last resort
            return _error_response(request, self._unexpected_error(request.path, error))

    def _unexpected_error(self, path: str, error: BaseException) -> ClaudeBenchError:
        """Return the error for the client. Anything but a cancellation by the shutdown is logged as a bug."""
        if self._is_stopping and isinstance(error, asyncio.CancelledError):
            return Unavailable("the server stopped during the request; its result is not known", outcome="unknown")
        return log_internal_error(path, error)

    async def drain(self) -> None:
        """Prepare for the shutdown by ending everything that would otherwise keep a connection open.

        Long polls for tasks and events return early, and WebSockets and streams are closed. The server's URL is also
        removed from the data directory's lock file, so that hooks wait for the next server instead of denying tool
        calls.
        """
        self._is_stopping = True
        if self._app.ready:
            self._app.services[WaitingClaims].stop()
            self._app.services[EventWaits].stop()
            self._app.withdraw_url()
        await self._streams.drain()

    async def _serve_stream(self, request: HttpRequest, workspace: str, path: str) -> None:
        """Serve a WebSocket, events or the updates of pages. The access is checked again for each command."""
        is_websocket = _is_websocket(request)
        if is_websocket:
            if path != websocket.PATH:
                raise NotFound(f"no resource at {path[:100]}")
        elif path == updates.PATH:
            viewer = self._page_request(request, workspace, path).identity
            # All of a viewer's open pages share one feed.
            feed = self._update_feeds.setdefault(viewer, updates.UpdateFeed(self._app, viewer))
            await feed.answer(request, self._streams)
            return
        app = self._ready_app()
        identity = self._access_control.authenticate(request, path)
        await app.services[Workspaces].load(workspace)
        grant_access = partial(self._access, app.resolve_workspace(workspace, identity), identity, request)
        tailer = app.services[Tailer]
        connections = self._streams
        if is_websocket:
            await websocket.answer(request, grant_access, tailer=tailer, connections=connections, tracer=app.tracer)
        else:
            await sse.answer(request, grant_access, tailer=tailer, connections=connections)

    def _access(self, workspace: str, identity: Identity, request: HttpRequest) -> CallerAccess:
        """Return the services and the workspace that a caller can use."""
        app = self._ready_app()
        connection = request.connection
        is_local = not identity.address  # only the server's user on loopback has no address
        if not is_local:
            connection = ClientConnection(connection.closed, connection.begin_wait, is_direct=False)
        sessions = app.services.by_type[SessionDirectory]
        usage = app.services.by_type[UsageCounter]
        return CallerAccess(app.dispatcher, sessions, usage, workspace, identity, request.address, is_local, connection)

    async def _answer_post(self, request: HttpRequest, route: RequestRoute) -> HttpResponse:
        """Authenticate a POST request, and run its command or hook event in a trace span.

        A failed authentication is raised only when the transport calls `grant_access`, so that each transport can
        report it in its own format.
        """
        app = self._app
        path = route.path
        workspace = route.workspace
        if path in STREAM_PATHS:
            raise _not_allowed(path, "GET")
        http.require_json(request.headers)
        if path == SESSION_PATH:
            self._ready_app()
            return await self._access_control.create_login_code(request)
        try:
            identity: Identity | Unauthorized = self._access_control.find_identity(request, path)
        except Unauthorized as error:  # `grant_access` raises it after the body was read
            identity = error
            body_reader = self._unauthenticated_body_reader
        else:
            body_reader = self._body_reader
            if workspace and app.ready and not app.has_workspace(workspace):
                await app.services[Workspaces].load(workspace)
        grant_access = partial(self._grant_access, request, workspace, identity)
        traceparent = request.headers[b"traceparent"].decode("latin-1") if b"traceparent" in request.headers else ""
        with app.tracer.begin("request", f"POST {path}", traceparent) as span:
            try:
                if route.is_hook:
                    response = await self._run_hook(request, path, body_reader, grant_access)
                else:
                    self._check_command_path(path)
                    body = request.small_body() or await body_reader.read(request)
                    is_staged = self.http_connections.count_busy() >= STAGED_CALLS_MIN
                    if is_staged:
                        await next_stage()
                    response = await _run_command(request, path, body, grant_access, is_staged=is_staged)
            except ClaudeBenchError as error:
                response = http.problem_response(error)
                span.fail(error.code)
            return _add_headers(response, request, route, span.trace_id)

    def _grant_access(self, request: HttpRequest, workspace: str, identity: Identity | Unauthorized) -> CallerAccess:
        """Return the caller's access and note the workspace's full name, or raise the failed authentication."""
        if not isinstance(identity, Identity):
            self._ready_app()  # a starting server does not know its members yet
            self._access_control.record_denied(identity, "token", request)
            raise identity
        request.workspace = self._app.resolve_workspace(workspace, identity)
        return self._access(request.workspace, identity, request)

    def _run_hook(
        self, request: HttpRequest, path: str, body_reader: http.BodyReader, grant_access: GrantAccess
    ) -> Awaitable[HttpResponse]:
        """Pass a hook event to its transport, which reports even an unreadable body in the agent's format."""
        headers = request.headers
        adapter = hooks.find_adapter(path.removeprefix(HOOKS_PREFIX))
        sender = hooks.read_sender(headers, request.query)
        body = body_reader.read(request)
        return hooks.answer(adapter, sender, headers, body, grant_access, watches=self._file_watches)

    def _check_command_path(self, path: str) -> None:
        """Refuse a POST request before its body is read, unless the server can run commands at its path."""
        if path in GET_PATHS:
            raise _not_allowed(path, "GET, HEAD")
        # Raise Unavailable if the server is still starting, or is too old for the store.
        self._ready_app()
        if path not in POST_PATHS and not rest.is_command_path(path):
            raise NotFound(f"no resource at {path[:100]}")

    async def _answer_page(self, request: HttpRequest, workspace: str, path: str) -> HttpResponse:
        """Return a dashboard page, or a page that refuses access if the request is not authorised."""
        from claudebench.server.dashboard import routes  # noqa: PLC0415 - imports Jinja2 on first use

        try:
            page = self._page_request(request, workspace, path)
        except Unauthorized:
            return sign_in_pages.refused_page(request.headers)
        return await routes.answer(page)

    def _page_request(self, request: HttpRequest, workspace: str, path: str) -> PageRequest:
        """Authenticate a browser's request, and return it in the form that the dashboard's pages take."""
        app = self._ready_app()  # first, because a starting server does not know its browser sessions yet
        identity = self._access_control.authenticate(request, path)
        query = dict(parse_qsl(request.query.decode("latin-1")))
        full_name = app.resolve_workspace(workspace, identity) if workspace else ""
        return PageRequest(app, full_name, identity, path, query)

    def _ready_app(self) -> App:
        """Return the app. Raise Unavailable while it starts, or after a newer server has upgraded the store."""
        if not self._app.ready:
            raise Unavailable("the server is starting", retryAfterMs=STARTING_RETRY_MS, reason="starting")
        if self._app.newer_schema_version:
            raise Unavailable(
                f"a newer server upgraded the store to schema version {self._app.newer_schema_version}; "
                "stop this one and upgrade it",
                reason="format",
            )
        return self._app

    async def _answer_get(self, request: HttpRequest, workspace: str, path: str) -> HttpResponse:
        """Handle all methods except POST. For HEAD, the protocol omits the body."""
        if path in STREAM_PATHS and not _is_page(request):
            raise _upgrade_required(path, request.method)
        if request.method == "DELETE" and path == SESSION_PATH:
            self._ready_app()
            return await self._access_control.log_out(request)
        if request.method not in READ_METHODS:
            raise _not_allowed(path, "GET, HEAD" if path in GET_PATHS else "POST")
        if path == "/health" and request.query == b"live":
            return self._answer_alive(request)
        if path == "/login" and request.method == "GET":
            # Raise Unavailable if the server is still starting, or is too old for the store.
            self._ready_app()
            return await self._access_control.log_in(request)
        if path.startswith(assets.PREFIX):
            return assets.answer(path)
        if path == "/" or _is_page(request):
            return await self._answer_page(request, workspace, path)
        return await self._answer_program(self._ready_app(), request, path)

    async def _answer_program(self, app: App, request: HttpRequest, path: str) -> HttpResponse:
        """Handle a GET request that is not for a page: health, metrics or the API description."""
        if path == "/health":
            return await self._answer_health(app, request)
        identity = self._access_control.authenticate(request, path)
        if path == "/metrics":
            if identity.workspaces:
                raise Unauthorized(
                    "/metrics is about all workspaces; use a token that is not limited to some", about="token"
                )
            from claudebench.server.metrics import prometheus  # noqa: PLC0415 - imports psutil on first use

            return await prometheus.answer(app, {"http": self.http_connections, "stream": self._streams})
        if path == "/openrpc.json":
            return await asyncio.to_thread(rest.document, app.api, request.headers)  # the first time takes 0.1 s of CPU
        if path in POST_PATHS or path.startswith(HOOKS_PREFIX) or _is_command(app, path):
            raise _not_allowed(path, "POST")
        raise NotFound(f"no resource at {path[:100]}")

    def _answer_ping(self, request: HttpRequest) -> HttpResponse:
        """Return the name of the server. Other servers ask for it all the time, so nothing else is checked."""
        if request.method not in READ_METHODS:
            raise _not_allowed(PING_PATH, "GET, HEAD")
        if not self._app.ready:
            raise Unavailable("the server is starting", retryAfterMs=STARTING_RETRY_MS, reason="starting")
        name = self._app.services[Servers].name
        return HttpResponse(200, encode_json({"server": name}), (http.JSON_HEADER, (SERVER_HEADER, name.encode())))

    def _answer_alive(self, request: HttpRequest) -> HttpResponse:
        """Return the status. The user of the server also gets its data directory, in which clients find the token.

        That user also gets a proof that this server knows the token, which a client checks before it sends the token.
        The store's addresses are for a worker, which closes them to its sandboxes.
        """
        if not self._access_control.is_own_user(request):
            return ALIVE
        folder = http.DATA_DIR_HEADER, quote(str(self._app.data_dir.path)).encode()
        proof = http.PROOF_HEADER, self._access_control.prove_operator_token(request)
        store = http.STORE_HEADER, encode_json(self._app.store.list_tcp_addresses() if self._app.ready else [])
        return HttpResponse(ALIVE.status, ALIVE.body, (*ALIVE.headers, folder, proof, store))

    async def _answer_health(self, app: App, request: HttpRequest) -> HttpResponse:
        """Return the health of the services. A caller without access gets the status only, for load balancers."""
        identity = None
        with suppress(Unauthorized):
            identity = self._access_control.find_identity(request, "/health")
        health = await app.health(identity or OWN_AGENT)
        status = 200 if health.status != "unhealthy" else 503
        return HttpResponse(status, encode_json(health if identity else {"status": health.status}))


def _run_command(
    request: HttpRequest, path: str, body: bytes, grant_access: GrantAccess, *, is_staged: bool
) -> Awaitable[HttpResponse]:
    """Pass a POST request to the transport for its path: JSON-RPC, MCP or REST."""
    if path == "/rpc":
        return jsonrpc.answer(body, grant_access, request.headers, is_staged=is_staged)
    if path == MCP_PATH:
        return mcp.answer(body, grant_access, request.headers)
    # The URL's prefix before the command's path.
    root = request.path[: -len(path)]
    return rest.answer(path, root, request.headers, body, grant_access)


def _add_headers(response: HttpResponse, request: HttpRequest, route: RequestRoute, trace_id: str) -> HttpResponse:
    """Return a response with its workspace and its trace id, which is empty without a trace."""
    headers = response.headers
    if route.workspace and len(request.workspace) > len(route.workspace):
        # The URL named the workspace without its hash suffix. Send the full name for later requests.
        headers += ((b"claudebench-workspace", request.workspace.encode()),)
    if trace_id:
        headers += ((http.TRACE_HEADER, trace_id.encode()),)
    return HttpResponse(response.status, response.body, headers)


def _is_command(app: App, path: str) -> bool:
    try:
        return bool(rest.find_command(app.dispatcher.registry, path))
    except UnknownCommand:
        return False


def _is_websocket(request: HttpRequest) -> bool:
    return request.is_upgrade and request.headers.get(b"upgrade", b"").lower() == b"websocket"


def _is_stream(request: HttpRequest, path: str) -> bool:
    return _is_websocket(request) or (path in (sse.PATH, updates.PATH) and not _is_page(request))


def _is_page(request: HttpRequest) -> bool:
    """Return whether a browser requests a page: `/events` and `/health` also have a format for programs."""
    accepted = next((value for name, value in request.header_list if name == b"accept"), b"")
    return request.method in READ_METHODS and b"text/html" in accepted


def _error_response(request: HttpRequest, error: ClaudeBenchError) -> HttpResponse:
    """Return an error as a page for browsers, and as JSON for programs."""
    problem = http.problem_response(error)
    if _is_page(request) and error.data.get("reason") == "updated":  # the templates can be gone
        return HttpResponse(problem.status, error.message.encode(), ((b"content-type", b"text/plain; charset=utf-8"),))
    return sign_in_pages.error_page(error.message, problem) if _is_page(request) else problem


def _not_allowed(path: str, allow: str) -> Refused:
    return Refused(405, f"{path[:100]} supports only {allow}", allow=allow)


def _upgrade_required(path: str, method: str) -> Refused:
    """Return the error for an ordinary request to the path of a stream."""
    if method == "GET":
        return Refused(426, "this path accepts WebSocket connections only")
    return _not_allowed(path, "GET")


@lru_cache(maxsize=http.URLS_CACHED)
def _find_route(path: str) -> RequestRoute:
    workspace = ""
    if path.startswith("/w/"):
        name, _, rest = path.removeprefix("/w/").partition("/")
        workspace = name or INVALID_WORKSPACE
        path = f"/{rest}"
    return RequestRoute(workspace, path, is_hook=path.startswith(HOOKS_PREFIX))
