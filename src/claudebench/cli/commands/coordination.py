"""`claudebench coordinate vote` and `state`: majority decisions, and small values that all instances share."""

from __future__ import annotations

import getpass
import json
from collections import Counter
from copy import copy
from typing import TYPE_CHECKING

from claudebench.base.retry import format_wait
from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.request_options import Pagination, RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results

if TYPE_CHECKING:
    from claudebench.client.generated.types import StateEntry, StateWritten, Vote, VoteList, VoteResult

VOTES = "claudebench.core.domains.coordination.votes"
UNDECIDED_MESSAGES = {
    "tied": "No value can get a majority any more.",
    "expired": "The deadline passed without a decision.",
}

STATE = "claudebench.core.domains.coordination.state"
COPY_FIELDS = ("clock", "writtenMs")  # only for programs that copy a value between sites


def print_vote(answer: VoteResult) -> None:
    if not answer.voted:
        output.print_note("The vote came too late and does not count.")
    output.print_text(_describe_vote(answer))


def print_tally(answer: Vote) -> None:
    output.print_text(_describe_vote(answer))
    if answer.expires_in_ms is not None:
        output.print_text(f"It expires in {format_wait(answer.expires_in_ms / 1000)}.")
    output.print_table(("value", "votes"), Counter(answer.votes).most_common())
    if answer.missing:
        output.print_fields({"no vote yet": answer.missing})


def print_votes(answer: VoteList) -> None:
    rows = (
        (vote.decision, f"{vote.vote_count} of {vote.voters}", format_wait(vote.expires_in_ms / 1000))
        for vote in answer.votes
    )
    output.print_table(("question", "votes", "expires in"), rows)
    if answer.total > len(answer.votes):
        output.print_note(f"{answer.total} questions are open; these are {len(answer.votes)} of them")


def _describe_vote(answer: Vote | VoteResult) -> str:
    votes = f"{answer.vote_count} of {answer.voters} have voted"
    if answer.state == "decided":
        return f"The decision is {answer.final_decision}. {votes}."
    if answer.state == "open":
        return f"No decision yet: {votes}, and {answer.voters // 2 + 1} equal votes decide."
    end = UNDECIDED_MESSAGES.get(answer.state, f"The vote is {answer.state}.")
    return f"{end} {votes}."


vote_group = create_group("vote", "claudebench coordinate vote cast release-1.4 yes --electorate ada,bob,eve")

add_commands(
    vote_group,
    RequestCommand(
        name="cast",
        command="system.quorum.vote",
        request_type=f"{VOTES}:VoteRequest",
        result_type=lambda: results.VoteResult,
        help="Vote for a value. Without --instance-id, you vote with your login name.",
        example="claudebench coordinate vote cast release-1.4 yes --electorate ada,bob,eve --timeout 1m",
        arguments=("decision", "value"),
        defaults=lambda: {"instanceId": getpass.getuser()},
        show=print_vote,
        is_failure=lambda answer: not answer.voted,
    ),
    RequestCommand(
        name="list",
        command="vote.list",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        result_type=lambda: results.VoteList,
        help="List the questions that are not decided yet.",
        example="claudebench coordinate vote list",
        changes=False,
        show=print_votes,
    ),
    RequestCommand(
        name="show",
        command="vote.get",
        request_type=f"{VOTES}:VoteIdRequest",
        result_type=lambda: results.Vote,
        help="Show the votes on a question, and who has not voted.",
        example="claudebench coordinate vote show release-1.4",
        arguments=("decision",),
        changes=False,
        show=print_tally,
    ),
)


def print_value(answer: StateEntry | StateWritten) -> None:
    """Print a shared value. Version 0 means that there is none, and `siblings` are conflicting concurrent writes."""
    if not answer.version:
        output.print_note("The key has no value.")
    if siblings := answer.siblings:
        output.print_note(
            f"{len(siblings)} sites wrote this key concurrently. To keep one value: claudebench coordinate state merge"
        )
        output.print_table(("site", "data"), ((sibling.site, json.dumps(sibling.data)) for sibling in siblings))
    shown = copy(answer)
    shown.siblings = None
    output.print_fields(output.list_fields(shown))


state_group = create_group("state", "claudebench coordinate state set limits/builds 4 --expected-version 0")

add_commands(
    state_group,
    RequestCommand(
        name="get",
        command="state.get",
        request_type=f"{STATE}:StateGet",
        result_type=lambda: results.StateEntry,
        help="Show a value and its version. Exits with 1 if there is none.",
        example="claudebench coordinate state get limits/builds",
        arguments=("key",),
        changes=False,
        show=print_value,
        is_failure=lambda answer: not answer.version,
    ),
    RequestCommand(
        name="set",
        command="state.sync",
        request_type=f"{STATE}:StateSync",
        help="Write a value. It fails if somebody else has changed the value since the version that you name.",
        example="claudebench coordinate state set limits/builds 4 --expected-version 0",
        arguments=("key", "data"),
        hidden=(*COPY_FIELDS, "merge"),
    ),
    RequestCommand(
        name="merge",
        command="state.sync",
        request_type=f"{STATE}:StateSync",
        result_type=lambda: results.StateWritten,
        help="Merge the values that several sites wrote concurrently. Exits with 1 if the key has no value.",
        example="claudebench coordinate state merge colours union",
        arguments=("key", "merge"),
        hidden=(*COPY_FIELDS, "data", "expectedVersion", "site"),
        show=print_value,
        is_failure=lambda answer: not answer.version,
    ),
    RequestCommand(
        name="list",
        command="state.list",
        request_type=f"{STATE}:StateList",
        result_type=lambda: results.StateKeys,
        help="List the keys.",
        example="claudebench coordinate state list",
        changes=False,
        pagination=Pagination(items_field="keys", cursor_param="after", next_cursor_field="nextAfter"),
        show=lambda answer: output.print_table(
            ("key", "version"), ((entry.key, entry.version) for entry in answer.keys)
        ),
    ),
    RequestCommand(
        name="delete",
        command="state.delete",
        request_type=f"{STATE}:StateDelete",
        help="Delete a value, if it still has the expected version.",
        example="claudebench coordinate state delete limits/builds --expected-version 1",
        arguments=("key",),
    ),
)
