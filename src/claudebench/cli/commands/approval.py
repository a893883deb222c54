"""`claudebench approval`: the tool calls that wait for the user's approval."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import example, json_option, token_file_option, url_option
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from claudebench.cli.screen.question_prompt import AnswerDecision, AnswerScope
    from claudebench.client.generated.types import AnswerInForce, Question

app = create_group("approval", "claudebench approval watch")
app.add_command(lazy("watch", "screen.approval_watch", "Answer each approval request as it arrives, with one key."))


@app.command("list", epilog=example("claudebench approval list"))
@url_option
@token_file_option
@json_option
def list_(url: str, token_file: Path | None, json: bool) -> None:
    """Show the tool calls that wait for your approval."""
    from claudebench.cli.client import connect
    from claudebench.cli.screen.question_prompt import QuestionPrompt

    prompt = QuestionPrompt(connect(url, workspace=None, token_file=token_file))
    prompt.refresh()
    if json:
        output.print_json({"questions": [prompt.to_json(question) for question in prompt.questions]})
        return
    for index, question in enumerate(prompt.questions):
        output.print_text(f"{question.id}: " + "\n".join(prompt.describe_question(index)) + "\n")
    if prompt.questions:
        output.print_note("answer with: claudebench approval allow ID, or: claudebench approval watch")
    else:
        output.print_note("no agent waits for your approval")


def find_workspace(records: Sequence[Question | AnswerInForce], id_: str) -> str:
    """Return the workspace of the record, such as a question, that has this id, or '' if there is none.

    Raises:
        SettingsError: the id exists in several workspaces. This happens only with data from an earlier version.
    """
    names = [record.workspace for record in records if record.id == id_]
    if len(names) > 1:
        raise SettingsError(f"{id_} exists in {' and '.join(names)}; choose one with --workspace {names[0]}")
    return names[0] if names else ""


def _confirm() -> None:
    """Exit if the user does not want to continue, or presses Ctrl-C or Ctrl-D."""
    with suppress(click.Abort):
        if click.confirm("Continue?", default=True, err=True):
            return
    raise Exit(1)


def _scope(session: bool, always: bool) -> AnswerScope:
    """Return how long an answer applies, according to the flags --session and --always."""
    if session and always:
        raise SettingsError("use either --session or --always")
    if always:
        return "always"
    return "session" if session else "once"


def _answer(
    decision: AnswerDecision,
    question_id: str,
    reason: tuple[str, ...],
    session: bool,
    always: bool,
    json: bool,
    **server: Any,
) -> None:
    """Allow or deny a waiting call. On a terminal, confirm first if the answer will also cover later calls.

    `server` holds the connection options for `connect`: the URL, workspace and token file.
    """
    from claudebench.cli.client import connect
    from claudebench.cli.screen.question_prompt import describe_covered

    client = connect(**server)
    workspace = server["workspace"]
    scope = _scope(session, always)
    question_id = question_id if question_id.startswith("q-") else f"q-{question_id}"
    questions = client.approval.list(all_workspaces=not workspace).questions
    # The answer must be sent to the workspace in which the question was asked.
    if name := find_workspace(questions, question_id):
        client.select_workspace(name)
    question = next((candidate for candidate in questions if candidate.id == question_id), None)
    if question and scope != "once" and sys.stdin.isatty():
        output.print_note(f"this {decision}s {describe_covered(question, scope)}")
        _confirm()
    reply = client.fetch(
        lambda server: server.approval.answer(question_id, decision, scope=scope, reason=" ".join(reason))
    )
    if json:
        output.print_json(reply.json)
        return
    answered = reply.result
    output.print_text(f"{question_id} {answered.state}" + (f": {question.call}" if question else ""))
    if remembered := answered.remembered:
        output.print_text(f"This covers {remembered.covers}.")
        output.print_text(f"To undo this: claudebench guard rules revoke {remembered.id}")


def _declare_answer(decision: AnswerDecision, help_text: str, example_line: str) -> None:
    """Register the command `approval allow` or `approval deny`."""

    @app.command(decision, help=help_text, epilog=example(example_line))
    @click.argument("question_id", metavar="ID", help="Id of the request, such as q-7 or 7.")
    @click.argument("reason", metavar="[TEXT...]", nargs=-1, help="A message for the agent.")
    @click.option("--session", is_flag=True, help="Apply the answer to matching calls in this agent session.")
    @click.option("--always", is_flag=True, help="Apply the answer to matching calls of every agent from now on.")
    @url_option
    @click.option("--workspace", metavar="NAME", help="Workspace of the request, if several have one with this id.")
    @token_file_option
    @json_option
    def answer(**values: Any) -> None:
        # `values` are the command's parsed arguments and options.
        _answer(decision, **values)


_declare_answer("allow", "Let a tool call run.", "claudebench approval allow q-7 --session")
_declare_answer(
    "deny", "Refuse a tool call. The agent reads the text.", 'claudebench approval deny q-7 "use the staging branch"'
)
