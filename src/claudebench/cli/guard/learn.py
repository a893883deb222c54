"""Proposes rules from your answers to the questions of agents."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

import tomlkit

from claudebench.cli import output
from claudebench.cli.guard.replay import recorded_events, start_position
from claudebench.cli.guard.user_rules import change_user_rules, load_user_rules
from claudebench.guard.conditions.command_patterns import wider_patterns
from claudebench.guard.learned_rules import ANSWERS_MIN, AnsweredLine, propose_rules
from claudebench.guard.rules.rule_file import printable

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import Client
    from claudebench.guard.learned_rules import Proposal

QUESTION_EVENTS = ["approval.requested", "approval.answered"]


def learn(client: Client, workspace: str | None, since: str, *, apply: bool, json: bool) -> None:
    """Print the proposals as the text of a rules file, or add them to the user's file."""
    rules = load_user_rules()
    names = [workspace] if workspace else client.call("system.list_workspaces")["workspaces"]
    calls = [call for name in names for call in _answered_calls(client, name, start_position(since))]
    proposals = propose_rules(calls, rules)
    known = {rule.id for rule in rules.rules}
    texts = [to_toml(proposal, known) for proposal in proposals]
    path = change_user_rules(lambda text: "\n".join([text, *texts]).lstrip()) if apply and texts else None
    if json:
        found = [_to_json(proposal) | {"toml": text} for proposal, text in zip(proposals, texts, strict=True)]
        output.print_json({"answers": len(calls), "proposals": found, "file": path and str(path)})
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


def _answered_calls(client: Client, workspace: str, after: str) -> Iterator[AnsweredLine]:
    """Yield the command lines of one workspace that a person answered. A remembered answer counts once."""
    client.select_workspace(workspace)
    questions: dict[str, dict[str, Any]] = {}
    remembered = set()
    for event in recorded_events(client, after, QUESTION_EVENTS):
        payload = event["payload"]
        if event["type"] == "approval.requested":
            questions[event["subject"]] = payload["question"]
            continue
        question = questions.pop(event["subject"], None)
        answer_id = payload.get("remembered", {}).get("id")
        if question and question.get("ruleId") and (not answer_id or answer_id not in remembered):
            remembered.add(answer_id)
            is_allowed = payload["state"] == "allowed"
            cwd, reason = question["cwd"], payload["reason"]
            yield AnsweredLine(question["ruleId"], question["tool"], question["call"], cwd, is_allowed, reason)


def _to_json(proposal: Proposal) -> dict[str, Any]:
    return {
        "rule": proposal.rule_id,
        "command": proposal.command,
        "answer": "allow" if proposal.is_allowed else "deny",
        "times": proposal.times,
    }


def to_toml(proposal: Proposal, known_ids: set[str]) -> str:
    """Return a proposal as tables of a rules file, with a comment that states what it is based on."""
    places = len({directory for covered in proposal.covered for directory in covered.directories})
    where = f"{places} repositories" if places > 1 else "one repository"
    done, other = ("allowed", "denied") if proposal.is_allowed else ("denied", "allowed")
    patterns = {pattern for covered in proposal.covered for pattern in covered.words}
    command = printable(proposal.command if len(patterns) > 1 else min(patterns))
    comment = f"# You {done} `{command}` {proposal.times} times in {where}, and never {other} it.\n"
    wrapped = {"wrapped": [*proposal.wrapped]} if proposal.wrapped else {}
    tables = [{"words": [*words], "directories": [*places]} | wrapped for words, places in proposal.covered]
    if proposal.is_allowed:
        return comment + "".join(f"[[exception]]\n{_to_lines({'rule': proposal.rule_id} | each)}" for each in tables)
    id_ = re.sub(r"[^\w.-]+", "-", f"denied-{proposal.command}")[:80]
    while id_ in known_ids:
        id_ += "-2"
    known_ids.add(id_)
    reason = f"the user always denies this{f': {proposal.reason}' if proposal.reason else '. Ask what to do instead.'}"
    rule = {"id": id_, "severity": "medium", "action": "deny", "reason": reason}
    program = {"program": [proposal.command.partition(" ")[0]]}
    commands = "".join(f"[[rule.command]]\n{_to_lines(program | each)}" for each in tables)
    return f"{comment}[[rule]]\n{_to_lines(rule)}{commands}"


def _to_lines(values: dict[str, Any]) -> str:
    lines = "".join(f"{key} = {tomlkit.item(value).as_string()}\n" for key, value in values.items())
    words = values.get("words", [])
    wider = wider_patterns(words)
    return (
        lines
        if len(wider) >= len(words)
        else f"{lines}# for other names too: words = {tomlkit.item(wider).as_string()}\n"
    )
