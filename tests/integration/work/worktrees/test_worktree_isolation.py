"""A pass is about the commit that lands, worktrees share no packages, and they do not pile up."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING
from uuid import uuid4
from venv import EnvBuilder

import pytest
from msgspec.structs import replace
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.integration.work.worktrees.test_task_worktrees import act, changes, check_out, land

from claudebench.base.machine.project import Project
from claudebench.client.async_client import AsyncClient
from claudebench.work.programs.sandbox.variables import drop_secrets
from claudebench.work.runner.idle_worktrees import trimming_idle_worktrees
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.client.records.change import CheckResult
    from claudebench.testing import Server


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A repository whose lock file is a copy of its manifest."""
    files = dict.fromkeys(("package.json", "yarn.lock", "web/schema", "web/client"), "1\n")
    return scratch_repository(tmp_path / "shop", {**files, ".gitignore": "dist\nvendor\nnode_modules\n.venv\n"})


async def open_project(shop: Path, check: str = "true", setup: str = "", directory: str = "") -> Worktrees:
    """Return the worktrees of a new worker with these commands."""
    return Worktrees(await open_checkout(shop), Project(target="main", setup=setup, check=check, directory=directory))


async def check_main(worktrees: Worktrees) -> CheckResult:
    """Run the check on the user's commit."""
    return await worktrees.run_check(git(worktrees.checkout.top, "rev-parse", "HEAD"))


async def test_commands_run_in_the_project_folder(shop: Path) -> None:
    """The setup's files are relative to it, and a link out of the repository cannot replace it."""
    worktrees = await open_project(shop, "cat copy", "cp schema copy", "web")
    await check_main(worktrees)
    assert (await worktrees.run_check(commit_files(shop, {"web/schema": "2"}))).output == "2"
    async with check_out(worktrees) as worktree:
        assert worktree.directory == worktree.path / "web"
        act(worktree, f"rm -r web; ln -s {shop}/web web")
        assert "links out" in (await worktrees.run_check((await worktree.snapshot()).commit)).output


@pytest.mark.parametrize(
    ("check", "shown"),
    [
        ("echo 2 > yarn.lock; git commit -qam fix", "+2"),
        ("git update-index --skip-worktree yarn.lock; echo 2 > yarn.lock", "+2"),
        ("git rm -q yarn.lock", "-1"),
        ("chmod +x yarn.lock", "new mode 100755"),
    ],
)
async def test_a_check_that_changes_a_tracked_file_fails(shop: Path, check: str, shown: str) -> None:
    """The output has the diff, and its last line names the file."""
    result = await check_main(await open_project(shop, check))
    *diff, reason = result.output.splitlines()
    assert result.has_failed
    assert shown in diff
    assert "the check changed yarn.lock," in reason


async def test_only_the_check_runs_with_ci(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The setup and the agent do not get `CI=true`."""
    monkeypatch.delenv("CI", raising=False)
    worktrees = await open_project(shop, check="echo $CI", setup='test -z "$CI"')
    assert (await check_main(worktrees)).output == "true"
    async with check_out(worktrees) as worktree:
        assert "CI" not in worktree.environment


@pytest.mark.parametrize("folder", ["shop", "2048", "Über-Shop.v2 " + "x7Kq9Zp2Lm" * 5])
async def test_each_worktree_has_an_id(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str) -> None:
    """It is stable, unique and a valid database name. It replaces the user's Compose project, also in a sandbox."""
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "mine")
    ids = []
    for parent in ("one", "two"):
        (tmp_path / parent).mkdir()
        worktrees = await open_project(scratch_repository(tmp_path / parent / folder, {"a": ""}), "echo $WORKTREE_ID")
        ids.append((await check_main(worktrees)).output)
        assert (await check_main(worktrees)).output == ids[-1]
        async with check_out(worktrees) as worktree:
            variables = drop_secrets(worktree.environment, kept=())
        assert variables["COMPOSE_PROJECT_NAME"] == variables["WORKTREE_ID"]
        ids.append(variables["WORKTREE_ID"])
    assert len(set(ids)) == len(ids)
    assert all(re.fullmatch(r"[a-z][a-z0-9_]{,39}", name) for name in ids)


async def test_unchanged_content_passes(shop: Path) -> None:
    """A file may be written again, or have line endings that git would convert."""
    commit_files(shop, {"run.bat": "a\r\n"})
    write_files(shop, {".git/info/attributes": "*.bat text\n"})
    assert not (await check_main(await open_project(shop, "echo 1 > yarn.lock"))).has_failed


async def test_a_stale_lock_file_fails_until_the_change_has_the_new_one(shop: Path) -> None:
    """The second try fails too. The lock file lands even if the setup wrote it, and not the agent."""
    worktrees = await open_project(shop, setup="cp package.json yarn.lock")
    async with check_out(worktrees) as worktree:
        act(worktree, "echo 2 > package.json")
        stale = await worktree.snapshot()
        for _ in range(2):
            assert "the setup changed yarn.lock," in (await worktrees.run_check(stale.commit)).output
        await worktree.update(land(shop, {"Gemfile": ""}))
        assert not (await worktrees.run_check((await worktree.snapshot()).commit)).has_failed


async def test_a_setup_that_generates_tracked_files_is_not_reused(shop: Path) -> None:
    """A change to their source fails, although no manifest has changed."""
    worktrees = await open_project(shop, setup="cd web; cp schema client")
    assert not (await check_main(worktrees)).has_failed
    assert (await worktrees.run_check(commit_files(shop, {"web/schema": "2\n"}))).has_failed


@pytest.mark.parametrize(
    "install",
    ["mkdir -p $P; ln $STORE/$P/dep.py $P", "mkdir -p $P; ln -s $STORE/$P/dep.py $P", "ln -s $STORE/.venv .venv"],
)
async def test_an_edited_package_stays_in_its_worktree(shop: Path, install: str) -> None:
    """The setup may have linked it to a store."""
    store = shop.with_name("store")
    package = ".venv/site-packages/dep.py"
    write_files(store, {package: "real"})
    worktrees = await open_project(shop, setup=f"STORE={store} P=.venv/site-packages; {install}")
    async with check_out(worktrees) as worktree:
        act(worktree, f"grep -q real {package}; echo patched >> {package}")
    assert (store / package).read_text() == "real"


async def test_included_packages_do_not_lead_back_to_the_checkout(shop: Path) -> None:
    """Launchers, editable installs and links refer to the worktree."""
    pointers = dict.fromkeys((".venv/bin/pip", ".venv/shop.pth", "node_modules/.bin/tool"), f"{shop}/web")
    write_files(shop, {**pointers, ".worktreeinclude": ".venv\nnode_modules\n"})
    (shop / "node_modules/web").symlink_to(shop / "web")
    async with check_out(await open_project(shop)) as worktree:
        assert {(worktree.path / name).read_text() for name in pointers} == {f"{worktree.path}/web"}
        assert (worktree.path / "node_modules/web").resolve() == worktree.path / "web"


async def test_shared_build_folders_are_not_inherited(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds for variables and for Cargo's configuration."""
    write_files(shop.parent, {".cargo/config.toml": '[build]\ntarget-dir = "/for-all"\n'})
    for name in ("CARGO_TARGET_DIR", "GOBIN", "BUNDLE_PATH", "TOX_WORK_DIR"):
        monkeypatch.setenv(name, "/for-all")
    async with check_out(await open_project(shop)) as worktree:
        assert "/for-all" not in worktree.environment.values()
        assert worktree.environment["CARGO_TARGET_DIR"] == f"{worktree.path}/target"


async def test_an_activated_environment_is_only_read(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its programs and packages work, and what an agent installs reaches neither the user nor the check."""
    venv = shop.with_name("venv")
    EnvBuilder(symlinks=True).create(venv)
    write_files(next(venv.glob("lib/*/site-packages")), {"dep.py": "print('real')"})
    install = "import dep, sysconfig; open(sysconfig.get_path('purelib') + '/dep.py', 'w')"
    write_files(venv, {"bin/pip": f"#!{venv}/bin/python\n{install}\n"})
    (venv / "bin/pip").chmod(0o755)
    monkeypatch.setenv("VIRTUAL_ENV", str(venv))
    monkeypatch.setenv("PATH", f"{venv}/bin:{os.environ['PATH']}")
    worktrees = await open_project(shop, "python -m dep")
    async with check_out(worktrees) as worktree:
        act(worktree, 'pip; test -z "$(python -m dep)"')
        assert (await check_main(worktrees)).output == "real"


async def test_check_output_neither_lands_nor_keeps_a_worktree(shop: Path) -> None:
    """Hashes in names may differ. Snapshots, lock files and sources land, even where the check writes too."""
    check = (
        "mkdir -p dist build __snapshots__; touch dist/index-${HASH:-Bx3_kQzd}.js coverage.xml uv.lock __snapshots__/a;"
        "for name in $(ls web); do touch build/$name.o; done"
    )
    await check_main(await open_project(shop, check))
    worktrees = await open_project(shop, check)
    async with check_out(worktrees) as worktree:
        act(worktree, f"touch web/new; HASH=aQ-wErty; {check}; touch build/release.sh; git add -A")
        landing = ["__snapshots__/a", "build/new.o", "build/release.sh", "uv.lock", "web/new"]
        assert await changes(worktree) == [f"A {path}" for path in landing]
        await worktrees.run_check((await worktree.snapshot()).commit)
        assert await worktree.remove() == []


async def test_a_name_alone_does_not_make_a_file_output(shop: Path) -> None:
    """A settings file lands, and so does any file that no check has created, even in a folder of its output."""
    worktrees = await open_project(shop, "mkdir -p build/lib; touch build/lib/a.py build.conf")
    await check_main(worktrees)
    async with check_out(worktrees) as worktree:
        act(worktree, "mkdir -p build/new; touch build/new/b.py build/release.py build.conf")
        assert await changes(worktree) == ["A build.conf", "A build/new/b.py", "A build/release.py"]


async def test_an_abandoned_scratch_worktree_is_deleted(shop: Path) -> None:
    """It stays while an agent uses it, but not after its worker was killed."""
    worktrees = await open_project(shop)
    record = ".git/claudebench-tasks/scratch.json"
    async with worktrees.scratch(git(shop, "rev-parse", "HEAD")) as files:
        await worktrees.delete_abandoned_scratch()
        assert files.path.exists()
        left_by_kill = {record: (shop / record).read_text(), "../shop.worktrees/scratch/.env": ""}
    write_files(shop, left_by_kill)
    await worktrees.delete_abandoned_scratch()
    assert not files.path.exists()


async def test_a_kept_worktree_has_only_its_unique_files(shop: Path) -> None:
    """These are ignored files that no check creates. The dependencies return with the task."""
    write_files(shop, {".git/info/exclude": "mine.js\n"})
    check = "mkdir dist build; touch dist/a.js build/a.js"
    worktrees = await open_project(shop, check, "mkdir node_modules vendor && touch node_modules/a vendor/a")
    await check_main(worktrees)
    async with check_out(worktrees) as worktree:
        act(worktree, f"{check} dist/mine.js build/mine.js")
    assert git(worktree.path, "ls-files", "--others").split() == ["build/mine.js", "dist/mine.js"]
    async with check_out(worktrees) as worktree:
        act(worktree, "test -f node_modules/a; test -f vendor/a")


@pytest.mark.asyncio(loop_scope="session")
async def test_ended_and_idle_tasks_lose_their_dependencies(shop: Path, shared: Server) -> None:
    """Their work stays. A worktree is left alone while it is in use, or its task may soon continue."""
    worktrees = await open_project(shop, setup="mkdir node_modules")
    async with AsyncClient(shared.url, workspace=uuid4().hex, token=shared.operator_token) as client:
        tasks = [await client.task.create(text) for text in ("cancelled", "idle", "waiting")]
        deleted = replace(tasks[0], id="t-9")
        for task in (*tasks, deleted):
            async with check_out(worktrees, task) as worktree:
                act(worktree, "touch work")
        await client.call("task.cancel", id="t-1")
        os.utime(shop / ".git/claudebench-tasks/t-2.json", (0, 0))
        async with check_out(worktrees), trimming_idle_worktrees(worktrees, client):
            assert {path.parent.name for path in worktree.path.parent.glob("*/node_modules")} == {"t-3", "t-17"}
    assert len(list(worktree.path.parent.glob("*/work"))) == 4
