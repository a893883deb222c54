"""A call that destroys uncommitted work needs the user, and the dashboard shows what can be undone."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from shutil import copytree
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.integration.command_line import run_command
from tests.support.pages import read_page
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import LINES, Developer, create_shop, list_calls, undo, write_files

from claudebench.errors import ClaudeBenchError
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

APP = "uncommitted work in src/app.py"
NOTES = "uncommitted work in notes/plan.md"
OWN = "seq -f 'own %g' 50"
CASES = (
    ("git checkout -- .", APP),
    ("git add src THEN git reset -q --hard", APP),
    (f"git checkout -q -- . THEN {OWN} >> src/auth.py THEN git checkout -- .", "uncommitted work in src/auth.py"),
    ("echo one >> src/app.py THEN git checkout -- src/app.py", APP),
    ("rm -rf notes", NOTES),
    ("echo later > notes/plan.md", NOTES),
    ("sed -i d src/app.py", APP),
    ("echo KEY=example > .env", "uncommitted work in .env"),
    ("rm .env", "uncommitted work in .env"),
    ("echo x >> shop.db THEN python3 -c 'import os; os.remove(\"shop.db\")'", "uncommitted work in shop.db"),
    ("git clean -qfdx", "uncommitted work in .env and 6 more files"),
    ("rm -rf .git", "the repository"),
    ("rm -rf .git && git init -q", "the repository"),
    ("python3 -c 'import shutil, os; shutil.rmtree(os.getcwd())'", "the repository"),
    ("rm -rf dist", ""),
    (f'bash ../run "{OWN} | tee report.xml > dist/app.js"', ""),
    (f'bash ../run "mkdir site; {OWN} > site/a.js" THEN bash ../run "rm -r site"', ""),
    ("sed -i 's/ /  /; s/$/;/' src/app.py notes/plan.md", ""),
    ("git stash -qu", ""),
    ("git switch -qc next && git add -A && git commit -qm all && git switch -q main", ""),
    ("git add -A THEN git commit -qm all THEN git switch -q --detach HEAD~", ""),
    ("git add -A THEN git commit -qm all THEN git reset -q --hard HEAD~", ""),
    ("git mv src lib && mv notes ideas && mv .env .env.old && mv shop.db old.db", ""),
    (f"{OWN} > try.py THEN seq 50 > try.py THEN rm try*", ""),
    (f"{OWN} >> src/auth.py THEN git checkout -- src/auth.py", ""),
    ("sed -i '/work 1/d' src/app.py && rm docs/a.md", ""),
    ("git worktree add -q .trees/a THEN git worktree remove .trees/a THEN git gc -q", ""),
)
"""Calls, separated by THEN, and what the last one destroys."""


def add_work(shop: Path) -> Path:
    """Give a checkout hours of the user's work, a database and the outputs of a build."""
    texts = {name: "".join(f"{name} work {n}\n" for n in range(60)) for name in ("app", "plan", "dist", "report")}
    files = {"src/app.py": LINES + texts["app"], "notes/plan.md": texts["plan"] + "more\n", "shop.db": "\0rows"}
    write_files(shop, files | {"dist/app.js": texts["dist"], "report.xml": texts["report"], "../run": 'eval "$1"'})
    return shop


async def list_losses(operator: RawClient) -> Any:
    """Return the calls that have destroyed work, once the calls so far have ended."""
    await list_calls(operator)
    return (await operator.call("problem.list"))["destroyed"]


async def test_only_destroyed_work_is_reported(agents: RawClient, operator: RawClient, tmp_path: Path) -> None:
    """Each accident is reported with what it has destroyed, and everyday work is not."""
    wrong = []
    original = add_work(create_shop(tmp_path / "shop"))
    for number, (commands, expected) in enumerate(CASES):
        agent = await Developer(agents, copytree(original, tmp_path / f"shop-{number}", symlinks=True)).join()
        for command in commands.split(" THEN "):
            await agent.execute(command)
            losses = await list_losses(operator)
        found = [each["what"] for each in losses if each["instanceId"] == agent.name]
        if (found[:1] if expected else found) != [expected] * bool(expected):
            wrong.append((commands, found))
        await agent.end()

    assert wrong == []


async def test_a_loss_stays_until_it_is_settled(
    ada: Developer, operator: RawClient, shop: Path, shared: Server
) -> None:
    """User and agent get the command. An undo or a dismissal by the operator removes the loss; one file does not."""
    add_work(shop)
    for command in ("rm .env", "touch new", "TOKEN=ghp_" + "a1B2" * 9 + " rm -r notes", "git checkout -- ."):
        await ada.execute(command)
    app, notes, secret = await list_losses(operator)

    assert (app["instanceId"], app["summary"], app["what"]) == (ada.name, "git checkout -- .", APP)
    assert "a1B2" not in notes["summary"]
    assert f"claudebench undo {app['call']}" in (await ada.shell("ls")).text
    page = await read_page(ada.client, f"/w/{app['workspace']}/")
    assert "3 calls destroyed uncommitted work" in page
    assert f"claudebench undo {secret['call']}" in page
    screen = await run_command(shop.parent, environment={"CLAUDEBENCH_URL": shared.url})
    assert f"to undo it: claudebench undo {app['call']}" in screen.out + screen.err

    with pytest.raises(ClaudeBenchError, match="operator"):
        await ada.client.call("undo.dismiss", call=secret["call"])
    for _ in range(2):
        await operator.call("undo.dismiss", call=secret["call"])
    await undo(operator, ada.name, "new")
    assert [each["call"] for each in await list_losses(operator)] == [app["call"], notes["call"]]
    await undo(operator, app["call"])
    assert [each["call"] for each in await list_losses(operator)] == [notes["call"]]
    await undo(operator, ada.name)
    assert await list_losses(operator) == []
    events = await read_page(operator, f"/w/{app['workspace']}/events?q=type:undo.*")
    assert f"Undid {app['call']} in 1 file. To undo it:" in events


async def test_a_page_does_not_depend_on_the_snapshots(tmp_path: Path, shop: Path) -> None:
    """Only the operator sees the calls. A page appears while the process is dead or hangs, and does not start it."""
    async with AsyncExitStack() as closing:
        server = await closing.enter_async_context(serve(tmp_path / "data", env=PATIENT_SNAPSHOTS))
        agents = await closing.enter_async_context(server.client(workspace="shop"))
        operator = await closing.enter_async_context(server.client(workspace="shop", token=server.operator_token))
        ada = await Developer(agents, shop).join()
        await ada.execute("rm -r docs")
        path = f"/agents/shop/{ada.name}"

        def find_processes() -> list[psutil.Process]:
            children = (each for each in psutil.Process(server.pid).children() if each.status() != "zombie")
            return [each for each in children if "claudebench.agents.undo.process" in each.cmdline()]

        async def shows_files() -> bool:
            return "3 deleted: docs/a.md" in await read_page(operator, path)

        await list_calls(operator)
        await eventually(shows_files)
        assert "Undo all" not in await read_page(agents, path)

        (process,) = find_processes()
        process.kill()
        await asyncio.to_thread(process.wait)
        assert await shows_files()
        assert find_processes() == []

        await ada.execute("touch new")
        await list_calls(operator)
        (process,) = find_processes()
        process.suspend()
        try:
            assert "data-late" in await read_page(operator, path)
        finally:
            process.resume()
