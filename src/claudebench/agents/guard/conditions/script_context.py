"""Facts about the commands of a line that several rules need."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cached_property, wraps
from itertools import pairwise
from typing import TYPE_CHECKING, Any, TypeVar

from claudebench.agents.guard.conditions.budget import SEARCH_SHIFT, DecisionBudget, matches_glob
from claudebench.agents.guard.conditions.rule_tables import Classes, CommandMatch, Words
from claudebench.agents.guard.facts.action_words import CodeWords, action_words, all_words, code_words
from claudebench.agents.guard.facts.argv import Arguments, arguments_of, value_options
from claudebench.agents.guard.facts.changed_files import EXTRACTORS, replaced_trees
from claudebench.agents.guard.facts.hosts import hosts_in, hosts_of_words
from claudebench.agents.guard.facts.sql import sql_effects
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.agents.guard.paths.path_classes import NO_CLASSES, PathClass

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.base.shell import ShellCommand, ShellScript


FREE_WORDS_MAX = 8  # shorter commands cost no extra steps: the step of their table covers them
_INTERPRETERS = frozenset(
    ["sh", "bash", "zsh", "dash", "ksh", "fish", "source", ".", "python", "perl", "ruby", "node", "php", "bun", "pwsh",
     "nodejs", "tsx", "ts-node", "lua", "luajit", "Rscript", "julia", "tclsh", "elixir", "groovy", "osascript"]
)  # fmt: skip
_CODE_RUNNERS = _INTERPRETERS | {
    "deno", "awk", "gawk", "mawk", "sqlite", "psql", "duckdb", "vim", "nvim", "vi", "ex", "ed", "emacs", "R", "gdb",
    "jq", "expect",
}  # fmt: skip
REMOVE_ENTRIES = frozenset({"rm", "unlink", "mv", "rimraf", "trash"})  # these remove a link itself, not its target
_COPY_PROGRAMS = frozenset(  # their last operand is the destination
    [
        "cp", "mv", "install", "ln", "link", "rsync", "scp", "tee", "pv", "ditto", "dpkg-deb", "qemu-img",
        "virt-resize", "partclone.restore", "ddrescue", "dc3dd", "balena",
    ]
)  # fmt: skip
_CLIENTS = frozenset(
    {"curl", "wget", "nc", "ncat", "netcat", "socat", "scp", "rsync", "ftp", "http", "https", "xh", "ssh", "gh"}
)
_DD_PROGRAMS = frozenset({"dd", "dcfldd"})
WRITING_PROGRAMS = _COPY_PROGRAMS | _DD_PROGRAMS | EXTRACTORS
_PAGERS = frozenset({"less", "more", "bat", "cat", "tee"})  # they show what they receive
_CAPTURES = re.compile(r"= ?(subprocess\.check_output\(|subprocess\.run\([^()]{0,400}capture_output=True)")
_PATH_IN_CODE = re.compile(r"[^\s'\"`()\[\]{}<>|;,=+]+")
_PART_OF_WORD = re.compile("[@=:,]")
BEFORE_PATH = re.compile("[@=]")
Fact = TypeVar("Fact")


def _cached_per_command(
    find: Callable[[ScriptContext, ShellCommand], Fact],
) -> Callable[[ScriptContext, ShellCommand], Fact]:
    """Cache a method's result for each command."""

    @wraps(find)
    def find_once(context: ScriptContext, command: ShellCommand) -> Fact:
        key = (find, id(command))
        fact: Fact | None = context.cached_facts.get(key)
        if fact is None:
            fact = find(context, command)
            context.cached_facts[key] = fact
        return fact

    return find_once


class ScriptContext:
    """A parsed command line, the cached facts about its commands, and the budget of its check.

    The budget limits the work for one call: `budget.spend(steps)` raises when it is used up. A path's classes are
    categories such as `home` or `credentials`. Commands refer to each other by (start, end) ranges of
    `script.commands`.
    """

    def __init__(
        self,
        script: ShellScript,
        paths: PathClassifier,
        budget: DecisionBudget | None = None,
        *,
        is_argument: bool = False,  # the script was found in the arguments of a program, which might not run it
    ) -> None:
        self.script = script
        self.is_argument = is_argument
        self.paths = paths  # classifies the call's paths
        self.budget = budget or DecisionBudget()
        # Exports and written files matter only to later commands, so a line with one command needs no search.
        commands = script.commands if len(script.commands) > 1 else ()
        self._exports = [command for command in commands if command.program == "export"]
        self._file_writers = [
            command
            for command in commands
            if command.redirects and any(redirect.writes for redirect in command.redirects)
        ]
        self.cached_facts: dict[tuple[object, int], Any] = {}  # see `_cached_per_command`
        self._first_positions: dict[Words, int] = {}

    @_cached_per_command
    def action_words(self, command: ShellCommand) -> set[str]:
        """Return the words that may name what a command does."""
        self.budget.spend(2)
        return action_words(command)

    @_cached_per_command
    def all_words(self, command: ShellCommand) -> set[str]:
        """Return the words in the arguments, variables and directory of a command."""
        earlier = self.commands_before(command)
        self.budget.spend(4 + (len(command.words) >> 2) + len(earlier))
        return all_words(command, earlier)

    @_cached_per_command
    def code_words(self, command: ShellCommand) -> CodeWords:
        """Return what the code of a command imports and calls."""
        length = sum(map(len, command.words)) + len(command.stdin or "")
        self.budget.spend(length >> SEARCH_SHIFT)
        return code_words(command)

    @_cached_per_command
    def arguments(self, command: ShellCommand) -> Arguments:
        """Return the options and operands of a command."""
        if len(command.words) >= FREE_WORDS_MAX:
            self.budget.spend(len(command.words) >> 3)
        return arguments_of(command.program, command.words)

    def has_class(self, path: str, classes: Classes, command: ShellCommand) -> bool:
        """Whether a path, relative to the directory of the command, is of one of the classes."""
        return not self.paths.classify(path, command.directory).isdisjoint(classes)

    @_cached_per_command
    def operand_classes(self, command: ShellCommand) -> frozenset[PathClass]:
        """Return the classes of all operands."""
        operands = self.arguments(command).operands
        if len(operands) >= FREE_WORDS_MAX:
            self.budget.spend(len(operands))
        classes = [self.paths.classify(word, command.directory) for word in operands]
        if command.program in REMOVE_ENTRIES:
            classes += [self.paths.classify_entry(word, command.directory) for word in operands]
        return _union(classes)

    def written_classes(self, command: ShellCommand) -> frozenset[PathClass]:
        """Return the classes of all files that a command writes to: redirections, and the destination of `cp`."""
        targets = [redirect.target for redirect in command.redirects if redirect.writes]
        if command.program in _COPY_PROGRAMS:
            targets += self.arguments(command).operands[-1:]
        elif command.program in _DD_PROGRAMS:
            targets += [word.removeprefix("of=") for word in command.words if word.startswith("of=")]
        replaced = [self.paths.classify_replaced(tree, command.directory) for tree in replaced_trees(command)]
        self.budget.spend((len(targets) + len(replaced)) >> 1)
        return _union([*replaced, *(self.paths.classify(target, command.directory) for target in targets)])

    def hosts(self, command: ShellCommand) -> list[str]:
        """Return the hosts that a command names."""
        hosts = self._find_hosts(command)
        self.budget.spend(len(hosts))
        return hosts

    @_cached_per_command
    def _find_hosts(self, command: ShellCommand) -> list[str]:
        return [*hosts_of_words(command.words), *hosts_in(self.code_read(command))]

    def code_read(self, command: ShellCommand) -> tuple[str, ...]:
        """Return the code that an interpreter reads from its standard input, as in `python3 <<EOF`."""
        if not command.stdin or not _runs_code(command.program):
            return ()
        self.budget.spend(len(command.stdin) >> SEARCH_SHIFT)
        return (command.stdin,)

    @_cached_per_command
    def command_text(self, command: ShellCommand) -> str:
        """Return a command as text, with its program as a name without directories."""
        return " ".join((command.program, *command.words[1:]))

    def sources(self, command: ShellCommand) -> list[ShellCommand]:
        """Return the commands whose output a command receives through a pipe, substitution, variable or file."""
        if not self.may_have_sources(command):
            return []
        sources = self._find_sources(command)
        self.budget.spend(len(sources))
        return sources

    @_cached_per_command
    def _find_sources(self, command: ShellCommand) -> list[ShellCommand]:
        """Return the commands whose output this command receives, directly or through a file that it names."""
        sources = list(direct_sources(command, self.script))
        for writer in _writers_of_inputs(command, self):
            sources += [writer, *direct_sources(writer, self.script)]
        return sources

    def may_have_sources(self, command: ShellCommand) -> bool:
        """Whether `sources` can return any. This test is cheap."""
        _, upstream_end = command.upstream  # 0 without such commands
        _, substitutions_end = command.substitutions
        return bool(upstream_end or substitutions_end or command.value_sources or self._file_writers)

    def input_texts(self, command: ShellCommand) -> list[str]:
        """Return the commands whose output a command receives, as text. Reading from a file is `cat FILE`."""
        files = [f"cat {redirect.target}" for redirect in command.redirects if not redirect.writes]
        return [self.command_text(source) for source in self.sources(command)] + files

    def variables(self, command: ShellCommand) -> Sequence[tuple[str, str]]:
        """Return the variables that a command sets, and those that the line exported before."""
        if not self._exports:
            return command.assignments
        position = self._positions.get(id(command), 0)
        earlier_exports = [export for export in self._exports if self._positions[id(export)] < position]
        self.budget.spend(len(earlier_exports))
        return (*command.assignments, *(variable for export in earlier_exports for variable in export.assignments))

    def commands_before(self, command: ShellCommand) -> tuple[ShellCommand, ...]:
        """Return all commands before this one."""
        return self.script.commands[: self._positions.get(id(command), 0)]

    def first_matching_position(self, globs: Words) -> int:
        """Return the position of the first command that a glob matches, or the number of commands if none does."""
        position = self._first_positions.get(globs)
        if position is None:
            self.budget.spend(len(self.script.commands))
            position = 0
            for command in self.script.commands:
                if matches_glob(globs_of(globs), self.command_text(command), self.budget):
                    break
                position += 1
            self._first_positions[globs] = position
        return position

    def writers_before(self, command: ShellCommand) -> list[ShellCommand]:
        """Return the commands before this one that redirect output to a file."""
        position = self._positions.get(id(command), 0)
        writers = [writer for writer in self._file_writers if self._positions[id(writer)] < position]
        self.budget.spend(len(writers))
        return writers

    @_cached_per_command
    def sql_effects(self, command: ShellCommand) -> frozenset[str]:
        """Return what the SQL in a command does."""
        size = sum(map(len, command.words)) + len(command.stdin or "")
        self.budget.spend(4 + (8 * size >> SEARCH_SHIFT))
        return sql_effects(command)

    @_cached_per_command
    def used_classes(self, command: ShellCommand) -> frozenset[PathClass]:
        """Return the classes of all paths that a command names in any way."""
        text = " ".join(command.words)
        if command.redirects or command.stdin:
            text = " ".join((text, *[redirect.target for redirect in command.redirects], command.stdin or ""))
        if steps := len(text) >> SEARCH_SHIFT:
            self.budget.spend(steps)
        return self._find_used_classes(command) if self.paths.may_name_class(text, command.directory) else NO_CLASSES

    def _find_used_classes(self, command: ShellCommand) -> frozenset[PathClass]:
        """Classify each possible path in a command by its name alone. This is the slow part of `used_classes`."""
        paths = [path for path in _paths_in(command) if self.paths.may_name_class(path, command.directory)]
        self.budget.spend(4 * len(paths))
        return _union(self.paths.classify_name(path, command.directory) for path in paths)

    def is_output_received(self, command: ShellCommand) -> bool:
        """Whether another command, or the Python code that runs this one, receives its output."""
        innermost_wrapper = command.wrappers[-1:]
        callers = [earlier for earlier in self.commands_before(command) if earlier.program in innermost_wrapper]
        if callers:
            caller = callers[-1]
            if _CAPTURES.search(" ".join((*caller.words, caller.stdin or ""))):
                return True
        return self._positions.get(id(command), -1) in self._positions_with_consumed_output

    @cached_property
    def _positions_with_consumed_output(self) -> set[int]:
        """The positions of the commands whose output goes to another command. Pagers do not count."""
        spans = {
            span
            for command in self.script.commands
            if command.program not in _PAGERS
            for span in (command.upstream, command.substitutions, *command.value_sources)
        }
        self.budget.spend(sum(end - start for start, end in spans))
        return {position for span in spans for position in range(*span)}

    @cached_property
    def _positions(self) -> dict[int, int]:
        """Each command's index in the line, keyed by `id` because two commands can be equal."""
        return {id(command): position for position, command in enumerate(self.script.commands)}


def _union(sets: Iterable[frozenset[PathClass]]) -> frozenset[PathClass]:
    return NO_CLASSES.union(*sets)


def _runs_code(program: str) -> bool:
    """Whether a program, ignoring a version as in `python3.12`, can take code in its arguments or input."""
    return (program.rstrip("0123456789.") or program) in _CODE_RUNNERS


def _paths_in(command: ShellCommand) -> Iterator[str]:
    """Yield everything in a command that may be a path, without looking at the disk."""
    yield from (redirect.target for redirect in command.redirects)
    # A network client uses the file in `--key FILE` itself, and does not send it.
    ignored_options = value_options(command.program, command.words) if command.program in _CLIENTS else ()
    runs_code = _runs_code(command.program)
    code = [command.stdin] if runs_code and command.stdin else []
    for option, word in pairwise(command.words):
        if option in ignored_options or word.startswith(("https://", "http://")):
            continue
        if word[:1] != "-":
            yield word
        if runs_code and (" " in word or "(" in word):
            code.append(word)
        elif "@" in word or ("/" in word and _PART_OF_WORD.search(word)):
            yield from _PART_OF_WORD.split(word)
    yield from (part for text in code for part in _PATH_IN_CODE.findall(text) if "/" in part)


def direct_sources(command: ShellCommand, script: ShellScript) -> Iterator[ShellCommand]:
    """Yield the commands whose output a command receives without a file in between."""
    for span in (command.upstream, command.substitutions, *command.value_sources):
        yield from script.commands[slice(*span)]


def _writers_of_inputs(command: ShellCommand, context: ScriptContext) -> Iterator[ShellCommand]:
    """Yield the commands before this one that write a file which this one names."""
    writers = context.writers_before(command)
    if not writers:
        return
    absolute = context.paths.absolute
    named = [BEFORE_PATH.split(word)[-1] for word in command.words[1:]]
    named += [redirect.target for redirect in command.redirects if not redirect.writes]
    inputs = {absolute(path, command.directory) for path in named}
    for writer in writers:
        if any(
            redirect.writes and absolute(redirect.target, writer.directory) in inputs for redirect in writer.redirects
        ):
            yield writer


def executed_file(command: ShellCommand) -> str:
    """Return the file that a command runs: the script of an interpreter, or a program named by its path."""
    if (command.program.rstrip("0123456789.") or command.program) in _INTERPRETERS:
        return next((word for word in command.words[1:] if not word.startswith("-")), "")
    return command.words[0] if command.words and "/" in command.words[0] else ""


Condition = Callable[[CommandMatch, "ShellCommand", ScriptContext], object]
