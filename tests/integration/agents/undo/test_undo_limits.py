"""The snapshots are private, and nothing that happens to them holds up a call."""

from __future__ import annotations

import os
import shutil
import signal
import stat
import tarfile
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.integration.command_line import run_command
from tests.support.git import create_repository
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import Developer, list_calls, read_tree, undo, wait_for_gaps, write_files

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


def find_process(server: Server) -> psutil.Process:
    """Return the process of the snapshots."""
    return next(
        each for each in psutil.Process(server.pid).children() if "claudebench.agents.undo.process" in each.cmdline()
    )


def has_ended(process: psutil.Process) -> bool:
    """Return whether a process has ended, also if nobody has collected it."""
    return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE


async def run_recorded(agent: Developer, command: str) -> str:
    """Run a command, and return why it was not saved according to its event."""

    async def find_event() -> Any:
        events = (await agent.client.call("event.list", types=["hook.decided"]))["events"]
        return [each["payload"] for each in events if mark in str(each["payload"])]

    await agent.execute(f"{command} {(mark := f'f{os.urandom(3).hex()}')}")
    return str((await eventually(find_event))[0].get("notSaved", ""))


async def check_that_it_heals(ada: Developer, operator: RawClient, shop: Path) -> None:
    """Wait until a call is saved, and check that the next one can be undone."""

    async def is_saved() -> bool:
        return not await run_recorded(ada, "touch")

    await eventually(is_saved)
    before = read_tree(shop)
    await ada.execute("rm -r docs")
    await undo(operator, (await list_calls(operator))[0]["id"])
    assert read_tree(shop) == before


async def test_a_stopped_and_then_killed_process(tmp_path: Path, shop: Path) -> None:
    """A call runs without its snapshot and is recorded so, and the status reports the end of the process."""
    async with serve(tmp_path / "data") as server, server.client(workspace="w", token=server.operator_token) as client:
        ada = await Developer(client, shop).join()
        await ada.execute("touch a")
        find_process(server).send_signal(signal.SIGSTOP)

        assert "within 2 seconds" in await run_recorded(ada, "touch")
        await wait_for_gaps(client, "Undo does not protect w: the snapshot process does not reply")

        find_process(server).kill()
        await wait_for_gaps(client, "Undo does not protect w: the snapshot process failed")
        await check_that_it_heals(ada, client, shop)
        await wait_for_gaps(client)
        assert "it was killed" in str((await client.call("undo.status"))["problems"])


@pytest.mark.parametrize("damage", ["start", "middle", "end"])
async def test_a_damaged_database(shared: Server, ada: Developer, operator: RawClient, shop: Path, damage: str) -> None:
    """It is deleted with its contents, the status reports that, and a new one takes its place."""
    await ada.execute("touch a")
    await operator.call("undo.forget", path="/nothing")  # empties the write-ahead log
    find_process(shared).kill()
    database = shared.data_dir / "undo/snapshots.db"
    data = database.read_bytes()
    kept = {"start": b"", "middle": data[:8192], "end": data[: len(data) // 2]}[damage]
    database.write_bytes(kept + b"x" * (len(data) - len(kept)) * (damage != "end"))

    assert "has ended" in await run_recorded(ada, "touch")

    await check_that_it_heals(ada, operator, shop)
    assert "were damaged" in str((await operator.call("undo.status"))["problems"])
    assert (shared.data_dir / "undo/damaged").read_bytes() == b""
    (shared.data_dir / "undo/damaged").unlink()


async def test_a_deleted_folder(shared: Server, ada: Developer, operator: RawClient, shop: Path) -> None:
    """The process does not continue with a database that is gone."""
    await ada.execute("touch a")
    await list_calls(operator)
    shutil.rmtree(shared.data_dir / "undo")

    assert "has ended" in await run_recorded(ada, "touch")

    await check_that_it_heals(ada, operator, shop)


async def test_contents_stay_in_the_snapshots(tmp_path: Path, shop: Path) -> None:
    """Only checkouts are saved, for the owner alone, by one process that ends with a server of two processes."""
    (tmp_path / "server").mkdir()
    home = create_repository(tmp_path / "home")
    secret = os.urandom(16).hex()
    for directory in (shop, home, tmp_path / "plain"):
        write_files(directory, {"notes": secret})
    async with (
        serve(tmp_path / "server/data", "--processes", "2", env={"HOME": str(home), **PATIENT_SNAPSHOTS}) as server,
        server.client(workspace="w") as agents,
        server.client(workspace="w", token=server.operator_token) as operator,
    ):
        for directory in (shop, home, tmp_path / "plain"):
            await (await Developer(agents, directory).join()).execute("rm notes")
        (call,) = await list_calls(operator)
        assert secret in (await operator.call("undo.diff", target=call["id"]))["diff"]
        await undo(operator, call["id"])
        written = [await operator.call("event.list"), await operator.call("undo.status")]
        assert (await run_command(tmp_path, "data", "backup", "backup", "--data-dir", server.data_dir)).code == 0
        process = find_process(server)
    await eventually(lambda: has_ended(process))

    with tarfile.open(tmp_path / "backup") as backup:
        assert not [name for name in backup.getnames() if "undo" in name]
    others = [each for each in (tmp_path / "server").rglob("*") if each.is_file() and each.parent.name != "undo"]
    assert secret not in str(written)
    assert not [each for each in others if secret.encode() in each.read_bytes()]
    folder = server.data_dir / "undo"
    assert {stat.S_IMODE(each.stat().st_mode) & 0o077 for each in (folder, *folder.glob("*.*"))} == {0}


async def test_nothing_is_saved_when_it_is_off(tmp_path: Path, shop: Path) -> None:
    """No folder is created, and the event of a call has the reason."""
    async with (
        serve(tmp_path / "data", env={"CLAUDEBENCH_UNDO": "off"}) as server,
        server.client(workspace="w") as agents,
    ):
        ada = await Developer(agents, shop).join()
        await ada.hook("SessionStart", source="startup")

        assert await run_recorded(ada, "touch") == "undo is switched off"
        await wait_for_gaps(agents, "Undo leaves out w (undo is switched off)")
        assert not (server.data_dir / "undo").exists()


async def test_an_ignored_data_set_leaves_room_for_another_checkout(tmp_path: Path, shop: Path) -> None:
    """A source file can be restored although another checkout has more ignored data than the size limit."""
    lab = create_repository(tmp_path / "lab")
    write_files(lab, {".gitignore": "data/\n"} | {f"data/{n}.jpg": os.urandom(100_000).hex() for n in range(50)})
    before = read_tree(shop)
    async with (
        serve(tmp_path / "data", env={"CLAUDEBENCH_UNDO_MAX_MB": "4", **PATIENT_SNAPSHOTS}) as server,
        server.client(workspace="w", token=server.operator_token) as client,
    ):
        await (await Developer(client, lab).join()).execute("touch a")
        async with (await Developer(client, shop).join()).calling("Bash", {"command": "make"}):
            write_files(shop, {"src/app.py": ""})

        await undo(client, (await list_calls(client))[0]["id"])

    assert read_tree(shop) == before
