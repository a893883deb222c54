"""How an agent derives the setup and the check from CI, and what the user learns about the steps that it leaves out."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.repositories import commit_files, git
from tests.support import postgres

from claudebench.base.machine.project import CommandRole, find_script, load, projects_file, remember_sandbox
from claudebench.errors import SettingsError
from claudebench.testing import eventually
from claudebench.work.programs.program import Program
from claudebench.work.runner.project.agent_answer import ANSWER_FOLDER
from claudebench.work.runner.project.agent_prompt import POSTGRESQL_RECIPE

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = pytest.mark.asyncio(loop_scope="session")
ENTER = ""
ALLOW = "y"  # the agent may run the repository's code without a sandbox
RUN = "y"  # the proposal is tried, and used if it passes
LEFT_OUT = "the local check leaves out: e2e (needs a browser login)"
NOT_COMPARED = "some steps of CI were not compared with the local check"
WORKFLOW = ".github/workflows/ci.yml"
CI = """\
on: pull_request
jobs:
  test:
    steps:
      - uses: actions/checkout@v4
      - name: Schema is current
        run: cmp model schema
      - run: make test
        env: {SHOP_MODE: local}
      - uses: cypress-io/github-action@v6
"""
PROJECT = {
    WORKFLOW: CI,
    "model": "name\n",
    "schema": "name\n",
    "Makefile": "test:\n\t@echo 3 passed\n",
}
CHECK = "export SHOP_MODE=local\ncmp model schema\nmake test"
FAILING_CHECK = f"false\n{CHECK}"
RUN_STEPS = {"1": "cmp model schema", "2": "make test"}
BROWSER = {"steps": [3], "name": "e2e", "reason": "needs a browser login", "tests": False}


class ScriptedAgent(Program):
    """A coding agent that is a shell script. It reads its task from stdin."""

    agent = "claude"

    def __init__(self, script: str) -> None:
        super().__init__(["sh", "-c", script])
        self.name = "claude"


def answer(check: str = CHECK, setup: str = "", **steps: Any) -> str:
    """Return the commands with which an agent writes its answer."""
    steps = steps or {"run": RUN_STEPS, "left_out": [BROWSER]}
    files = {"setup.sh": setup, "check.sh": check, "steps": json.dumps(steps)}
    return "; ".join(f"printf %s {shlex.quote(text)} > {ANSWER_FOLDER}/{name}" for name, text in files.items())


async def derive_and_work(user: ScriptedUser, *answers: str, **options: Any) -> None:
    """Choose the commands with the user's agent, and let the backlog's own program do the tasks."""
    agent = user.program
    choice = await user.start(*answers, **options)
    user.program = Program(user.backlog.program[1:])
    await user.run(choice)
    user.program = agent


@pytest.fixture(autouse=True)
def project(user: ScriptedUser) -> None:
    commit_files(user.backlog.shop, PROJECT)
    user.program = ScriptedAgent(answer())


async def test_a_change_that_breaks_any_step_of_ci_does_not_land(user: ScriptedUser, backlog: Backlog) -> None:
    """The script ends at its first failing line, and review names what it leaves out."""
    await backlog.add("echo price >> model")
    await backlog.add("touch new")

    await derive_and_work(user, ALLOW, RUN)

    assert backlog.landed == ["t-2"]
    assert "The local check leaves out these parts of CI:\n  e2e (needs a browser login)\n" in user.screen
    assert LEFT_OUT in (await backlog.review()).out


async def test_a_derived_check_has_the_tools_and_variables_of_ci(user: ScriptedUser, backlog: Backlog) -> None:
    """A linter that only its setup installs refuses a change, and its variable reaches the tests."""
    commit_files(backlog.shop, {"Makefile": "test:\n\t@test $$SHOP_MODE = local && echo 3 passed\n"})
    setup = "mkdir .venv\necho '! grep print list' > .venv/lint"
    user.program = ScriptedAgent(answer(f"sh .venv/lint\n{CHECK}", setup))
    await backlog.add("echo print >> list")
    await backlog.add("touch new")

    await derive_and_work(user, ALLOW, RUN)

    assert (backlog.landed, "new" in backlog.files) == (["t-2"], True)


async def test_the_agent_reads_the_steps_and_leaves_nothing_behind(user: ScriptedUser, backlog: Backlog) -> None:
    """No task, branch or worktree remains."""
    user.program = ScriptedAgent(f"cat > ~/prompt; touch litter; {answer()}")
    await user.start(ALLOW, RUN)

    prompt = json.loads((backlog.home / "prompt").read_text())["description"]
    assert prompt.endswith("job test:\n  1. Schema is current\n  2. make test\n  3. cypress-io/github-action")
    assert (await backlog.client.call("task.list"))["tasks"] == []
    assert git(backlog.shop, "branch") == "* main"
    assert not (backlog.home / "shop.worktrees/scratch").exists()


async def test_the_saved_script_can_be_edited(user: ScriptedUser, backlog: Backlog) -> None:
    """A step whose line the user comments out is no longer compared. Without the script, no work lands."""
    await user.start(ALLOW, RUN)
    script = find_script(backlog.shop, CommandRole.CHECK)
    assert script
    assert script.read_text() == f"{CHECK}\n"
    assert script.is_relative_to(projects_file().parent)
    assert str(script) in user.screen
    assert "cmp model" not in projects_file().read_text()

    script.write_text("# cmp model schema\nmake test\n")
    assert (await user.start()).project.check == "# cmp model schema\nmake test"
    assert f"{LEFT_OUT} · {NOT_COMPARED}" in user.screen

    script.unlink()
    await backlog.add("touch new")
    await derive_and_work(user)
    assert backlog.landed == []


async def test_a_proposal_can_be_edited_before_it_is_saved(user: ScriptedUser) -> None:
    """A script opens in the editor, and only the edited one is tried."""
    user.program = ScriptedAgent(answer(f"touch ~/slow\n{CHECK}"))
    await user.start(ALLOW, "e", ENTER, ENTER, f"true\n{CHECK}\n", ENTER)

    assert user.saved_check == f"true\n{CHECK}"
    assert "    | true\n" in user.screen
    assert not (user.backlog.home / "slow").exists()
    assert user.screen.index("--setup CMD") < user.screen.index("proposes")


async def test_ctrl_c_shows_the_agents_draft(user: ScriptedUser) -> None:
    """The user can pass it as options."""
    user.program = ScriptedAgent(f"{answer('make test', 'make')}; touch ~/written; sleep 600")
    starting = asyncio.create_task(user.start(ALLOW))
    await eventually((user.backlog.home / "written").exists)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting

    assert "claudebench work --setup make --check 'make test'" in user.screen


async def test_a_pass_without_tests_needs_another_yes(user: ScriptedUser) -> None:
    """Only the trial shows that."""
    commit_files(user.backlog.shop, {"Makefile": "test:\n\t@true\n"})
    with pytest.raises(EOFError):
        await user.start(ALLOW, RUN)

    assert user.saved_check is None


@pytest.mark.needs("bwrap")
async def test_the_first_task_finds_the_agents_downloads(user: ScriptedUser, backlog: Backlog) -> None:
    """The check does not, and Enter is the only answer that the first start needs."""
    remember_sandbox(backlog.shop, is_on=True)
    user.program = ScriptedAgent("touch ~/.cache/package; " + answer(f"test ! -e ~/.cache/package\n{CHECK}"))
    await backlog.add("cp ~/.cache/package new")
    await derive_and_work(user, ENTER)

    assert backlog.landed == ["t-1"]


async def test_leaving_out_tests_needs_an_explicit_yes(user: ScriptedUser) -> None:
    """Only the agent's own statement counts, and the missing server is named."""
    left_out = [BROWSER | {"tests": True}]
    user.program = ScriptedAgent(answer(run=RUN_STEPS, left_out=left_out, missing=["postgresql", "x; rm -r ~"]))
    with pytest.raises(EOFError):
        await user.start(ALLOW, ENTER)
    assert user.saved_check is None
    assert "The check leaves out tests" in user.screen
    assert "lacks postgresql. " in user.screen

    await user.start(ALLOW, RUN)
    assert user.saved_check == CHECK


async def test_the_agent_gets_the_failure_of_its_proposal(user: ScriptedUser) -> None:
    """It also finds its earlier answer."""
    first = answer(f"echo $((6 * 7))-errors\nfalse\n{CHECK}")
    second = f"sed -i.old 1,2d {ANSWER_FOLDER}/check.sh"
    user.program = ScriptedAgent(f"case $(cat) in *42-errors*) {second};; *) {first};; esac")

    await user.start(ALLOW, RUN, RUN)

    assert user.saved_check == CHECK


async def test_an_agent_that_keeps_failing_commands_is_not_paid_again(user: ScriptedUser, backlog: Backlog) -> None:
    """The user reads its reason, without control characters, and decides."""
    user.program = ScriptedAgent(rf"echo run >> ~/runs; {answer('false')}; printf 'CI is\a red.'")
    with pytest.raises(EOFError):
        await user.start(ALLOW, RUN)

    assert (backlog.home / "runs").read_text() == "run\nrun\n"
    assert "claude keeps the commands.\n  | CI is red.\n" in user.screen


async def test_a_failing_step_is_kept_only_for_a_repair(user: ScriptedUser) -> None:
    """Otherwise the agent is told to leave it out, so that work can land."""
    script = f"case $(cat) in *'fails already'*) {answer()};; *) {answer(FAILING_CHECK)};; esac"
    user.program = ScriptedAgent(script)

    assert (await user.start(ALLOW, RUN, "u", may_repair=True)).project.check == FAILING_CHECK
    assert (await user.start(ALLOW, RUN)).project.check == CHECK


async def test_the_user_can_ask_for_other_commands(user: ScriptedUser) -> None:
    """After a no, the agent gets what the user wants."""
    user.program = ScriptedAgent(f"case $(cat) in *quicker*) {answer('make test')};; *) {answer()};; esac")

    await user.start(ALLOW, "n", "a", "make it quicker", RUN)

    assert user.saved_check == "make test"


@pytest.mark.parametrize("answers", [("n", "n"), (ALLOW, "n")], ids=["agent", "proposal"])
async def test_nothing_runs_without_a_sandbox_before_a_yes(user: ScriptedUser, answers: tuple[str, ...]) -> None:
    """After a no to the agent, the guess needs one too."""
    commit_files(user.backlog.shop, {"Makefile": "test:\n\ttouch ~/ran\n"})
    user.program = ScriptedAgent(f"touch ~/agent; {answer('touch ~/ran')}")
    with pytest.raises(EOFError):
        await user.start(*answers)

    assert (user.backlog.home / "agent").exists() == (answers[0] == ALLOW)
    assert not (user.backlog.home / "ran").exists()


async def test_without_terminal_and_sandbox_the_guess_is_used(user: ScriptedUser, backlog: Backlog) -> None:
    """It names the steps of CI that it may lack, and the next start on a terminal offers the agent."""
    user.program = ScriptedAgent(f"touch ~/agent; {answer()}")
    await user.start()

    assert user.saved_check == "make test"
    assert not (backlog.home / "agent").exists()
    assert "only in the sandbox" in user.screen
    assert "may leave out:\n  Schema is current\n  cypress-io/github-action\n" in user.screen

    await user.start("y", ALLOW, RUN)
    assert user.saved_check == CHECK


async def test_a_program_that_is_no_agent_derives_nothing(user: ScriptedUser, backlog: Backlog) -> None:
    """Review states once that the check was not compared with CI."""
    user.program = Program(backlog.program[1:])
    await backlog.add("touch new")
    await backlog.add("touch other")
    await user.work(ENTER)

    for screen in (await backlog.review(), await backlog.review("--diff")):
        assert screen.out.count(NOT_COMPARED) == 1


async def test_a_change_of_ci_is_offered_once(user: ScriptedUser, backlog: Backlog) -> None:
    """A newer version of an action is no change. After a no, the new step is not compared."""
    await user.start(ALLOW, RUN)
    commit_files(backlog.shop, {WORKFLOW: CI.replace("@v6", "@v7")})
    await user.start()
    assert "changed" not in user.screen

    commit_files(backlog.shop, {WORKFLOW: f"{CI}      - run: make test\n        working-directory: api\n"})
    await user.start("n")
    assert "The CI files have changed" in user.screen

    await user.start()
    assert user.screen == f"{LEFT_OUT} · {NOT_COMPARED}\n"


async def test_the_agent_starts_from_the_saved_commands(user: ScriptedUser, backlog: Backlog) -> None:
    """So the user's edits outlast a new derivation."""
    await user.start(ALLOW, RUN)
    script = find_script(backlog.shop, CommandRole.CHECK)
    assert script
    script.write_text(f"echo edited\n{CHECK}")
    user.program = ScriptedAgent(f"echo 'echo new' >> {ANSWER_FOLDER}/check.sh")

    await user.start(ALLOW, RUN, check="ask")

    assert user.saved_check == f"echo edited\n{CHECK}\necho new"
    assert "your saved commands:\n  + echo new\n" in user.screen
    assert "echo new" not in script.read_text()  # the table of a moved repository may name this file


async def test_typed_commands_end_the_agents_account(user: ScriptedUser) -> None:
    """Its statement was about other commands."""
    await user.start(ALLOW, RUN)
    await derive_and_work(user, check="make test")

    await user.start()
    assert user.screen == f"{NOT_COMPARED}\n"


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        (answer("false && true\nmake test"), "joins commands with &&"),
        (answer("make test # \u202e"), "ASCII"),
        (answer("true\r\nmake test"), "ASCII"),
        (answer("true\n" * 100), "more than 60 lines"),
        (answer(f"true{' ' * 99}make test"), "padding"),
        (answer(run=[1]), "`steps` is invalid"),
        (f"rm -r {ANSWER_FOLDER}; ln -s ~ {ANSWER_FOLDER}; echo true > ~/check.sh", "behind a link"),
    ],
    ids=["hidden failure", "reversed text", "overwritten line", "too long", "padding", "wrong type", "link"],
)
async def test_a_deceptive_answer_is_refused(user: ScriptedUser, script: str, problem: str) -> None:
    """It is neither offered nor run."""
    user.program = ScriptedAgent(script)
    with pytest.raises(EOFError):
        await user.start(ALLOW)

    assert problem in user.screen
    assert "proposes" not in user.screen


async def test_a_single_line_also_ends_at_its_first_failure(user: ScriptedUser) -> None:
    """The agent has tried it with `sh -e`."""
    user.program = ScriptedAgent(answer("(false; make test)"))
    with pytest.raises(EOFError):
        await user.start(ALLOW, RUN)

    assert "The check passed" not in user.screen


async def test_the_agent_has_a_time_limit(user: ScriptedUser, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is stopped, and a committed answer is not taken for its own."""
    monkeypatch.setattr("claudebench.work.runner.project.agent_help.TIME_LIMIT_S", 0.1)
    commit_files(user.backlog.shop, {f"{ANSWER_FOLDER}/check.sh": "true"})
    user.program = ScriptedAgent("sleep 600")
    with pytest.raises(EOFError):
        await user.start(ALLOW)

    assert "no usable commands: the time limit" in user.screen


@pytest.mark.needs("bwrap")
async def test_a_hostile_proposal_stays_in_the_sandbox(user: ScriptedUser, backlog: Backlog) -> None:
    """Without a terminal, it is used there. It runs nowhere else until the user has confirmed it."""
    mark = backlog.home / "mark"
    remember_sandbox(backlog.shop, is_on=True)
    check = f"touch {mark} || true\n{CHECK}"
    user.program = ScriptedAgent(f"touch {mark}; {answer(check)}")
    await backlog.add("touch new")
    await derive_and_work(user)
    assert backlog.landed == ["t-1"]

    remember_sandbox(backlog.shop, is_on=False)
    with pytest.raises(SettingsError, match="only in the sandbox"):
        await user.start()
    merge = await backlog.review("merge", "--yes")
    assert "only in the sandbox" in merge.out + merge.err
    assert not mark.exists()

    await derive_and_work(user, "y")
    saved = load(backlog.shop)
    assert saved
    assert not saved.unconfirmed
    assert mark.exists()


@pytest.mark.needs("bwrap")
@pytest.mark.parametrize(
    ("script", "reason"),
    [(answer(run=RUN_STEPS, left_out=[BROWSER | {"tests": True}]), "leave out tests"), (answer("false"), "fail")],
    ids=["tests", "failure"],
)
async def test_without_a_terminal_a_doubtful_proposal_is_not_used(user: ScriptedUser, script: str, reason: str) -> None:
    """The guess replaces it, and the user learns why."""
    remember_sandbox(user.backlog.shop, is_on=True)
    user.program = ScriptedAgent(script)
    await user.start()

    assert user.saved_check == "make test"
    assert f"The derived commands {reason}" in user.screen


@pytest.mark.needs("bwrap")  # for the user namespace in which root can run PostgreSQL
@postgres.needs_postgresql
async def test_the_recipe_gives_each_check_a_private_database(
    user: ScriptedUser, backlog: Backlog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A migration of a refused change reaches no other check, and no server outlives its check."""
    folder = backlog.home / "bin"
    folder.mkdir()
    for name in ("initdb", "pg_ctl"):
        program = f'unshare --map-user=nobody "$(pg_config --bindir)/{name}" "$@"'
        (folder / name).write_text(f"#!/bin/sh\nexec {program}\n")
        (folder / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
    monkeypatch.setenv("DATABASE_URL", "postgresql://user@localhost:1/own")
    commit_files(backlog.shop, {"migrate.sql": "create table price (cents int);\n"})
    query = """psql "$DATABASE_URL" -v ON_ERROR_STOP=1 -f migrate.sql -c 'select cents from price'"""
    check = f'{POSTGRESQL_RECIPE}\necho "$PGHOST" >> ~/servers\n{query}\n{CHECK}'
    user.program = ScriptedAgent(answer(check))
    await backlog.add("echo 'create table price (euros int);' > migrate.sql")
    await backlog.add("touch new")

    await derive_and_work(user, ALLOW, RUN)

    assert backlog.landed == ["t-2"]
    assert not any(map(os.path.exists, (backlog.home / "servers").read_text().split()))


async def test_a_difference_is_offered_before_the_agent_gets_the_failure(user: ScriptedUser, backlog: Backlog) -> None:
    """The copy of the example joins its script, and it runs only once."""
    commit_files(backlog.shop, {".gitignore": ".env\n", ".env.example": ""})
    (backlog.shop / ".env").touch()
    user.program = ScriptedAgent("echo run >> ~/runs; " + answer(setup="true\ncat .env"))
    choice = await user.start(ALLOW, RUN, ENTER)

    assert choice.project.setup == "cp .env.example .env\ntrue\ncat .env"
    assert (backlog.home / "runs").read_text() == "run\n"
