"""Errors of the model vendors, and a worker whose real agents retry only briefly."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from tests.clients.scripted_apis import TooManyRequests

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from tests.clients.agents import User
    from tests.clients.scripted_apis import ScriptedApi

SILENCE_MAX_S = "claudebench.work.programs.activity.SILENCE_MAX_S"
OUTAGE_PAUSE_FIRST_S = "claudebench.work.programs.pool.OUTAGE_PAUSE_FIRST_S"
OUTAGES_MAX = "claudebench.work.programs.pool.OUTAGES_MAX"


class VendorError(TooManyRequests):
    """A step that answers this request and all further ones with an HTTP status."""

    def __init__(self, status: int, message: str = "refused", code: str = "") -> None:
        kind = {400: "invalid_request_error", 401: "authentication_error"}.get(status, "api_error")
        # OpenCode has no setting for its retries, but obeys this header.
        super().__init__({"type": kind, "code": code or status, "message": message}, {"retry-after-ms": 10})
        self.status = status


def too_long(agent: str) -> VendorError:
    """Return the error for a conversation that exceeds the context window."""
    if agent == "claude-code":  # it recognises the error by these words
        return VendorError(400, "prompt is too long")
    return VendorError(400, "too many tokens", code="" if agent == "gemini" else "context_length_exceeded")


def limit_retries(user: User, retries: int) -> None:
    """Make the clients give up early, as far as they have a setting for that."""
    user.variables["CLAUDE_CODE_MAX_RETRIES"] = str(retries)
    codex = user.home / ".codex/config.toml"
    limits = f"request_max_retries = 0\nstream_max_retries = {retries}\n"
    codex.write_text(codex.read_text().replace("wire_api =", f"{limits}wire_api ="))
    gemini = user.home / ".gemini/settings.json"
    gemini.write_text(json.dumps(json.loads(gemini.read_text()) | {"general": {"maxAttempts": retries}}))


@asynccontextmanager
async def start_worker(
    user: User, apis: Mapping[str, ScriptedApi], constants: Mapping[str, float], *options: str, **variables: str
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Start `claudebench work --until-empty` with an API for each agent. `constants` are replaced in the worker."""
    environment = {"PYTEST_CONSTANTS": json.dumps(constants)}
    for agent in sorted(apis, key=lambda name: name == "codex"):  # each call rewrites the address in Codex's settings
        environment |= user.preset_environment(agent, apis[agent], **variables)
    script = Path(__file__).parents[1] / "integration/work/scripted_work.py"
    agents = [f"--agent={agent}" for agent in apis]
    process = await asyncio.create_subprocess_exec(
        *(user.python, "-P", str(script), "work", *agents, "--until-empty", "--check=true", *options),
        cwd=user.repository,
        env=environment,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
