"""Proposes rules from the user's answers to the guard's questions.

Calls are alike if the same rule asks about the same program and verb. After `ANSWERS_MIN` equal answers and no
different answer, a proposal covers these commands in these repositories, and nothing else.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.guard.conditions.command_patterns import exact_patterns
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.action_words import chooses_target
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.rules.exceptions import reads_input
from claudebench.agents.guard.rules.match_reason import find_verb
from claudebench.base.machine.repository import find_repository

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.agents.guard.rules.rule_set import RuleSet

ANSWERS_MIN = 3
PATTERNS_MAX = 100  # for one repository
# Wrappers that run a command unchanged on this machine. Others get no proposal: a pattern cannot show the host of
# `ssh`, the container of `docker exec` or the input of `xargs`, so it would cover more than the user answered.
_LOCAL_WRAPPERS = frozenset({
    "bash", "sh", "zsh", "time", "timeout", "nice", "nohup", "command", "exec", "env", "sudo", "npx", "pnpm", "yarn",
    "bunx", "uv", "uvx", "poetry", "pipenv", "bundle",
})  # fmt: skip


class AnsweredLine(NamedTuple):
    """A command line that a rule asked about, and the user's answer."""

    rule_id: str
    tool: str
    line: str
    cwd: str
    is_allowed: bool
    reason: str = ""  # what the user wrote for the agent


class CoveredCommands(NamedTuple):
    """Command patterns (see `command_patterns`), and the repositories in which the user answered them."""

    words: tuple[str, ...]
    directories: tuple[str, ...]


class Proposal(NamedTuple):
    """A kind of command that the user always allowed or always denied."""

    rule_id: str
    command: str  # the program and its verb
    is_allowed: bool
    times: int
    covered: tuple[CoveredCommands, ...]
    wrapped: tuple[str, ...]  # programs that ran the commands
    reason: str


class _AskedCommand(NamedTuple):
    """One command of an answered line that the line's rule matches."""

    call: AnsweredLine
    name: str  # the program and its verb
    words: tuple[str, ...]
    wrappers: tuple[str, ...]
    directory: str  # of the repository


def propose_rules(calls: Iterable[AnsweredLine], rules: RuleSet) -> list[Proposal]:
    """Return the proposals for some answered calls, the most frequent first.

    Calls that `rules` now allow or deny are ignored.
    """
    guard = Guard(rules)
    # A kind is a rule, a program with its verb, and wrappers. A call is one answer for each kind that it contains.
    answers_by_kind: dict[tuple[object, ...], list[list[_AskedCommand]]] = defaultdict(list)
    for call in calls:
        commands_by_kind: dict[tuple[object, ...], list[_AskedCommand]] = defaultdict(list)
        for command in _asked_commands(call, guard):
            commands_by_kind[call.rule_id, command.name, command.wrappers].append(command)
        for kind, commands in commands_by_kind.items():
            answers_by_kind[kind].append(commands)
    proposals = [proposal for answers in answers_by_kind.values() if (proposal := _propose(answers))]
    return sorted(proposals, key=lambda proposal: -proposal.times)


def _asked_commands(call: AnsweredLine, guard: Guard) -> Iterator[_AskedCommand]:
    """Yield the commands of a line that its rule asked about, without those with variables or input.

    Commands are skipped if their words alone do not show what they do, as after `kubectl config use-context`. A pattern
    for them would cover more than the user answered.
    """
    explanation = guard.explain(ToolCall(call.tool, {"command": call.line}, cwd=call.cwd))
    if explanation.decision.decision == "deny":
        return
    paths = PathClassifier(call.cwd)
    for checked in explanation.checked_texts:
        if not checked.script or checked.script.uncertain:  # such as a line that the log cut off
            continue
        if any(map(chooses_target, checked.script.commands)):
            continue
        for hit in checked.hits:
            rule = hit.rule
            command = hit.command
            if rule.id != call.rule_id or not command or not command.words or command.assignments:
                continue
            if reads_input(command) or not _LOCAL_WRAPPERS.issuperset(command.wrappers):
                continue
            repository = find_repository(paths.absolute(".", command.directory))
            if repository and repository.root:
                name = " ".join((command.program, *find_verb(rule, command, checked.script, paths)))
                yield _AskedCommand(call, name, command.words, command.wrappers, repository.root)


def _propose(answers: list[list[_AskedCommand]]) -> Proposal | None:
    """Return a proposal if there are enough answers and all are equal.

    Each entry of `answers` holds the commands of one answered line. All commands are of one kind.
    """
    calls = [commands[0].call for commands in answers]
    covered = _cover([command for commands in answers for command in commands])
    if len(answers) < ANSWERS_MIN or len({call.is_allowed for call in calls}) > 1 or not covered:
        return None
    first = answers[0][0]
    reason = next((call.reason for call in reversed(calls) if call.reason), "")
    return Proposal(
        first.call.rule_id, first.name, first.call.is_allowed, len(answers), covered, first.wrappers, reason
    )


def _cover(commands: Iterable[_AskedCommand]) -> tuple[CoveredCommands, ...]:
    """Return each repository's command patterns. Repositories with identical patterns share an entry."""
    by_directory: dict[str, list[tuple[str, ...]]] = defaultdict(list)
    for command in commands:
        by_directory[command.directory].append(command.words)
    by_patterns: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for directory, asked in sorted(by_directory.items()):
        by_patterns[tuple(exact_patterns(asked)[:PATTERNS_MAX])].append(directory)
    return tuple(CoveredCommands(words, tuple(directories)) for words, directories in by_patterns.items() if words)
