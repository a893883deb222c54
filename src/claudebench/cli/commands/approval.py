"""`claudebench approval`: the tool calls that wait for the approval of a person."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Any

import typer

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import OWN_SERVER, Json, TokenFile, Url, example
from claudebench.cli.screen.approval_watch import watch
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.cli.client import Client

Id = Annotated[str, typer.Argument(metavar="ID", help="Id of the question, such as q-7 or 7.")]
Reason = Annotated[list[str] | None, typer.Argument(metavar="TEXT", help="A text for the agent.", show_default=False)]
Workspace = Annotated[
    str | None,
    typer.Option("--workspace", metavar="NAME", help="Workspace of the question, if several have one with this id."),
]
Session = Annotated[bool, typer.Option("--session", help="Give such calls of this agent session the same answer.")]
Always = Annotated[bool, typer.Option("--always", help="Give such calls of every agent the same answer from now on.")]
app = create_app()
app.command(epilog=example("claudebench approval watch"))(watch)


@app.command("list", epilog=example("claudebench approval list"))
def list_(url: Url = OWN_SERVER, token_file: TokenFile = None, json: Json = False) -> None:
    """Show the tool calls that wait for your approval."""
    from claudebench.cli.client import connect
    from claudebench.core.telemetry.timestamps import format_duration

    questions = connect(url, None, token_file).call("approval.list", allWorkspaces=True)["questions"]
    if json:
        output.print_json({"questions": questions})
        return
    rows = (
        (
            each["id"],
            format_duration(each["ageMs"]),
            each["instanceId"],
            each["repository"],
            each["call"],
            each["reason"],
        )
        for each in questions
    )
    output.print_table(("id", "waits", "agent", "repository", "call", "reason"), rows, fold=2)
    if questions:
        output.print_note(
            f"answer with: claudebench approval allow {questions[0]['id']}, or: claudebench approval watch"
        )
    else:
        output.print_note("no agent waits for your approval")


@app.command(epilog=example("claudebench approval allow q-7 --session"))
def allow(
    question_id: Id,
    reason: Reason = None,
    session: Session = False,
    always: Always = False,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Let a tool call run."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    _answer(client, workspace, question_id, _scope(session, always), json=json, decision="allow", reason=reason)


@app.command(epilog=example('claudebench approval deny q-7 "use the staging branch"'))
def deny(
    question_id: Id,
    reason: Reason = None,
    session: Session = False,
    always: Always = False,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Refuse a tool call. The agent reads the text."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    _answer(client, workspace, question_id, _scope(session, always), json=json, decision="deny", reason=reason)


def find_workspace(items: list[dict[str, Any]], id_: str) -> str:
    """Return the workspace of the item with an id, '' if there is none.

    Raises:
        SettingsError: several workspaces have one, since each counts its own.
    """
    names = [each["workspace"] for each in items if each["id"] == id_]
    if len(names) > 1:
        raise SettingsError(f"{id_} exists in {' and '.join(names)}; choose one with --workspace {names[0]}")
    return names[0] if names else ""


def _confirm() -> None:
    """Exit if the user does not want to continue, or presses Ctrl-C or Ctrl-D."""
    with suppress(typer.Abort):
        if typer.confirm("Continue?", default=True, err=True):
            return
    raise typer.Exit(1)


def _scope(session: bool, always: bool) -> str:
    if session and always:
        raise SettingsError("use either --session or --always")
    return "always" if always else "session" if session else "once"


def _answer(
    client: Client,
    workspace: str | None,
    question_id: str,
    scope: str,
    *,
    decision: str,
    reason: list[str] | None,
    json: bool,
) -> None:
    question_id = question_id if question_id.startswith("q-") else f"q-{question_id}"
    questions = client.call("approval.list", allWorkspaces=not workspace)["questions"]
    if name := find_workspace(questions, question_id):
        client.select_workspace(name)
    question = next((each for each in questions if each["id"] == question_id), None)
    if question and scope != "once" and sys.stdin.isatty():
        output.print_note(f"this {decision}s {question['covers'][scope]}")
        _confirm()
    answered = client.call(
        "approval.answer", id=question_id, decision=decision, scope=scope, reason=" ".join(reason or ())
    )
    if json:
        output.print_json(answered)
        return
    output.print_text(f"{question_id} {answered['state']}" + (f": {question['call']}" if question else ""))
    if remembered := answered.get("remembered"):
        output.print_text(f"This covers {remembered['covers']}.")
        output.print_text(f"To take it back: claudebench guard rules revoke {remembered['id']}")
