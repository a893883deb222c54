"""The guard lets an agent discard its own saved work, and asks before work is discarded that is not saved."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tests.support.colleagues import read_answer
from tests.support.git import git
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import LINES, Developer, create_shop, wait_for_gaps, write_files

from claudebench.testing import serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

EVERYTHING = "git reset --hard && git clean -fd"


async def judge(agent: Developer, line: str) -> tuple[str, str]:
    """Return `ask`, `warn` or `pass` for a line that does not run, and the text for the agent."""
    call: dict[str, Any] = {"tool_name": "Bash", "tool_input": {"command": line}, "tool_use_id": "toolu_1"}
    answer = read_answer(await agent.hook("PreToolUse", **call))
    await agent.hook("PostToolUse", **call, tool_response="")
    return "ask" if answer.decision == "ask" else "warn" if answer.text else "pass", answer.text


def commit_all(shop: Path) -> None:
    """Leave only ignored files uncommitted."""
    git(shop, "add", ".")
    git(shop, "commit", "--quiet", "--message=all")


async def test_own_saved_work_is_discarded_freely(ada: Developer, shop: Path) -> None:
    """Only the questions and warnings about the agent's own files fall away, and a later warning is still given."""
    commit_all(shop)
    await ada.write("src/app.py", "one\n")
    await ada.execute("echo two >> src/app.py; mkdir new; echo a > new/a.py; echo b > b.py; git add b.py")

    for line in (EVERYTHING, "git checkout -- . && make", "cd src && git restore .", "git clean -fd"):
        assert await judge(ada, line) == ("pass", ""), line
    assert (await judge(ada, "git clean -fdx"))[0] == "warn"  # the .env of the user
    for more in ("git branch -D main", "git stash drop", "npm publish", "$RUN"):
        assert (await judge(ada, f"{EVERYTHING}; {more}"))[0] == "ask", more
    assert (await judge(ada, "git reset --hard origin/main"))[0] == "ask"


async def test_own_output_is_discarded_freely(ada: Developer, shop: Path) -> None:
    """A script's new files need no evidence, but an unsure change of a committed file keeps the question."""
    commit_all(shop)
    async with ada.calling("Bash", {"command": "make"}):
        write_files(shop, {"dist/app.js": LINES, "scratch.txt": "x\n"})
    for line in (EVERYTHING, "git clean -fd", "rm -rf dist scratch.txt"):
        assert await judge(ada, line) == ("pass", ""), line

    async with ada.calling("Bash", {"command": "make"}):
        write_files(shop, {"src/auth.py": "by the user\n"})
    assert (await judge(ada, EVERYTHING))[0] == "ask"


async def test_work_of_others_keeps_the_question(ada: Developer, agents: RawClient, shop: Path) -> None:
    """A file is not the agent's own if somebody else has uncommitted work in it, also after an edit or a move."""
    await ada.write("src/app.py", f"{LINES}more\nand more\n")  # from before the first snapshot
    assert (await judge(ada, "git checkout -- src/"))[0] == "warn"
    commit_all(shop)

    write_files(shop, {"src/auth.py": "by the person\n"})
    await ada.execute("echo more >> src/auth.py")
    assert (await judge(ada, EVERYTHING))[0] == "ask"
    commit_all(shop)

    write_files(shop, {"notes.md": "by the person\n"})
    await ada.execute("mv notes.md moved.md")
    assert (await judge(ada, EVERYTHING))[0] == "ask"
    commit_all(shop)
    assert (await judge(ada, EVERYTHING))[0] == "pass"

    bob = await Developer(agents, shop).join()
    await bob.execute("echo a > b.py && rm b.py")
    assert (await judge(ada, EVERYTHING))[0] == "ask"  # he can write at any moment
    await bob.execute("echo more > b.log")
    await bob.hook("SessionEnd", reason="exit")
    assert (await judge(ada, EVERYTHING))[0] == "ask"


async def test_stricter_rules_stay(ada: Developer, shop: Path) -> None:
    """A rule that a rules file has made stricter asks despite the snapshot."""
    write_files(shop, {"web/.claudebench/rules.toml": '[[override]]\nid = "unsaved-work"\naction = "ask"\n'})
    commit_all(shop)
    ada.checkout = shop / "web"

    assert (await judge(ada, "git reset --hard"))[0] == "ask"


async def test_unsaved_file_needs_approval(ada: Developer, operator: RawClient, shop: Path) -> None:
    """Deleting a file that the snapshot lacks asks, and the reason names it."""
    await ada.execute("touch x")
    await operator.call("undo.forget", path=str(shop / "docs/a.md"))

    decision, reason = await judge(ada, "rm docs/a.md")

    assert decision == "ask"
    assert "cannot be undone, because docs/a.md could not be saved" in reason
    assert await judge(ada, "rm -r docs/api") == ("pass", "")


async def test_remote_server_asks_by_the_rules(shared: Server, workspace: str, shop: Path) -> None:
    """A server that cannot read the disk of the agent asks only where a rule about discarded work matches."""
    async with shared.client(workspace=workspace, token=shared.operator_token) as client:
        ada = Developer(client, shop)
        ada.headers["X-Forwarded-For"] = "192.0.2.1"

        assert "because the server runs on another machine" in (await judge(ada, "git checkout -- ."))[1]
        assert (await judge(ada, "rm -rf dist"))[0] != "ask"
        await wait_for_gaps(client, f"Undo leaves out {workspace} (the server runs on another machine")


async def test_without_undo_discards_ask(tmp_path: Path, shop: Path) -> None:
    """With undo switched off, a command asks only if it destroys uncommitted work that it does not name."""
    write_files(shop, {"scratch.txt": "x\n", "cache.db/a": "x\n", "node_modules/a.js": "x\n"})
    watched = create_shop(tmp_path / "watched")
    write_files(tmp_path, {"rules.toml": f'watch = ["{watched}"]'})
    env = {"CLAUDEBENCH_UNDO": "off", "CLAUDEBENCH_RULES_FILE": str(tmp_path / "rules.toml")}
    async with (
        serve(tmp_path / "data", env=env | PATIENT_SNAPSHOTS) as server,
        server.client(workspace="w") as client,
    ):
        ada = await Developer(client, shop).join()
        for line in ("rm scratch.txt", "rm -rf cache.db node_modules gone", "rm *.sh", "git stash", "make"):
            assert await judge(ada, line) == ("pass", ""), line
        for line in ("rm -rf docs", "rm src/*.py", "git checkout -- .", "git clean -fd", EVERYTHING):
            decision, reason = await judge(ada, line)
            assert decision == "ask", line
            assert "cannot be undone, because undo is switched off" in reason
        assert await judge(Developer(client, watched), "git reset --hard") == ("pass", "")
        commit_all(shop)
        assert (await judge(ada, "git reset --hard"))[0] != "ask"
        assert (await judge(ada, "git clean -fdX"))[0] == "ask"
