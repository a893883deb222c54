"""Examples of the task tools, called by the instance of a session."""

from __future__ import annotations

from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.domains.sessions.tools import FINISH_HINT, NEXT_HINTS, NOTED_HINT
from claudebench.errors import Conflict, LimitReached, NotFound, Stale

SESSION = "claude-1"
FREE_TASK = (
    ("system.register", {"instanceId": SESSION, "roles": []}),
    ("task.create", {"text": "Fix the login"}),
)
OWN_TASK = (*FREE_TASK, ("task.claim", {"instanceId": SESSION}))

EXAMPLES = {
    "hook.session_start": CommandDocs(
        (
            Example(
                "a new session, while a task is free",
                {"source": "startup"},
                {
                    "context": "The shared list of this repository has free tasks (1). If the user wants one, call "
                    "next_task."
                },
                given=FREE_TASK,
                instance=SESSION,
            ),
        )
    ),
    "hook.stop": CommandDocs(
        (
            Example(
                "a session that does not work through the list", {}, {"offer": ""}, given=FREE_TASK, instance=SESSION
            ),
        )
    ),
    "session.next_task": CommandDocs(
        (
            Example(
                "the most urgent free task",
                {},
                {"id": "t-1", "text": "Fix the login", "hint": FINISH_HINT},
                given=FREE_TASK,
                instance=SESSION,
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "session.add_tasks": CommandDocs(
        (
            Example(
                "a task that waits for the other one",
                {"tasks": [{"text": "Write the tests"}, {"text": "Publish", "after": ["#1"]}]},
                {
                    "ids": ["t-1", "t-2"],
                    "hint": "Any agent can take them now. To start one yourself, call next_task with id t-1.",
                },
                instance=SESSION,
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "session.finish_task": CommandDocs(
        (
            Example(
                "a task that is done",
                {"outcome": "done", "summary": "The token was read twice; tests added"},
                {"id": "t-1", "outcome": "done", "hint": NEXT_HINTS["done"]},
                given=OWN_TASK,
                instance=SESSION,
            ),
        ),
        errors=(NotFound, Conflict, Stale),
    ),
    "session.note_task": CommandDocs(
        (
            Example(
                "a finding",
                {"note": "The token is read twice"},
                {"id": "t-1", "hint": NOTED_HINT},
                given=OWN_TASK,
                instance=SESSION,
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "session.list_tasks": CommandDocs(
        (
            Example(
                "a task that a session works on",
                {},
                {
                    "tasks": [{"id": "t-1", "text": "Fix the login", "status": "in_progress", "agent": SESSION}],
                    "more": 0,
                    "hint": f"You are {SESSION}. To take a free task, call next_task.",
                },
                given=OWN_TASK,
                instance=SESSION,
            ),
        )
    ),
    "session.send_note": CommandDocs(
        (
            Example(
                "a worker program that has a task",
                {"to": SESSION, "text": "The staging server is free again", "by": "ada"},
                {"hint": "claude-1 reads no notes, so the text is only a comment on t-1."},
                given=OWN_TASK,
            ),
        ),
        errors=(NotFound, LimitReached),
    ),
}
