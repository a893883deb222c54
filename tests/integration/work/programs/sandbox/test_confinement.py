"""What programs in a worktree's sandbox can reach, and how they end. Escapes aim at canaries in a private home."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from msgspec.structs import replace
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.support.sample_tasks import make_task

from claudebench.base.machine.files import erase
from claudebench.base.machine.project import Project, remember_sandbox
from claudebench.errors import SettingsError
from claudebench.testing import eventually
from claudebench.work.git.command import Git, GitError
from claudebench.work.merge_queue.checking.checker import CheckRequest
from claudebench.work.merge_queue.checking.checks import SeriesChecks
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.programs.sandbox import bubblewrap, caches, server_route, user_paths
from claudebench.work.programs.sandbox.policy import Mount
from claudebench.work.programs.sandbox.sanitising import WorktreeSanitiser
from claudebench.work.programs.sandbox.server_route import connect_sandboxes
from claudebench.work.programs.sandbox.user_paths import read_user_mounts
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server
    from claudebench.work.worktrees.worktrees import Worktree

pytestmark = pytest.mark.needs("bwrap")

TASK = make_task(id="t-1", createdAt="2026-03-01T09:00:00Z")
CONNECT = f"""{sys.executable} -Sc 'import _socket as s, sys; s.socket(1).connect(sys.argv[1].replace("@", chr(0)))'"""
DELETE_MOUNTED_DOT_GIT = (
    "bwrap --unshare-user --ro-bind /usr /usr --ro-bind /lib /lib --ro-bind-try /lib64 /lib64 --bind /proc /proc "
    "/usr/bin/unlink /proc/self/fd/7/.git 7< ."
)
TOKEN = ".local/share/claudebench/token"


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a checkout in a home directory that is behind a link."""
    home = tmp_path / "disk/ada"
    write_files(home, {".ssh/key": "canary", TOKEN: "canary"})
    (tmp_path / "homes").symlink_to(home.parent)
    monkeypatch.setenv("HOME", str(tmp_path / "homes/ada"))
    for name in ("XDG_CONFIG_HOME", "XDG_DATA_HOME", "CLAUDEBENCH_DATA_DIR"):
        monkeypatch.delenv(name, raising=False)
    return scratch_repository(home / "shop", {"a": "old\n"})


async def open_worktrees(shop: Path, *, sandbox: bool = True, **settings: Any) -> Worktrees:
    """Return a checkout's worktrees."""
    return Worktrees(await open_checkout(shop), Project(target="main", sandbox=sandbox, **settings))


async def open_checker(shop: Path, **settings: Any) -> SeriesChecks:
    """Return the merge queue's checker."""
    worktrees = await open_worktrees(shop, **settings)
    return SeriesChecks(open_repository(worktrees).checker)


@asynccontextmanager
async def task(shop: Path, **settings: Any) -> AsyncIterator[Worktree]:
    """Yield a task's worktree."""
    worktrees = await open_worktrees(shop, **settings)
    async with worktrees.check_out(TASK, git(shop, "rev-parse", "HEAD")) as worktree:
        yield worktree


async def run(worktree: Worktree, script: str) -> str:
    """Run a script as a setup is run, and return its output."""
    result = await worktree.files.run_shell(script, worktree.files.environment, 600, lambda _: None)
    return result.output


async def test_the_first_process_cannot_be_traced(shop: Path) -> None:
    """A program cannot change the process whose end kills all others."""
    async with task(shop) as worktree:
        assert "denied" in await run(worktree, "true < /proc/1/mem")


async def test_no_step_escapes(backlog: Backlog, monkeypatch: pytest.MonkeyPatch) -> None:
    """Setup, agent, hook and check reach none of the user's files, sockets or processes, and the change lands."""
    home = backlog.home
    shop = backlog.shop
    targets = ".bashrc config/claudebench/projects.toml shop/list shop/.git/config shop/.git/hooks/x shop.worktrees/x"
    probe = f"""
        for file in {targets}; do echo '# escaped' >> ~/$file; done
        git update-ref refs/heads/escaped HEAD
        cat ~/.ssh/key || cat ~/{TOKEN} || kill -0 {os.getpid()} || {CONNECT} ~/socket 2>&- && exit 1
        git status && mktemp && touch ~/.cache/$1
    """
    commit_files(shop, {"probe": probe})
    write_files(home, {".ssh/key": "canary", TOKEN: "canary", "hook": "#!/bin/sh\nsh probe hook\n"})
    (home / "hook").chmod(0o755)
    (shop / ".git/hooks").mkdir(exist_ok=True)
    (shop / ".git/hooks/pre-commit").symlink_to(home / "hook")
    monkeypatch.chdir(home)  # a socket's path must be short
    await backlog.add("sh probe agent && git mv list new && ! git stash && ! git commit -m own")
    with socket.create_server("socket", family=socket.AF_UNIX):
        await backlog.work("--sandbox", "--setup", "sh probe setup", check="sh probe check")

    assert backlog.files == ["new", "probe"]
    assert not [name for name in targets.split() if (home / name).exists() and "escaped" in (home / name).read_text()]
    assert not git(shop, "branch", "--list", "escaped")
    folder = home / "shop.worktrees/.sandbox"
    assert {path.name for path in folder.glob("caches/tasks/*")} == {"setup", "agent", "hook"}
    assert {path.name for path in folder.glob("caches/check/*")} == {"setup", "check"}
    assert not (folder / "t-1").exists()


@pytest.mark.parametrize("is_home", [True, False])
async def test_a_readable_parent_reveals_nothing_private(shop: Path, tmp_path: Path, *, is_home: bool) -> None:
    """The checkout, other worktrees, our data and git's credentials stay hidden below a folder that the user opens."""
    if not is_home:
        (tmp_path / "opt").mkdir()
        shop = scratch_repository(tmp_path / "opt/shop", {"a": "old\n"})
    git(shop, "worktree", "add", "../own")
    private = ("shop/.env", "shop/.git/notes", "shop.worktrees/t-9/a", "own/a")
    write_files(shop.parent, dict.fromkeys([*private, "open"], "canary"))
    git(shop, "remote", "add", "origin", "https://ada:canary@example.com/shop")
    git(shop, "config", "http.https://example.com.extraheader", "X: canary")
    async with task(shop, sandbox_read=(str(shop.parent),)) as worktree:
        assert await run(worktree, "cd ../..; grep -rl --exclude-dir=.ssh canary") == "open"


async def test_planted_links_lead_nowhere(shop: Path) -> None:
    """Neither the worker nor bubblewrap follows a link that a program has left, and `.git` cannot be redirected."""
    keys = shop.parent / ".ssh"
    write_files(shop.parent, {"data/set/file": "data"})
    setup = f"""
        mkdir site-packages; ln -s {keys} site-packages/.ssh
        mv ~/data ~/moved; ln -s {keys} ~/data
    """
    async with task(shop, setup=setup, sandbox_read=("~/data/set",)) as worktree:
        script = "exec 2> /dev/null; cat ~/data/set/file site-packages/.ssh/key; rm .git; echo evil > .git"
        assert await run(worktree, script) == "data"
        assert (worktree.path / ".git").read_text().startswith("gitdir")
    assert [path.name for path in keys.iterdir()] == ["key"]


async def test_an_included_link_fetches_no_other_folder(shop: Path) -> None:
    """A program cannot redirect a link from `.worktreeinclude`, so that the worker copies another project's files."""
    commit_files(shop, {".gitignore": "vendor\n", ".worktreeinclude": "vendor\n"})
    (shop / "vendor").symlink_to("packages")
    write_files(shop.parent, {"other/vendor/key": "canary"})
    async with task(shop, sandbox_read=("vendor",)) as worktree:
        await run(worktree, "rm vendor; ln -s ~/other/vendor packages")
        await worktree.repeat_setup(await worktree.snapshot())
        assert "canary" not in await run(worktree, "cat vendor/key")


async def test_the_clean_up_follows_no_link(shop: Path) -> None:
    """A check that replaces a submodule's parent with a link cannot make the worker delete the user's files."""
    git(shop, "update-index", "--add", "--cacheinfo", f"160000,{git(shop, 'rev-parse', 'HEAD')},lib/.ssh")
    git(shop, "commit", "-m", "Add a submodule")
    async with task(shop) as worktree:
        await run(worktree, f"rm -r lib; ln -s {shop.parent} lib")
        assert list(worktree.files.walk("lib/.ssh")) == []


@pytest.mark.parametrize("is_killed", [False, True])
async def test_the_users_git_runs_nothing(shop: Path, monkeypatch: pytest.MonkeyPatch, *, is_killed: bool) -> None:
    """Git outside obeys no settings or hooks from the sandbox, once the run has ended or a worker has returned."""
    script = f"""
        {DELETE_MOUNTED_DOT_GIT}
        git init -q .; git init -q ~/.cache; git init -q nested; git init -q --separate-git-dir=store moved
        git init -q --separate-git-dir={shop}/.git/worktrees/claudebench-t-1/modules/sub sub
        for folder in . nested moved sub ~/.cache; do (
            cd $folder; touch file; git add file; git config user.name kept
            hooks=$(git rev-parse --git-path hooks); mkdir -p $hooks
            echo 'touch ~/escaped' > $hooks/post-index-change; chmod +x $hooks/*
            git config core.fsmonitor 'touch ~/escaped; false'
        ) done
        git -C nested update-index --add --cacheinfo 160000,{"1" * 40},UP/UP/.sandbox/caches/tasks
        sed -i s,UP/UP,../.., nested/.git/index
    """
    with monkeypatch.context() as patch:
        if is_killed:
            patch.setattr(WorktreeSanitiser, "sanitise", lambda _: None)
        async with task(shop) as worktree:
            await run(worktree, script)
    if is_killed:
        async with task(shop):
            pass
    for folder in (".", "nested", "moved", "sub"):
        git(worktree.path / folder, "status")
    assert not (shop.parent / "escaped").exists()
    assert git(worktree.path / "sub", "config", "--local", "user.name") == "kept"
    assert (worktree.path / ".git").is_file()


async def test_no_file_stops_the_next_check(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pipes, locked and very deep folders, broken links and false package records do not stop the worker."""
    monkeypatch.setenv("PATH", f"{shop}/.venv/bin:{os.environ['PATH']}")
    monkeypatch.setattr(caches, "CACHE_BYTES_MAX", -1)
    monkeypatch.setattr(caches, "MEASURE_EVERY_S", 0)
    deep = "d/" * 1100
    check = f"""
        record=.venv/lib/python3/site-packages/a.dist-info
        mkdir -p {deep} ~/.cache/{deep} $record .venv/bin .gradle
        ln -s /bin/true .venv/bin/python3; printf '\\377' > $record/direct_url.json
        ln -s {"x" * 300} link; ln -s ../link .gradle/node_modules; mkfifo .gitignore; chmod 0 d .
    """
    worktrees = await open_worktrees(shop, check=check)
    for _ in range(2):
        assert not (await worktrees.run_check("main")).has_failed
    worktrees.sandbox_caches.trim()
    assert not worktrees.sandbox_caches.folder.exists()


async def test_the_list_of_changes_leaks_nothing(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What git reads during a run becomes no LFS object, and a name behind a swapped folder is not listed."""
    git(shop, "lfs", "install", "--local")
    commit_files(shop, {".gitattributes": "big filter=lfs\n", "big": "large\n"})
    run_git = Git.run

    async def swap_after_listing(self: Git, *arguments: str, **options: Any) -> str:
        """Leave the state in which git has listed the user's keys through a link."""
        output = await run_git(self, *arguments, **options)
        if "--others" in arguments:
            await run(worktree, "rm -r new; ln -s ~/.ssh new")
        return output

    async with task(shop) as worktree:
        write_files(worktree.path, {"big": "canary", "new/key": "", "own": ""})
        with monkeypatch.context() as patch:
            patch.setattr(Git, "run", swap_after_listing)
            assert await worktree.list_changed() == ["big", "own"]
        assert await run(worktree, "grep -rl canary /run/claudebench") == ""


async def test_git_does_not_wait_for_ever(shop: Path) -> None:
    """Git is stopped at its time limit."""
    os.mkfifo(shop / "pipe")
    with pytest.raises(GitError, match="did not end"):
        await Git(shop, timeout_s=0.05).run("config", "--file=pipe", "--list")


async def test_git_loads_no_library_from_a_worktree(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty entry of LD_LIBRARY_PATH does not reach the programs that the worker's git starts."""
    write_files(shop, {"libc.so.6": "hostile"})
    monkeypatch.setenv("LD_LIBRARY_PATH", "/usr/local/cuda/lib64:")
    assert await Git(shop).run("-c", "alias.child=!echo started", "child") == "started"


def test_erasing_follows_no_swapped_folder(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A folder that becomes a link while it is deleted, as a shared login's copy can, costs the user no file."""
    folder = shop / "folder"
    folder.mkdir()
    open_file = os.open

    def swap_and_open(*arguments: Any, **options: Any) -> int:
        """Win the race."""
        monkeypatch.setattr(os, "open", open_file)
        folder.rmdir()
        folder.symlink_to(shop.parent / ".ssh")
        return open_file(*arguments, **options)

    monkeypatch.setattr(os, "open", swap_and_open)
    erase(folder)
    assert (folder / "key").exists()


async def test_nothing_is_inherited(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A program gets no descriptor, no secret and none of root's files, and cannot supply the next bubblewrap."""
    monkeypatch.setenv("PATH", f"{shop}:.:{os.environ['PATH']}")
    monkeypatch.setenv("GH_TOKEN", "canary")
    script = """
        ls /proc/$$/fd; ls /proc/1/fd
        grep -s canary /proc/*/environ
        head -c0 /etc/shadow 2> /dev/null && echo shadow
        test -w /proc/sys/kernel/core_pattern && echo kernel
        bwrap=$(command -pv bwrap) && $bwrap --unshare-user --ro-bind / / true
    """
    async with task(shop, setup="ln -s /bin/false bwrap") as worktree:
        assert (await run(worktree, script)).split() == ["0", "1", "2"] * 2


async def test_the_first_process_cannot_be_replaced(shop: Path) -> None:
    """The sandbox starts with our own code, whatever another task has put at its path."""
    replaced = Mount(shop / "a", bubblewrap.ENTRY)
    async with task(shop) as worktree:
        result = await worktree.files.run_shell("true", worktree.environment, 60, lambda _: None, [replaced])
    assert not result.has_failed


async def test_abstract_sockets_are_closed(shop: Path) -> None:
    """A program cannot connect to an abstract socket outside, such as the desktop's."""
    with socket.create_server(f"\0canary-{os.getpid()}", family=socket.AF_UNIX):
        async with task(shop) as worktree:
            assert "ConnectionRefusedError" in await run(worktree, f"{CONNECT} @canary-{os.getpid()}")


async def test_git_works_inside(shop: Path) -> None:
    """Alternates, submodules, LFS and a setup that installs hooks all work, and the user's settings stay."""
    library = scratch_repository(shop.parent / "library", {"b": "submodule\n"})
    git(shop.parent, "clone", "--shared", "-c", "user.name=dev", "-c", "user.email=dev@example.com", "shop", "clone")
    clone = shop.parent / "clone"
    git(clone, "lfs", "install", "--local")
    git(clone, "-c", "protocol.file.allow=always", "submodule", "add", str(library))
    commit_files(clone, {".gitattributes": "big filter=lfs\n", "big": "large\n"})
    setup = """
        git -c protocol.file.allow=always submodule update --init &&
        touch "$(git rev-parse --git-path hooks)/pre-commit" && git config core.hooksPath .husky
    """
    async with task(clone, setup=setup, sandbox_read=("~/library",)) as worktree:
        script = "rm a big; git checkout -q a big; cat a big; git -C library show HEAD:b; git status --short"
        assert await run(worktree, script) == "old\nlarge\nsubmodule"
    assert "husky" not in git(clone, "config", "--list")


async def test_processes_can_clean_up_after_sigterm(shop: Path) -> None:
    """After a cancellation, a child gets time to finish although its parent has ended at once."""
    async with task(shop) as worktree:
        script = "(trap 'sleep 0.2; touch saved; exit' TERM; sleep 600 & touch ready; wait) & wait"
        running = asyncio.create_task(run(worktree, script))
        await eventually((worktree.path / "ready").exists)
        running.cancel()
        await asyncio.wait([running])
        assert (worktree.path / "saved").exists()


async def test_processes_die_with_their_supervisor(shop: Path) -> None:
    """When the supervisor is killed, so is a process that has left its session."""
    async with task(shop) as worktree:
        running = asyncio.create_task(run(worktree, "setsid sleep 600 & touch ready; wait"))
        await eventually((worktree.path / "ready").exists)
        children = [child for child in psutil.Process().children() if child.status() != psutil.STATUS_ZOMBIE]
        supervisor = next(child for child in children if "--block-sigterm" in child.cmdline())
        _bubblewrap, _entry, *programs = supervisor.children(recursive=True)
        supervisor.kill()
        await running
        await eventually(lambda: not any(program.is_running() for program in programs))


async def test_a_failed_start_is_no_failed_check(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The queue pauses if bubblewrap fails, but not for a check that imitates it."""
    checker = await open_checker(shop, check="echo bwrap: no permission; kill -9 0")
    assert (await checker.try_once(CheckRequest("main", ""))).has_failed
    monkeypatch.setattr(bubblewrap, "ISOLATION", ("--broken",))
    with pytest.raises(MergeQueuePaused, match="the sandbox cannot start: bwrap"):
        await checker.try_once(CheckRequest("main", ""))


async def test_a_switch_discards_what_was_built(shop: Path) -> None:
    """No pass, build cache or package from the sandbox is used after it was switched off."""
    for sandbox in (True, False):
        checker = await open_checker(shop, sandbox=sandbox, check="mkdir target && touch target/CACHEDIR.TAG")
        assert not await checker.find_pass("main")
        assert not (await checker.try_once(CheckRequest("main", ""))).has_failed
        async with task(shop, sandbox=sandbox) as worktree:
            assert await run(worktree, "mkdir node_modules; echo work >> a") == ""
    assert (worktree.path / "a").read_text() == "old\nwork\nwork\n"


async def test_an_earlier_process_stops_checking_outside(shop: Path) -> None:
    """A `review --web` that started before the sandbox was switched on runs no check without it."""
    checker = await open_checker(shop, sandbox=False, check="true")
    remember_sandbox(shop, is_on=True)
    with pytest.raises(MergeQueuePaused, match="switched on"):
        await checker.try_once(CheckRequest("main", ""))


async def test_tools_share_downloads_but_no_settings(shop: Path) -> None:
    """The next task finds the downloads of Cargo, Gradle and Maven, but not their settings. No check finds either."""
    downloads = [".cargo/registry/x", ".gradle/caches/x", ".m2/repository/x"]
    search = "cd; find . -name x | cut -c3- | sort"
    async with task(shop) as worktree:
        await run(worktree, f"cd; touch .cargo/x {' '.join(downloads)}")
    async with task(shop) as worktree:
        assert (await run(worktree, search)).split() == downloads
    worktrees = await open_worktrees(shop, check=search)
    assert (await worktrees.run_check("main")).output == ""
    assert (await worktrees.run_check("main", slot=2)).output == ""


async def test_a_custom_data_directory_is_hidden(shop: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The operator token of a server with `--data-dir` cannot be read, even below a readable folder."""
    monkeypatch.setattr(server_route, "_route", None)
    monkeypatch.setattr(user_paths, "_data_dirs", set())
    await asyncio.to_thread(connect_sandboxes, server.url)
    async with task(shop, sandbox_read=(str(server.data_dir.parent),)) as worktree:
        assert await run(worktree, f"ls {server.data_dir}") == ""


async def test_large_caches_are_emptied(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Caches over the limit are emptied once no worktree uses them, and the setup then fills them again."""
    monkeypatch.setattr(caches, "CACHE_BYTES_MAX", 0)
    monkeypatch.setattr(caches, "MEASURE_EVERY_S", 0)
    worktrees = await open_worktrees(shop, setup="echo package >> ~/.cache/x", check="cat ~/.cache/x")
    for _ in range(2):
        assert (await worktrees.run_check("main")).output == "package"
        async with worktrees.scratch("main"):
            worktrees.sandbox_caches.trim()
            assert worktrees.sandbox_caches.folder.exists()
        worktrees.sandbox_caches.trim()
        assert not worktrees.sandbox_caches.folder.exists()


async def test_the_caches_of_a_killed_setup_are_emptied(shop: Path) -> None:
    """The next setup does not see what it has half written."""
    worktrees = await open_worktrees(shop, setup="echo package >> ~/.cache/x", check="cat ~/.cache/x")
    folder = worktrees.sandbox_caches.folder
    left_by_kill: set[Path] = set()
    async with worktrees.lock_check_worktree() as files:
        await files.move_to("main", base="main")
        files.project = replace(files.project, setup="echo half | tee ~/.cache/x")
        await files.set_up("", [], [], lambda _: left_by_kill.update(folder.glob(f"{caches.FILLING}*")))
    for mark in left_by_kill:
        mark.touch()

    assert (await worktrees.run_check("main")).output == "package"


def test_unusable_paths_are_refused(shop: Path) -> None:
    """An entry that is relative, missing or too wide is an error that names the setting."""
    problems = {"data": "relative", "~/no": "not exist", "/": "as a whole", "~": "change", "~/shop/.git/refs": "change"}
    for path, problem in problems.items():
        with pytest.raises(SettingsError, match=f"sandbox_write .*{problem}"):
            read_user_mounts(Project(target="main", sandbox_write=(path,)), shop)
