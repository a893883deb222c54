"""Reads an image from the web, from an issue's forge, or from this machine. The worker has the user's rights."""

from __future__ import annotations

import asyncio
import os
import re
from contextlib import aclosing, suppress
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urljoin, urlsplit

from claudebench.base.machine.files import open_regular
from claudebench.work.forge.api.discovery import find_issue_login, parse_issue_url
from claudebench.work.forge.api.http import REDIRECTS, REDIRECTS_MAX
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.api.transport import ForgeTransport
from claudebench.work.programs.sandbox.network.destinations import is_private, resolve_host

if TYPE_CHECKING:
    from claudebench.work.forge.api.discovery import ForgeLogin
    from claudebench.work.forge.api.transport import ForgeReply
    from claudebench.work.git.command import Git
    from claudebench.work.worktrees.directory import WorktreeDirectory

BYTES_MAX = 10 * 2**20  # as for an attachment on GitHub
HTTPS_PORT = 443
SIGNATURES = {
    "png": re.compile(rb"\x89PNG\r\n\x1a\n"),
    "jpg": re.compile(rb"\xff\xd8\xff"),
    "gif": re.compile(rb"GIF8[79]a"),
    "webp": re.compile(rb"RIFF....WEBP", re.DOTALL),
}
UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
ATTACHMENT = re.compile(rf"/(?:user-attachments/assets|(?:\w[\w.-]*/\w[\w.-]*/)?attachments)/{UUID}", re.ASCII)
"""The paths of uploads on GitHub and on Gitea. No other path gets the forge's token."""
OLD_GITHUB_ATTACHMENTS = "https://user-images.githubusercontent.com/"


class ImageUnavailable(Exception):
    """An agent cannot get an image. The message is the reason, for the agent and the user."""


def identify_image(content: bytes) -> str:
    """Return the file name extension for an image's content. Raise ImageUnavailable unless agents can read it."""
    if len(content) > BYTES_MAX:
        raise ImageUnavailable(f"it is larger than {BYTES_MAX // 2**20} MB")
    for extension, signature in SIGNATURES.items():
        if signature.match(content):
            return extension
    raise ImageUnavailable("it is not a PNG, JPEG, GIF or WebP image")


def read_local(source: str, files: WorktreeDirectory, *, may_leave_checkout: bool) -> bytes:
    """Return a file's content, up to one byte beyond the limit. A relative path starts in the user's checkout."""
    top = files.checkout.top
    path = top / files.record.state.folder / os.path.expanduser(source)  # noqa: PTH111 - `Path` raises for `~nobody`
    admitted = files.admission.admit(path)
    real = admitted.real if admitted else Path(os.path.normpath(path))
    # A checkout that contains the home directory also has the user's own pictures.
    is_in_checkout = real.is_relative_to(top) and not Path.home().resolve().is_relative_to(top)
    if not is_in_checkout and not may_leave_checkout:
        raise ImageUnavailable("it is outside the repository; copy it there, or send its path in a message to the task")
    if admitted:
        with suppress(OSError), open(admitted.real, "rb", opener=open_regular) as file:
            return file.read(BYTES_MAX + 1)
    raise ImageUnavailable("the worker cannot read this file")


async def download_attachment(source: str, issue_url: str, git: Git) -> bytes:
    """Return an image that was uploaded to an issue's forge. Any other could change after the user has approved it."""
    parsed = parse_issue_url(issue_url)
    if not parsed or source.startswith(OLD_GITHUB_ATTACHMENTS):
        return await download(source)
    repository, _ = parsed
    path = "/" + source.removeprefix(repository.site).removeprefix("/")
    if not ATTACHMENT.fullmatch(path):
        raise ImageUnavailable("it is not an attachment; upload it to the issue")
    login = await find_issue_login(git, repository)
    if not login:
        return await download(repository.site + path)
    try:
        return await download(login.repository.site + path, login)
    except ImageUnavailable:
        if login.kind == "gitea":
            raise
        return await download(repository.site + path)  # GitHub refuses fine-grained tokens here


async def download(url: str, login: ForgeLogin | None = None) -> bytes:
    """Return what a public HTTPS address serves. With `login`, the URL is that forge's, and it alone gets the token."""
    async with aclosing(ForgeTransport()) as transport:
        for _ in range(REDIRECTS_MAX + 1):
            reply = await _request(transport, url, login)
            if reply.status == HTTPStatus.OK:
                return reply.body
            if reply.status not in REDIRECTS:
                raise ImageUnavailable(f"its server replies with HTTP {reply.status}")
            url = urljoin(url, reply.headers.get("location", ""))
            login = None
    raise ImageUnavailable("it is redirected too often")


async def _request(transport: ForgeTransport, url: str, login: ForgeLogin | None) -> ForgeReply:
    if not login:
        await _require_public(url)
    try:
        return await transport.send("GET", url, {"Authorization": f"Bearer {login.token.secret}"} if login else {})
    except ForgeError as error:
        raise ImageUnavailable(f"the download failed: {str(error).rstrip('.')}") from None


async def _require_public(url: str) -> None:
    # The connection looks the name up again. If that leads to a private service, it lacks the name's certificate.
    parts = urlsplit(url)
    if parts.scheme != "https" or not parts.hostname or parts.port not in {None, HTTPS_PORT}:
        raise ImageUnavailable("it is not at a public https:// address")
    addresses = await asyncio.to_thread(resolve_host, parts.hostname)
    if not addresses:
        raise ImageUnavailable("its host is not found")
    if any(map(is_private, addresses)):
        raise ImageUnavailable("it is not at a public https:// address")
