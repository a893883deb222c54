"""A change is the agent's only with evidence, and every other change can still be found and undone."""

from __future__ import annotations

import os
import subprocess
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.colleagues import VENDORS
from tests.support.git import git
from tests.support.undo import GIT_USER, LINES, Developer, describe_steps, list_calls, read_tree, undo, write_files
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo.requests import OUTSIDE_ROWS_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.testing import RawClient

# The command that the agent announces -> a line with the same effect, or '' to run the command itself.
EVIDENT = {
    "sed -i.bak 2d src/*.py": "",
    "for file in src/*.py; do echo x >> $file; done": "",
    "find . -name '*.py' -exec perl -pi -e s/line/row/ {} +": "",
    "cp -r docs copy && mv src lib && cp lib/*.py docs": "",
    "mkdir -p 'app/[id]' && touch 'app/[id]/page.tsx' && echo x > test.log": "",
    "chmod -R go-r src && touch docs/latest/new.md": "",
    "python3 - <<'END'\np = 'src/app.py'\ns = open(p).read()\nopen(p, 'w').write(s + 'x')\nEND": "",
    "git checkout -q -- .": "",
    "git stash -q": "",
    "npm install left-pad": "echo 1 > package.json; echo 1 > package-lock.json",
    "cd src && cargo test": "echo 1 > Cargo.lock",
    "echo dist/ >> .gitignore; npm run build": "echo dist/ >> .gitignore; mkdir dist; echo 1 > dist/app.js",
    "grep -rl line src | xargs sed -i 's/line/lines/g'": "",
    r"ls src/*.py | xargs perl -pi -e 's|\bline\b|a.row|'": "",
    "uv run manage.py makemigrations": "mkdir src/migrations; echo 1 > src/migrations/0002_color.py",
    "npm run format": "sort -o src/auth.py src/auth.py",
}


@pytest.fixture
def snapshots(tmp_path: Path) -> Iterator[LocalSnapshots]:
    """Snapshots in the test's process."""
    with closing(LocalSnapshots(tmp_path / "data")) as opened:
        yield opened


def run(shop: Path, line: str) -> None:
    """Run a command line."""
    subprocess.run(("bash", "-ec", line), cwd=shop, env=os.environ | GIT_USER, check=True)


@pytest.mark.parametrize("command", EVIDENT)
def test_evident_changes_go_and_saves_stay(snapshots: LocalSnapshots, shop: Path, command: str) -> None:
    """What a command is known to write is undone, and what the user saves during the same call stays."""
    before = read_tree(shop)
    saves = {"thesis.md": "mine\n", "run.sh": "echo mine\n"}
    with snapshots.calling(shop, command=f"{command}\nmake test"):
        run(shop, EVIDENT[command] or command)
        write_files(shop, saves)
    saved = {name: read_tree(shop)[name] for name in saves}

    plan = snapshots.undo("ada")

    assert {step.path for step in plan.steps if step.action == "unsure"} == set(saves)
    assert read_tree(shop) == before | saved


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("pytest src/auth.py", "src/auth.py"),
        ("npm install && npm test", "package.json"),
        ("prettier --write .", "src/auth.py"),
        ("mkdir -p src && cp run.sh src", "src/new.py"),
        ("sed -i 1d src/*.py", "src/new.py"),
        ("sed -i 1d *.py", "src/auth.py"),
        ("cat list | xargs sed -i s/line/mine/", "src/auth.py"),
        ("./manage.py makemigrations", "src/0002_mine.py"),
        ("make && git add .", "src/auth.py"),
        ("cp -r ../template/. . && make", "src/auth.py"),
        ("rsync -a ../template/ . && make", "src/auth.py"),
        ("find . -not -name '*.py' -delete; make", "src/auth.py"),
    ],
)
def test_a_near_miss_is_no_evidence(snapshots: LocalSnapshots, shop: Path, command: str, name: str) -> None:
    """Reading or staging a file, or writing next to it, does not make the user's save the agent's."""
    with snapshots.calling(shop, command=command):
        run(shop, f"sleep 0.02; echo mine >> {name}; git add .")  # file times lag behind the clock by one tick

    assert [(step.action, step.path) for step in snapshots.plan("ada").steps] == [("unsure", name)]


@pytest.mark.parametrize("command", ["pytest -k format", "git commit -m 'fix: typo'", "node tests/prefix"])
def test_a_word_alone_makes_no_formatter(snapshots: LocalSnapshots, shop: Path, command: str) -> None:
    """A line that the user deletes stays deleted if the running command only mentions formatting or a fix."""
    with snapshots.calling(shop, command=f"{command}; make"):
        run(shop, "sed -i 3d src/auth.py")

    assert [(step.action, step.path) for step in snapshots.plan("ada").steps] == [("unsure", "src/auth.py")]


def test_reformatting_belongs_to_the_edit(snapshots: LocalSnapshots, shop: Path) -> None:
    """An unknown command that reformats the agent's edit is undone with it, but not in the user's file."""
    with snapshots.calling(shop, command="echo > new.py"):
        write_files(shop, {"new.py": "f( 'a' )\n"})
    with snapshots.calling(shop, command="./check"):
        write_files(shop, {"new.py": 'f("a");\n', "run.sh": "  echo\n"})

    assert {step.path: step.action for step in snapshots.undo("ada").steps} == {"new.py": "remove", "run.sh": "unsure"}


def test_formatting_beside_another_command_is_certain(snapshots: LocalSnapshots, shop: Path) -> None:
    """Another agent's long build does not keep a formatted edit from being undone."""
    with snapshots.calling(shop, command="echo > new.py"):
        write_files(shop, {"new.py": "f( 'a' )\n"})
    with snapshots.calling(shop, "bob", "make"), snapshots.calling(shop, command="make format"):
        write_files(shop, {"new.py": 'f("a")\n'})

    assert {step.path: step.action for step in snapshots.undo("ada").steps} == {"new.py": "remove"}


def test_formatting_by_another_agent_is_no_obstacle(snapshots: LocalSnapshots, shop: Path) -> None:
    """An undo takes another agent's formatting of its lines with it, but neither an edit nor removed words."""
    edits = "echo 'f( a )' | tee formatted edited shortened"
    with snapshots.calling(shop, command=edits):
        run(shop, edits)
    with snapshots.calling(shop, "bob", "echo > edited; ./shorten; make format"):
        write_files(shop, {"formatted": "f(a)\n", "edited": "f(a,)\n", "shortened": "f()\n"})

    plan = snapshots.undo("ada")

    assert {step.path: step.action for step in plan.steps} == {
        "formatted": "remove",
        "edited": "skip",
        "shortened": "skip",
    }
    assert plan.agents == ["ada", "bob"]
    assert {step.path for step in snapshots.plan("bob").steps} == {"edited", "shortened"}


def test_a_save_is_not_blamed_on_a_bystander(snapshots: LocalSnapshots, shop: Path) -> None:
    """The plan does not state that an agent made a later change if its command merely ran at the time."""
    with snapshots.calling(shop, command="echo a > run.sh"):
        run(shop, "echo a > run.sh")
    with snapshots.calling(shop, "bob", "make"):
        run(shop, "echo mine > run.sh")

    assert [step.detail for step in snapshots.plan("ada").steps] == ["you or bob changed the same lines"]


def test_an_undone_undo_keeps_the_author(snapshots: LocalSnapshots, shop: Path) -> None:
    """A change that was undone and brought back is still described as its agent's."""
    for agent in ("ada", "bob"):
        with snapshots.calling(shop, agent):
            run(shop, f"echo {agent} > run.sh")
    snapshots.undo(snapshots.undo("bob").undo_id)

    assert [step.detail for step in snapshots.plan("ada").steps] == ["bob changed the same lines"]


def test_work_left_on_a_branch_blames_nobody(snapshots: LocalSnapshots, shop: Path) -> None:
    """Edits that were committed to a new branch get one row, which mentions branches."""
    commit = "git switch -qc away; git add new.py; git commit -qm new"
    for command in ("echo a > new.py", "echo b > new.py", commit, "git switch -q -"):
        with snapshots.calling(shop, command=command):
            run(shop, command)

    (step,) = [step for step in snapshots.plan("ada").steps if step.path == "new.py"]

    assert "another branch" in step.detail


def test_a_stash_beside_another_command_is_certain(snapshots: LocalSnapshots, shop: Path) -> None:
    """If only the `pop` were certain, the undo would remove the user's uncommitted lines."""
    before = read_tree(shop)
    with snapshots.calling(shop, "bob", "make"), snapshots.calling(shop, command="git stash"):
        run(shop, "git stash -q")
    with snapshots.calling(shop, command="git stash pop"):
        run(shop, "git stash pop -q")

    snapshots.undo("ada")

    assert read_tree(shop) == before


def test_edits_around_a_stash_are_undone(snapshots: LocalSnapshots, shop: Path) -> None:
    """A stash and its pop cancel out although the agent and the user go on editing the file."""
    file = shop / "src/auth.py"
    file.write_text(f"mine\n{LINES}")
    for command in ("echo a >> src/auth.py", "git stash -q", "git stash pop -q", "echo b >> src/auth.py"):
        with snapshots.calling(shop, command=command):
            run(shop, command)
    file.write_text(f"later\n{file.read_text()}")

    snapshots.undo("ada")

    assert file.read_text() == f"later\nmine\n{LINES}"


def test_erased_files_return_with_a_remark(snapshots: LocalSnapshots, shop: Path) -> None:
    """Files that a script deleted or emptied are restored, also after the agent has written them again."""
    before = read_tree(shop)
    with snapshots.calling(shop, command="./tidy"):
        run(shop, "rm -r docs .env; : > src/app.py")
    with snapshots.calling(shop, command="echo > .env"):
        run(shop, "echo > .env")

    plan = snapshots.undo("ada")

    assert {step.detail for step in plan.steps} == {"deleted while `./tidy` ran", "emptied while `./tidy` ran"}
    assert read_tree(shop) == before


async def test_a_save_during_tests_is_kept(ada: Developer, operator: RawClient, shop: Path) -> None:
    """The undo of an agent or a call keeps the file and gives the reason, until the user names the file."""
    await ada.execute("echo bad >> run.sh")
    async with ada.calling("Bash", {"command": "sh test.sh"}):
        write_files(shop, {"thesis.md": LINES})

    assert describe_steps(await undo(operator, ada.name)) == {"run.sh": "restore", "thesis.md": "unsure"}
    tests = (await list_calls(operator, target=ada.name))[0]["id"]
    (step,) = (await undo(operator, tests))["steps"]
    assert step["detail"] == "changed while `sh test.sh` ran; you or another program may have written it"
    assert describe_steps(await undo(operator, tests, "thesis.md")) == {"thesis.md": "remove"}


async def test_a_worker_owns_its_worktree(agents: RawClient, operator: RawClient, shop: Path) -> None:
    """In the private worktree of a task, the changes of any script are the agent's."""
    git(shop, "worktree", "add", "--quiet", str(worktree := shop.with_name("shop.worktrees") / "t-1"))
    call: dict[str, Any] = {"tool": "Bash", "params": {"command": "make"}, "sessionId": "worker", "cwd": str(worktree)}
    await agents.call("hook.pre_tool", **call, workerTask="t-1")
    write_files(worktree, {"run.sh": "rewritten\n"})
    await agents.call("hook.post_tool", **call, result="")
    (row,) = await list_calls(operator)

    assert describe_steps(await undo(operator, row["id"])) == {"run.sh": "restore"}


@pytest.mark.parametrize(
    ("vendor", "params", "response"),
    [
        ("claude-code", {"run_in_background": True}, {}),
        ("claude-code", {}, {"backgroundTaskId": "b1"}),
        ("gemini", {"is_background": True}, {}),
        ("codex", {"command": "nohup sh migrate.sh &"}, {}),
    ],
)
async def test_a_background_command_is_undone(
    agents: RawClient, operator: RawClient, shop: Path, *, vendor: str, params: dict[str, object], response: object
) -> None:
    """Without a further call, the list names the command, and its row restores the file but keeps the user's save."""
    agent = await Developer(agents, shop, vendor).join()
    tool = VENDORS[vendor].shell
    params = {"command": "sh migrate.sh"} | params
    await agent.hook("PreToolUse", tool_name=tool, tool_input=params, tool_use_id="u1")
    await agent.hook("PostToolUse", tool_name=tool, tool_input=params, tool_use_id="u1", tool_response=response)
    assert await list_calls(operator) == []
    write_files(shop, {"src/auth.py": "", "thesis.md": "mine\n"})

    (row,) = await list_calls(operator)

    assert row["summary"] == f"after {agent.name} ran `{params['command']}` in the background"
    assert describe_steps(await undo(operator, row["id"])) == {"src/auth.py": "restore", "thesis.md": "unsure"}
    assert (shop / "src/auth.py").read_text() == LINES


async def test_saves_do_not_flood_the_list(ada: Developer, operator: RawClient, shop: Path) -> None:
    """Beside a development server, the list has the overwrites and the latest save. A file's list has all of them."""
    await ada.execute(": > server.log; sleep 0 &")  # a background job could create the log after the call
    await list_calls(operator)
    write_files(shop, {"src/auth.py": "overwritten\n"})
    for number in range(OUTSIDE_ROWS_MAX + 1):
        for name in ("thesis.md", "server.log"):
            await list_calls(operator)
            write_files(shop, {name: f"version {number}\n"})

    assert [row["paths"] for row in await list_calls(operator)] == [["thesis.md"], ["src/auth.py"], ["server.log"]]
    saves = await list_calls(operator, only=[str(shop / "thesis.md")])
    assert len(saves) == OUTSIDE_ROWS_MAX + 1
    for row in saves[:-1]:
        await undo(operator, row["id"], "thesis.md")
    assert (shop / "thesis.md").read_text() == "version 0\n"
