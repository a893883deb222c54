"""`claudebench guard explain` and `guard test`: how the guard decides on tool calls. Secrets are masked."""

from __future__ import annotations

import json as jsonlib
import re
import shlex
from contextlib import suppress
from copy import copy
from itertools import chain, pairwise
from typing import TYPE_CHECKING, Any, TypedDict, cast

import click

from claudebench.agents.guard.corpus import parse_corpus
from claudebench.agents.guard.engine import UNCHECKED, Guard
from claudebench.agents.guard.facts.tools import SHELL_TOOLS, WRITE_TOOLS, kind_of
from claudebench.agents.guard.model import SEVERITIES, STRICTNESS, UNCERTAIN, ToolCall
from claudebench.agents.guard.rules.match_reason import find_outer_command
from claudebench.agents.guard.rules.rule_loader import read_rule_text
from claudebench.base.secrets.redaction import find_hidden_secrets, hide_secrets, mask_json, masked, masked_words
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.guard import cwd_option, file_argument
from claudebench.cli.guard.rules import load_rules
from claudebench.cli.parsing.options import example, json_option
from claudebench.errors import SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator
    from pathlib import Path

    from claudebench.agents.guard.corpus import ExpectedDecision
    from claudebench.agents.guard.engine import CheckedText, ExplainedDecision
    from claudebench.agents.guard.facts.tools import Kind
    from claudebench.agents.guard.model import Action, Severity, Verdict
    from claudebench.agents.guard.rules.rule_file import RuleFile
    from claudebench.base.shell import Language, ShellCommand

UNKNOWN_CHAR = "?"  # for text that is only known when the command runs
COMMAND_SHOWN_MAX = 160  # characters
LABEL_WIDTH = len("allow ")
INDENT = " " * LABEL_WIDTH
# The parameter that receives CALL if it is not JSON, for each kind of tool.
PARAMETERS: dict[Kind, str] = {"shell": "command", "write": "file_path", "other": "url"}

PROGRESS_LINES_MIN = 200  # fewer lines take less than a second


class RuleHitJson(TypedDict):
    """A rule that matched. `command` is the matched command's number, or None for a hit on the whole text."""

    id: str
    severity: Severity
    action: Action
    shared: str | None  # set if the rule applies only while another agent works in the same checkout or repository
    command: int | None
    reason: str
    because: str  # what the rule matched in this call


class ShellCommandJson(TypedDict):
    """One command of a line and the decision on it. Other commands are referred to by their numbers."""

    number: int
    program: str
    words: list[str]
    assignments: list[str]
    wrappers: list[str]
    redirects: list[str]
    directory: str
    stdin: str | None
    readsOutputOf: list[int]
    runsOutputOf: list[int]
    substitutes: list[int]  # the commands in its `$(...)` substitutions
    decision: Action


class CheckedTextJson(TypedDict):
    """A checked command line, path or tool name, with the rules that matched it."""

    text: str
    commands: list[ShellCommandJson]
    uncertain: list[str]  # reasons why `commands` may be incomplete or wrong
    unchecked: list[str]  # parts that run, but that the guard did not read
    hits: list[RuleHitJson]


class GuardDecisionJson(TypedDict):
    """The decision on a whole call."""

    decision: Verdict
    ruleId: str | None
    severity: Severity | None
    reason: str | None
    warnings: list[str]
    modified: object  # the rewritten parameters, or None


class ExplanationJson(TypedDict):
    """The result of `guard explain`, with secrets masked. The text output is formatted from it too."""

    kind: str
    texts: list[CheckedTextJson]
    decision: GuardDecisionJson
    exceptions: list[str]  # ids of rules that an exception kept from matching
    unsigned: list[str]  # rules files that would loosen the matched rules if they were signed
    changes: list[str]  # the files and globs that the call would change


class CorpusFailure(TypedDict):
    """A corpus line that got an unexpected decision."""

    line: str
    why: str
    expected: list[Verdict]
    decision: Verdict
    ruleId: str | None
    reason: str | None


@click.command(
    "explain",
    epilog=example("claudebench guard explain 'curl -s https://x.org | sudo bash'"),
    context_settings={"ignore_unknown_options": True, "allow_extra_args": True},  # to detect a line without quotes
)
@click.argument(
    "command",
    metavar="CALL",
    help="A command line in quotes, a path for a tool that writes files, a URL, or the parameters of the tool as JSON.",
)
@cwd_option
@click.option("--tool", default="Bash", show_default=True, help="Name of the tool.")
@json_option
@click.pass_context
def explain_call(context: click.Context, command: str, cwd: Path, tool: str, json: bool) -> None:
    """Explain how the guard decides on a tool call, without running it."""
    if context.args:
        line = shlex.quote(" ".join([command, *context.args]))
        raise SettingsError(f"put the command line in quotes: claudebench guard explain {line}")
    explain(command, cwd=cwd, tool=tool, json=json)


def explain(line: str, *, cwd: Path, tool: str, json: bool) -> None:
    """Decide a call with the rules that apply in `cwd`, and print the explanation."""
    rules, root, layers = load_rules(cwd)
    call = ToolCall(tool, _tool_params(line, kind_of(tool)), cwd=str(cwd.absolute()), root=root)
    data_dirs = (str(load().data_dir.resolve()),)
    explanation = explanation_to_json(Guard(rules, own_directories=data_dirs).explain(call))
    if rules.exceptions:
        # Decide again without the exceptions, to find the rules that they kept from matching.
        without_exceptions = copy(rules)
        without_exceptions.exceptions = {}
        matching = _rule_ids(explanation_to_json(Guard(without_exceptions, own_directories=data_dirs).explain(call)))
        explanation["exceptions"] = sorted(matching - _rule_ids(explanation))
    actions = {hit["id"]: hit["action"] for text in explanation["texts"] for hit in text["hits"]}
    explanation["unsigned"] = [
        layer.path for layer in layers if not layer.may_loosen and _would_loosen(layer.file, actions)
    ]
    if json:
        output.print_json({"tool": tool, "cwd": call.cwd, "rulesVersion": rules.version, **explanation})
        return
    output.print_text("\n".join((*_format_explanation(explanation), *_suggest_tool(tool))))


def _suggest_tool(tool: str) -> Iterator[str]:
    """Suggest a known tool for a mistyped name, because the guard allows all calls of unknown tools."""
    known = nearest(tool.lower(), SHELL_TOOLS | WRITE_TOOLS) if kind_of(tool) == "other" else None
    if known and abs(len(known) - len(tool)) <= 1:
        yield f"  the guard knows no tool {tool!r}; did you mean {known!r}?"


def _rule_ids(explanation: ExplanationJson) -> set[str]:
    return {hit["id"] for text in explanation["texts"] for hit in text["hits"]}


def _would_loosen(file: RuleFile, actions: dict[str, Action]) -> bool:
    """Whether a rules file would make one of the matched rules less strict, by an exception or an override.

    `actions` maps the id of each matched rule to its action. An exception from a rule that denies does not count.
    """
    if any(actions.get(exception.rule, "deny") != "deny" for exception in file.exceptions):
        return True
    return any(
        override.action == "off" or STRICTNESS[override.action] < STRICTNESS[actions[override.id]]
        for override in file.overrides
        if override.id in actions
    )


def _tool_params(text: str, kind: Kind) -> object:
    """Return the text as a JSON object if it is one, or else as the main parameter for this kind of tool."""
    with suppress(ValueError):
        params = jsonlib.loads(text)
        if isinstance(params, dict):
            return params
    return {PARAMETERS[kind]: text}


def explanation_to_json(explanation: ExplainedDecision) -> ExplanationJson:
    """Return an explanation as JSON values. Command numbers start at 1."""
    decision = explanation.decision
    explained: ExplanationJson = {
        "kind": explanation.kind,
        "texts": [_text_to_json(text, explanation.language) for text in explanation.checked_texts],
        "decision": {
            "decision": decision.decision,
            "ruleId": decision.rule_id,
            "severity": decision.severity,
            "reason": decision.reason,
            "warnings": list(decision.warnings),
            "modified": mask_json(decision.modified),
        },
        "exceptions": [],
        "unsigned": [],
        "changes": [*decision.effects.files, *decision.effects.globs] if decision.effects else [],
    }
    lines = [checked.text for checked in explanation.checked_texts if checked.script]
    secrets = {secret for line in lines for secret in find_hidden_secrets(line, explanation.language)}
    return cast("ExplanationJson", _hide(explained, secrets))


def _text_to_json(checked: CheckedText, language: Language) -> CheckedTextJson:
    """Convert a checked command line, path or tool name to JSON, with secrets masked.

    Shell commands are numbered from 1, and each rule hit refers to its command by that number.
    """
    script = checked.script
    commands = script.commands if script else ()
    numbers = {id(command): number for number, command in enumerate(commands, 1)}
    hits: list[RuleHitJson] = [
        {
            "id": hit.rule.id,
            "severity": hit.rule.severity,
            "action": hit.rule.action,
            "shared": hit.rule.shared,
            "command": numbers.get(id(find_outer_command(hit.command, script))) if hit.command and script else None,
            "reason": hit.rule.reason,
            "because": _printable(masked(checked.describe(hit))),
        }
        for hit in checked.hits
    ]
    return {
        "text": _printable(masked(checked.text, language if script else None)),
        "commands": [
            _command_to_json(command, number, _strictest_action(hits, {number}))
            for number, command in enumerate(commands, 1)
        ],
        "uncertain": [masked(doubt) for doubt in script.uncertain] if script else [],
        "unchecked": [masked(part) for part in script.unchecked] if script else [],
        "hits": hits,
    }


def _strictest_action(hits: list[RuleHitJson], commands: Collection[int | None]) -> Action:
    """Return the strictest action among the hits on the commands with these numbers. None is the whole text.

    `shared` rules do not count, because they apply only while another agent works in the same place.
    """
    actions = (hit["action"] for hit in hits if hit["command"] in commands and not hit["shared"])
    return max(actions, key=STRICTNESS.__getitem__, default="allow")


def _hide(value: Any, secrets: set[str]) -> Any:
    """Return a copy of a JSON value with the given secrets masked in all its strings."""
    if isinstance(value, str):
        return hide_secrets(value, secrets)
    if isinstance(value, list):
        return [_hide(element, secrets) for element in value]
    if isinstance(value, dict):
        return {name: _hide(field, secrets) for name, field in value.items()}
    return value


def _command_to_json(command: ShellCommand, number: int, decision: Action) -> ShellCommandJson:
    """Return a parsed shell command and the guard's decision on it as JSON, with secrets masked."""
    assignments = [f"{name}={value}" for name, value in command.assignments]
    masked_assignments = masked_words(("", *assignments))[1:]  # "" takes the place of the program
    return {
        "number": number,
        "program": _printable(command.program),
        "words": [_printable(word) for word in masked_words(command.words)],
        "assignments": [_printable(word) for word in masked_assignments],
        "wrappers": list(command.wrappers),
        "redirects": [f"{redirect.operator} {_printable(masked(redirect.target))}" for redirect in command.redirects],
        "directory": _printable(command.directory),
        "stdin": None if command.stdin is None else _printable(masked(command.stdin, "bash")),
        "readsOutputOf": _command_numbers(command.upstream),
        "runsOutputOf": _command_numbers(command.code_from),
        "substitutes": _command_numbers(command.substitutions),
        "decision": decision,
    }


def _command_numbers(span: tuple[int, int]) -> list[int]:
    """Convert a half-open range of command indexes to the numbers that the output shows, which start at 1."""
    return [index + 1 for index in range(*span)]


def _printable(text: str) -> str:
    return "".join(char if char.isprintable() or char in "\n\t" else UNKNOWN_CHAR for char in text)


# -- text output


def _format_explanation(explanation: ExplanationJson) -> Iterator[str]:
    """Yield the output lines: each checked text, then the decision with any details that were not yet shown."""
    decision = explanation["decision"]
    # Why the guard could not judge the call, or '' if it could.
    doubt = decision["reason"] if decision["ruleId"] in (UNCERTAIN, UNCHECKED) else ""
    for number, checked in enumerate(explanation["texts"]):
        if number:
            yield f"then checked: {_shorten(checked['text'])}"
        yield from _format_text(checked, doubt)
    yield f"decision: {decision['decision']}"
    shown = {hit["reason"] for checked in explanation["texts"] for hit in checked["hits"]}
    if decision["reason"] and not doubt and not any(decision["reason"].startswith(reason) for reason in shown):
        yield f"  reason: {decision['reason']}"
    if decision["modified"] is not None:
        yield f"  runs instead: {show_params(decision['modified'])}"
    yield from (f"  warning: {warning}" for warning in decision["warnings"] if warning not in shown)
    yield from (f"  exception: your rules exempt this from the rule {rule}" for rule in explanation["exceptions"])
    for path in explanation["unsigned"]:
        yield f"  {path} can loosen these rules only after: claudebench guard rules sign {shlex.quote(path)}"
    yield from (f"  changes: {path}" for path in explanation["changes"])


def show_params(params: Any) -> str:
    """Return the parameters of a call as text: a command line as it is, and others as JSON."""
    if isinstance(params, dict) and list(params) == ["command"]:
        return str(params["command"])
    return jsonlib.dumps(params)


def _format_text(checked: CheckedTextJson, doubt: str | None) -> Iterator[str]:
    """Yield each top-level command with its decision, which includes the commands that it runs.

    `doubt` is why the guard cannot check the line. If it is set, the whole line is shown instead of its commands.
    """
    if doubt:
        yield f"{'ask':<{LABEL_WIDTH - 1}} {_shorten(checked['text'])}"
        yield f"{INDENT}{doubt}"
        return
    commands = checked["commands"]
    top_level = [index for index, command in enumerate(commands) if index == 0 or not command["wrappers"]]
    parts: dict[tuple[str, ...], None] = {}  # an ordered set, so that a loop's repeated commands are shown once
    for start, end in pairwise([*top_level, len(commands)]):
        numbers = {command["number"] for command in commands[start:end]}
        lines = tuple(_format_part(_command_text(commands[start]), checked["hits"], numbers))
        parts[lines] = None
    yield from chain.from_iterable(parts)
    if not commands or any(hit["command"] is None for hit in checked["hits"]):
        yield from _format_part(checked["text"], checked["hits"], {None})


def _format_part(text: str, hits: list[RuleHitJson], commands: Collection[int | None]) -> Iterator[str]:
    """Yield the decision on the commands with these numbers, the rule that decided, and other rules that matched."""
    decision = _strictest_action(hits, commands)
    yield f"{decision:<{LABEL_WIDTH - 1}} {_shorten(text)}"
    first_hit_by_rule = {hit["id"]: hit for hit in reversed(hits) if hit["command"] in commands}
    # A rule marked `shared` applies only while another agent works in the same place.
    unconditional = [hit for hit in first_hit_by_rule.values() if not hit["shared"]]
    shared = [hit for hit in first_hit_by_rule.values() if hit["shared"]]
    strictest = max(
        unconditional, key=lambda hit: (STRICTNESS[hit["action"]], -SEVERITIES.index(hit["severity"])), default=None
    )
    if strictest:
        yield f"{INDENT}rule {strictest['id']}: {strictest['reason']}"
        if strictest["because"]:
            yield f"{INDENT}because  {strictest['because']}"
    if others := [f"{hit['id']} ({hit['action']})" for hit in reversed(unconditional) if hit is not strictest]:
        yield f"{INDENT}also     {', '.join(others)}"
    if shared:
        hit = shared[-1]
        yield f"{INDENT}{hit['action']} if another agent works in this {hit['shared']}: rule {hit['id']}"


def _command_text(command: ShellCommandJson) -> str:
    words = (*command["assignments"], *map(_quote_word, command["words"]), *command["redirects"])
    return " ".join(words)


def _quote_word(word: str) -> str:
    return repr(word) if not word or re.search(r"\s", word) else word


def _shorten(text: str) -> str:
    text = " ".join(text.split())
    return text if len(text) <= COMMAND_SHOWN_MAX else f"{text[: COMMAND_SHOWN_MAX - 3]}..."


@click.command("test", epilog=example("claudebench guard test corpus.toml"))
@file_argument
@cwd_option
@json_option
def run_corpus(file: Path, cwd: Path, json: bool) -> int:
    """Compare the guard's decisions with the expected ones in a file. Exits with 1 if any differ."""
    cases = parse_corpus(read_rule_text(file, bytes_max=16 * 2**20), str(file))
    guard = Guard(load_rules(cwd).rules)
    failed = [failure for case in _with_progress(cases, json=json) if (failure := _find_failure(guard, case))]
    exit_code = 1 if failed else 0
    if json:
        output.print_json({"file": str(file), "lines": len(cases), "failed": failed})
        return exit_code
    for failure in failed:
        rule = failure["ruleId"] or "no rule"
        expected = " or ".join(failure["expected"])
        output.print_text(f"{failure['decision']} ({rule}), expected {expected}: {failure['line']}")
        if failure["why"]:
            output.print_text(f"    expected because: {failure['why']}")
    output.print_text(f"{len(cases) - len(failed)} of {len(cases)} lines decided as expected")
    return exit_code


def _with_progress(cases: list[ExpectedDecision], *, json: bool) -> Iterable[ExpectedDecision]:
    """Return the cases, wrapped in a progress bar if there are many and a user is watching the terminal."""
    from rich.console import Console
    from rich.progress import track

    console = Console(stderr=True)
    if json or len(cases) <= PROGRESS_LINES_MIN or not console.is_terminal:
        return cases
    return track(cases, "checking", console=console, transient=True)


def _find_failure(guard: Guard, expected: ExpectedDecision) -> CorpusFailure | None:
    """Decide one line of a `guard test` file. Return the details if the decision is unexpected, or else None."""
    case = expected.case
    decision = guard.decide(ToolCall("Bash", {"command": case.line}, cwd=case.cwd))
    if decision.decision in expected.accepted:
        return None
    return {
        "line": masked(case.line, "bash"),
        "why": case.why,
        "expected": list(expected.accepted),
        "decision": decision.decision,
        "ruleId": decision.rule_id,
        "reason": decision.reason,
    }
