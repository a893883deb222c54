"""Conditions on a command alone: its arguments, the hosts in them, its code and its SQL.

Their results are cached by `CommandIndex.matching_rules`, so they may depend only on the command's words, assignments
and standard input, and on `context.is_argument`. `match` is a `[[rule.command]]` table of a rules file.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import repeat
from operator import methodcaller
from typing import TYPE_CHECKING

from claudebench.agents.guard.conditions import command_patterns
from claudebench.agents.guard.conditions.budget import finds, matches_any, matches_glob
from claudebench.agents.guard.paths.globs import Globs, globs_of
from claudebench.base import regex

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.guard.conditions.budget import DecisionBudget
    from claudebench.agents.guard.conditions.rule_tables import CommandMatch, Words
    from claudebench.agents.guard.conditions.script_context import Condition, ScriptContext
    from claudebench.agents.guard.facts.argv import Arguments
    from claudebench.base.shell import ShellCommand


CACHED_VERBS_MAX = 4_096
GLOB_CHARS = frozenset("*?[")


def has_option(command: ShellCommand) -> bool:
    """Whether a command may have an option. A quoted word such as `"a -b"` is a rare false positive."""
    return " -" in f" {' '.join(command.words)}"


def _has_arguments(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the arguments meet the table's `verb`, `flags`, `without`, `operands_max` and `operands`."""
    if match.flags and not has_option(command):
        return False
    arguments = context.arguments(command)
    operands = arguments.operands
    if match.verb:
        length = 0 if "--help" in arguments.options else verb_length(match.verb, operands, context.budget)
        if not length:
            return False
        operands = operands[length:]
    if (match.flags or match.without) and not _has_options(match, arguments, context.budget):
        return False
    if match.operands_max is not None and len(operands) > match.operands_max:
        return False
    return not match.operands or _has_operand(match.operands, operands, context.budget)


def _has_operand(pattern: str, operands: Sequence[str], budget: DecisionBudget) -> bool:
    """Whether the regular expression matches one whole operand."""
    weight = regex.weight(pattern)
    for operand in operands:
        budget.spend_search(weight, operand)
        if regex.fullmatch(pattern, operand):
            return True
    return False


def verb_length(verbs: Words, operands: Sequence[str], budget: DecisionBudget) -> int:
    """Return how many leading operands match one of `verbs`, or 0: the verb `* delete` gives 2 for `repo delete x`."""
    if not operands:
        return 0
    if operands[0] in verbs:
        return 1
    by_first_word = _compiled_verbs(verbs)
    candidates = by_first_word.get(operands[0]) or by_first_word[""]  # "" holds the verbs that begin with a glob
    if candidates:
        budget.spend(2 * len(candidates))
    for words in candidates:
        if len(words) <= len(operands) and all(map(matches_glob, words, operands, repeat(budget))):
            return len(words)
    return 0


@lru_cache(maxsize=CACHED_VERBS_MAX)
def _compiled_verbs(verbs: Words) -> dict[str, list[tuple[Globs, ...]]]:
    """Return the verbs that have several words or a glob, by their first word, with one pattern for each word.

    The entry "" has those that begin with a glob, which are in all other entries, too.
    """
    word_lists = [verb.split() for verb in verbs if len(verb.split()) > 1 or not GLOB_CHARS.isdisjoint(verb)]
    literal_starts = {words[0] for words in word_lists if GLOB_CHARS.isdisjoint(words[0])}
    by_first_word = {}
    for first_word in ("", *literal_starts):
        by_first_word[first_word] = [
            tuple(globs_of((word,)) for word in words)
            for words in word_lists
            if words[0] == first_word or words[0] not in literal_starts
        ]
    return by_first_word


def _has_options(match: CommandMatch, arguments: Arguments, budget: DecisionBudget) -> bool:
    """Whether the arguments have one alternative from every entry of `flags`, and no option from `without`."""
    budget.spend((len(match.flags) + len(match.without)) * (1 + (len(arguments.options) >> 3)) >> 1)
    for entry in match.flags:
        flags = _alternatives(entry)
        if arguments.options.isdisjoint(flags) and not arguments.has_any_abbreviated(flags):
            return False
    return arguments.options.isdisjoint(match.without)


@lru_cache(maxsize=CACHED_VERBS_MAX)
def _alternatives(entry: str) -> frozenset[str]:
    """Split an entry of a table's `flags`, such as `-r -R --recursive`, into its options."""
    return frozenset(entry.split())


def _has_other_verb(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command has a first operand, and `except_verb` does not list it."""
    operands = context.arguments(command).operands
    return bool(operands) and operands[0] not in match.except_verb


def _names_option(match: CommandMatch, command: ShellCommand, _context: ScriptContext) -> bool:
    """Whether a word begins with one of the table's `option` entries, as `-Cdir` does with `-C`."""
    return any(map(methodcaller("startswith", match.option), command.words))


def _acts(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command's name or first operands contain a verb from `acts`."""
    if context.is_argument and not match.program:
        return False  # in `npm pkg delete x`, `pkg` is not a program, and npm's action words are already checked
    return not context.action_words(command).isdisjoint(match.acts)


def _calls(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command's code calls a function from `calls`, and imports a module from `imports` if that is set."""
    code = context.code_words(command)
    if match.imports and code.imports.isdisjoint(match.imports):
        return False
    return not code.calls.isdisjoint(match.calls)


def _has_words(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the whole command matches a pattern in `words`, such as `kubectl delete pod *`."""
    context.budget.spend(len(match.words))
    return any(command_patterns.matches_pattern(pattern, command.words) for pattern in match.words)


def _sends_sql(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command's SQL has an effect listed in `sql`, such as `drop`."""
    return not context.sql_effects(command).isdisjoint(match.sql)


def _names_host(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    return matches_any(globs_of(match.hosts), context.hosts(command), context.budget)


def has_text(pattern: str, command: ShellCommand, budget: DecisionBudget) -> bool:
    """Whether an expression is found in the words of a command or in its standard input."""
    return finds(pattern, " ".join(command.words), budget) or (
        bool(command.stdin) and finds(pattern, str(command.stdin), budget)
    )


def _has_text(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    return has_text(match.text or "", command, context.budget)


WORD_CONDITIONS: tuple[tuple[Words, Condition], ...] = (
    (("option",), _names_option),
    (("verb", "flags", "without", "operands", "operands_max"), _has_arguments),
    (("except_verb",), _has_other_verb),
    (("acts",), _acts),
    (("imports", "calls"), _calls),
    (("words",), _has_words),
    (("sql",), _sends_sql),
    (("hosts",), _names_host),
    (("text",), _has_text),
)
