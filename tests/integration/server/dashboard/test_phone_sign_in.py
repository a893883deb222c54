"""`claudebench open --phone`: a session that can only read, answer and halt."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
URL = "https://bench.example"
PROXIED = {"Host": "bench.example", "X-Forwarded-For": "192.0.2.1", "Origin": URL}


async def test_a_phone_reads_answers_and_halts_until_it_is_lost(tmp_path: Path) -> None:
    """The code outlasts a link preview and gives no other right, and a new token of the server ends the session."""
    options = "--advertise", URL, "--webhook-allowed-hosts", "127.0.0.1"
    async with (
        serve(tmp_path / "data", *options) as server,
        server.client(token=server.operator_token) as operator,
        server.client() as phone,
    ):
        await operator.call("webhook.add", url="http://127.0.0.1:9999/s3cr3t", events=["x.never"])
        await operator.call("approval.request", tool="Bash", params={"command": "git push"}, reason="")
        *picture, url = (await run_command(tmp_path, "open", "--phone", "--url", server.url)).out.splitlines()
        path, code = url.removeprefix(URL).split("#")
        preview = await phone.get(path, PROXIED)
        page = await phone.get(f"{path}?code={code}", PROXIED)
        cookie, *attributes = page.headers["set-cookie"].split("; ")
        key = page.body.decode().partition('data-key="')[2].partition('"')[0]
        session = PROXIED | {"Cookie": cookie, "ClaudeBench-Session-Key": key}
        calls = {
            "/approval/answer": (b'{"id":"q-1","decision":"deny"}', 200),
            "/agent/halt": (b"{}", 200),
            "/agent/resume": (b"{}", 401),
            "/task/create": (b'{"text":"a"}', 401),
            "/member/add": (b'{"name":"thief"}', 401),
            "/session": (b"{}", 401),
            "/session?phone": (b"{}", 401),
        }

        assert (picture[0].startswith("█"), "set-cookie" in preview.headers) == (True, False)
        assert {"HttpOnly", "Secure", "Max-Age=604800"} <= set(attributes)
        for command, (body, status) in calls.items():
            assert (await phone.post(command, body, session)).status == status, command
        assert (await phone.post("/webhook/list", b"{}", session)).json["webhooks"][0]["url"].endswith("/***")
        await operator.call("task.create", text="Add is_slug")
        review = await phone.get("/review?id=t-1", session | {"Accept": "text/html"})
        assert b"A phone's sign-in cannot comment, approve or merge" in review.body

        (server.data_dir / "token").unlink()

        async def is_signed_out() -> bool:
            async with server.client() as thief:
                try:
                    return (await thief.get("/", session)).status == 401
                except OSError:  # the server closes the connections of a session that has ended
                    return False

        await eventually(is_signed_out)


async def test_a_shared_server_has_the_url_of_its_members(tmp_path: Path) -> None:
    """Without `advertise`, a phone gets the URL with which a member was added."""
    async with serve(tmp_path / "data") as server, server.client(token=server.operator_token) as operator:
        await operator.call("member.add", name="alice", url=URL)
        result = await run_command(tmp_path, "open", "--phone", "--print", "--url", server.url)

    assert result.out.startswith(f"{URL}/login#")


async def test_a_server_on_loopback_needs_an_address(shared: Server, tmp_path: Path) -> None:
    """No QR code is shown for a URL that only this machine can open, but how to get another one."""
    result = await run_command(tmp_path, "open", "--phone", "--url", shared.url)

    assert (result.code, result.out, f"tailscale serve --bg {shared.port}" in result.err) == (2, "", True)
