"""Reads and checks a rules file in TOML.

mode          "standard" or "strict"
packs         names of rule packs that apply, such as "aws"
[[rule]]      a rule, see `rule.py`
[[override]]  another action for a rule of an outer file, "off" included
[[exception]] commands that a rule of an outer file does not apply to, see `exceptions.py`
[[hook]]      enables or disables a hook by name

A file can come from an untrusted repository. `tomli`'s parsing time is quadratic in the number of parts in a dotted
key, and each part takes memory. So keys, values and tables are counted first, in a copy without strings and comments.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Literal, get_args

import msgspec
import tomli

from claudebench.agents.guard.conditions.command_patterns import check_pattern
from claudebench.agents.guard.conditions.rule_tables import CallMatch, CommandMatch, FileMatch
from claudebench.agents.guard.model import FailMode, Mode, Severity
from claudebench.agents.guard.paths import globs
from claudebench.agents.guard.paths.path_classes import PATH_CLASSES
from claudebench.agents.guard.rules.exceptions import RuleException
from claudebench.agents.guard.rules.rule import Rule, RuleAction, SharedScope
from claudebench.base import regex
from claudebench.errors import SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

FILE_BYTES_MAX = 256 * 1024
ENTRIES_MAX = 2_000  # of one kind
EXPRESSIONS_MAX = 500  # different regular expressions, and globs that need one
EXPRESSIONS_SIZE_MAX = 50_000  # of all together, in instructions of RE2
LIST_MAX = 256  # entries of a list, except for lists of globs, which are cheap to check
GLOB_LISTS = (
    "program", "except_program", "input_from", "except_input_from", "after", "variables", "hosts", "except_hosts",
    "like", "unlike",
)  # fmt: skip
QUOTED_MAX = 80  # characters of the file that an error quotes
RESERVED_IDS = frozenset([  # of decisions that no rule makes
    "guard-busy", "guard-error", "guard-timeout", "halted", "leased-file", "malformed", "own-worktree",
    "pass-answer", "rules-unreadable", "too-much", "unchecked", "unrecorded", "unsure",
])  # fmt: skip
_ID = re.compile(r"[\w.-]{1,100}")
_TABLES = (("command", CommandMatch), ("file", FileMatch), ("call", CallMatch))
_CHOICES = {"severity": Severity, "action": RuleAction, "fail_mode": FailMode, "mode": Mode, "shared": SharedScope}

KEY_PARTS_MAX = 4  # `rule.command` has two
MARKS_MAX = 16_384  # keys, values and tables together

# Takes linear time: no alternative can fail after its first character, and the quantifiers do not backtrack.
_STRINGS_AND_COMMENTS = re.compile(
    r'"""(?>(?:[^"\\]|\\.|"(?!""))*)(?:"{3,5})?'
    r"|'''(?>(?:[^']|'(?!''))*)(?:'{3,5})?"
    r'|"(?>(?:[^"\\\n]|\\[^\n])*)"?'
    r"|'[^'\n]*+'?"
    r"|\#[^\n]*+",
    re.DOTALL,
)
_MARKS = re.compile(r"[=,.\[{]")
_LONG_KEY = re.compile(rf"(?<![\w-])[\w-]++(?:[ \t]*+\.[ \t]*+[\w-]++){{{KEY_PARTS_MAX}}}")


class Override(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Changes the action of a rule from an outer file."""

    id: str  # the id of the rule
    action: RuleAction | Literal["off"]  # the new action; "off" removes the rule
    why: str = ""  # a comment


class HookSwitch(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Enables or disables a hook that the server has loaded."""

    name: str  # the name of the hook
    enabled: bool  # false disables it


class RuleFile(msgspec.Struct, frozen=True):
    """The entries of a rules file."""

    rules: tuple[Rule, ...] = ()
    overrides: tuple[Override, ...] = ()
    hooks: tuple[HookSwitch, ...] = ()
    mode: Mode | None = None
    packs: tuple[str, ...] = ()
    watch: tuple[str, ...] = ()
    exceptions: tuple[RuleException, ...] = ()


def parse_rule_file(text: str, file: str) -> RuleFile:
    """Parse the text of a rules file. `file` is its name in errors.

    Raises:
        SettingsError: names the file, the entry and the wrong key, and the most similar valid one.
    """
    try:
        table = loads(text)
    except ValueError as error:
        raise SettingsError(f"{file}: {error}") from error
    _check_keys(table, ("mode", "packs", "watch", "rule", "override", "exception", "hook"), file)
    rules = tuple(_parse_rule(raw, where) for raw, where in _entries(table, "rule", "id", file))
    _check_expressions(rules, file)
    overrides = tuple(_convert(raw, Override, where) for raw, where in _entries(table, "override", "id", file))
    hooks = tuple(_convert(raw, HookSwitch, where) for raw, where in _entries(table, "hook", "name", file))
    settings = _parse_settings(table, file)
    exceptions = _parse_exceptions(table, file)
    return RuleFile(rules, overrides, hooks, settings.mode, settings.packs, settings.watch, exceptions)


def read_shipped_rules(text: str) -> tuple[Rule, ...]:
    """Return the rules of a file of this package. The slow checks of `parse_rule_file` run in a test instead."""
    return msgspec.convert(tomli.loads(text)["rule"], tuple[Rule, ...])


def _parse_exceptions(table: dict[str, Any], file: str) -> tuple[RuleException, ...]:
    entries = _entries(table, "exception", "rule", file, unique=False)
    exceptions = tuple(_parse_exception(raw, where) for raw, where in entries)
    _check_expressions((_as_rule(exception) for exception in exceptions), file)
    return exceptions


def _parse_exception(raw: dict[str, Any], where: str) -> RuleException:
    """Convert and validate one `[[exception]]`, which needs at least one condition. `where` begins each error."""
    exception: RuleException = _convert(raw, RuleException, where)
    if not any(getattr(exception, name) for name in _fields(CommandMatch)):
        raise SettingsError(f'{where}: needs a command, such as words = ["npm publish"]')
    _check_table(exception, where)
    return exception


def _as_rule(exception: RuleException) -> Rule:
    """Wrap an exception in a placeholder rule, so that its expressions can be checked like a rule's."""
    return Rule(id=exception.rule, severity="low", action="ask", reason="", command=(exception,))


class FileSettings(msgspec.Struct):
    """The keys at the beginning of a rules file, before its first table."""

    mode: Mode | None = None  # strict asks about commands that cannot be checked; watch (your file only) stops nothing
    packs: tuple[str, ...] = ()  # the names of rule packs that apply
    watch: tuple[str, ...] = ()  # in your file only: the main directories of repositories that have the mode watch


def _parse_settings(table: dict[str, Any], file: str) -> FileSettings:
    raw = {key: table[key] for key in _fields(FileSettings) if key in table}
    settings: FileSettings = _convert(raw, FileSettings, file)
    return settings


def expressions_of(rules: Iterable[Rule]) -> Iterator[str]:
    """Yield all regular expressions of some rules, including the globs that are translated to one."""
    for rule in rules:
        yield from _expressions(rule)


@lru_cache(maxsize=ENTRIES_MAX)  # the built-in rules need them twice
def _expressions(rule: Rule) -> tuple[str, ...]:
    """Return a rule's regular expressions, including the translations of globs with `?` or `[`."""
    patterns = [text for match in rule.command for text in (match.operands, match.text, match.except_text)]
    patterns += [match.text for match in rule.file] + [match.text for match in rule.call]
    rule_globs = _globs(rule)
    if globs.needs_expression(" ".join(rule_globs)):  # a quick test: most rules have no such glob
        patterns += map(globs.expression, filter(globs.needs_expression, rule_globs))
    return tuple(filter(None, patterns))


def _entries(
    table: dict[str, Any], kind: str, key: str, file: str, *, unique: bool = True
) -> list[tuple[dict[str, Any], str]]:
    """Return the file's `[[kind]]` tables, each with its location for errors, such as `FILE: rule 'x'`.

    `key` is the field that names an entry. With `unique`, a repeated name raises `SettingsError`.
    """
    entries = table.get(kind, [])
    if not isinstance(entries, list) or len(entries) > ENTRIES_MAX:
        raise SettingsError(f"{file}: `{kind}` must be a list of at most {ENTRIES_MAX} tables: write [[{kind}]]")
    names: set[str] = set()
    located = []
    for number, entry in enumerate(entries, 1):
        if not isinstance(entry, dict):
            raise SettingsError(f"{file}: {kind} number {number} must be a table")
        name = entry.get(key)
        if not isinstance(name, str):
            located.append((entry, f"{file}: {kind} number {number}"))
            continue
        where = f"{file}: {kind} {name[:QUOTED_MAX]!r}"
        if unique and name in names:
            raise SettingsError(f"{where} is defined twice; remove or rename one")
        names.add(name)
        located.append((entry, where))
    return located


def _convert(raw: dict[str, Any], struct: Any, where: str) -> Any:
    """Convert a TOML table to a struct, or raise a `SettingsError` that begins with `where` and suggests a fix."""
    _check_keys(raw, _fields(struct), where)
    try:
        return msgspec.convert(raw, struct)
    except msgspec.ValidationError as error:
        raise SettingsError(f"{where}: {error}{_hint(str(error), struct)}") from error


def _parse_rule(raw: dict[str, Any], where: str) -> Rule:
    """Convert and validate one `[[rule]]`. Nested keys are checked first, so that a typo gets a suggestion."""
    for kind, struct in _TABLES:
        tables = raw.get(kind, [])
        if not isinstance(tables, list):
            continue  # `_convert` reports it
        for table in tables:
            if isinstance(table, dict):
                _check_keys(table, _fields(struct), f"{where}, {kind}")
    rule: Rule = _convert(raw, Rule, where)
    _check_rule(rule, where)
    return msgspec.structs.replace(rule, reason=printable(rule.reason))


def printable(text: str) -> str:
    """Return a text in one line, with `?` in place of characters that can control a terminal or hide text."""
    return "".join(char if char.isprintable() else "?" for char in " ".join(text.split()))


@cache
def _fields(struct: type[msgspec.Struct]) -> tuple[str, ...]:
    return tuple(field.name for field in msgspec.structs.fields(struct))


def _check_keys(table: dict[str, Any], known: Sequence[str], where: str) -> None:
    for key in table:
        if key not in known:
            raise SettingsError(f"{where}: unknown key {key[:QUOTED_MAX]!r}{_did_you_mean(key[:QUOTED_MAX], known)}")


def _did_you_mean(name: str, known: Iterable[str]) -> str:
    similar = nearest(name, known)
    return f"; did you mean {similar!r}?" if similar else ""


def _hint(message: str, struct: type[msgspec.Struct]) -> str:
    """Suggest a valid value for an error of msgspec, such as "Invalid enum value 'block' - at `$.action`"."""
    if "Expected `array`" in message:
        return '; write a list, such as ["x"]'
    wrong = re.search(r"enum value '([^']*)'", message)
    key = re.search(r"\.(\w+)`$", message)
    if wrong and key and key[1] in _CHOICES:
        values = get_args(_CHOICES[key[1]])
        if struct is Override:
            values += ("off",)
        return f"; use {' or '.join(values)}"
    return _did_you_mean(wrong[1], PATH_CLASSES) if wrong else ""


def _check_rule(rule: Rule, where: str) -> None:
    """Refuse rules that can never match, or that match everything."""
    if not _ID.fullmatch(rule.id) or rule.id in RESERVED_IDS:
        raise SettingsError(f"{where}: use another id, of 1 to 100 letters, digits, '.', '_' and '-'")
    if rule.matches_every_call and not rule.tools:
        raise SettingsError(f"{where}: needs a [[rule.command]], [[rule.file]] or [[rule.call]], or `tools`")
    if rule.action == "rewrite" and not rule.names_wrappers:
        raise SettingsError(f"{where}: 'rewrite' removes the programs in `wrapped`, so every [[rule.command]] needs it")
    if rule.action == "rewrite" and (rule.file or rule.call):
        raise SettingsError(f"{where}: 'rewrite' works for commands only; remove [[rule.file]] and [[rule.call]]")
    if CommandMatch() in rule.command or FileMatch() in rule.file or CallMatch() in rule.call:
        raise SettingsError(f"{where}: an empty table would match everything; add a condition")
    for table in (*rule.command, *rule.file, *rule.call):
        _check_table(table, where)


def _check_table(table: msgspec.Struct, where: str) -> None:
    """Refuse a table of conditions with an overlong list, a relative directory, an empty verb or a bad pattern."""
    for name in _fields(type(table)):
        value = getattr(table, name)
        if isinstance(value, tuple) and len(value) > LIST_MAX and name not in GLOB_LISTS:
            raise SettingsError(f"{where}: {name!r} has more than {LIST_MAX} entries; split the rule")
    if not isinstance(table, CommandMatch):
        return
    if not all(directory.startswith(("/", "~/")) for directory in table.directories):
        raise SettingsError(f"{where}: `directories` must be absolute paths")
    if not all(verb.split() for verb in table.verb):
        raise SettingsError(f"{where}: an entry of `verb` is empty; write a word or remove it")
    try:
        for pattern in table.words:
            check_pattern(pattern)
    except ValueError as error:
        raise SettingsError(f"{where}: `words`: {error}") from None


def _globs(rule: Rule) -> list[str]:
    """Return all globs in a rule: its tools, the keys in `GLOB_LISTS`, and the words of its verbs."""
    rule_globs = [*map(str.lower, (*rule.tools, *rule.except_tools))]
    for table in (*rule.command, *rule.file, *rule.call):
        for key in GLOB_LISTS:
            rule_globs += getattr(table, key, ())
    for match in rule.command:
        rule_globs += " ".join(match.verb).split()
    return rule_globs


def _check_expressions(rules: Iterable[Rule], file: str) -> None:
    """Refuse invalid expressions, and more than the guard can check in time."""
    sizes: dict[str, int] = {}
    for rule in rules:
        for pattern in expressions_of((rule,)):
            if pattern not in sizes:
                sizes[pattern] = _compiled_size(pattern, f"{file}: rule {rule.id!r}")
            if len(sizes) > EXPRESSIONS_MAX or sum(sizes.values()) > EXPRESSIONS_SIZE_MAX:
                raise SettingsError(
                    f"{file}: has more than {EXPRESSIONS_MAX} regular expressions and globs, or they compile to more "
                    f"than {EXPRESSIONS_SIZE_MAX} instructions; use fewer or simpler ones"
                )


def _compiled_size(pattern: str, where: str) -> int:
    try:
        return regex.compiled_size(pattern)
    except ValueError as error:
        quoted = pattern if len(pattern) <= QUOTED_MAX else f"{pattern[:QUOTED_MAX]}..."
        raise SettingsError(f"{where}: {quoted!r} is not a valid regular expression (RE2 syntax): {error}") from None


def loads(text: str) -> dict[str, Any]:
    """Parse a TOML document.

    Raises:
        ValueError: the text is invalid or too complex.
    """
    code = _STRINGS_AND_COMMENTS.sub("_", text.replace("\r\n", "\n"))
    long_key = _LONG_KEY.search(code)
    if long_key:
        line = code.count("\n", 0, long_key.start()) + 1
        raise ValueError(f"a key has more than {KEY_PARTS_MAX} parts (near line {line}); use a shorter key")
    if len(_MARKS.findall(code)) > MARKS_MAX:
        raise ValueError(f"the file has more than {MARKS_MAX} keys, values and tables; remove some")
    try:
        return tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        hint = "; text needs quotes" if str(error).startswith("Invalid value") else ""
        raise ValueError(f"{error}{hint}") from None
    except RecursionError:
        raise ValueError("arrays or tables are nested too deeply") from None
