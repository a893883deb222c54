"""The rules that apply to a call, indexed by program and by tool."""

from __future__ import annotations

import hashlib
from functools import lru_cache
from itertools import chain
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.guard.conditions.budget import STEPS_MAX, BudgetExceeded, DecisionBudget
from claudebench.agents.guard.conditions.call_conditions import ToolCallContext, matches_call, matches_file
from claudebench.agents.guard.conditions.script_context import ScriptContext
from claudebench.agents.guard.facts.hidden_commands import find_hidden_commands, find_unknown_commands
from claudebench.agents.guard.model import START_RUN
from claudebench.agents.guard.rules.rule import Rule
from claudebench.agents.guard.rules.rule_file import expressions_of
from claudebench.agents.guard.rules.rule_index import CommandIndex
from claudebench.base import regex
from claudebench.base.shell.model import UNANALYSED_CODE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.agents.guard.model import Mode, ToolCall
    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.agents.guard.rules.exceptions import RuleException
    from claudebench.base.shell import ShellCommand, ShellScript  # noqa: TC004 - a hit is never decoded

HIDDEN_COMMAND_REASON = "the program may run its arguments as this command:"
HIDDEN_COMMAND_STEPS = 60  # to parse one
FILE_STEPS = 50  # to find the classes of a path, which reads the disk
CACHED_TOOLS_MAX = 1_000
CACHED_INDEXES_MAX = 64
QUICK_WEIGHT_MAX = 2_000  # of all expressions: a search of 256 characters takes 2 ms at most


class Hit(msgspec.Struct, frozen=True):
    """A rule that matches, and the command that it matches."""

    rule: Rule
    command: ShellCommand | None = None


BUDGET_RULE = Rule(
    id="too-much",
    severity="medium",
    action="deny",  # a rule that was not checked may deny the call
    reason="checking this call against all rules takes too long. Split it into several calls.",
)
# A rule, because the engine ignores mere uncertainty in text that may not be a command line, such as typed input.
UNANALYSED_RULE = Rule(
    id="unchecked",
    severity="medium",
    action="ask",
    reason=f"{UNANALYSED_CODE}. Use bash, or the user must approve this command.",
)


class RuleSet:
    """Rules in the order of their files. `version` is a hash of the content.

    `load_error` describes rules files that could not be read. The user then decides every call that no rule denies.
    `repository` has the rules of unsigned files. They have a budget of their own, so that they cannot prevent the check
    of the others. `is_quick` is false if the expressions of its rules can take milliseconds even for a short call.
    """

    def __init__(
        self,
        rules: Sequence[Rule],
        load_error: str = "",
        hooks_off: frozenset[str] = frozenset(),
        repository: RuleSet | None = None,
        mode: Mode = "standard",
        *,
        exceptions: Sequence[RuleException] = (),
    ) -> None:
        self.rules = tuple(rules)
        self.mode = mode
        self.exceptions: dict[str, list[RuleException]] = {}  # by the id of their rule
        for exception in exceptions:
            self.exceptions.setdefault(exception.rule, []).append(exception)
        self.repository = repository
        self.load_error = load_error
        self.hooks_off = hooks_off
        repository_version = repository.version if repository else None
        content = (self.rules, load_error, sorted(hooks_off), repository_version, mode, exceptions)
        self.version: str = hashlib.sha256(msgspec.json.encode(content)).hexdigest()[:12]
        self._command_index, is_quick = _index(self.rules)
        self.is_quick: bool = is_quick and (repository is None or repository.is_quick)
        self._file_tables = [(rule, match) for rule in self.rules for match in rule.file]
        self._call_rules = [rule for rule in self.rules if rule.call or rule.matches_every_call]
        self._calls_by_tool: dict[tuple[str, bool], list[Rule]] = {}

    @property
    def all_rules(self) -> tuple[Rule, ...]:
        """The rules of all files."""
        return self.rules + (self.repository.rules if self.repository else ())

    def match_script(
        self, script: ShellScript, paths: PathClassifier, tool: str = "Bash", steps: int = STEPS_MAX
    ) -> list[Hit]:
        """Return the rules that match commands of the script, within a budget of `steps`."""
        context = ScriptContext(script, paths, DecisionBudget(steps))
        hits = _collect_hits(
            chain(
                self._command_hits(script.commands, context, tool),
                self._hidden_command_hits(script, context, tool),
            )
        )
        if script.has_unanalysed_code:
            hits.append(Hit(UNANALYSED_RULE))
        return hits + self.repository.match_script(script, paths, tool, steps) if self.repository else hits

    def _command_hits(self, commands: Iterable[ShellCommand], context: ScriptContext, tool: str) -> Iterator[Hit]:
        """Yield a hit for each rule that matches a command, applies to the tool and has no exception for it."""
        for command in commands:
            if command.is_exempt:
                continue
            for rule in self._command_index.matching_rules(command, context):
                exceptions = self.exceptions.get(rule.id, ())
                if rule.covers(tool) and not any(exception.covers(command, context) for exception in exceptions):
                    yield Hit(rule, command)

    def _hidden_command_hits(self, script: ShellScript, context: ScriptContext, tool: str) -> Iterator[Hit]:
        """Yield rules that would stop the arguments of a program if they were a command, with the action `ask`."""
        for hidden in find_hidden_commands(script, self._command_index.programs):
            context.budget.spend(HIDDEN_COMMAND_STEPS)
            if hidden.has_unanalysed_code:
                yield Hit(UNANALYSED_RULE)
            inner = ScriptContext(hidden, context.paths, context.budget, is_argument=True)
            for hit in self._command_hits(hidden.commands, inner, tool):
                if hit.rule.id == START_RUN:  # the user could not see what the program makes of it
                    yield hit
                elif hit.rule.action in ("deny", "ask"):
                    reason = f"{HIDDEN_COMMAND_REASON} {hit.rule.reason}"
                    yield Hit(msgspec.structs.replace(hit.rule, action="ask", reason=reason), hit.command)

    def list_hidden_commands(self, script: ShellScript) -> Iterator[ShellCommand]:
        """Yield the commands that unknown programs may run, such as `git push` in `retry git push`."""
        for hidden in find_hidden_commands(script, self._command_index.programs):
            yield from hidden.commands

    def with_unknown_commands(self, script: ShellScript) -> ShellScript:
        """Return the script with an entry in `unchecked` for each command that an unknown program may run."""
        unknown = tuple(find_unknown_commands(script, self._command_index.programs))
        return msgspec.structs.replace(script, unchecked=script.unchecked + unknown) if unknown else script

    def match_files(
        self, files: Iterable[str], content: str, paths: PathClassifier, tool: str = "Write"
    ) -> dict[str, list[Hit]]:
        """Return the rules that match each file that would be written. All files share one budget."""
        budget = DecisionBudget()
        hits_by_path = {}
        for path in files:
            hits_by_path[path] = _collect_hits(self._file_hits(path, content, paths, budget, tool))
            if budget.remaining < 0:
                break
        if self.repository:
            for path, hits in self.repository.match_files(files, content, paths, tool).items():
                hits_by_path.setdefault(path, []).extend(hits)
        return hits_by_path

    def _file_hits(
        self, path: str, content: str, paths: PathClassifier, budget: DecisionBudget, tool: str
    ) -> Iterator[Hit]:
        """Yield a hit for each `[[rule.file]]` table that matches writing `content` to `path` with this tool."""
        budget.spend(FILE_STEPS)
        for rule, match in self._file_tables:
            if matches_file(match, path, content, paths, budget) and rule.covers(tool):
                yield Hit(rule)

    def match_call(self, call: ToolCall, paths: PathClassifier, *, other: bool) -> list[Hit]:
        """Return the rules that match a tool or its parameters. `other`: it neither runs commands nor writes files."""
        candidates = self._rules_for(call.tool, other=other)
        hits: list[Hit] = []
        if candidates:
            context = ToolCallContext(call, paths)
            hits = _collect_hits(
                Hit(rule)
                for rule in candidates
                if rule.matches_every_call or any(matches_call(match, context) for match in rule.call)
            )
        return hits + self.repository.match_call(call, paths, other=other) if self.repository else hits

    def has_rules_for(self, tool: str) -> bool:
        """Whether a tool that neither runs commands nor writes files needs a check."""
        return bool(
            self.load_error
            or self._rules_for(tool, other=True)
            or (self.repository and self.repository.has_rules_for(tool))
        )

    def _rules_for(self, tool: str, *, other: bool) -> list[Rule]:
        """Return the rules on a tool's name or parameters. One without `tools` applies only to the kind `other`."""
        rules = self._calls_by_tool.get((tool, other))
        if rules is None:
            rules = [rule for rule in self._call_rules if (rule.tools or other) and rule.covers(tool)]
            if len(self._calls_by_tool) < CACHED_TOOLS_MAX:
                self._calls_by_tool[tool, other] = rules
        return rules


@lru_cache(maxsize=CACHED_INDEXES_MAX)  # most repositories leave the built-in rules as they are
def _index(rules: tuple[Rule, ...]) -> tuple[CommandIndex, bool]:
    """Index the rules' command tables. Also return whether their regular expressions are fast enough to run inline."""
    weight = sum(map(regex.weight, expressions_of(rules)))
    return CommandIndex((rule, match) for rule in rules for match in rule.command), weight <= QUICK_WEIGHT_MAX


def _collect_hits(hits: Iterator[Hit]) -> list[Hit]:
    """Return all hits. If the work limit ends the search, return those found so far and a hit that denies the call."""
    collected: list[Hit] = []
    try:
        for hit in hits:
            collected.append(hit)  # noqa: PERF402 - `extend` would lose the hits before an error
    except BudgetExceeded:
        collected.append(Hit(BUDGET_RULE))
    return collected
