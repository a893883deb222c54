"""Text that a shell runs: `bash -c`, `eval`, `trap`, `source`, a pipe into `sh`.

Nothing is run. To visit or follow code is to record the commands that it would run. An uncertain line may run more than
was recorded, so the guard asks the user about it. Unchecked code causes only a warning, except in strict mode.
"""

from __future__ import annotations

import re
from itertools import takewhile
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.written_files import earlier_scripts, name_of, texts_of
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, Stdin, substitutions_of
from claudebench.base.shell.limits import LINE_BYTES_MAX, NESTED_MAX, SOURCE_BYTES_MAX
from claudebench.base.shell.model import (
    EMPTY_RANGE,
    UNANALYSED_SHELLS,
    UNKNOWN,
    UNKNOWN_NONEMPTY,
    IndexRange,
    ShellCommand,
    has_unknown,
)
from claudebench.base.shell.quoting import insert_variables
from claudebench.base.shell.scope import ARGUMENTS, UNKNOWN_VALUE, Scope, VariableValue, array_value
from claudebench.base.shell.translators.fish_code import fish_to_bash
from claudebench.base.shell.visitor import ScriptVisitor, Visitor

if TYPE_CHECKING:
    from collections.abc import Sequence

SHELLS = frozenset({"sh", "bash", "dash", "zsh", "ksh", "ash", "fish", "nu", "rbash", "mksh"})
INTERPRETER_PREFIXES = ("python", "node", "perl", "ruby", "php", "deno", "bun", "lua", "tclsh", "osascript", "pwsh")

_OPTIONS_WITH_VALUE = frozenset({"-o", "-O", "+o", "+O", "--rcfile", "--init-file"})
_STDIN_FILES = ("/dev/stdin", "-", "/dev/fd/0", "/proc/self/fd/0")
_REBINDING_OPTIONS = {"hash": "p", "enable": "fn", "compgen": "CF", "set": "k"}
_UNKNOWN_TEXT = f"{UNKNOWN}{UNKNOWN_NONEMPTY} \n"
_QUOTED_HOME = re.compile(r"""(?<![\w"'])(["'])~(?=["'/])""")  # `"~"` in code may be the value of "$HOME"
_NUSHELL_EXECUTE = re.compile(r"--execute\b|-[a-z]*e$")  # runs code, and then an interactive shell
_GLOB = re.compile(r"[*?\[]")
_INHERITING_PROGRAMS = SHELLS | {"flock", "git", "hyperfine", "just", "make", "npm", "parallel", "script", "watch"}
_SET_FLAGS = re.compile(r"[-+]([abefhkmnptuvxBCEHPT]+o?|o)")
_READ_ONLY_PROGRAMS = frozenset(
    {"cd", "ls", "cat", "echo", "head", "tail", "grep", "wc", "du", "df", "stat", "test", "[", "uptime"}
)
_PRINTS_WORD = re.compile(
    r"date( -u)? \+(%[^nt\W]|[\w.:-])+|whoami|id -[ug]n?|hostname|nproc|git rev-parse( --short)? HEAD"
)
_DESCRIPTORS = ("/dev/fd/", "/proc/self/fd/", "/proc/thread-self/fd/")
_PRINT_SETUP_CODE = frozenset({
    "ssh-agent", "direnv", "pyenv", "rbenv", "nodenv", "goenv", "jenv", "brew", "conda", "mamba", "micromamba",
    "mise", "rtx", "asdf", "fnm", "nvm", "starship", "zoxide", "opam", "dircolors", "lesspipe", "minikube",
    "docker-machine", "eksctl", "kubectl", "helm", "gh", "register-python-argcomplete", "rustup",
})  # fmt: skip


def word_values(words: Sequence[ExpandedWord]) -> tuple[VariableValue, ...]:
    """Return the words as values. A word with a glob is uncertain."""
    return tuple([VariableValue(word.text, word.sure and not _GLOB.search(word.text)) for word in words])


def visit_nested_script(
    visitor: Visitor,
    text: str,
    command: CommandBuilder,
    *,
    same_shell: bool = False,
    arguments: Sequence[ExpandedWord] | None = None,
    lenient: bool = False,
    file_name: str = "",
) -> None:
    """Visit shell code that a command runs. Fish is translated first. Code for `UNANALYSED_SHELLS` is uncertain.

    With `same_shell` the code runs in the current shell. Otherwise it inherits the exported variables and gets
    `arguments`, beginning with `$0`. With `lenient`, unknown text is accepted in the arguments of read-only programs.
    `file_name` names the script file that contains the code, if any.
    """
    name = command.name if command.words else "assignment"
    if name.lower() in UNANALYSED_SHELLS:
        visitor.state.mark_unanalysed()
        return
    if name == "fish":
        text = fish_to_bash(text)
    first_command = len(visitor.state.commands)
    is_unclear = has_unknown(text) and not _has_harmless_values(visitor, command)
    if is_unclear:
        # Write unknown parts as `$_`, so that they stay unknown when the text is parsed.
        text = insert_variables(text)
        if not lenient:
            visitor.state.mark_uncertain("a shell runs text that is known only at run time")
    if "~" in text and "HOME" in visitor.code:
        # A quoted `~` may be the value of "$HOME". Move it out of the quotes, so that it expands again.
        text = _QUOTED_HOME.sub(r"~\1", text)
    visitor.state.bytes += len(text)
    if visitor.nested >= NESTED_MAX or visitor.state.bytes > SOURCE_BYTES_MAX - LINE_BYTES_MAX:
        visitor.state.mark_partial("shells are nested too deeply")
        return
    scope = visitor.scope if same_shell else _child_scope(visitor, command, arguments)
    stdin = scope.stdin
    scope.stdin = command.stdin or scope.stdin
    outer = CommandBuilder(
        wrappers=(*command.wrappers, name),
        wrapper_spans=tuple((wrapper, None) for wrapper, _ in command.wrapper_spans),
        value_sources=command.value_sources,
    )
    visitor_type = ScriptVisitor if file_name else Visitor
    nested = visitor_type(text, visitor.state, scope, visitor.grammar, nested=visitor.nested + 1, outer=outer)
    if isinstance(nested, ScriptVisitor):
        nested.name = file_name
    nested.visit_script()
    if not same_shell:
        nested.run_traps(at_exit=True)
    scope.stdin = stdin
    if is_unclear and lenient and not all(map(_is_read_only, visitor.state.commands[first_command:])):
        visitor.state.mark_uncertain("a shell runs text that is known only at run time")


def _has_harmless_values(visitor: Visitor, command: CommandBuilder) -> bool:
    """Whether all unknown text in a command is a word without shell syntax, as in `ssh h "cp a a.$(date +%F)"`."""
    ranges = (*command.value_sources, command.substitutions)
    sources = [" ".join(source.words) for start, end in ranges for source in visitor.state.commands[start:end]]
    are_plain_words = bool(sources) and not command.unknown_variables and all(map(_PRINTS_WORD.fullmatch, sources))
    return are_plain_words or command.has_data_only


def _is_read_only(command: ShellCommand) -> bool:
    """Whether a command is a read-only program with known redirection targets. `$_` stands for unknown text."""
    targets = "".join(redirect.target for redirect in command.redirects)
    return command.program in _READ_ONLY_PROGRAMS and not has_unknown(targets) and "$_" not in targets


def _child_scope(visitor: Visitor, command: CommandBuilder, arguments: Sequence[ExpandedWord] | None) -> Scope:
    """Return the scope of a new shell that `command` starts, with the variables that it inherits."""
    outer = visitor.scope
    scope = Scope({}, outer.directory, outer.stdin, outer.upstream, outer.background)
    inherits = bool(command.words) and command.name in _INHERITING_PROGRAMS
    # `environment` is None if a wrapper such as `sudo` drops the exported variables.
    if command.environment is not None and (inherits or not command.words):
        for name in outer.exported & outer.variables.keys():
            value = outer.variables[name]
            scope.set_value(name, value if value.items is None else UNKNOWN_VALUE, outer.sources_of(name))
    if inherits:
        substitutions = (command.substitutions,) if command.substitutions != EMPTY_RANGE else ()
        for name, text in (*(command.environment or ()), *command.assignments):
            scope.assign(name, text, sure=False, sources=command.value_sources + substitutions)
    scope.exported |= scope.variables.keys()
    if arguments is not None:
        _set_positional_parameters(scope, command, arguments)
    return scope


def _set_positional_parameters(scope: Scope, command: CommandBuilder, arguments: Sequence[ExpandedWord]) -> None:
    """Set `$0` to the first argument, and `$1` onwards to the others."""
    sources = substitutions_of(arguments)
    values = word_values(arguments)
    if command.open_ended:  # `xargs` appends unknown arguments
        values += (UNKNOWN_VALUE,)
    if values:
        scope.set_value("0", values[0], sources)
    scope.set_value(ARGUMENTS, array_value(values[1:]), sources)


def shell(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow a shell such as `bash`, whose code comes from `-c`, standard input or a file."""
    if command.name == "nu" and any(_NUSHELL_EXECUTE.match(word.text) for word in command.words):
        visitor.state.mark_unanalysed()
    if command.name in ("fish", "nu"):
        # Rewrite `--command=CODE` as `-c CODE`.
        command = replace(command, words=[part for word in command.words for part in _short_option(word)])
    kind, index = _locate_shell_code(command.words)
    word = command.words[index] if index < len(command.words) else None
    options = takewhile(lambda word: word.text[:1] in ("-", "+"), command.words[1:])
    if any(not option.sure for option in options):
        visitor.state.mark_uncertain("the options of a shell are known only at run time")
    if kind == "text" and word is not None:
        _follow_code(visitor, word, command, command.words[index + 1 :])
    elif kind == "stdin":
        follow_stdin_script(visitor, command, [command.words[0], *command.words[index:]])
    elif word is not None and _is_generated(visitor, word):
        # The script comes from another command, as in `bash <(curl ...)`.
        _check_generated_code(visitor, word.substitutions)
    elif word is not None and word.text.startswith(_DESCRIPTORS):
        visitor.state.mark_uncertain("a shell reads commands from a file descriptor")
    elif word is not None and not _only_checks_syntax(command.words[1:index]):
        follow_written_script(visitor, word.text, command, command.words[index:])


def _only_checks_syntax(options: Sequence[ExpandedWord]) -> bool:
    return [option.text for option in options] == ["-n"]


def _is_generated(visitor: Visitor, word: ExpandedWord) -> bool:
    """Whether a word is a command's output, rather than a known script such as `$(dirname "$0")/lib.sh`."""
    return word.substitutions != EMPTY_RANGE and not earlier_scripts(visitor, word.text)


def follow_written_script(
    visitor: Visitor,
    path: str,
    command: CommandBuilder,
    arguments: Sequence[ExpandedWord] | None = None,
    *,
    same_shell: bool = False,
) -> None:
    """Visit a script that the line wrote before, or that `find_scripts` provides.

    Unclear code in it counts as unchecked rather than uncertain, because existing scripts are not checked either.
    """
    files = visitor.state.files
    active = visitor.state.active_scripts
    written = [(name_of(path), text) for text in texts_of(files, path)]
    for name, text in (*earlier_scripts(visitor, path), *written):
        # Skip a recursive call, unless its arguments differ or more text has been written since.
        text_count = sum(len(file.texts) for file in files.values())
        call = (str(text_count), text, *(word.text for word in arguments or ()))
        if call not in active:
            active.append(call)
            with visitor.state.unchecked_if_uncertain(f"the script {name if has_unknown(path) else path}"):
                code = insert_variables(text)
                visit_nested_script(visitor, code, command, same_shell=same_shell, arguments=arguments, file_name=name)
            active.pop()


def _short_option(word: ExpandedWord) -> list[ExpandedWord]:
    """Return `-c CODE` for `--command=CODE`, which fish and nushell accept."""
    name, equals, code = word.text.partition("=")
    if name not in ("--command", "--commands"):
        return [word]
    option = replace(word, text="-c")
    return [option, replace(word, text=code)] if equals else [option]


def _follow_code(
    visitor: Visitor, word: ExpandedWord, command: CommandBuilder, arguments: Sequence[ExpandedWord]
) -> None:
    """Visit the code after a shell's `-c`. If it is generated at run time, check which commands generate it."""
    is_unknown = word.text in (UNKNOWN, UNKNOWN_NONEMPTY)
    if is_unknown or not (word.sure or _has_harmless_values(visitor, command)):
        _check_generated_code(visitor, word.substitutions)
    if not is_unknown:
        visit_nested_script(visitor, word.text, command, arguments=arguments)


def follow_stdin_script(
    visitor: Visitor, command: CommandBuilder, arguments: Sequence[ExpandedWord] | None = None
) -> None:
    """Visit the shell code that a command reads from standard input."""
    stdin = visitor.stdin_of(command)
    if stdin.text is not None:
        visit_nested_script(visitor, stdin.text, command.without_input(), arguments=arguments)
    elif stdin.likely is not None and stdin.likely.strip(_UNKNOWN_TEXT):
        visit_nested_script(visitor, stdin.likely, command.without_input(), arguments=arguments)
        _check_generated_code(visitor, stdin.source)
    elif stdin.file:
        follow_written_script(visitor, stdin.file, command.without_input(), arguments)
    elif stdin.unknown or stdin.source != EMPTY_RANGE:
        _check_generated_code(visitor, stdin.source)
        match visitor.state.commands[slice(*stdin.source)]:
            case [ShellCommand(words=("cat", path))]:
                follow_written_script(visitor, path, command.without_input(), arguments)


def _check_generated_code(visitor: Visitor, source: IndexRange) -> None:
    """Mark the line as uncertain, because it runs the output of the commands in `source`.

    Tools such as `direnv` and `ssh-agent` are exempt: their output only configures the shell.
    """
    start, end = source
    programs = [command.program for command in visitor.state.commands[start:end]]
    if not programs or not all(program in _PRINT_SETUP_CODE for program in programs):
        visitor.state.mark_uncertain("the output of a command is run as a script")


def evaluate(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `eval`, which runs its arguments in the current shell."""
    words = _operands(command.words)
    if len(words) == 1 and words[0].substitutions != EMPTY_RANGE and words[0].text == UNKNOWN:
        _check_generated_code(visitor, words[0].substitutions)
    elif words:
        if not all(word.sure for word in words):
            visitor.state.mark_uncertain("a shell runs text that is known only at run time")
        visit_nested_script(visitor, " ".join(word.text for word in words), command, same_shell=True)


def source_file(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `source` and `.`. A file is visited only if its text is known."""
    words = _operands(command.words)
    if not words:
        return
    word = words[0]
    if _is_generated(visitor, word):
        _check_generated_code(visitor, word.substitutions)
    elif word.text in _STDIN_FILES:
        follow_stdin_script(visitor, command)
    elif word.text.startswith(_DESCRIPTORS):
        visitor.state.mark_uncertain("a shell reads commands from a file descriptor")
    elif len(words) == 1:
        follow_written_script(visitor, word.text, command, same_shell=True)
    else:
        scope = visitor.scope
        outer_arguments = scope.value(ARGUMENTS)
        outer_sources = scope.sources_of(ARGUMENTS)
        scope.set_value(ARGUMENTS, array_value(word_values(words[1:])), substitutions_of(words[1:]))
        follow_written_script(visitor, word.text, command, same_shell=True)
        scope.set_value(ARGUMENTS, outer_arguments, outer_sources)


def _operands(words: Sequence[ExpandedWord]) -> Sequence[ExpandedWord]:
    return words[2:] if len(words) > 1 and words[1].text == "--" else words[1:]


def alias(visitor: Visitor, command: CommandBuilder) -> None:
    """Visit the code of each alias that the command defines, and remember its name."""
    for word in command.words[1:]:
        name, _, value = word.text.partition("=")
        if value:
            visit_nested_script(visitor, value, command)
            visitor.state.aliases.add(name)


def check_rebinding(visitor: Visitor, command: CommandBuilder) -> None:
    """Mark the line as uncertain for `hash -p`, `enable -f`, `compgen -C`, `set -k` and similar options."""
    options = "".join(word.text for word in command.words[1:] if re.match(r"-\w", word.text))
    if any(letter in options for letter in _REBINDING_OPTIONS[command.name]):
        visitor.state.mark_uncertain("it changes which program a command name runs")


def set_arguments(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `set`. `set -- a b` replaces the positional parameters; `set -e` does not."""
    options = takewhile(lambda word: word.text != "--", command.words[1:])
    check_rebinding(visitor, replace(command, words=[command.words[0], *options]))
    words = _set_operands(command.words)
    if not words:
        return
    operands = words[1:] if words[0].text in ("-", "--") else words
    if words[0].sure:
        sources = substitutions_of(operands)
        visitor.scope.set_value(ARGUMENTS, array_value(word_values(operands)), command.value_sources + sources)
    else:
        visitor.scope.set_value(ARGUMENTS, UNKNOWN_VALUE, command.value_sources)


def _set_operands(words: Sequence[ExpandedWord]) -> Sequence[ExpandedWord]:
    """Return the operands of `set`. After an unknown option, they are unknown too."""
    index = 1
    while index < len(words) and words[index].text[:1] in ("-", "+") and words[index].text not in ("-", "--"):
        if not words[index].sure or not _SET_FLAGS.fullmatch(words[index].text):
            return [replace(words[index], sure=False)]
        index += 2 if words[index].text.endswith("o") else 1  # `-o` takes a value, as in `-euo pipefail`
    return words[index:]


def shift(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `shift`, which drops the first positional parameters."""
    count = command.words[1] if len(command.words) > 1 else ExpandedWord("1")
    arguments = visitor.scope.variables.get(ARGUMENTS, UNKNOWN_VALUE)
    sources = visitor.scope.sources_of("1")
    if arguments.items is None or not count.sure or not count.text.isdigit():
        visitor.scope.set_value(ARGUMENTS, UNKNOWN_VALUE, sources)
    elif int(count.text) <= len(arguments.items) or not arguments.has_known_length:
        visitor.scope.set_value(
            ARGUMENTS, array_value(arguments.items_from(int(count.text)), sure=arguments.sure), sources
        )


def code_from(words: Sequence[ExpandedWord], stdin: Stdin) -> IndexRange:
    """Return the commands whose output this command runs as code."""
    name = words[0].text.rpartition("/")[2]
    if name in SHELLS:
        kind, index = _locate_shell_code(words)
        if kind == "stdin":
            return stdin.source
        return words[index].substitutions if index < len(words) else EMPTY_RANGE
    if name in ("eval", "source", "."):
        return next(iter(substitutions_of(words[1:])), EMPTY_RANGE)
    if name.startswith(INTERPRETER_PREFIXES):
        return _interpreter_code(words, stdin)
    return EMPTY_RANGE


def _interpreter_code(words: Sequence[ExpandedWord], stdin: Stdin) -> IndexRange:
    """Return the commands whose output an interpreter runs, as in `curl URL | python`."""
    for index, word in enumerate(words[1:], 1):
        if word.text in ("-c", "-e", "-r", "--eval"):
            return words[index + 1].substitutions if index + 1 < len(words) else EMPTY_RANGE
        if word.text == "-":
            return stdin.source
        if word.text.startswith("-m") or not word.text.startswith("-"):
            return word.substitutions
    return stdin.source


def _locate_shell_code(words: Sequence[ExpandedWord]) -> tuple[str, int]:
    """Return where a shell takes its code from, "text", "file" or "stdin", and the index of its first operand."""
    index = 1
    has_code = False
    reads_stdin = False
    while index < len(words):
        option = words[index].text
        if option[:1] not in ("-", "+"):
            break
        index += 1
        if option in ("-", "--"):
            break
        if not option.startswith("--"):
            has_code = has_code or "c" in option
            reads_stdin = reads_stdin or "s" in option
        if option in _OPTIONS_WITH_VALUE or (option.endswith("o") and _SET_FLAGS.fullmatch(option)):  # `-eo pipefail`
            index += 1
    if has_code:
        return "text", index
    if index >= len(words) or reads_stdin:
        return "stdin", index
    return ("stdin", index + 1) if words[index].text in _STDIN_FILES else ("file", index)
