"""A restored or copied installation sends nothing until the operator resumes its deliveries."""

from __future__ import annotations

import json
import shlex
import shutil
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.integration.core.apps.test_app_handlers import paths
from tests.integration.webhook_receiver import WebhookReceiver, receiver

from claudebench.errors import Conflict, Unauthorized
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.asyncio
ALLOW = ("--webhook-allowed-hosts", "127.0.0.1")
SUBSCRIBER = """
from pathlib import Path
from claudebench import on

@on("x.hook.*", group="notes")
async def note(event):
    with Path(__file__).with_name("notes").open("a") as file:
        file.write(f"{event.subject}\\n")
"""


async def emit(server: Server, *subjects: str) -> None:
    """Emit one event for each subject."""
    async with server.client() as client:
        for subject in subjects:
            await client.call("event.emit", type="x.hook.said", subject=subject, payload={})


async def operate(server: Server, command: str, **params: Any) -> dict[str, Any]:
    """Run a command as the operator."""
    async with server.client(token=server.operator_token) as operator:
        result: dict[str, Any] = await operator.call(command, **params)
    return result


async def health(server: Server) -> dict[str, Any]:
    """Return the health of a server."""
    async with server.client() as client:
        found: dict[str, Any] = (await client.get("/health")).json
    return found


async def back_up_with_backlog(folder: Path, to: WebhookReceiver) -> Path:
    """Return a backup of a server with a webhook, to which two events were sent, and two were not."""
    file = folder / "b"
    async with serve(folder / "original", *ALLOW) as server:
        await operate(server, "webhook.add", url=to.url, events=["x.hook.*"])
        await emit(server, "sent-1", "sent-2")
        await eventually(lambda: len(to.requests) == 2)
        await eventually(lambda: all_handled(server))
        await operate(server, "delivery.pause")
        await emit(server, "waits-1", "waits-2")
        assert (await run_command(folder, "data", "backup", file, "--data-dir", server.data_dir)).code == 0
    return file


async def all_handled(server: Server) -> bool:
    """Whether no event waits."""
    return not (await operate(server, "delivery.resume", dryRun=True))["waiting"]


@pytest.mark.valkey
async def test_a_restored_server_sends_nothing_until_it_is_resumed(tmp_path: Path) -> None:
    """Webhooks of a restored server wait, also after a restart; tasks work, and a resume sends each event once."""
    async with receiver() as to:
        file = await back_up_with_backlog(tmp_path, to)
        restored = await run_command(tmp_path, "data", "restore", file, "--data-dir", "copy")
        assert "claudebench event delivery resume" in restored.err
        for _ in range(2):
            async with serve(tmp_path / "copy", *ALLOW) as server, server.client() as client:
                assert "restored" in (await health(server))["paused"]
                assert "restored" in server.ready_info["paused"]
                assert (await client.call("task.create", text="works"))["id"]
                await emit(server, "after")
        async with serve(tmp_path / "copy", *ALLOW) as server:
            options = ("--url", server.url, "--token-file", server.data_dir / "token")
            dry_run = await run_command(tmp_path, "event", "delivery", "resume", "--dry-run", *options)
            assert dry_run.out == "paused: 1 webhook, 4 events waiting\n"
            assert sorted(to.subjects()) == ["sent-1", "sent-2"]

            resumed = await run_command(tmp_path, "event", "delivery", "resume", *options)
            assert resumed.out == "started: 1 webhook, 4 events waiting\n"
            await eventually(lambda: all_handled(server))
            assert sorted(to.subjects()) == ["after", "after", "sent-1", "sent-2", "waits-1", "waits-2"]
            assert "paused" not in await health(server)


async def test_a_resume_can_skip_the_backlog(tmp_path: Path) -> None:
    """With `--skip-backlog` only events after the resume are delivered, to webhooks and subscribers."""
    (tmp_path / "notes_app.py").write_text(SUBSCRIBER)
    async with receiver() as to, serve(tmp_path / "data", *ALLOW, "--app", "notes_app", env=paths(tmp_path)) as server:
        await operate(server, "webhook.add", url=to.url, events=["x.hook.*"])
        await operate(server, "delivery.pause")
        await emit(server, "old-1", "old-2")
        with pytest.raises(Unauthorized):
            async with server.client() as client:
                await client.call("delivery.resume")
        options = ("--url", server.url, "--token-file", server.data_dir / "token")
        skipped = await run_command(tmp_path, "event", "delivery", "resume", "--skip-backlog", *options)
        assert skipped.out == "started at the newest event, skipped: 1 webhook, 1 subscriber, 4 events waiting\n"
        await emit(server, "new")
        await eventually(lambda: all_handled(server))

        assert to.subjects() == ["new"]
        assert (tmp_path / "notes").read_text() == "new\n"
        with pytest.raises(Conflict, match="claudebench event delivery pause"):
            await operate(server, "delivery.resume", skipBacklog=True)


async def test_a_copied_data_directory_is_paused(tmp_path: Path) -> None:
    """A server on a copy of a data directory is paused; on the original it is not, however often it restarts."""
    for _ in range(2):
        async with serve(tmp_path / "data") as server:
            assert "paused" not in await health(server)
    shutil.copytree(tmp_path / "data", tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))

    async with serve(tmp_path / "copy") as server:
        assert "copied" in (await health(server))["paused"]
        doctor = await run_command(tmp_path, "doctor", "--url", server.url, "--json")
        (advice,) = [each["fix"] for each in json.loads(doctor.out)["checks"] if "are paused" in each["message"]]
        assert (await run_command(tmp_path, *shlex.split(advice)[1:])).code == 0
    async with serve(tmp_path / "copy") as server:
        assert "paused" not in await health(server)


async def test_a_second_server_does_not_pause_the_store(tmp_path: Path) -> None:
    """A server that connects to an embedded store with `--redis-url` is not taken for a copy of the data."""
    async with serve(tmp_path / "data") as first:
        options = ("--redis-url", f"unix://{tmp_path / 'data' / 'store.sock'}")
        environment = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(tmp_path / "data" / "audit.key")}
        async with serve(tmp_path / "other", *options, env=environment) as second:
            assert "paused" not in await health(second)
            assert "paused" not in await health(first)
