"""`claudebench guard replay` decides recorded calls again. `guard learn` proposes rules from recorded answers."""

from __future__ import annotations

import re
from collections import Counter
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, TypedDict

import click
import msgspec
import tomlkit
from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TextColumn

from claudebench.agents.guard.call_summary import call_from_summary
from claudebench.agents.guard.conditions.command_patterns import wider_patterns
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.learned_rules import ANSWERS_MIN, AnsweredLine, propose_rules
from claudebench.agents.guard.rules.rule_file import parse_rule_file, printable
from claudebench.agents.guard.rules.rule_layers import RuleLayer, compose
from claudebench.agents.guard.rules.rule_loader import read_rule_text
from claudebench.base.secrets.redaction import mask_json
from claudebench.cli import output
from claudebench.cli.client import connect
from claudebench.cli.guard.explain import show_params
from claudebench.cli.guard.settings import change_user_rules, load_user_rules
from claudebench.cli.parsing.options import EXISTING_FILE, example, json_option, server_options, with_client
from claudebench.cli.parsing.values import parse_duration
from claudebench.client.records import old_sentences
from claudebench.core.log.position import parse_position
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.agents.guard.learned_rules import Proposal
    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import Event

PAGE_SIZE = 1_000
CHANGES_SHOWN_MAX = 100
NOT_REPEATABLE = frozenset({"leased-file", "halted"})  # decisions that depend on what others did at that time
ASKING = frozenset({"unsure", "unchecked", "rules-unreadable"})  # ids under which the guard asks without a rule
QUESTION_EVENTS = ["approval.requested", "approval.answered", "approval.closed", "hook.dialog_allowed"]


class QuestionedCall(TypedDict):
    """The call in an `approval.requested` event. Only the fields that the guard commands read are listed."""

    ruleId: str
    tool: str
    call: str
    cwd: str


class RecordedQuestion(msgspec.Struct):
    """A question that a rule asked, and its outcome.

    Only an answer from the operator has an `answer_id`. All questions that one answer settled share that id.
    """

    call: QuestionedCall
    time: str
    state: str = "unanswered"
    reason: str = ""
    answer_id: str = ""


class ChangedDecision(msgspec.Struct, frozen=True):
    """A recorded call that the new rules decide differently."""

    before: str
    after: str
    rule_id: str | None
    call: str
    time: str  # of the last such call
    times: int = 1


@click.command(epilog=example("claudebench guard replay --rules rules.toml --since 12h"))
@click.option("--rules", "file", type=EXISTING_FILE, required=True, help="The rules file to try.")
@click.option("--since", default="7d", show_default=True, help="Age of the oldest call, such as 7d, 12h, 30m or 45s.")
@with_client
@json_option
def replay(client: TerminalClient, file: Path, since: str, json: bool) -> None:
    """Show which recorded decisions a rules file would change."""
    rules = compose([RuleLayer(str(file), parse_rule_file(read_rule_text(file), str(file)), may_loosen=True)])
    guard = Guard(rules)
    shared_rules = {rule.id for rule in rules.all_rules if rule.shared}
    asking = ASKING | {rule.id for rule in load_user_rules().all_rules if rule.action == "ask"}
    counts: Counter[tuple[str, str]] = Counter()
    changes: dict[tuple[str, str, str], ChangedDecision] = {}
    for event in _with_progress(recorded_events(client, start_position(since), ["hook.decided"]), json=json):
        call = call_from_summary(event.payload)
        rule_id = event.payload["ruleId"]
        if call is None or rule_id in NOT_REPEATABLE:
            continue
        # For a question, the log records the answer, so the original `ask` is inferred from the rule.
        recorded = event.payload.get("wouldBe", event.payload["decision"])
        before = "ask" if rule_id in asking else recorded
        decision = guard.decide(call)
        # A `shared` rule matched, so another agent worked there at the time. Assume the same for the new decision.
        if decision.effects and decision.effects.if_shared and rule_id in shared_rules:
            decision = decision.effects.if_shared
        counts[before, decision.decision] += 1
        if before != decision.decision:
            shown = show_params(mask_json(call.params))
            key = (before, decision.decision, shown)
            times = changes[key].times + 1 if key in changes else 1
            changes[key] = ChangedDecision(before, decision.decision, decision.rule_id, shown, event.time, times)
    _print_report(counts, list(changes.values()), rules.version, json=json)


@click.command(epilog=example("claudebench guard watched --since 12h"))
@click.option("--since", default="7d", show_default=True, help="Age of the oldest call, such as 7d, 12h, 30m or 45s.")
@with_client
@json_option
def watched(client: TerminalClient, since: str, json: bool) -> None:
    """List the calls that the guard would have stopped in the mode watch."""
    events = _with_progress(recorded_events(client, start_position(since), ["hook.decided"]), json=json)
    calls = [{"time": event.time, **event.payload} for event in events if "wouldBe" in event.payload]
    if json:
        output.print_json({"calls": calls})
    elif calls:
        counts = Counter((call["wouldBe"], call["ruleId"], _show_call(call)) for call in calls)
        output.print_table(("times", "would", "rule", "call"), [(times, *row) for row, times in counts.most_common()])
    else:
        output.print_text(f"The guard would have stopped no call here in the last {since}.")


def _show_call(decided: dict[str, Any]) -> str:
    """Return one line for a `hook.decided` payload: the command, or the tool with its paths or input."""
    details = " ".join(decided.get("paths", ())) or decided.get("input", "")
    return printable(decided.get("command") or f"{decided['tool']} {details}")


def start_position(since: str) -> str:
    """Return the log position of a moment in the past: positions begin with milliseconds since 1970."""
    start = datetime.now(UTC) - parse_duration(since, "--since")
    return f"{max(0, int(start.timestamp() * 1000))}-0"


def recorded_events(client: TerminalClient, after: str, types: list[str]) -> Iterator[Event]:
    """Yield the events of some types after a position, the oldest first."""
    more = True
    while more:
        page = client.event.list(after=after, types=types, limit=PAGE_SIZE)
        yield from page.events
        after = page.next_after
        more = page.has_more


def _with_progress(events: Iterator[Event], *, json: bool) -> Iterator[Event]:
    """Yield the events unchanged. On a terminal, show a running count unless the output is JSON."""
    console = Console(stderr=True)
    if json or not console.is_terminal:
        yield from events
        return
    with Progress(SpinnerColumn(), TextColumn("{task.completed} calls"), console=console, transient=True) as progress:
        task = progress.add_task("replay", total=None)
        for event in events:
            yield event
            progress.advance(task)


def _print_report(
    counts: Counter[tuple[str, str]], changes: list[ChangedDecision], version: str, *, json: bool
) -> None:
    """Print the changed decisions and a total. `counts` has the number of calls for each (old, new) decision."""
    total = sum(counts.values())
    if json:
        decisions = [{"before": before, "after": after, "calls": calls} for (before, after), calls in counts.items()]
        changed = msgspec.to_builtins(changes)
        output.print_json({"calls": total, "rulesVersion": version, "decisions": decisions, "changed": changed})
        return
    for change in changes[:CHANGES_SHOWN_MAX]:
        rule = f" by {change.rule_id}" if change.rule_id else ""
        times = f" ({change.times} times)" if change.times > 1 else ""
        output.print_text(f"{change.before} -> {change.after}{rule}{times}: {change.call}")
    if len(changes) > CHANGES_SHOWN_MAX:
        output.print_text(f"... and {len(changes) - CHANGES_SHOWN_MAX} more; use --json to see all")
    same = sum(calls for (before, after), calls in counts.items() if before == after)
    output.print_text(
        f"{total} recorded calls checked with rules {version}: {same} unchanged, {total - same} decided differently"
    )


@click.command("learn", epilog=example("claudebench guard learn --since 30d"))
@click.option("--since", default="30d", show_default=True, help="Age of the oldest answer, such as 30d, 12h or 45m.")
@click.option("--apply", is_flag=True, help="Add the proposed rules to your rules file.")
@server_options
@json_option
def learn_rules(since: str, apply: bool, url: str, workspace: str | None, token_file: Path | None, json: bool) -> None:
    """Propose rules for calls that you always allow or deny.

    Three equal answers are needed. The output is the text of a rules file. A proposal covers only such commands, in the
    repositories where you answered.
    """
    learn(connect(url, workspace, token_file), workspace, since, apply=apply, json=json)


def learn(client: TerminalClient, workspace: str | None, since: str, *, apply: bool, json: bool) -> None:
    """Print the proposals as the text of a rules file, or add them to the user's file."""
    rules = load_user_rules()
    questions = recorded_questions(client, workspace, start_position(since))
    # An answer that settled several questions counts once.
    by_answer = {question.answer_id: question for question in questions if question.answer_id}
    calls = [
        AnsweredLine(
            rule_id=question.call["ruleId"],
            tool=question.call["tool"],
            line=question.call["call"],
            cwd=question.call["cwd"],
            is_allowed=question.state == "allowed",
            reason=question.reason,
        )
        for question in by_answer.values()
    ]
    proposals = propose_rules(calls, rules)
    known_ids = {rule.id for rule in rules.rules}
    texts = [to_toml(proposal, known_ids) for proposal in proposals]
    path = None
    if apply and texts:
        path = change_user_rules(lambda text: "\n".join([text, *texts]).lstrip())
    if json:
        entries = [_to_json(proposal) | {"toml": text} for proposal, text in zip(proposals, texts, strict=True)]
        output.print_json({"answers": len(calls), "proposals": entries, "file": str(path) if path else None})
        return
    output.print_text("\n".join(texts), end="")
    if not texts:
        output.print_note(
            f"no rule to propose: you have answered no kind of command {ANSWERS_MIN} times the same way. "
            "Answers in the dialogs of agents do not count."
        )
    elif path:
        output.print_note(f"saved in {path}; to see the effect on past calls: claudebench guard replay --rules {path}")
    else:
        output.print_note("to add this to your rules: claudebench guard learn --apply")


def recorded_questions(client: TerminalClient, workspace: str | None, after: str) -> Iterator[RecordedQuestion]:
    """Yield the questions that rules have asked after a position, in one workspace or in all.

    Each question's outcome is rebuilt from its events. The client stays in the last workspace that was read.
    """
    workspaces = [workspace] if workspace else client.workspaces.list().workspaces
    for name in workspaces:
        client.select_workspace(name)
        questions: dict[str, RecordedQuestion] = {}
        for event in _question_events(client, after):
            id_ = event.subject
            payload = event.payload
            match event.type, questions.get(id_):
                case "approval.requested", _ if payload["question"].get("ruleId"):
                    questions[id_] = RecordedQuestion(payload["question"], event.time)
                case "approval.answered", RecordedQuestion() as question:
                    question.state = payload["state"]
                    question.reason = payload["reason"]
                    question.answer_id = payload.get("remembered", {}).get("id", id_)
                case "approval.closed", RecordedQuestion() as question if _was_answered_in_dialog(payload):
                    question.state = "denied"  # unless `hook.dialog_allowed` follows
                case "hook.dialog_allowed", RecordedQuestion() as question:
                    question.state = "allowed"
        yield from questions.values()


def _was_answered_in_dialog(closed: dict[str, Any]) -> bool:
    return bool(closed.get("inDialog")) or closed["reason"] == old_sentences.ANSWERED_IN_DIALOG


def _question_events(client: TerminalClient, after: str) -> list[Event]:
    """Return the events about questions after a position, the oldest first.

    They are read from the SQL record, which is faster and reaches further back. Newer events come from the log.
    """
    try:
        record_end = max(after, client.record.status().position, key=parse_position)
    except Unavailable:
        return [*recorded_events(client, after, QUESTION_EVENTS)]
    search = partial(client.event.search, archived=True, types=QUESTION_EVENTS, after=after, limit=PAGE_SIZE)
    pages = [search()]
    while pages[-1].has_more:
        pages.append(search(before=pages[-1].next_before))
    events = [event for page in pages for event in page.events]
    return [*reversed(events), *recorded_events(client, record_end, QUESTION_EVENTS)]


def _to_json(proposal: Proposal) -> dict[str, Any]:
    return {
        "rule": proposal.rule_id,
        "command": proposal.command,
        "answer": "allow" if proposal.is_allowed else "deny",
        "times": proposal.times,
    }


def to_toml(proposal: Proposal, known_ids: set[str]) -> str:
    """Return a proposal as tables of a rules file, after a comment that states what it is based on.

    An allowed command becomes an `[[exception]]`. A denied one becomes a `[[rule]]`, whose id is added to `known_ids`.
    """
    comment = _proposal_comment(proposal)
    wrapped = {"wrapped": [*proposal.wrapped]} if proposal.wrapped else {}
    tables = [{"words": [*words], "directories": [*directories]} | wrapped for words, directories in proposal.covered]
    if proposal.is_allowed:
        return comment + "".join(f"[[exception]]\n{_to_lines({'rule': proposal.rule_id} | table)}" for table in tables)
    # Derive a valid, unused rule id from the command.
    id_ = re.sub(r"[^\w.-]+", "-", f"denied-{proposal.command}")[:80]
    while id_ in known_ids:
        id_ += "-2"
    known_ids.add(id_)
    if proposal.reason:
        reason = f"the user always denies this: {proposal.reason}"
    else:
        reason = "the user always denies this. Ask what to do instead."
    rule = {"id": id_, "severity": "medium", "action": "deny", "reason": reason}
    program = {"program": [proposal.command.partition(" ")[0]]}
    commands = "".join(f"[[rule.command]]\n{_to_lines(program | table)}" for table in tables)
    return f"{comment}[[rule]]\n{_to_lines(rule)}{commands}"


def _proposal_comment(proposal: Proposal) -> str:
    """Return the TOML comment above a proposed rule: how often and where the user gave this answer."""
    repositories = {directory for covered in proposal.covered for directory in covered.directories}
    where = f"{len(repositories)} repositories" if len(repositories) > 1 else "one repository"
    answer = "allowed" if proposal.is_allowed else "denied"
    opposite = "denied" if proposal.is_allowed else "allowed"
    patterns = {pattern for covered in proposal.covered for pattern in covered.words}
    command = printable(proposal.command if len(patterns) > 1 else min(patterns))
    return f"# You {answer} `{command}` {proposal.times} times in {where}, and never {opposite} it.\n"


def _to_lines(values: dict[str, Any]) -> str:
    """Return a table's keys as TOML. If wildcards would shorten its `words`, a comment suggests them."""
    lines = "".join(f"{key} = {tomlkit.item(value).as_string()}\n" for key, value in values.items())
    words = values.get("words", [])
    wider = wider_patterns(words)
    if len(wider) < len(words):
        lines += f"# for other names too: words = {tomlkit.item(wider).as_string()}\n"
    return lines
