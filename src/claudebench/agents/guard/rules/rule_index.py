"""Finds the `[[rule.command]]` tables that match a command, without a check of all tables.

The tables for a program are selected once. Most conditions depend only on the words of a command, so the tables that
meet them are cached for each command. The other conditions depend on the folder, the disk or other commands of the
line, and are checked each time.

A rare key is a table key that few commands can meet, such as `wrapped`. Its tables are indexed by (key, value), for
example ("wrapped", "sudo"), and checked only for commands with that entry. The value "" stands for any value.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, cast

from claudebench.agents.guard.conditions.budget import SEARCH_SHIFT
from claudebench.agents.guard.conditions.command_conditions import matches_command, split_conditions, wrapper_names
from claudebench.agents.guard.conditions.script_context import WRITING_PROGRAMS, executed_file
from claudebench.agents.guard.conditions.word_conditions import GLOB_CHARS, has_option, has_text
from claudebench.agents.guard.facts.hidden_commands import ProgramNames
from claudebench.agents.guard.paths.globs import Globs, globs_of
from claudebench.base import regex
from claudebench.base.shell.model import UNANALYSED_SHELLS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.guard.conditions.rule_tables import CommandMatch
    from claudebench.agents.guard.conditions.script_context import Condition, ScriptContext
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.base.shell import ShellCommand

CACHED_PROGRAMS_MAX = 1_000
CACHED_COMMANDS_MAX = 10_000
CACHED_CHARS_MAX = 300  # of a command and its standard input

# A table with one of these keys matches few commands, so it is found by the key and its value. The rarest come first.
RARE_KEYS = (
    "recursive", "runs_output_of", "wrapped", "within", "writes", "runs_file_of", "variables", "answered",
    "input_paths", "input_from", "after", "mentions",
)  # fmt: skip
_INPUT_ENTRIES = (("input_paths", ""), ("input_from", ""))
_KEYS_WITH_VALUES = ("wrapped", "writes", "mentions")  # a command must have one of the listed values


def _rare_entries(command: ShellCommand, context: ScriptContext) -> list[tuple[str, str]]:
    """Return the rare keys that can match a command, each with a value, or "" for any."""
    entries = _entries_of_position(command, context)
    if classes := context.used_classes(command):
        entries += [("mentions", name) for name in classes]
    if command.wrappers:
        entries += [("wrapped", name) for name in wrapper_names(command)]
    if command.redirects or command.program in WRITING_PROGRAMS:
        entries += [("writes", name) for name in context.written_classes(command)]
    if command.unknown_variables or context.variables(command):
        names = {name for name, _ in context.variables(command)}
        entries += [("variables", name) for name in names.union(command.unknown_variables, ("",))]
    if command.recursive:
        entries.append(("recursive", ""))
    return entries


def _entries_of_position(command: ShellCommand, context: ScriptContext) -> list[tuple[str, str]]:
    """Return the keys that depend on the place of a command in the line, and on its input."""
    entries = []
    _, code_from_end = command.code_from  # 0 without such commands
    _, upstream_end = command.upstream
    if code_from_end:
        entries.append(("runs_output_of", ""))
    if command.directory:
        entries.append(("within", ""))
    if upstream_end or command.stdin:
        entries.append(("answered", ""))
    if command.redirects or context.may_have_sources(command):
        entries += _INPUT_ENTRIES
    if len(context.script.commands) > 1:
        entries.append(("after", ""))
        if executed_file(command):
            entries.append(("runs_file_of", ""))
    return entries


def _rare_values(match: CommandMatch, key: str) -> Iterable[str]:
    """Return the values of a rare key under which a table is indexed. "" stands for any value."""
    if key in _KEYS_WITH_VALUES:
        return cast("tuple[str, ...]", getattr(match, key))
    if key != "variables":
        return ("",)
    names = {variable.partition("=")[0] for variable in match.variables}
    return names if GLOB_CHARS.isdisjoint("".join(names)) else ("",)


class CommandTable(NamedTuple):
    """A `[[rule.command]]` table, its rule, and its position in the rule set."""

    position: int
    rule: Rule
    match: CommandMatch
    word_conditions: tuple[Condition, ...]
    other_conditions: tuple[Condition, ...]

    def checked_each_time(self) -> CommandTable:
        """Return the table with all conditions in `other_conditions`, whose results are not cached."""
        return self._replace(word_conditions=(), other_conditions=self.other_conditions + self.word_conditions)


class _ProgramTables:
    """The tables for one program, each in one group: by its verb, a rare key, its expression, and so on."""

    def __init__(self, tables: Iterable[CommandTable]) -> None:
        self._by_rare_key: dict[tuple[str, str], list[CommandTable]] = {}
        self._by_verb: dict[str, list[CommandTable]] = {}
        self._by_action: dict[str, list[CommandTable]] = {}
        self._with_option: list[CommandTable] = []  # they need an option
        self._with_code: list[CommandTable] = []  # they need a function call in inline code
        self._with_words: list[CommandTable] = []  # other conditions on the words
        self._others: list[CommandTable] = []
        self._by_expression: dict[str, list[CommandTable]] = {}
        for table in tables:
            self._add(table)
        self._by_text = [  # one search for several expressions
            (regex.union(group), [table for expression in group for table in self._by_expression[expression]])
            for group in regex.group(self._by_expression)
        ]

    def _add(self, table: CommandTable) -> None:
        """Put a table into the first group that fits it. Most groups can be ruled out for a command by one test."""
        match = table.match
        rare_key = next((key for key in RARE_KEYS if getattr(match, key)), None)
        verb_words = {_plain_word(verb) for verb in match.verb}
        if verb_words and "" not in verb_words:
            for word in verb_words:
                self._by_verb.setdefault(word, []).append(table)
        elif rare_key:
            for value in _rare_values(match, rare_key):
                self._by_rare_key.setdefault((rare_key, value), []).append(table.checked_each_time())
        elif match.acts:
            for word in match.acts:
                self._by_action.setdefault(word, []).append(table)
        elif match.calls:
            self._with_code.append(table)
        elif expression := _prefilter_expression(match):
            self._by_expression.setdefault(expression, []).append(table)
        elif match.flags or (match.option and all(option[0] == "-" for option in match.option)):
            self._with_option.append(table)
        else:
            group = self._with_words if table.word_conditions else self._others
            group.append(table)

    def find_by_words(self, command: ShellCommand, context: ScriptContext) -> list[CommandTable]:
        """Return the tables whose `word_conditions` hold. One can be in the list twice."""
        candidates = self._with_words.copy()
        if self._by_verb:
            for word in self._by_verb.keys() & command.words:
                candidates += self._by_verb[word]
        if self._by_action:
            for word in self._by_action.keys() & context.action_words(command):
                candidates += self._by_action[word]
        if self._with_option and has_option(command):
            candidates += self._with_option
        if self._with_code and context.code_words(command).calls:
            candidates += self._with_code
        for expression, tables in self._by_text:
            if has_text(expression, command, context.budget):
                candidates += tables
        if not candidates:
            return []
        context.budget.spend(len(candidates))
        return [table for table in candidates if matches_command(table.match, table.word_conditions, command, context)]

    def find_others(self, command: ShellCommand, context: ScriptContext) -> list[CommandTable]:
        """Return the tables without `word_conditions` that can match."""
        candidates = self._others.copy()
        for entry in _rare_entries(command, context):
            candidates += self._by_rare_key.get(entry, ())
        return candidates


def _prefilter_expression(match: CommandMatch) -> str:
    """Return a small expression that finds something in each command that the table matches, or ""."""
    if match.text and regex.can_unite(match.text):
        return match.text
    if match.operands and regex.can_unite(match.operands) and not regex.has_anchor(match.operands):
        return f" (?:{match.operands})(?: |$)"
    return ""


def _plain_word(verb: str) -> str:
    """Return a verb's last word that is not a glob, or "". The last word is the most selective: `run deploy`."""
    return next((word for word in reversed(verb.split()) if GLOB_CHARS.isdisjoint(word)), "")


class CommandIndex:
    """An index of a rule set's `[[rule.command]]` tables by program."""

    def __init__(self, tables: Iterable[tuple[Rule, CommandMatch]]) -> None:
        self._by_name: dict[str, list[CommandTable]] = {}
        self._by_glob: list[tuple[Globs, CommandTable]] = []
        self._by_exclusion: list[CommandTable] = []  # tables with `except_program`, or without `program`
        self._by_program: dict[str, _ProgramTables] = {}  # the cache of `_program_tables`
        self._by_positions: dict[tuple[int, ...], _ProgramTables] = {}  # many programs have the same tables
        for position, (rule, match) in enumerate(tables):
            self._add(CommandTable(position, rule, match, *split_conditions(match)))
        self._word_results: dict[tuple[object, ...], tuple[int, list[CommandTable]]] = {}  # see `_match_words`
        # The cost of matching a program's name with all globs: see `DecisionBudget.spend_search`.
        self._weight = sum(globs.weight for globs, _ in self._by_glob)
        self._fixed_cost = 1 + (len(self._by_glob) >> 4) + sum(globs.fixed_cost for globs, _ in self._by_glob)
        globs = (name.rstrip("*") for _, table in self._by_glob for name in table.match.program)
        # No table names the shells that are not analysed, but their code needs approval in any program's arguments.
        self.programs = ProgramNames({*self._by_name, *globs, *UNANALYSED_SHELLS} - {""})

    def _add(self, table: CommandTable) -> None:
        # Index the table by its literal program names and by its globs, unless it needs a test for each program.
        match = table.match
        if match.except_program or not match.program:
            self._by_exclusion.append(table)
            return
        names = match.program
        for name in names:
            if GLOB_CHARS.isdisjoint(name):
                self._by_name.setdefault(name, []).append(table)
        globs = globs_of(tuple(name for name in names if not GLOB_CHARS.isdisjoint(name)))
        if globs.has_globs:
            self._by_glob.append((globs, table))

    def matching_rules(self, command: ShellCommand, context: ScriptContext) -> list[Rule]:
        """Return the rule of every table that matches, in the order of the rule set."""
        program = command.program
        context.budget.spend(self._fixed_cost + (self._weight * len(program) >> SEARCH_SHIFT))
        tables = self._by_program.get(program) or self._program_tables(program)
        key = (command.words, command.assignments, command.stdin, context.is_argument)
        word_result = self._word_results.get(key)
        if word_result is None:
            word_result = self._match_words(key, tables, command, context)
        steps, word_matches = word_result
        candidates = word_matches + tables.find_others(command, context)
        if steps or candidates:
            context.budget.spend(steps + len(candidates))
        rules = {
            table.position: table.rule
            for table in candidates
            if matches_command(table.match, table.other_conditions, command, context)
        }
        return [rules[position] for position in sorted(rules)] if rules else []

    def _match_words(
        self, key: tuple[object, ...], tables: _ProgramTables, command: ShellCommand, context: ScriptContext
    ) -> tuple[int, list[CommandTable]]:
        """Return the steps of the search, and the tables whose `word_conditions` hold.

        Both are cached for the next equal command. The caller spends the steps each time, so that equal calls get equal
        decisions.
        """
        before = context.budget.remaining
        word_matches = tables.find_by_words(command, context)
        steps = before - context.budget.remaining
        result = (steps, word_matches)
        context.budget.remaining = before
        if not command.assignments and sum(map(len, command.words)) + len(command.stdin or "") <= CACHED_CHARS_MAX:
            if len(self._word_results) >= CACHED_COMMANDS_MAX:
                self._word_results.clear()
            self._word_results[key] = result
        return result

    def _program_tables(self, program: str) -> _ProgramTables:
        """Select the tables that can apply to a program, and cache them while there is room."""
        matching = (table for globs, table in self._by_glob if globs.match(program))
        others = (table for table in self._by_exclusion if table.match.fits_program(program))
        selected = [*self._by_name.get(program, ()), *matching, *others]
        positions = tuple([table.position for table in selected])
        tables = self._by_positions.get(positions) or _ProgramTables(selected)
        if len(self._by_program) < CACHED_PROGRAMS_MAX:
            self._by_program[program] = tables
            self._by_positions[positions] = tables
        return tables
