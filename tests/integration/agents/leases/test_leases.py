"""Agents in one checkout cannot change the same file at the same time."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command
from tests.support.colleagues import Colleague
from tests.support.git import create_repository, git

from claudebench.agents.domains.leases.model import NOT_CHECKED
from claudebench.testing import eventually, faults

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

START_TWO = """
import subprocess, time
for _ in range(2):
    print(subprocess.Popen(["sleep", "600"]).pid, flush=True)
time.sleep(600)
"""


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A repository with some files."""
    repository = create_repository(tmp_path / "shop")
    (repository / "src").mkdir()
    (repository / "src" / "auth.py").touch()
    (repository / "src" / "link.py").symlink_to("auth.py")
    return repository


async def join(client: RawClient, *checkouts: Path, agent: str = "claude-code") -> list[Colleague]:
    """Start a session in each checkout."""
    colleagues = [Colleague(client, checkout, agent) for checkout in checkouts]
    for each in colleagues:
        await each.join()
    return colleagues


async def test_a_file_belongs_to_its_first_editor_until_it_ends(asking: RawClient, shop: Path) -> None:
    """The second editor of a file is denied with the name of the first, and allowed as soon as that one ends."""
    first, second = await join(asking, shop, shop)
    assert await first.edit("src/auth.py") == ("allow", "")
    denied = await second.edit("src/auth.py")
    assert denied.decision == "deny"
    assert f"{first.name} is changing src/auth.py. Do the parts of your work that do not need it" in denied.text
    assert f"git worktree add ../shop-{second.name} -b {second.name}" in denied.text
    assert (await second.edit("src/other.py")).decision == "allow"
    await first.end()
    assert (await second.edit("src/auth.py")).decision == "allow"


async def test_a_repeated_denial_gives_other_advice(asking: RawClient, shop: Path) -> None:
    """An agent that repeats a denied call never reads the same answer twice."""
    first, second = await join(asking, shop, shop)
    await first.edit("src/auth.py")
    texts = [(await second.edit("src/auth.py")).text for _ in range(5)]
    assert len(set(texts)) == 5
    assert all(first.name in text for text in texts)


async def test_a_file_has_many_names(asking: RawClient, shop: Path) -> None:
    """A file is protected by whatever path, link or command another session would change it."""
    first, second = await join(asking, shop, shop)
    await first.edit("src/auth.py")

    for path in ("src/../src/auth.py", "src/link.py"):
        assert (await second.edit(path)).decision == "deny", path
    for command in (
        "echo x > src/auth.py",
        "sed -i s/a/b/ src/auth.py",
        "rm -r src",
        "rm src/*.py",
        "mv src old",
        "git add -A",
        "find . -name '*.py' -delete",
    ):
        assert (await second.shell(command)).decision == "deny", command
    for command in (
        "cat src/auth.py",
        "rm src/*.txt",
        "echo x > auth.py",
        "git add auth.py",
        "find src -name '*.txt' -delete",
    ):
        assert (await second.shell(command)).decision == "allow", command


async def test_a_file_is_protected_among_many_others(asking: RawClient, shop: Path) -> None:
    """A directory cannot be removed because of one file of another session, however many files the caller has there."""
    first, second = await join(asking, shop, shop)
    await first.edit("drafts/last.py")
    for start in (0, 100):
        names = " ".join(f"drafts/file-{number}.py" for number in range(start, start + 100))
        assert (await second.shell(f"tee {names}")).decision == "allow"
    assert (await second.shell("rm -r drafts")).decision == "deny"
    await first.end()
    assert (await second.shell("rm -r drafts")).decision == "allow"


async def test_the_end_of_a_task_releases_its_files(asking: RawClient, shop: Path) -> None:
    """A session that finishes its task, or gives it back, releases its files."""
    first, second = await join(asking, shop, shop)
    await first.use("add_tasks", tasks=[{"text": "Fix login"}, {"text": "Fix login"}])
    for number, outcome in enumerate(("given_back", "completed"), 1):
        await first.use("next_task", id=f"t-{number}")
        assert (await first.edit("src/auth.py")).decision == "allow"
        assert f'for t-{number} ("Fix login")' in (await second.edit("src/auth.py")).text
        await first.use("finish_task", outcome=outcome, summary="ok")
        assert await asking.call("lease.list") == {"leases": []}


async def test_another_worktree_gets_a_warning(asking: RawClient, shop: Path) -> None:
    """Agents in two worktrees can change the same file; the second one reads about the merge, only once."""
    worktree = shop.parent / "shop-2"
    git(shop, "worktree", "add", str(worktree))
    first, second = await join(asking, shop, worktree)
    await first.edit("src/auth.py")

    decision, text = await second.edit("src/auth.py")
    assert decision == "allow"
    assert f"{first.name} is changing src/auth.py too, in {shop}" in text
    assert await second.edit("src/auth.py") == ("allow", "")


async def test_a_file_outside_of_repositories_is_protected(asking: RawClient, shop: Path) -> None:
    """Files outside of any repository have their absolute path, and a command on a directory above is denied."""
    folder = shop.parent
    first, second = await join(asking, folder, folder)
    for path in ("notes.txt", "shop/src/auth.py"):
        assert (await first.edit(path)).decision == "allow"

    for path, shown in (("notes.txt", f"{folder}/notes.txt"), ("shop/src/auth.py", "src/auth.py")):
        (listed,) = (await asking.call("lease.list", path=str(folder / path)))["leases"]
        assert (listed["path"], listed["instanceId"]) == (shown, first.name)
    assert f"{first.name} is changing {folder}/notes.txt" in (await second.edit("notes.txt")).text
    for command in ("rm -r shop", f"rm -r {folder}", "rm *.txt"):
        assert (await second.shell(command)).decision == "deny", command


async def test_whole_tree_commands_name_the_other_agent(asking: RawClient, shop: Path) -> None:
    """A git command that changes all files asks while another session works in the checkout, and only then."""
    first, second = await join(asking, shop, shop.parent)
    assert (await first.shell("git switch main")).decision == "allow"
    second.checkout = shop
    await second.shell("ls")

    async def is_asked() -> bool:
        answer = await first.shell("git switch main")
        return answer.decision == "ask" and f"{second.name} is working in this checkout" in answer.text

    await eventually(is_asked)
    await second.end()
    assert (await first.shell("git switch main")).decision == "allow"


async def test_agents_of_different_workspaces_protect_each_other(shared: Server, shop: Path) -> None:
    """An agent that was started in the directory above, in another workspace, changes files of this checkout, too."""
    token = shared.operator_token
    async with (
        shared.client(workspace=uuid4().hex) as client,
        shared.client(workspace=uuid4().hex, token=token) as above,
    ):
        (first,), (second,) = await join(client, shop), await join(above, shop.parent)
        name = f"{first.name} in {client.path.split('/')[2]}"
        assert (await first.edit("src/auth.py")).decision == "allow"

        denied = await second.edit("shop/src/auth.py")
        assert denied.decision == "deny"
        assert f"{name} is changing src/auth.py. Do the parts of your work that do not need it" in denied.text
        assert (await second.shell("rm -r shop")).decision == "deny"
        assert f"{name} is working in this checkout" in (await second.shell("git -C shop switch main")).text
        assert await above.call("lease.list") == {"leases": []}

        (released,) = (await above.call("lease.release", path=str(shop / "src/auth.py")))["released"]
        assert f"{released['instanceId']} in {released['workspace']}" == name
        assert (await second.edit("shop/src/auth.py")).decision == "allow"
        assert (await first.edit("src/auth.py")).decision == "deny"
        await above.call("lease.release", path=str(shop / "src/auth.py"))
        assert (await first.edit("src/auth.py")).decision == "allow"
        await first.end()
        notes = await second.shell("ls")
        assert (await second.edit("shop/src/auth.py")).decision == "allow", notes
        assert (await second.shell("git -C shop switch main")).decision == "allow"


async def test_an_agent_in_another_directory_counts_where_it_changes_files(asking: RawClient, shop: Path) -> None:
    """A git command that changes all files also asks if an agent from outside has changed one of them."""
    first, second = await join(asking, shop, shop.parent)
    await second.edit("shop/src/auth.py")
    for command in ("git reset --hard", "git stash pop"):
        answer = await first.shell(command)
        assert answer.decision == "ask", command
        assert f"{second.name} is working in this" in answer.text
    await second.end()
    assert (await first.shell("git stash pop")).decision == "allow"


async def test_an_agent_can_change_the_files_of_the_one_that_has_started_it(asking: RawClient, shop: Path) -> None:
    """An agent that runs another one hands over its files, but two that it runs do not overwrite each other's."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", START_TWO, stdout=asyncio.subprocess.PIPE, start_new_session=True
    )
    try:
        assert process.stdout
        children = [int(await process.stdout.readline()) for _ in range(2)]
        first, *others = [Colleague(asking, shop, pid=pid) for pid in (process.pid, *children)]
        for each in (first, *others):
            await each.join()
        await first.edit("src/auth.py")
        assert (await others[0].edit("src/auth.py")).decision == "allow"
        for each in (first, others[1]):
            assert f"{others[0].name} is changing src/auth.py" in (await each.edit("src/auth.py")).text
        await others[0].end()
        assert (await first.edit("src/auth.py")).decision == "allow"
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        await process.wait()


async def test_a_person_releases_a_file(shared: Server, asking: RawClient, shop: Path) -> None:
    """`claudebench agent lease` shows who changes which file, and releases one."""
    workspace = asking.path.split("/")[2]
    first, second = await join(asking, shop, shop)
    await first.edit("src/auth.py")
    environment = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}

    shown = await run_command(shop, "agent", "lease", "list", environment=environment)
    assert shown.out.splitlines()[1].split("\t")[:2] == ["src/auth.py", first.name]
    released = await run_command(shop, "agent", "lease", "release", "src/auth.py", environment=environment)
    assert released.out.startswith(f"released src/auth.py from {first.name}")
    again = await run_command(shop, "agent", "lease", "release", str(shop / "src/auth.py"), environment=environment)
    assert (again.code, again.out) == (
        1,
        "no agent is changing this file; see claudebench agent lease list --all-workspaces\n",
    )
    assert (await second.edit("src/auth.py")).decision == "allow"


async def test_the_list_of_all_repositories_says_where_a_file_is(server: Server, shop: Path) -> None:
    """Also the only file has its full path there, and an empty list does not suggest the option that was given."""
    command = ("agent", "lease", "list", "--all-workspaces")
    environment = {"CLAUDEBENCH_URL": server.url}
    empty = await run_command(shop.parent, *command, environment=environment)
    async with server.client(workspace="shop") as client:
        (colleague,) = await join(client, shop)
        await colleague.edit("src/auth.py")
        shown = await run_command(shop.parent, *command, environment=environment)

    assert empty.err == "no agent is changing files\n"
    assert shown.out.splitlines()[1].split("\t")[0] == str(shop / "src/auth.py")


async def test_of_simultaneous_editors_one_gets_the_file(shared: Server, shop: Path) -> None:
    """When five sessions edit one file at the same moment, exactly one may."""

    async def edit(start: asyncio.Barrier) -> str:
        async with shared.client(workspace=workspace) as client:
            (colleague,) = await join(client, shop)
            await start.wait()
            return (await colleague.edit("src/auth.py")).decision

    workspace = uuid4().hex
    start = asyncio.Barrier(5)
    assert sorted(await asyncio.gather(*(edit(start) for _ in range(5)))) == ["allow", *["deny"] * 4]


async def test_without_the_store_the_last_answer_decides(server: Server, shop: Path) -> None:
    """While the store does not reply, an agent that works alone gets a warning. Others have to repeat the call."""
    async with server.client(workspace="shop") as client, server.client(workspace="shop") as lonely:
        first, second = await join(client, shop, shop)
        (alone,) = await join(lonely, create_repository(shop.parent / "blog"))
        for each in (first, second, alone):
            assert (await each.edit(f"{each.name}.py")).decision == "allow"
        async with faults.pause(server.store_pid):
            denied, warned = await asyncio.gather(second.edit("src/auth.py"), alone.edit("src/auth.py"))
        assert denied.decision == "deny"
        assert f"{first.name} was working in this checkout" in denied.text
        assert warned.decision == "allow"
        assert NOT_CHECKED in warned.text
