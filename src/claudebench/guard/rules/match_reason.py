"""Describes in words why a rule matches a command, a file or another call: which word met which condition."""

from __future__ import annotations

from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING

from claudebench.guard import regex
from claudebench.guard.conditions.budget import BudgetExceeded, DecisionBudget
from claudebench.guard.conditions.call_conditions import ToolCallContext, matches_call, matches_file
from claudebench.guard.conditions.command_conditions import conditions_of, matches_command
from claudebench.guard.conditions.script_context import ScriptContext, executed_file
from claudebench.guard.facts.action_words import SYSTEMS
from claudebench.guard.facts.argv import arguments_of
from claudebench.guard.facts.hosts import hosts_in
from claudebench.guard.facts.tools import is_change, kind_of, paths_of, words_in_tool_name
from claudebench.guard.paths.globs import globs_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.guard.conditions.rule_tables import Classes, CommandMatch
    from claudebench.guard.facts.sql import SqlEffect
    from claudebench.guard.model import ToolCall
    from claudebench.guard.paths.call_paths import PathClassifier
    from claudebench.guard.paths.path_classes import PathClass
    from claudebench.guard.rules.rule import Rule
    from claudebench.guard.rules.rule_set import Hit
    from claudebench.shell import ShellCommand, ShellScript

QUOTED_MAX = 60  # characters
WITHOUT_MAX = 2  # options whose absence is mentioned
UNUSUAL_OPTIONS = frozenset({"--help", "--version", "--list", "--show-current-patch"})  # their absence explains nothing
FILE_PROGRAMS = frozenset({"cat", "head", "tail", "echo", "printf", "tee", "sed"})  # they send a file nowhere
# Each change of such a file can switch the guard off.
GUARD_CLASSES = frozenset({"agent-settings", "agent-plugins", "claudebench-data", "claudebench-secrets"})
CLASS_DESCRIPTIONS: dict[PathClass, str] = {
    "root": "the whole file system",
    "home": "a whole home directory",
    "system": "part of the operating system",
    "local": "a program or file of this machine",
    "parent": "a directory above the working directory",
    "workdir": "the whole working directory",
    "device": "a disk or memory",
    "network": "a connection to another host",
    "credentials": "keys or passwords",
    "keys": "keys or passwords",
    "startup": "a file that runs automatically",
    "profile": "a file that every new shell runs",
    "history": "the history of a shell",
    "browser": "the profile of a browser",
    "agent-settings": "the settings of an agent",
    "agent-plugins": "a place from which Claude Code loads plugins",
    "git-hooks": "a file through which git runs programs",
    "ci": "a file that controls the CI server",
    "outside": "outside this repository",
    "temporary": "a place that many programs write to",
    "claudebench-data": "data of ClaudeBench",
    "claudebench-secrets": "secrets of ClaudeBench",
    "claudebench-parent": "a directory that contains the data of ClaudeBench",
    "unknown": "may be any path, because it begins with a variable",
}

SQL_DESCRIPTIONS: dict[SqlEffect, str] = {
    "drop": "deletes a database, a table or all its rows",
    "all-rows": "changes every row of a table",
    "many-rows": "deletes all rows that meet a condition",
    "structure": "deletes columns, users, indexes or logs, or stops replication",
    "rights": "changes who may do what, or settings of the server",
    "write": "changes data",
}


def describe_command_match(script: ShellScript, paths: PathClassifier, hit: Hit) -> str:
    """Return why a rule matches a command, such as `npx runs "prisma migrate reset"`."""
    context = ScriptContext(script, paths)
    with suppress(BudgetExceeded):
        if (command := hit.command) and (match := _find_match(hit.rule, command, context)):
            return ", ".join([_name_command(match, command, script), *_command_details(match, command, context)])
    return ""


def find_verb(rule: Rule, command: ShellCommand, script: ShellScript, paths: PathClassifier) -> tuple[str, ...]:
    """Return the words after the program that a rule matches, such as `migrate reset`, if it names any."""
    with suppress(BudgetExceeded):
        match = _find_match(rule, command, ScriptContext(script, paths))
        return _verb_of(match, command) if match else ()
    return ()


def _find_match(rule: Rule, command: ShellCommand, context: ScriptContext) -> CommandMatch | None:
    """Return the first table of a rule that matches a command."""
    for match in rule.command:
        if match.fits_program(command.program) and matches_command(match, conditions_of(match), command, context):
            return match
    return None


def _verb_of(match: CommandMatch, command: ShellCommand) -> tuple[str, ...]:
    if match.words:
        return command.words[1:]
    operands = arguments_of(command.program, command.words).operands
    for verb in match.verb:
        globs = [globs_of((word,)) for word in verb.split()]
        if len(globs) <= len(operands) and all(each.match(word) for each, word in zip(globs, operands, strict=False)):
            return tuple(operands[: len(globs)])
    return ()


def _name_command(match: CommandMatch, command: ShellCommand, script: ShellScript) -> str:
    if not command.words:
        return "it writes a file" if command.redirects else "it sets a variable"
    named = f'"{_shorten(" ".join((command.program, *_verb_of(match, command))))}"'
    holder = find_outer_command(command, script)
    if holder is not command:
        return f"{holder.program} may run {named}"
    if command.written:
        return f'"{_shorten(command.written)}" works like {named}'
    return f"{command.wrappers[-1]} runs {named}" if command.wrappers else f"it runs {named}"


def find_outer_command(command: ShellCommand, script: ShellScript) -> ShellCommand:
    """Return the command itself, or the one that has it in its arguments if only an unknown program may run it."""
    if any(command is each for each in script.commands):
        return command
    text = " ".join(command.words)
    return next((each for each in script.commands if text in " ".join(each.words)), command)


def _command_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    if options := list(_matching_options(match, command)):
        yield f"with {' '.join(options)}"
    missing = [option for option in match.without if option.startswith("--") and option not in UNUSUAL_OPTIONS]
    if missing:
        yield f"without {' or '.join(missing[:WITHOUT_MAX])}"
    yield from _path_details(match, command, context)
    yield from _text_details(match, command, context)
    if match.acts or match.about:
        terms = {*match.acts, *match.about}.union(*(SYSTEMS.get(word, ()) for word in match.about))
        named = (context.action_words(command) | context.all_words(command)) & terms - SYSTEMS.keys()
        yield f'naming "{_shorten(" ".join(sorted(named)))}"'
    if match.sql:
        effects = context.sql_effects(command)
        yield f"with SQL that {next(SQL_DESCRIPTIONS[effect] for effect in match.sql if effect in effects)}"
    if match.calls:
        found = context.code_words(command).calls & {*match.calls}
        yield f'calling a function named "{_shorten(" ".join(sorted(found)))}"'
    if match.server:
        yield "naming a process or the port of ClaudeBench"
    if match.directories:
        yield f"in {context.paths.real('.', command.directory)}"
    if match.recursive:
        yield "starting itself again and again"


def _matching_options(match: CommandMatch, command: ShellCommand) -> Iterator[str]:
    """Yield the words that hold the options of `flags`, as they are written."""
    flags = [flag for entry in match.flags for flag in entry.split()]
    options = dict.fromkeys(word.partition("=")[0] for word in command.words[1:] if word.startswith("-"))
    if exact := [option for option in options if option in flags]:
        yield from exact
        return
    for option in options:
        found = arguments_of(command.program, ("", option))
        if any(found.has(flag, abbreviated=True) for flag in flags):
            yield option


def _path_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    words = command.words[1:]
    targets = [each.target for each in command.redirects]
    sources = (word for source in context.sources(command) for word in source.words[1:]) if match.input_paths else ()
    places: tuple[tuple[str, Classes, Iterable[str]], ...] = (
        ("on", match.paths, words),
        ("writing to", match.writes, chain(targets, words)),
        ("using", match.mentions, chain(words, targets)),
        ("with the content of", match.input_paths, sources),
        ("in", match.within, (command.directory,)),
    )
    for preposition, classes, candidates in places:
        if classes:
            yield f"{preposition} {_describe_path(candidates, classes, command, context)}"


def _describe_path(words: Iterable[str], classes: Classes, command: ShellCommand, context: ScriptContext) -> str:
    for word in words:
        if word.startswith("-"):
            continue
        for path in (word, word.replace("@", "=").rpartition("=")[2]):
            found = context.paths.classify(path, command.directory)
            if described := next((_describe_class(each) for each in classes if each in found), ""):
                return f"{_shorten(path)} ({described})"
    return _describe_class(classes[0])


def _describe_class(class_: PathClass) -> str:
    return CLASS_DESCRIPTIONS.get(class_, class_)


def _text_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    if match.operands and not (match.paths or match.input_paths):
        words = (word for word in command.words[1:] if word not in _verb_of(match, command))
        found = next((word for word in words if regex.fullmatch(match.operands, word)), "")
        yield f'with "{_shorten(found)}"' if found.isprintable() else "with a value that is only known when it runs"
    if match.text:
        found = regex.find(match.text, " ".join(command.words)) or regex.find(match.text, command.stdin or "")
        yield f'containing "{_shorten(found)}"'
    if match.hosts:
        yield f"to the host {_first_match(match.hosts, context.hosts(command))}"
    elif match.except_hosts and (hosts := list(hosts_in(command.words))):
        yield f"to the host {_shorten(hosts[0])}"
    if match.variables:
        assignments = chain(command.assignments, *(each.assignments for each in context.script.commands))
        found = _first_match(match.variables, (f"{name}={value}" for name, value in assignments))
        yield f"with {found or '$' + _first_match(match.variables, command.unknown_variables)}"
    yield from _line_details(match, command, context)


def _line_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    """Yield what other commands of the line have to do with the match."""
    if match.input_from:
        yield f'with the output of "{_first_match(match.input_from, context.input_texts(command))}"'
    if match.after:
        yield f'after "{_first_match(match.after, map(context.command_text, context.commands_before(command)))}"'
    if match.runs_output_of:
        sources = context.script.commands[slice(*command.code_from)]
        yield f"with code from {_first_match(match.runs_output_of, (each.program for each in sources))}"
    if match.answered:
        yield "whose questions the line answers with yes"
    if match.runs_file_of:
        yield f"with the code of {_shorten(executed_file(command))}, which this line downloads or decodes"


def _first_match(globs: Sequence[str], texts: Iterable[str]) -> str:
    compiled = globs_of(tuple(globs))
    return _shorten(next((text for text in texts if compiled.match(text)), ""))


def describe_file_match(path: str, content: str, paths: PathClassifier, hit: Hit) -> str:
    """Return why a rule matches a file that a tool would write."""
    for match in hit.rule.file:
        if not matches_file(match, path, content, paths, DecisionBudget()):
            continue
        found = paths.classify(path)
        reasons = [f"this path is {_describe_class(each)}" for each in match.paths if each in found][:1]
        if like := next((glob for glob in match.like if globs_of((glob,)).match(paths.absolute(path))), ""):
            reasons.append(f"its path matches {like}")
        if match.text:
            reasons.append(f'the new text contains "{_shorten(regex.find(match.text, content))}"')
        return ", and ".join(reasons)
    return ""


def describe_call_match(call: ToolCall, paths: PathClassifier, hit: Hit) -> str:
    """Return why a rule matches the name or the parameters of a tool."""
    rule = hit.rule
    context = ToolCallContext(call, paths)
    for match in rule.call:
        if not matches_call(match, context):
            continue
        reasons = []
        if match.hosts:
            reasons.append(f"it names the host {_first_match(match.hosts, context.hosts)}")
        if match.text:
            found = next(filter(None, (regex.find(match.text, text) for text in context.texts)), "")
            reasons.append(f'a parameter contains "{_shorten(found)}"')
        if match.paths:
            used = (
                (text, each) for text in context.path_texts for each in match.paths if each in context.classify(text)
            )
            reasons += [f"it uses {_shorten(text)} ({_describe_class(class_)})" for text, class_ in used][:1]
        return ", and ".join(reasons)
    return f"its name matches {_first_tool(rule, call.tool)}" if rule.matches_every_call else ""


def describe_file_use(call: ToolCall, script: ShellScript | None, paths: PathClassifier, hit: Hit) -> str:
    """Return `reading PATH` or `changing PATH` if a rule matches only because of this file, else ''."""
    if (command := hit.command) and script:
        is_local = command.program in FILE_PROGRAMS and not command.wrappers and command in script.commands
        if not (is_local and (match := _find_match(hit.rule, command, ScriptContext(script, paths)))):
            return ""
        words = (*command.words[1:], *(each.target for each in command.redirects))
        classes = match.paths + match.writes
        files = [word for word in words if paths.classify(word, command.directory).intersection(classes)]
        changes = bool(match.writes) or command.program in ("tee", "sed")
    else:
        files = list(map(str, paths_of(call)))
        changes = kind_of(call.tool) == "write" and is_change(call)
        reads = "read" in words_in_tool_name(call.tool) and call.texts == files
        if not (reads or (changes and not any(match.text for match in hit.rule.file))):
            return ""
    path = paths.real(files[0], command.directory if command else "") if len(files) == 1 else ""
    is_plain = path.startswith("/") and path.isprintable() and GUARD_CLASSES.isdisjoint(paths.classify(path))
    return f"{'changing' if changes else 'reading'} {path}" if is_plain else ""


def _first_tool(rule: Rule, name: str) -> str:
    return next((glob for glob in rule.tools if globs_of((glob.lower(),)).match(name.lower())), name)


def _shorten(text: str) -> str:
    text = " ".join(text.split())
    return text if len(text) <= QUOTED_MAX else f"{text[: QUOTED_MAX - 3]}..."
