"""Simple commands: collect their parts, record them, and follow the programs that they run.

Nothing is run. To follow a command is to record it and the commands that it would start, such as `rm x` in `sudo rm x`.
An uncertain line may run more than was recorded, so the guard asks the user about it.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.alternatives import each_alternative
from claudebench.base.shell.bash.assignments import assign
from claudebench.base.shell.bash.functions import call
from claudebench.base.shell.bash.nested_shells import SHELLS, code_from, shell
from claudebench.base.shell.bash.redirects import add_redirect
from claudebench.base.shell.bash.task_files import follow_tasks
from claudebench.base.shell.bash.words import expand_word
from claudebench.base.shell.bash.written_files import (
    earlier_scripts,
    interpreter_of,
    interpreters_of,
    is_program,
    name_of,
    note_output,
    originals_of,
    resolve_link,
    texts_of,
)
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin, substitutions_of
from claudebench.base.shell.model import EMPTY_RANGE, UNANALYSED_SHELLS, UNKNOWN, UNKNOWN_NONEMPTY, ShellCommand

if TYPE_CHECKING:
    from claudebench.base.shell.syntax.nodes import SimpleCommand
    from claudebench.base.shell.visitor import Visitor

_RUN_IN_THIS_SHELL = frozenset({"eval", ".", "source", "command", "builtin", "trap", "exec", "mapfile", "readarray"})
_VERSIONED = re.compile(r"(python|pypy|perl|ruby|php)[\d.]+")
_TAKE_NO_ASSIGNMENTS = frozenset({"timeout", "gtimeout", "nohup", "nice"})  # `nohup A=1 make` only fails
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*(\[.*\])?\+?=")
_ZSH_PROGRAM = re.compile(r"([{=]|\$[=~^])[^\W\d]")  # `{rm x}` and `=rm x` run `rm`, and `$=v` the value of `v`
_GLOB = re.compile(r"[*?\[]")
# A program in a build or test directory, whose name may have a glob: `./build/test_*`
_BUILT_PROGRAM = re.compile(r"(\./)?(build|cmake-build-\w+|target|dist|out|tests?)(/(?!\.\.)[\w.-]+)*/[\w.*?-]+")
_RESERVED = frozenset({
    "!", "then", "do", "done", "fi", "else", "elif", "if", "while", "until", "for", "case", "esac", "function",
    "select", "coproc", "{", "}", "in", "[[", "]]",
})  # fmt: skip
_IN_UNKNOWN_DIRECTORY = re.compile(f"[{UNKNOWN}{UNKNOWN_NONEMPTY}](/[A-Za-z0-9_.+-]+)*/[A-Za-z0-9_+-][A-Za-z0-9_.+-]*")
_PRINTS_DIRECTORY = re.compile(
    r"(go env \w+|(brew|npm) (--prefix|prefix|root|bin)( -g)?|yarn (global )?(bin|dir)"
    r"|(cd|dirname|realpath|readlink)( .*)?|pwd( -[LP])?|mktemp -d|(pyenv|rbenv) (root|prefix)|rustc --print sysroot"
    r"|java_home( .*)?|xcode-select -p|poetry env info (-p|--path))",
    re.DOTALL,
)
_DATABASE_CLIENTS = frozenset({
    "psql", "pgcli", "mysql", "mariadb", "mycli", "sqlite3", "sqlite", "sqlcmd", "sqlplus", "clickhouse-client",
    "duckdb", "cockroach", "snowsql", "isql", "usql", "trino", "presto", "cqlsh", "mongo", "mongosh", "redis-cli",
})  # fmt: skip


def visit_simple_command(visitor: Visitor, node: SimpleCommand) -> None:
    """Follow a command, and again for each other value that its variables may have."""
    command = CommandBuilder(wrappers=visitor.outer.wrappers, wrapper_spans=visitor.outer.wrapper_spans)
    # Fast path: the command needs no expansion.
    if _add_plain_words(visitor, node, command):
        follow_command(visitor, command)
        return
    with visitor.collect_ambiguous() as ambiguous:
        _expand_command(visitor, node, command)
    follow = _follow_with_assignments if command.assignments and command.words else follow_command
    if not ambiguous:
        follow(visitor, command)
        return
    with visitor.conditional_branch(runs=True):
        follow(visitor, command)
    name_has_expansion = bool(node.words) and node.words[0].literal is None
    for _ in each_alternative(visitor, ambiguous, names_program=name_has_expansion):
        visit_simple_command(visitor, node)


def _add_plain_words(visitor: Visitor, node: SimpleCommand, command: CommandBuilder) -> bool:
    """Fill `command` if the node needs no expansion, and return whether it did. This is the fast path."""
    words = [ExpandedWord(word.plain, word.start) for word in node.words if word.plain is not None]
    if len(words) < len(node.words) or node.assignments:
        return False
    if any(redirection.target.plain is None for redirection in node.redirections):
        return False
    visitor.state.steps += len(words)
    if words:
        visitor.state.chars += node.words[-1].end - node.words[0].start
    command.words = words
    command.value_sources = visitor.outer.value_sources
    for redirection in node.redirections:
        add_redirect(visitor, redirection, command)
    return True


def _expand_command(visitor: Visitor, node: SimpleCommand, command: CommandBuilder) -> None:
    """Add the words, redirections and assignments to a command, and the sources of the values in them."""
    first = len(visitor.state.commands)
    sources_before = visitor.value_sources
    visitor.value_sources = {}
    unknown_before = visitor.unknown_variables
    visitor.unknown_variables = {}
    for word in node.words:
        command.words += expand_word(visitor, word)
    for redirection in node.redirections:
        add_redirect(visitor, redirection, command)
    if node.assignments and command.words:
        with visitor.subshell():  # each assignment sees those before it, and all end with the command
            command.assignments = [pair for assignment in node.assignments for pair in assign(visitor, assignment)]
    elif node.assignments:
        command.assignments = [pair for assignment in node.assignments for pair in assign(visitor, assignment)]
    command.substitutions = visitor.state.commands_since(first)
    command.value_sources = visitor.outer.value_sources + visitor.take_value_sources(sources_before)
    command.unknown_variables = tuple(visitor.unknown_variables)
    visitor.unknown_variables = unknown_before


def _follow_with_assignments(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow `NAME=value command`. A builtin or a function sees the value; later commands do not."""
    name = command.words[0].text
    assignments = command.assignments if name in visitor.state.functions or name in _RUN_IN_THIS_SHELL else []
    before = {key: visitor.scope.value(key).as_uncertain for key, _ in assignments}
    for key, value in assignments:
        visitor.scope.assign(key, value, sure=False, sources=command.value_sources)
    follow_command(visitor, command)
    for key, previous in before.items():
        visitor.scope.set_value(key, previous, visitor.scope.sources_of(key))


def follow_command(visitor: Visitor, command: CommandBuilder) -> None:
    """Record a command, then find and record the commands that it runs in turn."""
    if visitor.state.exceeds_step_limit():
        return
    add_command(visitor, command)
    if not command.words:
        return
    _check_program_name(visitor, command)
    _follow_program(visitor, command)
    if visitor.state.files:
        _use_written_files(visitor, command)
    if visitor.state.find_scripts:
        _follow_earlier_program(visitor, command)
        if not visitor.state.files:  # otherwise the tasks were followed above
            follow_tasks(visitor, command)


def _follow_earlier_program(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow a shell script that was written before this line and is run by its name, as in `./a.sh`."""
    path = command.words[0].text
    if "/" not in path and not path.endswith(".sh"):
        return
    for interpreter in {interpreter_of(text) or ("sh",) for _, text in earlier_scripts(visitor, path)}:
        if name_of(interpreter[0]) in SHELLS:
            shell(visitor, replace(command, words=[*map(ExpandedWord, interpreter), *command.words]))


def _follow_program(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the shell function with the command's name, if any, and call the program's handler."""
    name = command.name
    if name in visitor.state.functions:
        call(visitor, name, command)
    follow = visitor.grammar.programs.get(name)
    if follow is None and name[-1:].isdigit():
        versioned = _VERSIONED.fullmatch(name)  # `python3.12` has the handler of `python`
        if versioned:
            follow = visitor.grammar.programs[versioned[1]]
    if follow is None and name.lower() in UNANALYSED_SHELLS:
        follow = visitor.grammar.programs.get(name.lower())  # under WSL, `CMD.EXE` runs `cmd.exe`
    if follow is not None:
        follow(visitor, command)
    elif name in SHELLS:
        shell(visitor, command)


def _use_written_files(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow what a command does with files that the line wrote, copied or linked before."""
    if command.name in _DATABASE_CLIENTS:
        _add_written_input(visitor, command)
    follow_tasks(visitor, command)
    program, *operands = command.words
    resolved = [resolve_link(visitor.state.files, word.text) for word in operands]
    if resolved != [word.text for word in operands]:
        words = [replace(word, text=text) for word, text in zip(operands, resolved, strict=True)]
        add_command(visitor, replace(command, words=[program, *words]))
    if is_program(visitor.state.files, program.text):
        _follow_written_program(visitor, command)


def _follow_written_program(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow a program that the line created: a script through its interpreter, a copy or link as its original."""
    files = visitor.state.files
    path = command.words[0].text
    for interpreter in interpreters_of(files, path):
        words = [*map(ExpandedWord, interpreter), *command.words]
        _follow_program(visitor, replace(command, words=words))
    for original in originals_of(files, path):
        follow_command(visitor, replace(command, words=[ExpandedWord(original), *command.words[1:]]))


def _add_written_input(visitor: Visitor, command: CommandBuilder) -> None:
    """Record the statements in a file as the input of a database client: `psql -f a.sql`.

    Only a file that the line wrote is known. The client is assumed to be the command that was recorded last.
    """
    # A file name may end a longer argument, as in `sqlite3 db ".read a.sql"`.
    names = [*(word.text.rpartition(" ")[2] for word in command.words[1:]), (command.stdin or Stdin()).file]
    texts = [text for name in names if name for text in texts_of(visitor.state.files, name)]
    if texts:
        visitor.state.commands[-1] = replace(
            visitor.state.commands[-1], stdin="\n".join(texts), has_certain_stdin=False
        )


def _check_program_name(visitor: Visitor, command: CommandBuilder) -> None:
    """Mark the line as uncertain if the command's first word does not clearly identify a program."""
    name = command.words[0]
    if _GLOB.search(name.text) and name.text != "[":
        # `directory` is empty unless the line has changed the working directory.
        is_known = bool(_BUILT_PROGRAM.fullmatch(name.text)) and not visitor.scope.directory
    else:
        is_known = name.sure or _has_known_name(visitor, command)
    if not is_known:
        visitor.state.mark_uncertain("a program name is known only at run time")
    if name.text in _RESERVED:
        visitor.state.mark_uncertain(f"the reserved word {name.text!r} is used as a command")
    if "=" in name.text and _ASSIGNMENT.match(name.text) and _TAKE_NO_ASSIGNMENTS.isdisjoint(command.wrappers[-1:]):
        visitor.state.mark_uncertain("a program name looks like an assignment")
    if name.text in visitor.state.aliases:
        visitor.state.mark_uncertain("an alias is called")
    if _ZSH_PROGRAM.match(name.text):
        visitor.state.mark_uncertain("a program name has another meaning in zsh")


def _has_known_name(visitor: Visitor, command: CommandBuilder) -> bool:
    """Whether only the directory of a program is unknown, as in `$JAVA_HOME/bin/java` or `$(go env GOPATH)/bin/x`."""
    name = command.words[0]
    if not _IN_UNKNOWN_DIRECTORY.fullmatch(name.text):
        return False
    ranges = command.value_sources + substitutions_of([name])
    sources = [source for start, end in ranges for source in visitor.state.commands[start:end]]
    return all(_PRINTS_DIRECTORY.fullmatch(" ".join((source.program, *source.words[1:]))) for source in sources)


def add_command(visitor: Visitor, command: CommandBuilder) -> None:
    """Append a command to the result, track the files that it writes, and visit traps that run after commands."""
    stdin = visitor.stdin_of(command)
    scope = visitor.scope
    recorded = ShellCommand(
        words=tuple([word.text for word in command.words]),
        assignments=tuple(command.assignments),
        redirects=tuple(command.redirects),
        wrappers=command.wrappers,
        wrapper_spans=command.wrapper_spans,
        directory=scope.directory,
        stdin=stdin.likely_text,
        has_certain_stdin=stdin.text is not None,
        has_certain_words=False not in [word.sure for word in command.words],
        upstream=scope.upstream,
        code_from=code_from(command.words, stdin) if command.words else EMPTY_RANGE,
        substitutions=command.substitutions,
        value_sources=command.value_sources,
        unknown_variables=command.unknown_variables,
        recursive=scope.background and bool(command.words) and command.words[0].text in visitor.state.call_stack,
        origin=visitor.state.origin,
    )
    visitor.state.commands.append(recorded)
    if recorded.redirects:
        note_output(visitor.state, recorded.redirects, (recorded,))
    if scope.traps:
        visitor.run_traps(at_exit=False)
