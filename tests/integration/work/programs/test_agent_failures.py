"""Only a task's own failure uses an attempt. A script prints the events of Claude Code."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.integration.command_line import run_command

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server

POOL = "claudebench.work.programs.pool"
SILENCE_MAX_S = "claudebench.work.programs.activity.SILENCE_MAX_S"
CLAUDE = """
conversation=${RESUMED:-c$$}
echo $conversation >> ~/$task.conversations
printf %s "$PROMPT" > ~/$task.prompt
echo '{"type": "system", "subtype": "init", "session_id": "'$conversation'"}'
call() {
    block='{"type": "tool_use", "id": "1", "name": "Bash", "input": {"command": "'$1'"}}'
    echo '{"type": "assistant", "message": {"content": ['"$block"']}}'
    eval "$1"
    echo '{"type": "user", "message": {"content": [{"type": "tool_result", "tool_use_id": "1"}]}}'
}
refuse() { echo '{"type": "result", "is_error": true, "result": "HTTP '$1'", "api_error_status": '$1'}'; exit 1; }
finish() { call "touch $task; report completed"; exit; }
"""


@pytest.fixture
def claude(backlog: Backlog) -> Backlog:
    """A backlog whose agent is the script, and whose pauses are short."""
    backlog.variables["PYTEST_AS_CLAUDE"] = "1"
    backlog.constants[f"{POOL}.OUTAGE_PAUSE_FIRST_S"] = 0.05
    backlog.constants[f"{POOL}.OUTAGE_PAUSE_MAX_S"] = 0.3
    backlog.constants[f"{POOL}.LOGIN_PAUSE_MAX_S"] = 0.3
    agent = backlog.home / "agent.sh"
    agent.write_text(agent.read_text().replace('\neval "${1', f'{CLAUDE}eval "${{1'))
    return backlog


async def read_end(backlog: Backlog, task_id: str = "t-1") -> tuple[str, int]:
    task = await backlog.get(task_id)
    return task["status"], task["attempts"]


@pytest.mark.parametrize("status", [503, 401])
async def test_an_outage_fails_no_task(status: int, claude: Backlog) -> None:
    """The pause is reported once, `--until-empty` waits for it, and the conversation continues afterwards."""
    script = f'[ -e half ] || call "touch half"; [ -e ~/go ] && [ "$RESUMED" ] && finish; refuse {status}'
    await claude.add(script, maxAttempts=1)

    async with claude.working() as worker:
        await claude.wait_for_file("runs")
        await eventually(lambda: len(claude.runs) > 6)
        claude.release()

    assert (await worker.wait(), await read_end(claude)) == (0, ("completed", 1))
    assert claude.files == ["half", "list", "t-1"]
    (paused,) = claude.texts("paused")
    assert ("To log in, type: claude auth login" if status == 401 else "until its vendor answers") in paused


async def test_the_user_sees_an_outage_and_ends_its_pause(claude: Backlog, shared: Server) -> None:
    """`task why` and `status` name it, and `resume` tries again at once."""
    claude.constants |= {f"{POOL}.OUTAGE_PAUSE_FIRST_S": 600, f"{POOL}.OUTAGE_PAUSE_MAX_S": 600}
    await claude.add("[ -e ~/go ] && finish; refuse 503")
    reason = "claude is paused until its vendor answers again: HTTP 503"

    async def is_explained() -> bool:
        return reason in (await claude.client.call("task.why", id="t-1"))["explanation"]

    async with claude.working():
        await eventually(is_explained)
        status = await run_command(claude.shop, "status", "--data-dir", str(shared.data_dir))
        assert reason in status.out
        claude.release()
        await claude.resume()

    assert claude.runs == ["t-1", "t-1"]


async def test_a_login_that_has_never_worked_ends_the_run(claude: Backlog) -> None:
    """A CI job with a wrong key exits with 1 after one run, although the client would retry for minutes."""
    retry = '{"type": "system", "subtype": "api_retry", "error": "authentication_failed", "error_status": 401'
    claude.constants |= {f"{POOL}.OUTAGE_PAUSE_FIRST_S": 600, f"{POOL}.LOGIN_PAUSE_MAX_S": 600}
    await claude.add(f"""echo '{retry}, "attempt": 2, "retry_delay_ms": 1000}}'; sleep 600""")

    assert await claude.work() == 1

    assert (await read_end(claude), claude.runs) == (("pending", 0), ["t-1"])
    assert "claude auth login" in claude.texts("paused")[0]


async def test_a_task_that_provokes_outages_goes_to_the_user(claude: Backlog) -> None:
    """The other task lands, and the answer begins a new conversation."""
    await claude.add('call "touch half"; [ -e ~/go ] && finish; refuse 500')
    await claude.add("finish")

    await claude.work("--agents", "1")

    assert "the task may be the cause" in (await claude.get("t-1"))["question"]["text"]
    assert (await read_end(claude), await read_end(claude, "t-2")) == (("pending", 0), ("completed", 1))
    claude.release()
    await claude.decide("task.answer", "t-1", text="Try again")
    assert await claude.work() == 0
    assert claude.count_conversations("t-1") == 2


async def test_a_test_prompt_exposes_a_task_that_never_gets_an_answer(claude: Backlog) -> None:
    """No other task is needed to show that the vendor is up."""
    await claude.add('case $PROMPT in "This is only a test"*) call true;; *) refuse 500;; esac')

    await claude.work()

    assert "the task may be the cause" in (await claude.get("t-1"))["question"]["text"]
    assert await read_end(claude) == ("pending", 0)


async def test_an_account_that_refuses_everything_fails_no_task(claude: Backlog) -> None:
    """A spending limit has only the status 400, but a test prompt shows that no task is the cause."""
    await claude.add("refuse 400", maxAttempts=1)

    assert await claude.work() == 1

    assert await read_end(claude) == ("pending", 0)
    assert "even a test prompt fails: HTTP 400" in claude.texts("paused")[0]


async def test_a_report_does_not_count_if_a_later_call_is_cut_off(claude: Backlog) -> None:
    """An agent that is killed during a call behind its report may have left a file half written."""
    await claude.add('call "report completed"; call "touch half; kill -9 $$"', maxAttempts=1)

    await claude.work()

    assert ((await read_end(claude))[0], claude.landed) == ("failed", [])


async def test_a_background_job_does_not_outlive_the_report(claude: Backlog) -> None:
    """A client that only waits for its development server is stopped, and its change lands."""
    job = '{"type": "system", "subtype": "background_tasks_changed", "tasks": ["server"]}'
    await claude.add(f"""echo '{job}'; call "touch page; report completed"; sleep 600""", maxAttempts=1)

    assert await claude.work() == 0

    assert claude.files == ["list", "page"]


async def test_an_endless_outage_ends_the_run(claude: Backlog) -> None:
    """`--until-empty` gives up in the end, and the task keeps its attempts."""
    claude.constants[f"{POOL}.AWAITED_OUTAGE_MAX_S"] = 1
    await claude.add("refuse 503")

    assert await claude.work() == 1

    assert await read_end(claude) == ("pending", 0)
    assert "question" not in await claude.get("t-1")


async def test_a_report_wins_over_a_later_failure(claude: Backlog) -> None:
    """The agent's last request fails, and its change lands without another run."""
    await claude.add('call "touch t-1; report completed"; refuse 503')

    assert await claude.work() == 0

    assert (claude.runs, claude.files) == (["t-1"], ["list", "t-1"])


async def test_an_unusable_conversation_is_replaced_once(claude: Backlog) -> None:
    """After the second one the attempt fails. A retry begins a third, which reads what the others have done."""
    await claude.add('[ -e ~/go ] && finish; call "touch half"; refuse 400', maxAttempts=1)

    assert await claude.work() == 1

    assert (await read_end(claude), claude.count_conversations("t-1")) == (("failed", 1), 2)
    assert "Work on this task has begun here" in claude.prompt("t-1")
    claude.release()
    await claude.decide("task.retry", "t-1")
    assert await claude.work() == 0
    assert (claude.count_conversations("t-1"), claude.files) == (3, ["half", "list", "t-1"])
    assert "> Bash touch half" in claude.prompt("t-1")


async def test_a_stalled_agent_is_resumed_once(claude: Backlog) -> None:
    """After the second stall the user is asked, and no attempt is used."""
    claude.constants[SILENCE_MAX_S] = 2
    await claude.add('call "touch half"; sleep 600')

    await claude.work()

    assert "claude has stalled twice" in (await claude.get("t-1"))["question"]["text"]
    assert (await read_end(claude), claude.runs, claude.count_conversations("t-1")) == (("pending", 0), ["t-1"] * 2, 1)
    assert len(claude.texts("restarted")) == 1


@pytest.mark.parametrize("ending", ["finishes", "is killed"])
async def test_the_machine_stays_awake_until_the_worker_ends(ending: str, claude: Backlog) -> None:
    """The inhibitor runs while a task does, and never outlives the worker."""
    install_inhibitor(claude, "echo $$ > ~/pid; mv ~/pid ~/awake; shift; exec $1")
    await claude.add("wait_until test -e ~/go; finish")

    async with claude.working() as worker:
        await claude.wait_for_file("awake")
        inhibitor = psutil.Process(int((claude.home / "awake").read_text()))
        if ending == "is killed":
            worker.kill()
        claude.release()

    await eventually(lambda: has_ended(inhibitor))


async def test_a_failing_inhibitor_does_no_harm(claude: Backlog) -> None:
    """It prints nothing on the worker's screen, and the task lands."""
    install_inhibitor(claude, "echo no permission; touch ~/go; exit 1")
    await claude.add("wait_until test -e ~/go; finish")

    assert await claude.work() == 0


def install_inhibitor(backlog: Backlog, script: str) -> None:
    program = backlog.home / "bin" / "caffeinate"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    backlog.variables["PATH"] = f"{program.parent}:{os.environ['PATH']}"


def has_ended(process: psutil.Process) -> bool:
    try:
        return bool(process.status() == psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return True
