"""The first sentences of the page `/`."""

from __future__ import annotations

from claudebench.agents.domains.halts.halts import HaltInfo
from claudebench.agents.domains.sessions.model import SessionInfo
from claudebench.core.domains.tasks.model import TaskQuestion
from claudebench.server.dashboard.agent_rows import AgentRow
from claudebench.server.dashboard.attention import Attention
from claudebench.server.dashboard.pages.now import describe_work, summarise
from claudebench.work.domains.backlog.problems import AskingTask, FailedTask, Problems
from claudebench.work.review.status import ChangeStatus


def agent(
    state: str = "working", *, guarded: bool = True, activity: str = "thinking", silent: bool = False
) -> AgentRow:
    """Return a session of Claude Code."""
    session = SessionInfo("shop", "claude-1", "claude-code", state, guarded, activity, 0, "", silent)  # type: ignore[arg-type]
    session.activity_kind = "thinking" if activity == "thinking" else "running"
    return AgentRow(session)


def attention(*, failed: int = 0, halted: tuple[str, ...] = (), agents: tuple[AgentRow, ...] = ()) -> Attention:
    """Return what needs a user."""
    tasks = [FailedTask("shop", f"t-{n}", "Deploy", "", "", 1, 1, 0, dead_letter=False, epoch=1) for n in range(failed)]
    return Attention(
        [HaltInfo(name, "", 0) for name in halted],
        [],
        Problems(tasks, [], [], [], [], "", [], [], [], [], []),
        list(agents),
    )


def test_the_first_sentence_counts_what_needs_a_person() -> None:
    """It is right for none, one and many, now and in the past."""
    assert summarise(attention()) == "Nothing needs you"
    assert summarise(attention(failed=1, agents=(agent(silent=True),))) == (
        "1 task failed in the last hour and 1 agent is silent"
    )
    assert summarise(attention(failed=100)) == "100+ tasks failed in the last hour"
    assert summarise(attention(halted=("shop",)), is_past=True) == "the agents of shop were halted"
    assert summarise(attention(halted=("shop", "site"))) == "The agents of 2 repositories are halted"
    assert summarise(attention(halted=("shop", ""))) == "All agents are halted"


def test_a_used_up_budget_is_no_question() -> None:
    """A task that waits at its budget is not counted among those that ask."""
    found = attention()
    question = TaskQuestion(text="Used up", by="worker-1", at="", kind="budget")
    found.problems.asking = [AskingTask("shop", "t-1", 1, "Deploy", question, ChangeStatus.OVER_BUDGET)]

    assert summarise(found) == "A budget is used up"


def test_the_second_sentence_counts_who_works() -> None:
    """One agent is not called agents, and agents without a guard are mentioned."""
    idle = agent("idle")
    person = AgentRow(SessionInfo("shop", "ann-1", "ann", "idle", True, "idle", 0, "", False))

    assert describe_work([]) == "No agent is running"
    assert describe_work([idle]) == "No agent is working"
    assert describe_work([agent(), person]) == "1 agent is working"
    assert describe_work([agent(), idle]) == "1 of 2 agents is working"
    assert describe_work([agent(), agent()]) == "2 agents are working"
    assert describe_work([agent(), agent("idle", guarded=False)]) == "1 of 2 agents is working, and 1 is not guarded"


def test_a_silent_agent_can_run_a_call() -> None:
    """Nobody claims that it runs no tool if its last call has not ended."""
    assert agent(silent=True).silence == "It runs no tool and has not ended its turn"
    assert agent(silent=True, activity="running make").silence == "Its last call has not ended: running make"
