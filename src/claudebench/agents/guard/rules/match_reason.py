"""Describes in words why a rule matches a command, a file or another call: which word met which condition.

A hit is a rule that matched. A table (`match`) is one of its sets of conditions, such as a `[[rule.command]]` section.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING

from claudebench.agents.guard.conditions.budget import BudgetExceeded, DecisionBudget
from claudebench.agents.guard.conditions.call_conditions import ToolCallContext, matches_call, matches_file
from claudebench.agents.guard.conditions.command_conditions import conditions_of, matches_command
from claudebench.agents.guard.conditions.script_context import ScriptContext, executed_file
from claudebench.agents.guard.facts.action_words import SYSTEMS
from claudebench.agents.guard.facts.argv import arguments_of
from claudebench.agents.guard.facts.hosts import hosts_in
from claudebench.agents.guard.facts.tools import is_change, kind_of, paths_of, words_in_tool_name
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.agents.guard.rules.rule_set import UNANALYSED_RULE
from claudebench.base import regex

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.agents.guard.conditions.rule_tables import Classes, CommandMatch
    from claudebench.agents.guard.facts.sql import SqlEffect
    from claudebench.agents.guard.model import ToolCall
    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.agents.guard.paths.path_classes import PathClass
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.agents.guard.rules.rule_set import Hit
    from claudebench.base.shell import ShellCommand, ShellScript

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
    if hit.rule is UNANALYSED_RULE:
        return "runs code for PowerShell, cmd or Nushell"
    command = hit.command
    if not command:
        return ""
    context = ScriptContext(script, paths)
    with suppress(BudgetExceeded):
        if match := _find_match(hit.rule, command, context):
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
    """Return the operands that match the table's `verb`, or all arguments if the table has `words`."""
    if match.words:
        return command.words[1:]
    operands = arguments_of(command.program, command.words).operands
    for verb in match.verb:
        globs = [globs_of((word,)) for word in verb.split()]
        if len(globs) <= len(operands) and all(glob.match(word) for glob, word in zip(globs, operands, strict=False)):
            return tuple(operands[: len(globs)])
    return ()


def _name_command(match: CommandMatch, command: ShellCommand, script: ShellScript) -> str:
    """Return the start of an explanation: which command runs, and what runs it."""
    if not command.words:
        return "it writes a file" if command.redirects else "it sets a variable"
    quoted = f'"{_shorten(" ".join((command.program, *_verb_of(match, command))))}"'
    outer = find_outer_command(command, script)
    if outer is not command:
        return f"{outer.program} may run {quoted}"
    return f"{command.wrappers[-1]} runs {quoted}" if command.wrappers else f"it runs {quoted}"


def find_outer_command(command: ShellCommand, script: ShellScript) -> ShellCommand:
    """Return the command in whose arguments `command` was found, such as `firejail rm x` for `rm x`.

    If `command` is itself one of the script's commands, or none contains it, it is returned unchanged.
    """
    if any(command is parsed for parsed in script.commands):
        return command
    text = " ".join(command.words)
    return next((parsed for parsed in script.commands if text in " ".join(parsed.words)), command)


def _command_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    """Yield a phrase for each condition of a table that the command has matched, such as `with --force`."""
    if options := list(_matching_options(match, command)):
        yield f"with {' '.join(options)}"
    missing = [option for option in match.without if option.startswith("--") and option not in UNUSUAL_OPTIONS]
    if missing:
        yield f"without {' or '.join(missing[:WITHOUT_MAX])}"
    yield from _path_details(match, command, context)
    yield from _text_details(match, command, context)
    if match.acts or match.about:
        terms = {*match.acts, *match.about}.union(*(SYSTEMS.get(word, ()) for word in match.about))
        named = (context.action_words(command) | context.all_words(command)) & (terms - SYSTEMS.keys())
        yield f'naming "{_shorten(" ".join(sorted(named)))}"'
    if match.sql:
        effects = context.sql_effects(command)
        yield f"with SQL that {next(SQL_DESCRIPTIONS[effect] for effect in match.sql if effect in effects)}"
    if match.calls:
        called = context.code_words(command).calls & {*match.calls}
        yield f'calling a function named "{_shorten(" ".join(sorted(called)))}"'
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
        arguments = arguments_of(command.program, ("", option))
        if any(arguments.has(flag, abbreviated=True) for flag in flags):
            yield option


def _path_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    """Yield a phrase for each condition on path classes, such as `on ~ (a whole home directory)`."""
    words = command.words[1:]
    targets = [redirect.target for redirect in command.redirects]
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
    """Return the first word that is a path of one of the classes, with its class, or else only the first class."""
    for word in words:
        if word.startswith("-"):
            continue
        for path in (word, word.replace("@", "=").rpartition("=")[2]):  # also the path in `of=PATH` and `@PATH`
            path_classes = context.paths.classify(path, command.directory)
            for class_ in classes:
                if class_ in path_classes:
                    return f"{_shorten(path)} ({_describe_class(class_)})"
    return _describe_class(classes[0])


def _describe_class(class_: PathClass) -> str:
    return CLASS_DESCRIPTIONS.get(class_, class_)


def _text_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    """Yield a phrase for each condition on operands, text, hosts, variables and the line's other commands."""
    if match.operands and not (match.paths or match.input_paths):
        words = (word for word in command.words[1:] if word not in _verb_of(match, command))
        operand = next((word for word in words if regex.fullmatch(match.operands, word)), "")
        yield f'with "{_shorten(operand)}"' if operand.isprintable() else "with a value that is only known when it runs"
    if match.text:
        text = regex.find(match.text, " ".join(command.words)) or regex.find(match.text, command.stdin or "")
        yield f'containing "{_shorten(text)}"'
    if match.hosts:
        yield f"to the host {_first_match(match.hosts, context.hosts(command))}"
    elif match.except_hosts:
        hosts = list(hosts_in(command.words))
        if hosts:
            yield f"to the host {_shorten(hosts[0])}"
    if match.variables:
        assignments = chain(command.assignments, *(other.assignments for other in context.script.commands))
        assignment = _first_match(match.variables, (f"{name}={value}" for name, value in assignments))
        if assignment:
            yield f"with {assignment}"
        else:
            yield f"with ${_first_match(match.variables, command.unknown_variables)}"
    yield from _line_details(match, command, context)


def _line_details(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> Iterator[str]:
    """Yield what other commands of the line have to do with the match."""
    if match.input_from:
        yield f'with the output of "{_first_match(match.input_from, context.input_texts(command))}"'
    if match.after:
        yield f'after "{_first_match(match.after, map(context.command_text, context.commands_before(command)))}"'
    if match.runs_output_of:
        sources = context.script.commands[slice(*command.code_from)]
        yield f"with code from {_first_match(match.runs_output_of, (source.program for source in sources))}"
    if match.answered:
        yield "whose questions the line answers with yes"
    if match.runs_file_of:
        yield f"with the code of {_shorten(executed_file(command))}, which this line downloads or decodes"


def _first_match(globs: Sequence[str], texts: Iterable[str]) -> str:
    """Return the first text that matches a glob, shortened for a message, or ""."""
    compiled = globs_of(tuple(globs))
    return _shorten(next((text for text in texts if compiled.match(text)), ""))


def describe_file_match(path: str, content: str, paths: PathClassifier, hit: Hit) -> str:
    """Return why a rule matches a file that a tool would write."""
    for match in hit.rule.file:
        if not matches_file(match, path, content, paths, DecisionBudget()):
            continue
        classes = paths.classify(path)
        reasons = [f"this path is {_describe_class(class_)}" for class_ in match.paths if class_ in classes][:1]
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
            excerpt = next(filter(None, (regex.find(match.text, text) for text in context.texts)), "")
            reasons.append(f'a parameter contains "{_shorten(excerpt)}"')
        if match.paths:
            used = (
                (text, class_)
                for text in context.path_texts
                for class_ in match.paths
                if class_ in context.classify(text)
            )
            reasons += [f"it uses {_shorten(text)} ({_describe_class(class_)})" for text, class_ in used][:1]
        return ", and ".join(reasons)
    return f"its name matches {_first_tool(rule, call.tool)}" if rule.matches_every_call else ""


def describe_file_use(call: ToolCall, script: ShellScript | None, paths: PathClassifier, hit: Hit) -> str:
    """Return `reading PATH` or `changing PATH` if a rule matches only because of this file, else ''."""
    command = hit.command
    if command and script:
        is_local = command.program in FILE_PROGRAMS and not command.wrappers and command in script.commands
        match = _find_match(hit.rule, command, ScriptContext(script, paths)) if is_local else None
        if not match:
            return ""
        words = (*command.words[1:], *(redirect.target for redirect in command.redirects))
        classes = match.paths + match.writes
        files = [word for word in words if paths.classify(word, command.directory).intersection(classes)]
        changes = bool(match.writes) or command.program in ("tee", "sed")
    else:
        files = list(map(str, paths_of(call)))
        changes = kind_of(call.tool) == "write" and is_change(call)
        reads = "read" in words_in_tool_name(call.tool) and call.texts == files
        # A rule with `text` also depends on what is written.
        if not reads and (not changes or any(table.text for table in hit.rule.file)):
            return ""
    if len(files) != 1:
        return ""
    path = paths.real(files[0], command.directory if command else "")
    is_plain = path.startswith("/") and path.isprintable() and GUARD_CLASSES.isdisjoint(paths.classify(path))
    if not is_plain:
        return ""
    return f"changing {path}" if changes else f"reading {path}"


def _first_tool(rule: Rule, name: str) -> str:
    """Return the first glob in the rule's `tools` that matches a tool's name, or else the name."""
    return next((glob for glob in rule.tools if globs_of((glob.lower(),)).match(name.lower())), name)


def _shorten(text: str) -> str:
    text = " ".join(text.split())
    return text if len(text) <= QUOTED_MAX else f"{text[: QUOTED_MAX - 3]}..."
