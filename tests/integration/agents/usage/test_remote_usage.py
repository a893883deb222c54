"""The hook and MCP programs report usage to a server that cannot read their transcripts."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.team import open_team

from claudebench.agents.programs import hook_command, remote_usage
from claudebench.agents.programs.light_http import EVENT_BYTES_MAX
from claudebench.base.machine.member_token import parse_token
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.testing import Server


def _write(transcript: Path, count: int) -> None:
    """Append requests of 3 tokens each."""
    with transcript.open("a") as file:
        for _ in range(count):
            message = {"id": uuid4().hex, "model": "own-model", "usage": {"input_tokens": 1, "output_tokens": 2}}
            record = {"type": "assistant", "timestamp": datetime.now(UTC).isoformat(), "message": message}
            file.write(f"{json.dumps(record)}\n")


def _event(transcript: Path, **fields: Any) -> bytes:
    event = {"hook_event_name": "PreToolUse", "session_id": transcript.stem, "transcript_path": str(transcript)}
    return json.dumps(event | {"tool_name": "Read", "tool_input": {"file_path": "/srv/a.py"}} | fields).encode()


async def _totals(team: Team) -> dict[str, int]:
    rows = (await team.operator.call("usage.list", by=["member"], days=2))["rows"]
    return {row["group"]["member"]: row["total"] for row in rows}


@pytest_asyncio.fixture(loop_scope="session")
async def team(shared: Server) -> AsyncIterator[Team]:
    """The people of a new workspace."""
    async with open_team(shared) as opened:
        yield opened


@pytest.fixture
def transcript(tmp_path: Path) -> Path:
    """The transcript of a new session."""
    return tmp_path / f"{uuid4()}.jsonl"


@pytest.mark.asyncio(loop_scope="session")
async def test_the_hook_program_reports_for_its_member(team: Team, transcript: Path, tmp_path: Path) -> None:
    """A long transcript is counted in parts, the replies are the native ones, and `doctor` names the model."""
    await team.agents.call("event.emit", type="x.begun", subject="team")
    name = f"ada-{uuid4().hex[:6]}"
    token = parse_token((await team.operator.call("member.add", name=name, workspaces=[team.workspace]))["token"])
    assert token
    (token_file := tmp_path / "token").write_text(str(token.for_agents()))
    token_file.chmod(0o600)
    options = ["--url", f"{team.server.url}/w/{team.workspace}", "--token-file", str(token_file)]
    _write(transcript, 1_200)

    async def is_counted() -> bool:
        pipe = asyncio.subprocess.PIPE
        program = [sys.executable, "-I", "-S", hook_command.__file__]
        process = await asyncio.create_subprocess_exec(
            *program,
            "--agent",
            "claude-code",
            *options,
            stdin=pipe,
            stdout=pipe,
            cwd=tmp_path,
            env={"HOME": str(tmp_path)},
        )
        assert (await process.communicate(_event(transcript)))[0] == b"{}"
        return await _totals(team) == {name: 3_600}

    await eventually(is_counted)

    home = {"HOME": str(tmp_path), "CLAUDEBENCH_DATA_DIR": str(tmp_path / "data")}
    done = await run_command(tmp_path, "doctor", "--json", "--url", team.server.url, *options[2:], environment=home)
    (check,) = (each for each in json.loads(done.out)["checks"] if each["name"] == "usage")
    assert (check["message"], "own-model=" in check["fix"]) == ("no price for own-model", True)


def test_counts_are_sent_until_they_are_confirmed(
    transcript: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The position advances with a confirmation only. Neither a large event nor a pipe in the cache fails a hook."""

    def count_sent(reply: bytes, **fields: Any) -> int:
        bodies: list[bytes] = []

        def post(body: bytes) -> tuple[int, bytes]:
            bodies.append(body)
            return 200, reply

        remote_usage.send("claude-code", "url", _event(transcript, **fields), post, EVENT_BYTES_MAX)
        return len(json.loads(*bodies).get("claudebench_usage", {}).get("requests", []))

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    confirmed = b'{"claudebench_confirm":true}'
    _write(transcript, 2)
    assert [count_sent(each) for each in (b"{}", b"<html>", b"[]", b'{"claudebench_confirm":false}')] == [2] * 4
    assert count_sent(b"{}", values=[0] * 9_990) == 0
    assert [count_sent(confirmed), count_sent(confirmed)] == [2, 0]
    _write(transcript, 1)
    assert count_sent(confirmed) == 1
    (saved,) = tmp_path.glob("cache/claudebench/usage/*")
    saved.unlink()
    os.mkfifo(saved)
    assert count_sent(confirmed) == 3
    transcript.write_text("")  # the same inode, and then a greater size
    _write(transcript, 4)
    assert count_sent(confirmed) == 4


@pytest.mark.asyncio(loop_scope="session")
async def test_a_member_reaches_no_file_and_no_other_member(team: Team, transcript: Path) -> None:
    """A path is not read, and the id of another member's session, or no id, does not lead to their counts."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    path = f"/w/{team.workspace}/hooks/claude-code"
    _write(transcript, 1)
    await bob.agents.post(path, _event(transcript))
    await bob.agents.post(path, _event(transcript, hook_event_name="Stop"))

    for session in (transcript.stem, f"{ada.name}/{transcript.stem}", ""):
        for member, output in ((ada, 1), (bob, 100)):
            request = {"id": session, "atMs": int(datetime.now(UTC).timestamp() * 1000), "model": "m", "output": output}
            for usage in ({"requests": [request], "member": ada.name}, {"requests": [request]}):
                await member.agents.post(path, _event(transcript, session_id=session, claudebench_usage=usage))

    async def is_counted() -> bool:
        return await _totals(team) == {ada.name: 2, bob.name: 200}

    await eventually(is_counted)
