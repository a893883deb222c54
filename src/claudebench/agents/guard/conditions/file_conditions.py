"""Conditions on what a command reads, writes and runs.

`match` is a `[[rule.command]]` table of a rules file, and names in backticks below are its keys. A path class is a
category such as `home` or `credentials`. `context.budget` limits the work for one call, and raises when it is used up.
"""

from __future__ import annotations

import re
from itertools import pairwise
from os.path import isdir, isfile
from typing import TYPE_CHECKING

from claudebench.agents.guard.conditions.budget import matches_any
from claudebench.agents.guard.conditions.script_context import (
    BEFORE_PATH,
    FREE_WORDS_MAX,
    REMOVE_ENTRIES,
    Condition,
    ScriptContext,
    direct_sources,
    executed_file,
)
from claudebench.agents.guard.conditions.word_conditions import verb_length
from claudebench.agents.guard.facts.argv import value_options
from claudebench.agents.guard.facts.changed_files import read_trees, runs_here
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.base.shell.programs.find import is_filtered, start_paths_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.agents.guard.conditions.rule_tables import Classes, CommandMatch, Words
    from claudebench.base.shell import ShellCommand


_OUTPUT_OPTION = re.compile(r"--output(?:-document)?(?:=(.*))?|-[A-Za-z#]*?[oO](.*)", re.DOTALL)
# An `fd` command without a name filter.
_FD_ALL = re.compile(r"fd(find)?( (-[HIua0]+|--(hidden|no-ignore|print0)|(-t|--type)[ =]?[fd]\w*|[.^]?\*?))*")
# The options with which a program keeps the existing content of its destination.
_KEEP_OPTIONS = {"cp": ("-n", "--no-clobber", "-b"), "mv": ("-n", "--no-clobber", "-b"), "tee": ("-a", "--append")}
_NAME_FILTERS = {"grep": ("--include",), "rg": ("-g", "--glob", "-t", "--type"), "find": ("-name", "-iname", "-path")}


def _has_path(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether an operand after the verb is a path of a class in `paths`. With `option`, only its values count."""
    if match.variables:
        return True  # `_has_variable` has looked for paths in them
    operands: Sequence[str]
    if match.option:
        operands = list(_option_values(match.option, command.words))
    elif context.operand_classes(command).isdisjoint(match.paths):  # as for most commands
        return False
    else:
        operands = context.arguments(command).operands
        operands = operands[verb_length(match.verb, operands, context.budget) :]
        if command.program in ("sed", "gsed"):  # the script of `sed -i '' /dev/d a.py` is no path
            scripts = {*_option_values(("-e", "--expression"), command.words)}
            operands = [word for word in operands if word and word not in scripts]
            if not scripts:  # without `-e`, the first operand is the script
                operands = operands[1:]
    if len(operands) >= FREE_WORDS_MAX:
        context.budget.spend(len(operands))
    classify = context.paths.classify
    if command.program in REMOVE_ENTRIES:
        classify = context.paths.classify_entry
    return any(not classify(word, command.directory).isdisjoint(match.paths) for word in operands)


def _has_other_path(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether an operand is in none of the classes in `except_paths`."""
    operands = context.arguments(command).operands
    context.budget.spend(len(operands))
    return not all(context.has_class(word, match.except_paths, command) for word in operands)


def _option_values(options: Words, words: Words) -> Iterator[str]:
    """Yield the values of options: the next word, or the rest of the word as in `-Cdir` and `--directory=dir`."""
    for word, following in pairwise((*words[1:], "")):
        if word in options:
            yield following
        elif word.startswith(options):
            yield next(word[len(option) :].removeprefix("=") for option in options if word.startswith(option))


def _mentions_path(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command's words, redirections or inline code name a path of a class in `mentions`."""
    return not context.used_classes(command).isdisjoint(match.mentions)


def _writes(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command writes to a path of a class in `writes`."""
    return not context.written_classes(command).isdisjoint(match.writes)


def _overwrites(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command replaces the content of a file of a class in `writes`.

    `overwrites = "existing"` needs the file to exist on this machine. `"unknown"` matches if that cannot be checked.
    """
    arguments = context.arguments(command)
    targets = [redirect.target for redirect in command.redirects if redirect.writes and ">>" not in redirect.operator]
    if command.program in _KEEP_OPTIONS and arguments.options.isdisjoint(_KEEP_OPTIONS[command.program]):
        targets += arguments.operands[-1:]
    # an earlier command that names the file has tested, copied or read it: `[ -f .env ] || cp .env.example .env`
    earlier_words = [word for earlier in context.commands_before(command) for word in earlier.words]
    context.budget.spend(len(earlier_words) * len(targets) >> 3)
    protected = [
        target for target in targets if target not in earlier_words and context.has_class(target, match.writes, command)
    ]
    files = [context.paths.real(target, command.directory) for target in protected]
    files = [file for file in files if not context.paths.is_temporary(file)]
    if runs_here(command) and isdir(context.paths.cwd or ""):  # noqa: PTH112 - otherwise it is the disk of another machine
        return match.overwrites == "existing" and any(map(isfile, files))
    return match.overwrites == "unknown" and bool(files)


def _walks_secrets(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a recursive search, copy or archive reaches the server's secrets despite its filters.

    With `wrapped`, as for `find ~ | xargs cat`, the `find` that supplies the command's files is checked instead.
    """
    suppliers = context.commands_before(command) if "find" in command.wrappers else context.sources(command)
    walker: ShellCommand | None = command
    if match.wrapped:
        walker = next((supplier for supplier in reversed(suppliers) if supplier.program == "find"), None)
    if walker is None:
        return False
    # A negated test does not narrow the walk to its names, and neither does the test before each `-prune`.
    words = tuple(word for before, word in pairwise(("", *walker.words)) if before not in ("!", "-not"))
    filters = [*_option_values(_NAME_FILTERS.get(walker.program, ()), words)]
    filters = filters[words.count("-prune") :]
    only = [glob for glob in filters if glob[:1] != "!"]
    negated = (glob[1:] for glob in filters if glob[:1] == "!")
    skipped = [*_option_values(("--exclude-dir", "--exclude"), words), *negated]
    if walker.program == "rg" and "*" not in only and not re.search(r" (--hidden|-\w*(\.|uu|u -u))", " ".join(words)):
        skipped.append(".*")  # by default, ripgrep skips hidden files
    context.budget.spend(len(words) * (1 + (len("".join(only + skipped)) >> 3)))
    return any(context.paths.reaches_secrets(tree, walker.directory, only, skipped) for tree in read_trees(walker))


def _has_output(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command's output goes where `output` specifies: to the screen or to a file."""
    if match.output == "screen":
        return not any(redirect.writes for redirect in command.redirects) and not context.is_output_received(command)
    return any(
        redirect.writes and not redirect.target.isdigit() and not redirect.target.startswith("/dev/")
        for redirect in command.redirects
    )


def _receives_path(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a command that feeds this one names a path of `input_paths`, and is not in `except_input_from`."""
    excepted = globs_of(match.except_input_from)
    sources = (source for source in context.sources(command) if _names_path(match.input_paths, source, context))
    return any(not matches_any(excepted, [context.command_text(source)], context.budget) for source in sources)


def _names_path(classes: Classes, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a command's arguments or redirections name a path of one of the classes. Option values do not count."""
    options_with_value = value_options(command.program, command.words)
    context.budget.spend((len(command.words) + len(command.redirects)) >> 1)
    implied_paths = ["."] if _lists_directory(command, context) else []
    words = iter((*command.words[1:], *implied_paths))
    for word in words:
        if word in options_with_value:
            next(words, None)
            continue
        if word.startswith(("https://", "http://")):  # a file of another host
            continue
        path = BEFORE_PATH.split(word)[-1]
        looks_like_path = "/" in path or "." in path or "id_" in path or path[:1] == "~"
        if looks_like_path and context.has_class(path, classes, command):
            return True
    return any(context.has_class(redirect.target, classes, command) for redirect in command.redirects)


def _lists_directory(command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a command lists its working directory without naming it."""
    if command.program == "find":
        return start_paths_of(command.words) == ["."]
    return command.program in ("fd", "fdfind") or (command.program == "ls" and not context.arguments(command).operands)


def _receives_output(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a command that feeds this one, for example through a pipe, matches a glob in `input_from`."""
    return matches_any(globs_of(match.input_from), context.input_texts(command), context.budget)


def _receives_other_output(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether no command that feeds this one matches `except_input_from`."""
    if match.input_paths:
        return True  # `_receives_path` has already applied the exceptions to each source
    return not matches_any(globs_of(match.except_input_from), context.input_texts(command), context.budget)


def _receives_unfiltered(_match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether all input comes from `find` or `fd` without a filter. Programs that only pass it on are ignored."""
    sources = [source for source in context.sources(command) if source.program not in ("sort", "tac", "tr", "tee")]
    for source in sources:
        if source.program == "find":
            if is_filtered(source.words):
                return False
        elif not _FD_ALL.fullmatch(" ".join(source.words)):
            return False
    return bool(sources)


def _runs_output(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command runs the output of a program in `runs_output_of` as code: `curl URL | sh`."""
    start, end = command.code_from
    context.budget.spend(end - start)
    return any(source.program in match.runs_output_of for source in context.script.commands[start:end])


def _runs_download(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command runs a file that a program in `runs_file_of` wrote earlier in the line."""
    file = executed_file(command)
    if not file:
        return False
    absolute = context.paths.absolute
    path = absolute(file, command.directory)
    for earlier in context.commands_before(command):
        if not _downloads(match.runs_file_of, earlier, context):
            continue
        wraps_command = earlier.program in command.wrappers and earlier.words[-len(command.words) :] == command.words
        if wraps_command:
            continue
        for name in _output_files(earlier):
            if path == absolute(name, earlier.directory):
                return True
    return False


def _downloads(programs: Words, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a command is one of these programs or receives the output of one."""
    sources = list(direct_sources(command, context.script))
    context.budget.spend(1 + len(sources))
    if command.program not in programs and not any(source.program in programs for source in sources):
        return False
    context.budget.spend(len(command.words))  # for `_output_files`, which comes next
    return True


def _output_files(command: ShellCommand) -> Iterator[str]:
    """Yield every name that a download may be saved under.

    Some are not file names. That is harmless, because the caller only compares them with the path of an executed file.
    """
    yield from (redirect.target for redirect in command.redirects if redirect.writes)
    for word, following in zip(command.words[1:], (*command.words[2:], ""), strict=False):
        option = _OUTPUT_OPTION.fullmatch(word)
        if option:
            yield option[1] or option[2] or following  # `--output=FILE`, `-oFILE` or `-o FILE`
        elif command.program == "tee":
            yield word
        elif word != executed_file(command):  # the last part of a URL, but not the code that reads the download
            yield word.partition("?")[0].rstrip("/").rpartition("/")[2]


FILE_CONDITIONS: tuple[tuple[Words, Condition], ...] = (
    (("writes",), _writes),
    (("overwrites",), _overwrites),
    (("output",), _has_output),
    (("runs_output_of",), _runs_output),
    (("paths",), _has_path),
    (("except_paths",), _has_other_path),
    (("mentions",), _mentions_path),
    (("walks_secrets",), _walks_secrets),
    (("input_paths",), _receives_path),
    (("input_from",), _receives_output),
    (("except_input_from",), _receives_other_output),
    (("input_unfiltered",), _receives_unfiltered),
    (("runs_file_of",), _runs_download),
)
