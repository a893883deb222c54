"""Which images a text names, and which requests a worker sends for them."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from claudebench.work.forge.api.discovery import ForgeLogin
from claudebench.work.forge.api.http import ForgeToken
from claudebench.work.forge.api.model import ForgeRepository
from claudebench.work.forge.api.transport import ForgeReply, ForgeTransport
from claudebench.work.runner.images import sources
from claudebench.work.runner.images.references import find_images
from claudebench.work.runner.images.sources import ImageUnavailable, download, download_attachment

ISSUE = "https://github.com/acme/shop/issues/1"
UPLOAD = "https://github.com/user-attachments/assets/aaa99977-9999-aaaa-bbbb-999eea4fffff"
TOKEN = {"Authorization": "Bearer secret"}


class FakeWeb:
    """Has an image at every URL without a redirect. Hosts that begin with `intra` have a private address."""

    def __init__(self) -> None:
        self.redirects: dict[str, str] = {}
        self.requests: list[tuple[str, Any]] = []

    async def send(self, _method: str, url: str, headers: Any) -> ForgeReply:
        """Record a request, and reply to it."""
        self.requests.append((url, headers))
        if url in self.redirects:
            return ForgeReply(302, {"location": self.redirects[url]}, b"")
        return ForgeReply(200, {}, b"image")


@pytest.fixture
def web(monkeypatch: pytest.MonkeyPatch) -> FakeWeb:
    fake = FakeWeb()
    login = ForgeLogin(ForgeRepository("https://github.com", "acme", "shop"), "github", ForgeToken("secret", "gh"))
    monkeypatch.setattr(ForgeTransport, "send", fake.send)
    monkeypatch.setattr(sources, "find_issue_login", AsyncMock(return_value=login))
    monkeypatch.setattr(
        sources, "resolve_host", lambda host: [ip_address("10.0.0.1" if host.startswith("intra") else "93.184.215.14")]
    )
    return fake


def test_images_are_found_as_people_write_them() -> None:
    """Only a relative path in a sentence may be something else than an image to look at."""
    text = f"""
    ![a]({UPLOAD}) <img width="3" src="attachments/7"> ![](docs/my%20a.svg "title") See https://a.example/b.PNG?c=1
    Like ~/b.jpg, '/tmp/c d.png' and /tmp/e\\ f.webp. /Users/ann/Screenshot 2026-01-02 at 10.00.01\u202fAM.png
    Create `logo.png`, but not *.png, a.png.bak or /a.png/b.
    """

    assert find_images(text) == {
        UPLOAD: True,
        "attachments/7": True,
        "docs/my a.svg": True,
        "https://a.example/b.PNG?c=1": True,
        "~/b.jpg": True,
        "/tmp/c d.png": True,
        "/tmp/e f.webp": True,
        "/Users/ann/Screenshot 2026-01-02 at 10.00.01\u202fAM.png": True,
        "logo.png": False,
    }


async def test_only_the_forge_gets_its_token(web: FakeWeb) -> None:
    """The host to which it redirects gets none."""
    web.redirects[UPLOAD] = "https://storage.example/a"

    assert await download_attachment(UPLOAD, ISSUE, Mock()) == b"image"
    assert web.requests == [(UPLOAD, TOKEN), ("https://storage.example/a", {})]


@pytest.mark.parametrize(
    "source",
    [
        "https://github.com/acme/private/raw/main/a.png",
        UPLOAD.replace("github.com", "github.com.evil.example"),
        f"{UPLOAD}/../../../acme/private",
        "/home/ann/a.png",
    ],
)
async def test_an_issue_names_only_attachments(web: FakeWeb, source: str) -> None:
    """Any other source causes no request."""
    with pytest.raises(ImageUnavailable, match="not an attachment"):
        await download_attachment(source, ISSUE, Mock())
    assert web.requests == []


@pytest.mark.parametrize("target", ["https://intranet/a", "http://a.example/a", "https://a.example:7420/", "file:///a"])
async def test_a_redirect_leads_to_no_private_service(web: FakeWeb, target: str) -> None:
    """Each address on the way must be public, and use HTTPS."""
    web.redirects["https://a.example/a.png"] = target

    with pytest.raises(ImageUnavailable, match="public"):
        await download("https://a.example/a.png")
    assert len(web.requests) == 1
