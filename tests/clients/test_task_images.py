"""Each real agent can look at its task's image in the sandbox."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, report, shell
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import git, scratch_repository
from tests.support.images import PNG

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User

pytestmark = [pytest.mark.clients, pytest.mark.needs("bwrap")]
VIEWERS = {
    "claude-code": ("Read", "file_path"),
    "codex": ("view_image", "path"),
    "gemini": ("read_file", "file_path"),
    "opencode": ("read", "filePath"),
    "copilot": ("view", "path"),
}


@pytest.mark.parametrize("agent", AGENTS)
async def test_the_model_receives_the_image(agent: str, user: User) -> None:
    """The agent's own tool opens the file that the prompt names, and the file is not committed."""
    scratch_repository(user.repository, {"list": ""})
    (user.repository / "shot.png").write_bytes(PNG)
    user.save_project("sandbox = true")
    await user.claudebench("task", "create", "Fix what shot.png shows")
    viewer, field = VIEWERS.get(agent, ("read", "path"))

    async def open_image() -> None:
        [path, *_] = re.findall(r"- (/\S+) is shot.png", model.prompts)
        model.steps.insert(0, (viewer, {field: path}))

    model = ScriptedApi([open_image, shell(agent, "touch fixed"), *report(agent, commitMessage="Fix it")])
    with model as api:
        async with user.start_preset(agent, api, "--check", "true") as worker:
            output = (await worker.process.communicate())[0].decode()

    print(output, api.results)  # noqa: T201 - shown if the test fails
    if agent in {"opencode", "copilot"}:  # they send no image to a model that they do not know
        assert "successfully" in api.results[0]
    else:
        assert re.search(r"image/(png|jpeg|webp)", json.dumps(api.request | {"tools": []}))
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED) == "fixed"
