"""The answers that cover later calls, for `claudebench guard rules list` and `revoke`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.cli import output
from claudebench.cli.client import connect
from claudebench.cli.commands.approval import find_workspace
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.cli.client import Client

WITHIN_S = 2.0


def read_answers(url: str, workspace: str | None, token_file: Path | None) -> list[dict[str, Any]] | None:
    """Return the remembered answers of a workspace, or None if the server does not reply."""
    try:
        answers: list[dict[str, Any]] = connect(url, workspace, token_file, timeout_s=WITHIN_S).call(
            "approval.list_remembered"
        )["answers"]
    except Unavailable:
        return None
    return answers


def print_answers(answers: list[dict[str, Any]]) -> None:
    rows = (
        (each["id"], each["state"], each["instanceId"] or "always", format_duration(each["ageMs"]), each["covers"])
        for each in answers
    )
    output.print_table(("answer", "calls are", "for", "since", "covers"), rows, fold=2)


def revoke(client: Client, answer_id: str, workspace: str | None, *, json: bool) -> None:
    """Delete an answer of the given workspace, or of the only one that has it."""
    answer_id = answer_id if answer_id.startswith("a-") else f"a-{answer_id}"
    if not workspace:
        answers = client.call("approval.list_remembered", allWorkspaces=True)["answers"]
        client.select_workspace(find_workspace(answers, answer_id) or client.workspace)
    revoked = client.call("approval.revoke", id=answer_id)
    output.print_json(revoked) if json else output.print_text(f"{revoked['covers']}: needs your approval again")
