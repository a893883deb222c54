"""Real agents refresh an expired login in the sandbox."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.clients.oauth_server import NEW_REFRESH, OLD_ACCESS, OLD_REFRESH, serve_oauth
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.test_presets import read_until
from tests.integration.repositories import scratch_repository, write_files
from tests.support.terminal import AGENT_REACTS_WITHIN_S

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = [pytest.mark.clients, pytest.mark.needs("bwrap")]
TOKENS = {"access_token": OLD_ACCESS, "refresh_token": OLD_REFRESH}
CLAUDE_TOKENS = {"accessToken": OLD_ACCESS, "refreshToken": OLD_REFRESH, "expiresAt": 1000}
LOGINS = {
    "claude-code": (".claude/.credentials.json", {"claudeAiOauth": {**CLAUDE_TOKENS, "scopes": ["user:inference"]}}),
    "codex": (
        ".codex/auth.json",
        {"tokens": {**TOKENS, "id_token": OLD_ACCESS, "account_id": "ada"}, "last_refresh": "2020-01-01T00:00:00Z"},
    ),
    "gemini": (".gemini/oauth_creds.json", {**TOKENS, "expiry_date": 1000}),
    "opencode": (
        ".local/share/opencode/auth.json",
        {"openai": {"type": "oauth", "access": OLD_ACCESS, "refresh": OLD_REFRESH, "expires": 1000}},
    ),
}
USES_SCRIPTED_MODEL = ("claude-code", "codex")  # with a subscription, the others call only their vendor


def choose_subscriptions(user: User) -> None:
    """Make Codex and Gemini use their logins instead of a key."""
    codex = user.home / ".codex/config.toml"
    codex.write_text(codex.read_text().replace("wire_api", "requires_openai_auth = true\nwire_api"))
    gemini = user.home / ".gemini/settings.json"
    gemini.write_text(gemini.read_text().replace("gemini-api-key", "oauth-personal"))


@pytest.mark.parametrize("agent", LOGINS)
async def test_the_user_gets_the_refreshed_login(agent: str, user: User, server: Server) -> None:
    """The user's file has the valid token, and two parallel agents both work although a refresh token works once."""
    name, login = LOGINS[agent]
    write_files(user.home, {name: json.dumps(login)})
    choose_subscriptions(user)
    async with server.client(workspace=find_workspace(scratch_repository(user.repository))) as client:
        for number in range(2 if agent in USES_SCRIPTED_MODEL else 1):
            await client.call("task.create", text=f"Read part {number}", maxAttempts=1)
    options = ("--sandbox", "--agents", "2", "--check", "")
    model = "openai/gpt-5.4" if agent == "opencode" else ""

    with serve_oauth(user.home.parent) as oauth, ScriptedApi([]) as api:
        variables = {**oauth.variables, "ANTHROPIC_API_KEY": "", "GEMINI_API_KEY": ""}
        if agent == "codex":  # it calls the stand-in directly, and a proxy's address serves only as a proxy
            del variables["HTTPS_PROXY"]
        async with user.start_preset(agent, api, *options, model=model, **variables) as worker:
            if agent in USES_SCRIPTED_MODEL:
                await read_until(worker, "this run: ")
                assert len(api.model_names) >= 2
            await eventually(lambda: oauth.refreshes, AGENT_REACTS_WITHIN_S)
            valid_token = OLD_REFRESH if agent == "gemini" else NEW_REFRESH  # Google's does not change
            await eventually(lambda: valid_token in (user.home / name).read_text())

    assert agent == "codex" or oauth.refreshes == 1  # Codex repeats it, and then reads the file again
