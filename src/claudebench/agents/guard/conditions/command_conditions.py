"""Checks whether a command matches a `[[rule.command]]` table.

The conditions on where the command runs are here: its directory, variables and servers, and its place in the line. The
other conditions are in `word_conditions` and `file_conditions`.

A table (`match`) is a section of a rules file, and names in backticks below are its keys. A condition is only called if
the table sets one of its keys. `context.budget` limits the work for one call, and raises when it is used up.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from itertools import compress
from operator import ne
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.guard.conditions.budget import LINK_STEPS, finds, matches_any, matches_glob
from claudebench.agents.guard.conditions.file_conditions import FILE_CONDITIONS
from claudebench.agents.guard.conditions.own_names import names_other
from claudebench.agents.guard.conditions.rule_tables import CommandMatch
from claudebench.agents.guard.conditions.word_conditions import CACHED_VERBS_MAX, GLOB_CHARS, WORD_CONDITIONS
from claudebench.agents.guard.facts.action_words import REMOTE_WRAPPERS, SYSTEMS
from claudebench.agents.guard.facts.hosts import PATTERN_STEPS, hosts_in, hosts_of_words, is_pattern, own_server
from claudebench.agents.guard.paths.globs import Globs, globs_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.guard.conditions.rule_tables import Classes, Words
    from claudebench.agents.guard.conditions.script_context import Condition, ScriptContext
    from claudebench.base.shell import ShellCommand

_YES = re.compile(r"\s*(y|yes)\b", re.IGNORECASE)
_PATH_IN_VALUE = re.compile(r"(?<![^\s:;=,'\"])(?:-[A-Za-z])?(~?/[^\s:;=,'\"]+)")
_CONTENT_OPTIONS = frozenset(  # of curl
    ["-d", "--data", "--data-raw", "--data-binary", "--data-urlencode", "--json", "-F", "--form", "-H", "--header"]
)
_BUCKET_URLS = ("s3://", "gs://")  # their first part is a bucket, not a host
_CONTAINERS = frozenset({"docker", "podman", "nerdctl", "docker-compose", "podman-compose", "kubectl", "oc", "lxc"})


def wrapper_names(command: ShellCommand) -> set[str]:
    """Return the programs that run a command, and "container" if one of them runs it in a container."""
    return {*command.wrappers, *("container" for name in command.wrappers if name in _CONTAINERS)}


def _is_wrapped(match: CommandMatch, command: ShellCommand, _context: ScriptContext) -> bool:
    """Whether a program listed in `wrapped`, such as `sudo`, runs the command."""
    return not wrapper_names(command).isdisjoint(match.wrapped)


def _is_unwrapped(match: CommandMatch, command: ShellCommand, _context: ScriptContext) -> bool:
    """Whether no program listed in `except_wrapped`, such as `ssh`, runs the command."""
    return wrapper_names(command).isdisjoint(match.except_wrapped)


def _is_recursive(_match: CommandMatch, command: ShellCommand, _context: ScriptContext) -> bool:
    """Whether the command is a function calling itself in a pipeline or the background, as a fork bomb does."""
    return command.recursive


def _is_answered(_match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the line answers the command's prompts with yes: `yes | x`, `x <<< y`."""
    if command.stdin is not None:
        return bool(_YES.match(command.stdin))
    upstream = context.script.commands[slice(*command.upstream)]
    context.budget.spend(len(upstream))
    answers = {source.words[1:2] for source in upstream if source.program == "yes"}
    return bool(answers - {("n",), ("no",)})


def _runs_after(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether an earlier command of the line matches `after`."""
    position = len(context.commands_before(command))
    return context.first_matching_position(match.after) < position


def _runs_before_no_other(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Return False if the line's first command that matches `except_before` comes after this command."""
    excepted_position = context.first_matching_position(match.except_before)  # the number of commands if none matches
    position = len(context.commands_before(command))
    return not position < excepted_position < len(context.script.commands)


def _runs_within(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the line has used `cd` or the like to enter a directory of a path class in `within`, such as `home`."""
    return bool(command.directory) and context.has_class(".", match.within, command)


def _runs_in_directory(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command runs in or below one of `directories`."""
    context.budget.spend(LINK_STEPS * (1 + len(match.directories)))
    directory = context.paths.real(".", command.directory)
    return any(f"{directory}/".startswith(f"{context.paths.real(listed).rstrip('/')}/") for listed in match.directories)


# Words that suggest a system other than production.
_NON_PRODUCTION_WORDS = (SYSTEMS["test-system"] - {"dry", "help"}) | {"test-system", "tmp", "temp", "pr", "review"}


def _is_about(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command has a word of `about`, if that is set, and no word of `except_about`."""
    words = context.all_words(command)
    if match.about and words.isdisjoint(match.about):
        return False
    exceptions = words.intersection(match.except_about)
    if exceptions and not match.about and not words.isdisjoint(SYSTEMS["production-system"]):
        exceptions -= _NON_PRODUCTION_WORDS  # `helm uninstall test-runner -n prod` is about production
    return not exceptions


def _lacks_text(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the regular expression `except_text` is absent from the command's variables and words."""
    variables = (f"{name}={value}" for name, value in context.variables(command))
    return not finds(match.except_text or "", " ".join((*variables, *command.words)), context.budget)


def _has_variable(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command sets a variable that `variables` lists, or uses a listed one that the line does not set."""
    values_by_name, assignment_globs, name_globs = _compiled_variables(match.variables)
    if name_globs.has_globs and matches_any(name_globs, command.unknown_variables, context.budget):
        return True
    # A table without `program` ignores earlier exports, because it already matches the `export` command itself.
    assignments = context.variables(command) if match.program else command.assignments
    for name, value in assignments:
        value_globs = values_by_name.get(name)
        is_listed = value_globs is not None and matches_glob(value_globs, value, context.budget)
        if not is_listed and assignment_globs.has_globs:
            is_listed = matches_glob(assignment_globs, f"{name}={value}", context.budget)
        if is_listed and (not match.paths or _holds_path(value, match.paths, command, context)):
            return True
    return False


@lru_cache(maxsize=CACHED_VERBS_MAX)
def _compiled_variables(variables: Words) -> tuple[dict[str, Globs], Globs, Globs]:
    """Compile the entries of `variables` into three groups.

    Returns:
        The value globs for each literal name (`HISTSIZE=0`), the assignments whose name is a glob (`GIT_*=1`), and
        the names without a value (`*_TOKEN`).
    """
    values_by_name: dict[str, list[str]] = {}
    assignment_globs = []
    name_globs = []
    for glob in variables:
        name, equals, value = glob.partition("=")
        if not equals:
            name_globs.append(glob)
        elif GLOB_CHARS.isdisjoint(name):
            values_by_name.setdefault(name, []).append(value)
        else:
            assignment_globs.append(glob)
    return (
        {name: globs_of(tuple(globs)) for name, globs in values_by_name.items()},
        globs_of(tuple(assignment_globs)),
        globs_of(tuple(name_globs)),
    )


def _holds_path(value: str, classes: Classes, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether a variable's value contains an absolute path of one of the classes, as in `/a:/tmp/b` or `-L/tmp`."""
    paths = _PATH_IN_VALUE.findall(value)
    context.budget.spend(LINK_STEPS * len(paths))
    return any(context.has_class(path, classes, command) for path in paths)


def _without_content(command: ShellCommand) -> tuple[str, ...]:
    """Return the words of a command without the data and headers that curl sends. It does not connect to their URLs."""
    if command.program != "curl":
        return command.words
    pairs = zip(("", *command.words), command.words, strict=False)
    return tuple(word for option, word in pairs if option not in _CONTENT_OPTIONS)


def _names_other_host(match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command names a host that is not in `except_hosts`, or no host at all."""
    context.budget.spend(len(command.words))
    words = tuple(word for word in _without_content(command) if not word.startswith(_BUCKET_URLS))
    hosts = list(hosts_in((*words, *context.code_read(command))))
    if not hosts:  # a word without a scheme may be any name; only one with a dot is taken for a host
        names = hosts_of_words(tuple(word for word in words if not word.startswith("-")))
        hosts = [name for name in names if "." in name or name in match.except_hosts]
    # in `ssh web1 curl localhost`, localhost is web1
    if not REMOTE_WRAPPERS.isdisjoint(command.wrappers) and "test-system" not in context.all_words(command):
        hosts = [host for host in hosts if host != "localhost" and not host.startswith("127.")]
    globs = globs_of(match.except_hosts)
    return not hosts or not all(matches_glob(globs, host, context.budget) for host in hosts)


def _names_server(_match: CommandMatch, command: ShellCommand, context: ScriptContext) -> bool:
    """Whether the command, or one whose output it receives, names the server's port or one of its processes."""
    server = own_server(context.paths.own_directories)
    commands = [command, *context.sources(command)]
    words = [word for source in commands for word in source.words[1:]]
    context.budget.spend(len(words) + PATTERN_STEPS * sum(map(is_pattern, words)))
    return server.is_named_in(words)


# Each entry has the table keys that enable a condition, and the function that checks it.
PLACE_CONDITIONS: tuple[tuple[Words, Condition], ...] = (
    (("recursive",), _is_recursive),
    (("wrapped",), _is_wrapped),
    (("except_wrapped",), _is_unwrapped),
    (("answered",), _is_answered),
    (("within",), _runs_within),
    (("variables",), _has_variable),
    (("about", "except_about"), _is_about),
    (("except_text",), _lacks_text),
    (("except_hosts",), _names_other_host),
    (("server",), _names_server),
    (("names_other",), names_other),
    (("after",), _runs_after),
    (("except_before",), _runs_before_no_other),
    (("directories",), _runs_in_directory),
)


OTHER_CONDITIONS = PLACE_CONDITIONS + FILE_CONDITIONS
_KEYS = CommandMatch.__struct_fields__
_DEFAULTS = tuple(field.default for field in msgspec.structs.fields(CommandMatch))


def conditions_of(match: CommandMatch) -> tuple[Condition, ...]:
    """Return the conditions that a table sets, the cheapest first."""
    on_words, others = split_conditions(match)
    return on_words + others


def split_conditions(match: CommandMatch) -> tuple[tuple[Condition, ...], tuple[Condition, ...]]:
    """Return a table's conditions in two groups: the cacheable ones on the command's own words, and all others."""
    is_set = map(ne, msgspec.structs.astuple(match), _DEFAULTS)  # for each key, whether it differs from its default
    return _conditions_on(frozenset(compress(_KEYS, is_set)))


@cache  # most tables set the same few keys
def _conditions_on(set_keys: frozenset[str]) -> tuple[tuple[Condition, ...], tuple[Condition, ...]]:
    """Return the word conditions and the other conditions that these table keys enable."""
    on_words = tuple(condition for keys, condition in WORD_CONDITIONS if not set_keys.isdisjoint(keys))
    others = tuple(condition for keys, condition in OTHER_CONDITIONS if not set_keys.isdisjoint(keys))
    return on_words, others


def matches_command(
    match: CommandMatch, conditions: Sequence[Condition], command: ShellCommand, context: ScriptContext
) -> bool:
    """Whether a command meets all `conditions` with the values of the table `match`."""
    for condition in conditions:  # noqa: SIM110 - a generator costs more than most conditions
        if not condition(match, command, context):
            return False
    return True
