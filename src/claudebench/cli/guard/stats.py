"""`claudebench guard stats` counts each rule's questions. `guard silence` stops a rule from asking."""

from __future__ import annotations

import sys
from collections import Counter
from typing import TYPE_CHECKING

import click

from claudebench.agents.guard.rules.rule_layers import shipped_file
from claudebench.cli import output
from claudebench.cli.guard.replay import recorded_questions, start_position
from claudebench.cli.guard.settings import change_user_rules, load_user_rules, read_user_rules
from claudebench.cli.parsing.options import example, json_option, with_global_client
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

COLUMNS = ("rule", "asked", "allowed", "denied", "unanswered", "last")
ANSWERS_TO_OFFER = 5  # approvals before `stats` offers to silence a rule
NOT_SILENCEABLE = "it is unknown, does not ask, is critical, protects the guard, or is set in your rules file"
# Not "off": an exception, or an override of a repository, that names a missing rule makes its file invalid.
OVERRIDE = '\n[[override]]\nid = "{}"\naction = "warn"\nwhy = "claudebench guard silence"\n'


@click.command(epilog=example("claudebench guard stats --since 7d"))
@click.option("--since", default="30d", show_default=True, help="Age of the oldest request, such as 30d, 12h or 45m.")
@with_global_client
@json_option
def stats(client: TerminalClient, since: str, json: bool) -> None:
    """Show how often each rule asked and how you answered, and offer to silence those that you always allow."""
    questions = sorted(
        recorded_questions(client, workspace=None, after=start_position(since)), key=lambda question: question.time
    )
    rows = []
    offered = []
    silenceable = _silenceable_rules()
    for rule, asked in Counter(question.call["ruleId"] for question in questions).most_common():
        rule_questions = [question for question in questions if question.call["ruleId"] == rule]
        states = Counter(question.state for question in rule_questions)
        last_call = rule_questions[-1].call["call"]
        rows.append((rule, asked, states["allowed"], states["denied"], states["unanswered"], last_call))
        # An agent can forge answers in its dialog, but not their time, so dialog answers count once per hour.
        answers = {question.answer_id or question.time.partition(":")[0] for question in rule_questions}
        if rule in silenceable and states["allowed"] == asked and len(answers) >= ANSWERS_TO_OFFER:
            offered.append(rule)
    if json:
        rules = [dict(zip(COLUMNS, row, strict=True)) for row in rows]
        output.print_json({"since": questions[0].time if questions else None, "rules": rules, "offered": offered})
    elif rows:
        output.print_table(COLUMNS, rows)
        output.print_note(f"approval requests since {questions[0].time.partition('T')[0]}, in all repositories")
        for rule in offered:
            if not (sys.stdin.isatty() and sys.stdout.isatty()):
                output.print_note(f"you always allowed {rule}; to silence it: claudebench guard silence {rule}")
            elif click.confirm(f"You always allowed {rule}. Run all its calls without approval from now on?"):
                click.get_current_context().invoke(silence, rule=rule)
    else:
        output.print_text(f"No rule has asked in the last {since}. To check that the guard is on: claudebench doctor")


@click.command(epilog=example("claudebench guard silence publish"))
@click.argument("rule", help="Id of the rule.")
@click.option("--undo", is_flag=True, help="Let the rule ask again.")
def silence(rule: str, undo: bool) -> None:
    """Let a rule warn the agent instead of asking you."""
    override = OVERRIDE.format(rule)

    def change(text: str) -> str:
        """Return the rules file's text with the override that silences the rule added, or with `undo` removed."""
        if undo and override not in text:
            raise SettingsError(f"this command has not silenced {rule!r}; look for an [[override]] in your rules file")
        if not undo and override in text:
            return text
        if not undo and rule not in _silenceable_rules():
            raise SettingsError(f"{rule!r} cannot be silenced: {NOT_SILENCEABLE}. See: claudebench guard rules list")
        return text.replace(override, "") if undo else text + override

    path = change_user_rules(change)
    effect = "asks again" if undo else f"only warns; to undo this: claudebench guard silence {rule} --undo"
    output.print_text(f"saved in {path}\n{rule} {effect}")


def _silenceable_rules() -> set[str]:
    """Return the ids of the rules that ask, except critical ones, the guard's own and any set in the user's file."""
    file = read_user_rules()
    protected = {rule.id for rule in (*shipped_file("builtin/claudebench.toml").rules, *file.rules)}
    asking = {rule.id for rule in load_user_rules().all_rules if rule.action == "ask" and rule.severity != "critical"}
    return asking - protected - {override.id for override in file.overrides}
