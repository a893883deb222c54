"""`claudebench task`: the task queue."""

from __future__ import annotations

import sys
from copy import copy
from typing import IO, TYPE_CHECKING, Any

import click

from claudebench.agents.protocol.instructions import describe_delivery
from claudebench.base.machine.caller_name import describe_caller
from claudebench.cli import output
from claudebench.cli.caller import author_name
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, with_client, with_creating_client
from claudebench.cli.parsing.request_options import Pagination, RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.errors import count_noun

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.cli.client import TerminalClient
    from claudebench.cli.task_listing import TaskListing, WorkspaceTask
    from claudebench.client.generated.types import (
        FinishedTask,
        TakenTask,
        Task,
        TaskBacklog,
        TaskClaimResult,
        TaskExplanation,
        TaskHistory,
        TaskProgress,
        TaskQuestion,
        Todo,
    )
    from claudebench.client.records.pull_request import PullRequestRecord

CI_NOTES = {
    "none": "no CI result",
    "pending": "CI is running",
    "passed": "CI passed",
    "failed": "CI failed",
    "needs_person": "CI needs you",
}
FOLLOW_MS = 500

MODEL = "claudebench.core.domains.tasks.model"
TOOLS = "claudebench.agents.domains.sessions.tool_model"
NAMED_DEPENDENCIES = 3  # how many of a task's dependencies the list names
WORK_FIELDS = {"summary", "commit", "branch", "files", "check"}  # in a result from an agent or the merge queue
QUESTION_STEPS = {"budget": "budget raise {}", "taken over": "task takeover {}", "outsider": "review allow {}"}
BY_HAND = "Do a task yourself"
MANAGE = "Add and follow tasks"


@click.command("output", epilog=example("claudebench task output t-1 --follow"))
@click.argument("id_", metavar="ID", help="Id of the task, such as t-7.")
@click.option("--follow", is_flag=True, help="Print new output until the task has ended.")
@with_client
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per piece.")
def print_output(client: TerminalClient, id_: str, follow: bool, as_json: bool) -> None:
    """Print a task's output from all its attempts."""
    try:
        for text in _read_output(client, id_, follow=follow):
            if as_json:
                output.print_json({"text": text})
            else:
                output.print_text(text, end="")
    except KeyboardInterrupt:
        return


def _read_output(client: TerminalClient, id_: str, *, follow: bool) -> Iterator[str]:
    """Yield a task's output piece by piece. With `follow`, keep waiting for more until the task ends."""
    after = ""
    needs_no_output_note = True
    if follow:
        client.follow()
    while True:
        page = client.task.output(id_, after=after)
        if page.trimmed:
            output.print_note("a part of the output was deleted from the event log")
        if page.text:
            needs_no_output_note = False
            yield page.text
        after = page.next_after or after  # an empty event log has no position
        if page.has_more:
            continue
        if page.ended or not follow:
            return
        if needs_no_output_note and sys.stderr.isatty():
            output.print_note(f"No output yet. To see why: claudebench task why {id_}")
            needs_no_output_note = False
        client.task.wait(id_, timeout_ms=FOLLOW_MS)  # returns earlier when the task ends


class FileOrUrl(click.File):
    """An argument that becomes an open file, unless it is a URL."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Return a URL as it is, and open anything else."""
        is_url = isinstance(value, str) and value.startswith(("http://", "https://"))
        return value if is_url else super().convert(value, param, ctx)


def _describe_ids(task_ids: list[str]) -> str:
    """Return the ids of tasks that were created together, and so have consecutive numbers: `t-2 to t-4`."""
    return task_ids[0] if len(task_ids) == 1 else f"{task_ids[0]} to {task_ids[-1]}"


@click.command("import", epilog=example("claudebench task import todo.md"))
@click.argument(
    "file", type=FileOrUrl(encoding="utf-8", errors="replace"), help="A Markdown file, - for stdin, or an issue's URL."
)
@with_creating_client
@click.option("--json", "as_json", is_flag=True, help="Print the task of each item as JSON.")
def import_list(client: TerminalClient, file: IO[str] | str, as_json: bool) -> None:
    """Create tasks from a Markdown list or an issue. A second run adds only new, open items.

    In an item, (after: Add the parser), (after: t-7) or, in a numbered list, (after: 3) names what must be completed
    first. The text above a list is added to each of its tasks. Checked items, and those below a heading such as Done,
    are left out. (agent: codex) or (agent: claude:haiku) chooses who does an item.
    """
    if isinstance(file, str):
        from claudebench.cli.issue_import import import_from_url

        import_from_url(client, file, as_json=as_json)
        return
    reply = client.fetch(lambda server: server.task.import_(file.read()))
    if as_json:
        output.print_json(reply.json)
        return
    answer = reply.result
    states = [list_item.state for list_item in answer.items]
    waiting = states.count("waiting")
    new_ids = [list_item.id for list_item in answer.items if list_item.state in ("new", "waiting")]
    new = len(new_ids)
    text = count_noun(new, "task")
    if new_ids:
        text += f": {_describe_ids(new_ids)}"
    if waiting:
        text += f"; {waiting} {'waits' if waiting == 1 else 'wait'} for others"
    if new < len(states):
        text += f"; {len(states) - new} imported before and left unchanged"
    output.print_text(text)
    for list_item in answer.items:
        if list_item.state in ("gone", "cancelled", "failed"):
            step = "change its text" if list_item.state == "gone" else f"run: claudebench task retry {list_item.id}"
            output.print_note(f"line {list_item.line}: {list_item.id} is {list_item.state}. To have it done, {step}")
    if answer.skipped:
        output.print_note(f"no checkbox, so not a task: line {', '.join(map(str, answer.skipped))}")
    if not states:
        output.print_note("the file has no open item, such as: - [ ] Fix the login")


@click.command("takeover", epilog=example("claudebench task takeover t-4"))
@click.argument("id_", metavar="ID", help="Id of the task, such as t-7.")
@click.option("--shell", is_flag=True, help="Open a shell instead of the agent's conversation.")
@click.option("--submit", is_flag=True, help="Open nothing: check and land the work in the task's worktree.")
@click.option("--hand-back", is_flag=True, help="Let an agent continue with the worktree as it is.")
@click.option("--done-elsewhere", is_flag=True, help="Complete the task without the work in its worktree.")
@click.option("--message", "-m", default="", help="The commit message with --submit; otherwise a note on the task.")
@with_client
def take_over(client: TerminalClient, id_: str, message: str, **actions: bool) -> int:
    """Stop a task's agent, and continue its conversation yourself.

    Afterwards you submit the work to the merge queue, or hand the task back. Until then no agent works on it, even if
    you close the terminal. Repeat the command to continue.
    """
    from msgspec import convert

    from claudebench.cli import takeover

    if sum(actions.values()) > 1:
        raise click.UsageError("use only one of --shell, --submit, --hand-back and --done-elsewhere")
    if message and (actions["shell"] or not any(actions.values())):
        raise click.UsageError("--message needs --submit, --hand-back or --done-elsewhere")
    task_id = f"t-{id_}" if id_.isdigit() else id_
    if actions["hand_back"]:
        takeover.hand_back(client, task_id, message)
        return 0
    if actions["done_elsewhere"]:
        _print_kept_work(convert(takeover.complete_without_work(client, task_id, message), results.Task))
        return 0
    return takeover.take_over(client, task_id, shell=actions["shell"], submit=actions["submit"], message=message)


def print_cancelled(task: Task) -> None:
    print_task(task)
    _print_kept_work(task)


def _print_kept_work(task: Task) -> None:
    worktree = task.metadata.get("worktree")
    if isinstance(worktree, dict) and "path" in worktree:
        path = output.format_cell(worktree["path"])
        output.print_note(f"Any work in {path} is kept, but does not land.")
        output.print_note(f"To reopen the task with it: claudebench task takeover {task.id}")


def _listing_type() -> type[TaskListing]:
    from claudebench.cli.task_listing import TaskListing

    return TaskListing


def print_tasks(client: TerminalClient, answer: TaskListing) -> None:
    """Print a page of `task list`, how to get the next page, and the progress of the agents' own todo lists."""
    from claudebench.base.identity import OWNER
    from claudebench.cli.task_listing import describe_listed_changes

    extra_columns: dict[str, Callable[[WorkspaceTask], str | None]] = {}
    if any(task.workspace for task in answer.tasks):
        extra_columns["workspace"] = lambda task: task.workspace
    if any(task.member for task in answer.tasks):
        extra_columns["member"] = lambda task: task.member or OWNER  # the server owner's tasks name no member
    changes = describe_listed_changes(client, answer.tasks)
    rows = []
    for task in answer.tasks:
        change = changes.get((task.workspace, task.id), "")
        rows.append((*(cell(task) for cell in extra_columns.values()), *_task_row(task, change)))
    output.print_table((*extra_columns, "id", "status", "priority", "assigned to", "attempts", "text"), rows)
    if answer.has_more:
        least = "" if answer.total_count_exact else "at least "
        shown = len(answer.tasks)
        next_page = f"--cursor {answer.next_cursor}"
        output.print_note(
            f"{shown} of {least}{answer.total_count} tasks; continue with a higher --limit or {next_page}"
        )
    for todo_list in answer.todo_lists:
        output.print_note(f"{todo_list.instance_id} has todos of its own: {_describe_todos(todo_list.todos)}")


def _describe_todos(todos: list[Todo]) -> str:
    done = sum(1 for todo in todos if todo.status == "completed")
    text = f"{done} of {len(todos)} completed"
    for todo in todos:
        if todo.status == "in_progress":
            return f"{text}, now: {todo.content}"
    return text


def _task_row(task: Task, change: str) -> tuple[Any, ...]:
    attempts = f"{task.attempts}/{task.max_attempts}"
    return task.id, _status(task, change), task.priority, task.assigned_to, attempts, task.text


def _status(task: Task, change: str) -> str:
    """Return a task's status for the list, with the status of its change and what a pending task is waiting for."""
    if task.question:
        return f"{task.status}, {change}"
    status = f"pending until {task.run_at}" if task.run_at else task.status
    is_unchecked = task.status == "completed" and _read_work(task).get("check") == "unchecked"
    return ", ".join(filter(None, (status, change, "unchecked" if is_unchecked else "", _describe_wait(task))))


def _describe_wait(task: Task) -> str:
    """Return a text such as `waits for t-1, t-2`, or ''."""
    if task.status != "pending" or task.run_at or task.waits_for is None:
        return ""
    names = (task.open_dependencies or [])[:NAMED_DEPENDENCIES]
    others = task.waits_for - len(names)
    if others:
        names.append(f"{others} more")
    relation = "blocked by" if task.blocked else "waits for"
    return f"{relation} {', '.join(names)}"


def _read_work(task: Task) -> dict[str, Any]:
    """Return the task's result if it has the shape that agents and the merge queue write, or else {}."""
    result = task.result  # can be any JSON
    if isinstance(result, dict) and "summary" in result and result.keys() <= WORK_FIELDS:
        return result
    return {}


def print_claimed(answer: TaskClaimResult) -> None:
    if not answer.claimed:
        output.print_note("no task is available for this worker")
        return
    deadline = answer.deadline
    rows = ((task.id, task.epoch, task.priority, deadline, task.text) for task in answer.tasks)
    output.print_table(("id", "epoch", "priority", "deadline", "text"), rows)


def describe_created(task: Task, workspace: str) -> str:
    """Return the confirmation for a new task, and how to get it done. Tasks with a type go to workers, not agents."""
    created = f"Created {task.id} in {workspace}." if workspace else f"Created {task.id}."
    if task.type:
        return f"{created} A worker with the function {task.type} takes it."
    from claudebench.work.background_runs import recall_work_command

    if task.agent:
        return f"{created} To have {task.agent} do it, type `{recall_work_command()}`."
    return f'{created} To have it done, type `{recall_work_command()}`, or write to an agent: "take the next task"'


def print_task_with_change(client: TerminalClient, task: Task) -> None:
    print_task(task, _describe_change(client, task))


def _describe_change(client: TerminalClient, task: Task) -> str:
    from claudebench.cli.task_listing import describe_changes

    return describe_changes(client, [task]).get(task.id, "")


def print_task(task: Task, change: str = "") -> None:
    """Print the fields of a task, and below them its description and its comments."""
    output.print_fields(_task_fields(task) | ({"change": change} if change else {}))
    if task.description:
        output.print_text(f"\n{task.description}")
    if work := _read_work(task):
        output.print_text(f"\nSummary:\n{work['summary']}")
    for comment in task.comments or ():
        delivery = describe_delivery(comment.delivered)
        output.print_text(f"\n{comment.by}, {comment.at}{delivery}:\n{comment.text}")
    if task.status == "pending" and sys.stdout.isatty():
        output.print_note(f"To see why it does not run: claudebench task why {task.id}")


def _task_fields(task: Task) -> dict[str, Any]:
    """Return the one-line fields of `task get`. Long values are left out, or replaced by a command that shows them."""
    shown = copy(task)
    shown.description = None
    shown.comments = None
    shown.metadata = dict(task.metadata)
    added = {}
    if task.status == "cancelled":
        shown.error = None
        if task.error != task.status:  # the default reason only repeats the status
            added["reason"] = task.error
    if work := _read_work(task):
        shown.result = None
        added |= {name: value for name, value in work.items() if name != "summary"}  # it is printed below the fields
    if "agent" in task.metadata:
        label = "runsWith" if task.status == "in_progress" else "ranWith"
        added[label] = shown.metadata.pop("agent")
    if task.progress:
        added["progress"] = _describe_progress(task.progress)
    if question := task.question:  # its text is among the comments
        added["question"] = f"{question.kind} of {question.by}; {_describe_question_steps(task, question)}"
    return output.list_fields(shown) | added


def _describe_question_steps(task: Task, question: TaskQuestion) -> str:
    from claudebench.work.model import read_metadata
    from claudebench.work.review.status import choose_taking_command, derive_question_status

    steps = [QUESTION_STEPS.get(question.kind, "task answer {} TEXT").format(task.id)]
    if derive_question_status(question.kind).is_unfinished:
        steps.append(choose_taking_command(has_work=bool(read_metadata(task).worktree)).format(id=task.id))
    return ", or ".join(f"claudebench {step}" for step in steps)


def _describe_progress(progress: TaskProgress) -> str:
    share = f"{progress.share:.0%}" if progress.share is not None else ""
    return ", ".join(filter(None, (share, progress.message, f"at {progress.at}")))


def print_backlog(backlog: TaskBacklog) -> None:
    output.print_fields(output.list_fields(backlog))
    if backlog.unserved and sys.stdout.isatty():
        output.print_note("No live instance can take the unserved tasks. To see why: claudebench task why ID")


def _describe_pull_request(pull: PullRequestRecord) -> str:
    """Return a text such as `https://github.com/acme/shop/pull/40 (open, CI passed, approved)`."""
    from claudebench.client.records.pull_request import PullRequestState

    if pull.state is PullRequestState.UNOPENED:
        cause = "`claudebench work --pull-requests` opens it" if pull.is_ready else "its work is not finished"
        return f"not opened yet ({pull.reason or cause})"
    notes: list[str] = [pull.state]
    if pull.state is PullRequestState.OPEN:
        notes += [CI_NOTES[pull.ci], "approved" if pull.is_approved else "", pull.reason]
    return f"{pull.url or 'never opened'} ({', '.join(filter(None, notes))})"


def print_explanation_with_change(client: TerminalClient, answer: TaskExplanation) -> None:
    print_explanation(answer, _describe_change(client, client.task.get(answer.id)))


def print_explanation(answer: TaskExplanation, change: str = "") -> None:
    output.print_text(f"{answer.id} is {answer.status.replace('_', ' ')}. {answer.explanation}")
    if change:
        output.print_text(f"Change: {change}")
    if issue := answer.issue:
        output.print_text(f"Issue: {issue.url} ({issue.state})")
    if pull := answer.pull_request:
        output.print_text(f"Pull request: {_describe_pull_request(pull)}")
    if answer.next_step:
        from claudebench.work.background_runs import recall_work_command

        output.print_note(f"Try: {recall_work_command(answer.next_step)}")


def print_history(answer: TaskHistory) -> None:
    rows = (
        (event.time, event.type, describe_caller(event.actor, event.member, event.machine), event.payload.get("reason"))
        for event in answer.events
    )
    output.print_table(("time", "event", "by", "reason"), rows)


def print_taken(answer: TakenTask) -> None:
    """Print the task that `task next` has taken, or the server's hint if it has taken none."""
    if not answer.id:
        output.print_note(answer.hint)
        return
    output.print_text(f"{answer.id}  {answer.text}")
    if answer.description:
        output.print_text(f"\n{answer.description}")
    if answer.instructions:
        output.print_text(f"\n{answer.instructions}")
    if answer.earlier_work:
        output.print_text(f"\nEarlier work on it:\n{answer.earlier_work}")
    output.print_note("When you have done it: claudebench task finish completed SUMMARY")


def print_finished(answer: FinishedTask) -> None:
    """Print the result of `task finish`. A worker's program only reports the outcome; the worker ends the task."""
    if answer.is_reported:
        output.print_text(f"{answer.id} is reported as {answer.outcome}. Exit now; the worker then acts on it.")
        return
    output.print_text(f"{answer.id} is {answer.outcome.replace('_', ' ')}.")
    output.print_note("To take another task: claudebench task next")


def print_answered(client: TerminalClient, task: Task) -> None:
    from claudebench.cli.task_listing import print_obstacle

    if task.status == "completed":
        output.print_text(f"{task.id} is completed.")
    else:
        output.print_text(f"{task.id} continues with your answer as soon as a worker is free.")
        print_obstacle(client, task.id)


def print_retried(client: TerminalClient, task: Task) -> None:
    from claudebench.cli.task_listing import print_obstacle

    output.print_text(f"{task.id} is back in the queue.")
    print_obstacle(client, task.id)


app = create_group("task", "claudebench task list --status pending")

add_commands(
    app,
    RequestCommand(
        name="create",
        command="task.create",
        request_type=f"{MODEL}:TaskCreateRequest",
        result_type=lambda: results.Task,
        help="Create a task.",
        example='claudebench task create "Write the changelog" --priority 70 --labels docs --delay 10m',
        arguments=("text",),
        joins_words=True,
        show=lambda task: output.print_text(task.id),
        summary=describe_created,
    ),
    RequestCommand(
        name="list",
        command="task.list",
        request_type=f"{MODEL}:TaskListRequest",
        result_type=_listing_type,
        help="List tasks, newest first.",
        example="claudebench task list --status pending --order-by priority",
        changes=False,
        pagination=Pagination(
            items_field="tasks", cursor_param="cursor", next_cursor_field="nextCursor", all_workspaces=True
        ),
        show_with_client=print_tasks,
        extra_query="todo.list",
    ),
    RequestCommand(
        name="get",
        command="task.get",
        request_type=f"{MODEL}:TaskGetRequest",
        result_type=lambda: results.Task,
        help="Show a task and its comments.",
        example="claudebench task get t-1",
        arguments=("id",),
        changes=False,
        show_with_client=print_task_with_change,
    ),
    RequestCommand(
        name="why",
        command="task.why",
        request_type=f"{MODEL}:TaskIdRequest",
        result_type=lambda: results.TaskExplanation,
        help="Explain why a task does not run, or who has it.",
        example="claudebench task why t-1",
        arguments=("id",),
        changes=False,
        show_with_client=print_explanation_with_change,
    ),
    RequestCommand(
        name="history",
        command="task.history",
        request_type="claudebench.core.domains.tasks.model:TaskHistoryRequest",
        result_type=lambda: results.TaskHistory,
        help="Show what happened to a task, oldest first.",
        example="claudebench task history t-1",
        arguments=("id",),
        changes=False,
        show=print_history,
    ),
    RequestCommand(
        name="backlog",
        command="task.backlog",
        request_type=f"{MODEL}:TaskCountRequest",
        result_type=lambda: results.TaskBacklog,
        help="Show the unfinished work, and tasks that nobody can claim.",
        example="claudebench task backlog",
        changes=False,
        show=print_backlog,
    ),
    RequestCommand(
        name="comment",
        command="task.comment",
        request_type="claudebench.work.domains.backlog.comments:TaskCommentRequest",
        result_type=lambda: results.TaskComment,
        help="Comment on a task. Its agent gets the comment as your instruction, before the change lands.",
        example='claudebench task comment t-1 "The draft is in docs/"',
        arguments=("id", "text"),
        joins_words=True,
        hidden=("instanceId", "by", "relayed"),
        may_instruct=True,
        show=lambda comment: output.print_text(comment.hint),
        defaults=lambda: {"instanceId": author_name()},
    ),
    RequestCommand(
        name="answer",
        command="task.answer",
        request_type=f"{MODEL}:TaskAnswerRequest",
        result_type=lambda: results.Task,
        help="Answer a task's question, so that its work can continue.",
        example='claudebench task answer t-7 "as an option"',
        arguments=("id", "text"),
        joins_words=True,
        hidden=("withoutWork",),
        show_with_client=print_answered,
    ),
    RequestCommand(
        name="update",
        command="task.update",
        request_type=f"{MODEL}:TaskUpdateRequest",
        help="Change a task, such as its text, priority, agent or status.",
        example="claudebench task update t-1 --priority 90 --metadata ticket=42",
        arguments=("id",),
    ),
    RequestCommand(
        name="assign",
        command="task.assign",
        request_type=f"{MODEL}:TaskAssignRequest",
        help="Reserve a pending task for one instance.",
        example="claudebench task assign t-1 worker-1",
        arguments=("taskId", "instanceId"),
    ),
    RequestCommand(
        name="unassign",
        command="task.unassign",
        request_type=f"{MODEL}:TaskUnassignRequest",
        help="Take a task from its instance. If you do this, the instance cannot claim it for 30 seconds.",
        example="claudebench task unassign t-1",
        arguments=("id",),
    ),
    RequestCommand(
        name="retry",
        command="task.retry",
        request_type=f"{MODEL}:TaskRetryRequest",
        result_type=lambda: results.Task,
        help="Return a finished task to the queue. If its change was merged, a worker restores it. "
        "A dead letter needs your confirmation on a terminal, or your token.",
        example="claudebench task retry t-1",
        arguments=("id",),
        show_with_client=print_retried,
    ),
    RequestCommand(
        name="cancel",
        command="task.cancel",
        request_type=f"{MODEL}:TaskCancelRequest",
        result_type=lambda: results.Task,
        help="Cancel an unfinished task. A worker that has it must stop.",
        example='claudebench task cancel t-1 --reason "no longer needed"',
        arguments=("id",),
        descriptions={"reason": "Why the task is no longer wanted"},
        show=print_cancelled,
    ),
    RequestCommand(
        name="delete",
        command="task.delete",
        request_type=f"{MODEL}:TaskIdRequest",
        help="Delete a task that no instance holds.",
        example="claudebench task delete t-1",
        arguments=("id",),
    ),
    section=MANAGE,
)
app.add_section(MANAGE, import_list, print_output)
add_commands(
    app,
    RequestCommand(
        name="next",
        command="session.next_task",
        request_type=f"{TOOLS}:NextTaskRequest",
        result_type=lambda: results.TakenTask,
        help="Take the most urgent free task, or the one with --id. You keep it until you finish it.",
        example="claudebench task next",
        descriptions={"keepGoing": "In an agent's shell: offer the agent the next free task whenever it stops"},
        show=print_taken,
        in_session=True,
    ),
    RequestCommand(
        name="finish",
        command="session.finish_task",
        request_type=f"{TOOLS}:FinishTaskRequest",
        result_type=lambda: results.FinishedTask,
        help="End the task that you took: completed, failed or given_back.",
        example='claudebench task finish completed "The login works again"',
        arguments=("outcome", "summary"),
        joins_words=True,
        descriptions={
            "outcome": "completed, failed or given_back; a worker's program can also use partial, no_change, question "
            "or split",
            "commitMessage": "For a worker's program: the message for the whole change",
            "note": "For a worker's program: what the reviewer should know",
            "reply": "For a worker's program: the answer to the comments on its pull request",
            "parts": 'A subtask of a split, such as {"text": "Test it", "after": ["#1"]}; repeat the option',
        },
        show=print_finished,
        for_worker="agent.set_report",
        in_session=True,
    ),
    section=BY_HAND,
)
app.add_section(BY_HAND, take_over)
add_commands(
    app,
    RequestCommand(
        name="claim",
        command="task.claim",
        request_type=f"{MODEL}:TaskClaimRequest",
        result_type=lambda: results.TaskClaimResult,
        help="Claim the most urgent task for a registered worker. Exits with 0 if there is none.",
        example="claudebench task claim worker-1 --lease 10m",
        arguments=("instanceId",),
        hidden=("awaited",),
        show=print_claimed,
    ),
    RequestCommand(
        name="renew",
        command="task.renew",
        request_type=f"{MODEL}:TaskRenewRequest",
        help="Extend the lease of a claimed task.",
        example="claudebench task renew t-1 --instance-id worker-1 --epoch 1 --lease 10m",
        arguments=("id",),
        hidden=("taskId",),
    ),
    RequestCommand(
        name="report",
        command="task.report",
        request_type="claudebench.core.domains.tasks.model:TaskReportRequest",
        help="Report the progress of a claimed task, or more of its output.",
        example='claudebench task report t-1 --instance-id worker-1 --progress 0.5 --message "12 of 24 files"',
        arguments=("id",),
        hidden=("taskId",),
    ),
    RequestCommand(
        name="complete",
        command="task.complete",
        request_type=f"{MODEL}:TaskCompleteRequest",
        help="Complete a task.",
        example="""claudebench task complete t-1 --instance-id worker-1 --epoch 1 --result '{"ok": true}'""",
        arguments=("id",),
        hidden=("taskId",),
    ),
    RequestCommand(
        name="fail",
        command="task.fail",
        request_type=f"{MODEL}:TaskFailRequest",
        help="Report a failed attempt. With --retryable the task returns to the queue.",
        example='claudebench task fail t-1 --instance-id worker-1 --error "the tests are red" --retryable',
        arguments=("id",),
        hidden=("taskId",),
    ),
    RequestCommand(
        name="release",
        command="task.release",
        request_type=f"{MODEL}:TaskReleaseRequest",
        help="Return a claimed task to the queue. It does not count as an attempt.",
        example="claudebench task release t-1 --instance-id worker-1",
        arguments=("id",),
        hidden=("taskId",),
    ),
    section="For a worker's program",
)
# Only the authors of workers need these commands. The reference page lists them.
app.listed = app.commands.keys() - {"claim", "renew", "report", "complete", "fail", "release"}
