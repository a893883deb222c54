"""`POST /{domain}/{action}`: a command as plain HTTP. The body contains its parameters, the response its result.

The metadata of JSON-RPC are headers here. Errors are problem+json with an HTTP status.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING

from claudebench.core.rpc import envelope
from claudebench.core.rpc.command import http_path
from claudebench.errors import UnknownCommand
from claudebench.server.transports.headers import dispatch_call, read_metadata
from claudebench.server.transports.http import JSON_HEADER, HttpResponse, encode_json, result_headers

if TYPE_CHECKING:
    from claudebench.core.rpc.openrpc import ApiDescription
    from claudebench.core.rpc.registry import HandlerRegistry
    from claudebench.server.transports.access_policy import GrantAccess

TRANSPORT = "http"
REVALIDATE = (b"cache-control", b"no-cache")
ETAG_DIGITS = 16
SEGMENT_COUNTS = (2, 3)
PATH_TO_NAME = str.maketrans("/.", "./")


async def answer(
    path: str, root: str, headers: dict[bytes, bytes], body: bytes, grant_access: GrantAccess
) -> HttpResponse:
    """Run the command at `path`. `root` is the path prefix of the workspace ('' for the default).

    Raises:
        ClaudeBenchError: the request is invalid or the command failed.
    """
    envelope.check_body(body)
    params = envelope.read_params(body)
    metadata = read_metadata(headers)
    access = grant_access()
    name = find_command(access.dispatcher.registry, path, root)
    envelope.check_text(bytes(params))
    request = envelope.JsonRpcRequest("2.0", name, params, metadata=metadata)
    outcome = await dispatch_call(access, request, TRANSPORT, headers)
    return HttpResponse(200, encode_json(outcome.result), result_headers(outcome.position, outcome.age_ms))


def is_command_path(path: str) -> bool:
    """Return whether the path has two or three segments, like the paths of all commands."""
    return path.count("/") in SEGMENT_COUNTS


def find_command(registry: HandlerRegistry, path: str, root: str = "") -> str:
    """Return the name of the command at a path.

    Raises:
        UnknownCommand: there is none. Its data has the nearest path.
    """
    name = path[1:].translate(PATH_TO_NAME)
    try:
        registry.find(name, TRANSPORT)
    except UnknownCommand as error:
        suggestion = error.data.get("nearest")
        nearest = f"{root}{http_path(str(suggestion))}" if suggestion else None
        raise UnknownCommand(f"no command at {path[:100]!r}", nearest=nearest) from None
    return name


def document(api: ApiDescription, headers: dict[bytes, bytes]) -> HttpResponse:
    """Return the OpenRPC document, or 304 if the client has this version."""
    tag = f'"{sha256(api.text).hexdigest()[:ETAG_DIGITS]}"'.encode()
    if _matches_etag(headers.get(b"if-none-match", b""), tag):
        return HttpResponse(304, body=b"", headers=((b"etag", tag), REVALIDATE))
    return HttpResponse(200, api.text, (JSON_HEADER, (b"etag", tag), REVALIDATE))


def _matches_etag(if_none_match: bytes, tag: bytes) -> bool:
    cached_tags = (part.strip().removeprefix(b"W/") for part in if_none_match.split(b","))
    return if_none_match.strip() == b"*" or tag in cached_tags
