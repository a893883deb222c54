"""`claudebench vote`: decisions by a majority."""

from __future__ import annotations

import getpass
from typing import Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.retry import format_wait

MODEL = "claudebench.domains.coordination.votes"
ENDS = {
    "tied": "No value can get a majority any more.",
    "expired": "The deadline passed without a decision.",
}


def print_vote(answer: dict[str, Any]) -> None:
    if not answer["voted"]:
        output.print_note("The vote came too late and does not count.")
    output.print_text(_describe(answer))


def print_ballot(answer: dict[str, Any]) -> None:
    output.print_text(_describe(answer))
    if "expiresInMs" in answer:
        output.print_text(f"It expires in {format_wait(answer['expiresInMs'] / 1000)}.")
    output.print_table(("value", "votes"), sorted(answer["votes"].items(), key=lambda each: -each[1]))
    if answer["missing"]:
        output.print_fields({"no vote yet": answer["missing"]})


def print_ballots(answer: dict[str, Any]) -> None:
    rows = (
        (each["decision"], f"{each['voteCount']} of {each['voters']}", format_wait(each["expiresInMs"] / 1000))
        for each in answer["ballots"]
    )
    output.print_table(("question", "votes", "expires in"), rows)
    if answer["total"] > len(answer["ballots"]):
        output.print_note(f"{answer['total']} questions are open; these are {len(answer['ballots'])} of them")


def _describe(answer: dict[str, Any]) -> str:
    votes = f"{answer['voteCount']} of {answer['voters']} have voted"
    if answer["state"] == "decided":
        return f"The decision is {answer['finalDecision']}. {votes}."
    if answer["state"] == "open":
        return f"No decision yet: {votes}, and {answer['voters'] // 2 + 1} equal votes decide."
    return f"{ENDS[answer['state']]} {votes}."


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="cast",
        command="system.quorum.vote",
        request_type=f"{MODEL}:VoteRequest",
        help="Vote for a value. Without --instance-id, you vote with your login name.",
        example="claudebench vote cast release-1.4 yes --electorate ada,bob,eve --timeout 1m",
        arguments=("decision", "value"),
        defaults=lambda: {"instanceId": getpass.getuser()},
        show=print_vote,
        is_failure=lambda answer: not answer["voted"],
    ),
    RequestCommand(
        name="list",
        command="ballot.list",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        help="List the questions that are not decided yet.",
        example="claudebench vote list",
        changes=False,
        show=print_ballots,
    ),
    RequestCommand(
        name="show",
        command="system.quorum.status",
        request_type=f"{MODEL}:BallotRequest",
        help="Show the votes on a question, and who has not voted.",
        example="claudebench vote show release-1.4",
        arguments=("decision",),
        changes=False,
        show=print_ballot,
    ),
)
