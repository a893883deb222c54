"""Proposes rules from the answers of a person to the questions of the guard.

Calls are alike if the same rule asks about the same program and verb. After `ANSWERS_MIN` equal answers and no other
one, a proposal covers these commands in these repositories, and nothing else.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from claudebench.guard.conditions.command_patterns import exact_patterns
from claudebench.guard.engine import Guard
from claudebench.guard.facts.action_words import chooses_target
from claudebench.guard.model import ToolCall
from claudebench.guard.paths.call_paths import PathClassifier
from claudebench.guard.rules.exceptions import reads_input
from claudebench.guard.rules.match_reason import find_verb
from claudebench.machine.repository import find_repository

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.guard.rules.rule_set import RuleSet

ANSWERS_MIN = 3
PATTERNS_MAX = 100  # of one repository
# They run the words that a pattern shows, on this machine. A pattern would not show the host of `ssh`, the container of
# `docker exec` or the input of `xargs`, and therefore cover others.
_LOCAL_WRAPPERS = frozenset({
    "bash", "sh", "zsh", "time", "timeout", "nice", "nohup", "command", "exec", "env", "sudo", "npx", "pnpm", "yarn",
    "bunx", "uv", "uvx", "poetry", "pipenv", "bundle",
})  # fmt: skip


class AnsweredLine(NamedTuple):
    """A command line that a rule asked about, and the answer of a person."""

    rule_id: str
    tool: str
    line: str
    cwd: str
    is_allowed: bool
    reason: str = ""  # what the person wrote for the agent


class CoveredCommands(NamedTuple):
    """Patterns of commands, see `command_patterns`, and the repositories in which a person answered them."""

    words: tuple[str, ...]
    directories: tuple[str, ...]


class Proposal(NamedTuple):
    """A kind of command that a person always allowed or always denied."""

    rule_id: str
    command: str  # the program and its verb
    is_allowed: bool
    times: int
    covered: tuple[CoveredCommands, ...]
    wrapped: tuple[str, ...]  # programs that ran the commands
    reason: str


class _AskedCommand(NamedTuple):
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
    alike: dict[tuple[object, ...], list[list[_AskedCommand]]] = defaultdict(list)
    for call in calls:
        of_call: dict[tuple[object, ...], list[_AskedCommand]] = defaultdict(list)
        for command in _asked_commands(call, guard):
            of_call[call.rule_id, command.name, command.wrappers].append(command)
        for kind, commands in of_call.items():
            alike[kind].append(commands)
    proposals = [found for answers in alike.values() if (found := _propose(answers))]
    return sorted(proposals, key=lambda proposal: -proposal.times)


def _asked_commands(call: AnsweredLine, guard: Guard) -> Iterator[_AskedCommand]:
    """Yield the commands of a line that its rule asked about, without those with variables or input."""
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
    """Return a proposal for equal answers. Each has the commands of one line, which are all of one kind."""
    calls = [commands[0].call for commands in answers]
    covered = _cover([command for commands in answers for command in commands])
    if len(answers) < ANSWERS_MIN or len({call.is_allowed for call in calls}) > 1 or not covered:
        return None
    (first, *_), *_ = answers
    reason = next((call.reason for call in reversed(calls) if call.reason), "")
    return Proposal(
        first.call.rule_id, first.name, first.call.is_allowed, len(answers), covered, first.wrappers, reason
    )


def _cover(commands: Iterable[_AskedCommand]) -> tuple[CoveredCommands, ...]:
    """Return patterns for the commands of each repository, so that none covers a command of another one."""
    by_directory: dict[str, list[tuple[str, ...]]] = defaultdict(list)
    for command in commands:
        by_directory[command.directory].append(command.words)
    by_patterns: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for directory, asked in sorted(by_directory.items()):
        by_patterns[tuple(exact_patterns(asked)[:PATTERNS_MAX])].append(directory)
    return tuple(CoveredCommands(words, tuple(places)) for words, places in by_patterns.items() if words)
