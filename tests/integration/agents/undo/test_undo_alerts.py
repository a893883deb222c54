"""The user learns where undo does not work, and what it cannot restore."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.pages import read_page
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import (
    Developer,
    add_too_many_photos,
    create_shop,
    list_calls,
    run_shell,
    undo,
    wait_for_gaps,
    write_files,
)
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo import background_losses
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    import pytest

    from claudebench.testing import RawClient, Server

THESIS = "".join(f"thought {n}\n" for n in range(60))
ROWS = "rows.csv (1.2 GB), which was not saved"
UNSAVED_CASES = (
    ("rm rows.csv", ROWS),
    ("echo id > rows.csv", ROWS),
    ("sh empty.sh", ROWS),
    ("rm -r data", "data/, which was not saved"),
    ("rm data/set.bin", "data/set.bin (1.2 GB), which was not saved"),
    ("rm rows.csv .env", f"uncommitted work in .env, and {ROWS}"),
    ("echo row >> rows.csv", ""),
    ("touch rows.csv && chmod 600 rows.csv", ""),
    ("mv rows.csv old.csv && mv data sets", ""),
    ("rm -r node_modules build", ""),
)


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with little space for snapshots. Only one of its two processes knows their state."""
    env = {**PATIENT_SNAPSHOTS, "CLAUDEBENCH_UNDO_MAX_MB": "16"}
    async with serve(tmp_path_factory.mktemp("shared") / "data", "--processes", "2", env=env) as running:
        yield running


def add_large_files(shop: Path) -> Path:
    """Add sparse files that are too large to save."""
    write_files(shop, {".git/info/exclude": "data/\nsets/\nbuild/\n", "empty.sh": "truncate -s 0 rows.csv"})
    for name in ("rows.csv", "data/set.bin", "build/app", "node_modules/browser"):
        write_files(shop, {name: ""})
        os.truncate(shop / name, 1_200_000_000)
    return shop


async def wait_for_loss(operator: RawClient) -> Any:
    """Return the workspace's only loss."""

    async def list_losses() -> Any:
        return (await operator.call("problem.list"))["destroyed"]

    (loss,) = await eventually(list_losses)
    return loss


async def read_screen(server: Server, directory: Path) -> str:
    """Return what `claudebench` prints."""
    screen = await run_command(directory, environment={"CLAUDEBENCH_URL": server.url})
    return screen.out + screen.err


async def test_only_destroyed_data_is_reported(agents: RawClient, operator: RawClient, tmp_path: Path) -> None:
    """Deleting or overwriting what was not saved is a loss. Appending, moving and cleaning up are not."""
    found = []
    for number, (command, _) in enumerate(UNSAVED_CASES):
        agent = await Developer(agents, add_large_files(create_shop(tmp_path / f"shop-{number}"))).join()
        await agent.execute(command)
        await list_calls(operator)
        losses = (await operator.call("problem.list"))["destroyed"]
        found.append((command, "".join(loss["what"] for loss in losses if loss["instanceId"] == agent.name)))
        await agent.end()

    assert found == list(UNSAVED_CASES)


async def test_deleting_unsaved_data_asks(ada: Developer, operator: RawClient, shop: Path) -> None:
    """Ignored data without a snapshot needs approval, unlike build output and the session's own data."""
    add_large_files(shop)
    await run_shell(shop, "mv rows.csv rows.db; git add .; git commit -qm all")
    await ada.hook("SessionStart", source="startup")
    await wait_for_gaps(operator, "Undo leaves out shop/build/, shop/data/")
    await ada.execute("mkdir sets; truncate -s 1200M sets/own")
    harmful = ["rm rows.db", "rm -rf data", "rm data/*.bin", "git clean -fdx", "find . -name '*.bin' -delete"]
    harmless = ["rm -rf build sets", "rm data/*.txt", "find . -name '*.pyc' -delete", "git stash -u", "git clean -fd"]
    asked = []
    for command in harmful + harmless:
        async with ada.calling("Bash", {"command": command}) as answer:
            if answer.decision == "ask" and "could not be saved" in answer.text:
                asked.append(command)

    assert asked == harmful


async def test_nobody_is_promised_an_undo_of_unsaved_data(
    agents: RawClient, operator: RawClient, shop: Path, shared: Server, workspace: str
) -> None:
    """A left-out folder needs nobody. A lost file reaches the agent, the screen and the page, without an undo."""
    ada = await Developer(agents, add_large_files(shop)).join()
    await ada.hook("SessionStart", source="startup")
    await wait_for_gaps(operator, "Undo leaves out shop/build/, shop/data/ (ignored by git")
    page = await read_page(operator, f"/w/{workspace}/")
    assert "Nothing needs you" in page
    assert "Undo leaves out shop/" in page

    await ada.execute("sh empty.sh")
    loss = await wait_for_loss(operator)

    message = (await ada.shell("ls")).text
    for text in (message, await read_screen(shared, shop.parent), await read_page(operator, f"/w/{workspace}/")):
        assert ROWS in text
        assert f"claudebench undo {loss['call']}" not in text


async def test_deleting_a_file_of_unsure_authorship(ada: Developer, operator: RawClient, shop: Path) -> None:
    """A file that appeared during the agent's command is not the agent's own, unless git ignores it."""
    write_files(shop, {".git/info/exclude": "report.txt\n"})
    async with ada.calling("Bash", {"command": "make test"}):
        write_files(shop, {"thesis.md": THESIS, "report.txt": THESIS.upper()})
    await ada.execute("rm thesis.md report.txt")

    assert (await wait_for_loss(operator))["what"] == "uncommitted work in thesis.md"


async def test_a_background_command_empties_a_file(ada: Developer, operator: RawClient, shop: Path) -> None:
    """The loss names the command as a possible cause, and its undo restores the file and clears the alert."""
    write_files(shop, {"thesis.md": THESIS})
    async with ada.calling("Bash", {"command": "sh migrate.sh", "run_in_background": True}):
        pass
    await list_calls(operator)
    write_files(shop, {"thesis.md": ""})
    await ada.execute("touch new")

    loss = await wait_for_loss(operator)
    assert (loss["instanceId"], loss["summary"], loss["isCertain"]) == (ada.name, "sh migrate.sh", False)
    await undo(operator, loss["call"])
    assert (shop / "thesis.md").read_text() == THESIS
    assert (await operator.call("problem.list"))["destroyed"] == []


async def test_a_background_loss_needs_no_call(tmp_path: Path, shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The periodic scan finds a loss, and takes the user's moves, edits and git commands for none."""
    monkeypatch.setattr(background_losses, "SCAN_EVERY_S", 0)
    write_files(shop, {"thesis.md": THESIS})
    snapshots = LocalSnapshots(tmp_path / "data")
    with snapshots.calling(shop, command="npm run dev &"):
        pass
    losses = snapshots.requests.background_losses
    found = []
    for command in ("mv thesis.md a.md", "git stash -qu", "git stash pop -q", "seq 60 > a.md", "rm a.md"):
        await run_shell(shop, command)
        for scan in losses.take_due_scans():
            list(scan)
        found += [command for _ in losses.take_losses()]
    snapshots.close()

    assert found == ["rm a.md"]


async def test_a_checkout_that_does_not_fit(
    agents: RawClient, operator: RawClient, shop: Path, shared: Server, workspace: str
) -> None:
    """The screen and the dashboard show it until the cause is gone, and other workspaces do not."""
    add_too_many_photos(shop)
    ada = await Developer(agents, shop).join()
    await ada.hook("SessionStart", source="startup")

    await wait_for_gaps(operator, "Undo does not protect shop: some files")
    assert "Undo does not protect shop" in await read_screen(shared, shop.parent)
    assert "1 checkout is not protected" in await read_page(operator, f"/w/{workspace}/")
    assert "raise undo_max_mb" in str((await operator.call("undo.status"))["problems"])
    async with shared.client(workspace="other") as other:
        await wait_for_gaps(other)

    await run_shell(shop, "rm docs/*.jpg")
    await ada.execute("touch new")
    await wait_for_gaps(operator)
