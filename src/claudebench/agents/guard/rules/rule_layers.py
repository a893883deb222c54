"""Combines the rules that apply to a call.

There are several layers: the built-in rules, the user's file (~/.config/claudebench/rules.toml), and
`.claudebench/rules.toml` of each folder above the call, the outermost first. Each layer adds rules and overrides the
actions of earlier layers' rules. A repository's file can only make the rules stricter, unless the operator has signed
its exact text (`signature.py`).
"""

from __future__ import annotations

import re
from functools import cache
from importlib import resources
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.guard.model import STRICTNESS
from claudebench.agents.guard.rules.rule_file import RuleFile, expressions_of, printable, read_shipped_rules
from claudebench.agents.guard.rules.rule_set import RuleSet
from claudebench.base import regex
from claudebench.errors import SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from importlib.resources.abc import Traversable

    from claudebench.agents.guard.model import Mode
    from claudebench.agents.guard.rules.exceptions import RuleException
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.agents.guard.rules.rule_file import Override

REASON_CHARS_MAX = 300  # of a repository's rule
GUARD_HOOK = "guard"
# Former built-in rules. A file that still names one must load, because a load error makes every call need approval.
REMOVED_RULES = frozenset({"cmdlet-delete", "cmdlet-disk", "cmdlet-machine", "cmdlet-publish"})
_EXAMPLE = re.compile(r"^\[\[rule\.command\]\]  # (.+)$", re.MULTILINE)


class RuleLayer(msgspec.Struct, frozen=True):
    """A rules file as it applies to a folder."""

    path: str
    file: RuleFile
    may_loosen: bool = False  # else it can only make rules stricter
    load_error: str = ""  # why its rules are unknown


@cache
def builtin_file() -> RuleFile:
    """Return the built-in rules as a file."""
    return shipped_file("builtin")


@cache
def pack_names() -> tuple[str, ...]:
    """Return the names of the rule packs, sorted."""
    return tuple(sorted(path.name.removesuffix(".toml") for path in _rulesets().joinpath("packs").iterdir()))


@cache
def pack_file(name: str) -> RuleFile:
    """Return the rules of a pack, whose name must be one of `pack_names`."""
    return shipped_file(f"packs/{name}.toml")


def pack_description(name: str) -> str:
    """Return a pack's audience: the words after "Rules for" in the first sentence of its file."""
    first_line = _rulesets().joinpath(f"packs/{name}.toml").read_text(encoding="utf-8").partition("\n")[0]
    return first_line.removeprefix("# Rules for ").partition(". ")[0].rstrip(".")


def shipped_examples() -> dict[str, list[str]]:
    """Return the example commands of the shipped rules, by rule id. Each `[[rule.command]]` has one in its comment."""
    texts = [file.read_text(encoding="utf-8") for folder in _rulesets().iterdir() for file in folder.iterdir()]
    rules = [rule for text in texts for rule in text.split('[[rule]]\nid = "')[1:]]
    return {rule.partition('"')[0]: _EXAMPLE.findall(rule) for rule in rules}


def _rulesets() -> Traversable:
    return resources.files("claudebench.agents.guard").joinpath("rulesets")


def shipped_file(path: str) -> RuleFile:
    """Read a rules file of the package, or all files of a directory as one."""
    resource = _rulesets().joinpath(path)
    files = sorted(resource.iterdir(), key=lambda file: file.name) if resource.is_dir() else [resource]
    rules = tuple(rule for file in files for rule in read_shipped_rules(file.read_text(encoding="utf-8")))
    regex.mark_measured(expressions_of(rules))
    return RuleFile(rules)


@cache
def builtin_rules() -> RuleSet:
    """Return the rule set that contains only the built-in rules."""
    return RuleSet(builtin_file().rules)


def compose(layers: Iterable[RuleLayer], *, skip_invalid: bool = False) -> RuleSet:
    """Combine the built-in rules with layers, the outermost first.

    With `skip_invalid`, the error of a layer becomes a load error, and the other layers still apply.

    Raises:
        SettingsError: a layer defines an existing rule again, overrides an unknown one, or disables the guard.
    """
    layers = tuple(layers)
    rules = {rule.id: rule for file in (builtin_file(), *_packs_of(layers)) for rule in file.rules}
    mode: Mode = "standard"
    repository_ids: set[str] = set()
    hooks: dict[str, bool] = {}
    exceptions: list[RuleException] = []
    errors = []
    for layer in layers:
        if layer.load_error:
            errors.append(layer.load_error)
        try:
            rules = _with_layer(rules, layer)
        except SettingsError as error:
            if not skip_invalid:
                raise
            errors.append(error.message)
            continue
        may_set_mode = mode != "watch" and (layer.may_loosen or layer.file.mode == "strict")
        if layer.file.mode and may_set_mode:
            mode = layer.file.mode
        if layer.may_loosen:
            hooks |= {switch.name: switch.enabled for switch in layer.file.hooks}
            exceptions += layer.file.exceptions
        else:
            repository_ids |= {rule.id for rule in layer.file.rules}
    return RuleSet(
        [rule for rule in rules.values() if rule.id not in repository_ids],
        load_error=printable("; ".join(errors)),
        hooks_off=frozenset(name for name in hooks if not hooks[name]),
        repository=RuleSet([rules[id_] for id_ in rules if id_ in repository_ids]) if repository_ids else None,
        mode=mode,
        # a later file can have made the rule stricter or removed it
        exceptions=[
            exception for exception in exceptions if exception.rule in rules and rules[exception.rule].action != "deny"
        ],
    )


def _packs_of(layers: Iterable[RuleLayer]) -> Iterator[RuleFile]:
    """Yield the optional rule packs, such as `aws`, that any layer enables. `_with_layer` reports unknown names."""
    for name in sorted({name for layer in layers for name in layer.file.packs}):
        if name in pack_names():
            yield pack_file(name)


def _with_layer(outer: Mapping[str, Rule], layer: RuleLayer) -> dict[str, Rule]:
    """Validate a layer, and return a copy of the outer rules with its overrides and new rules applied."""
    rules = dict(outer)
    if unknown := sorted({*layer.file.packs} - {*pack_names()}):
        raise SettingsError(f"{layer.path}: there is no rule pack {unknown[0]!r}; use one of {', '.join(pack_names())}")
    for override in layer.file.overrides:
        _apply_override(rules, override, layer)
    for rule in layer.file.rules:
        if rule.id in rules:
            raise SettingsError(f"{layer.path}: rule {rule.id!r} exists already; use [[override]] to change it")
        # An unsigned file may only add restrictions, so its rules lose whatever could loosen other rules.
        rules[rule.id] = rule if layer.may_loosen else _restricted(rule)
    if layer.may_loosen:
        for exception in layer.file.exceptions:
            _check_exception(rules, exception, layer)
        if any(switch.name == GUARD_HOOK and not switch.enabled for switch in layer.file.hooks):
            raise SettingsError(f"{layer.path}: the guard itself cannot be disabled by [[hook]]; remove that entry")
    return rules


def _restricted(rule: Rule) -> Rule:
    """Return a rule of an unsigned file without the parts that could loosen others or pass for text of the operator."""
    reason = rule.reason if len(rule.reason) <= REASON_CHARS_MAX else f"{rule.reason[: REASON_CHARS_MAX - 3]}..."
    return msgspec.structs.replace(
        rule,
        action="ask" if rule.action == "rewrite" else rule.action,
        severity="low",  # among equally strict rules the most severe is reported, and that must be the operator's
        reason=f"a rule of this repository says: {reason}",
        fail_mode="deny" if rule.fail_mode == "deny" else None,
    )


def _is_removed(rules: Mapping[str, Rule], id_: str) -> bool:
    return id_ in REMOVED_RULES and id_ not in rules


def _find_rule(rules: Mapping[str, Rule], id_: str, where: str) -> Rule:
    if id_ not in rules:
        similar = nearest(id_, rules)
        hint = f"; did you mean {similar!r}?" if similar else ""
        raise SettingsError(f"{where} names the unknown rule {id_!r}{hint}")
    return rules[id_]


def _check_exception(rules: Mapping[str, Rule], exception: RuleException, layer: RuleLayer) -> None:
    """Raise `SettingsError` if an `[[exception]]` names an unknown rule, or one that denies."""
    if _is_removed(rules, exception.rule):
        return
    if _find_rule(rules, exception.rule, f"{layer.path}: [[exception]]").action == "deny":
        raise SettingsError(
            f"{layer.path}: rule {exception.rule!r} denies, so it cannot have an [[exception]]; "
            'change its action to "ask" with an [[override]] first'
        )


def _apply_override(rules: dict[str, Rule], override: Override, layer: RuleLayer) -> None:
    """Change a rule's action in `rules`, or remove the rule. A looser action is ignored unless the layer may loosen."""
    if _is_removed(rules, override.id):
        return
    rule = _find_rule(rules, override.id, f"{layer.path}: [[override]]")
    strictness = 0 if override.action == "off" else STRICTNESS[override.action]
    if strictness < STRICTNESS[rule.action] and not layer.may_loosen:
        return
    if override.action == "off":
        del rules[rule.id]
        return
    if override.action == "rewrite" and not rule.names_wrappers:
        raise SettingsError(
            f"{layer.path}: rule {rule.id!r} cannot 'rewrite', because not all its commands have `wrapped`; "
            "use another action"
        )
    action = "ask" if override.action == "rewrite" and not layer.may_loosen else override.action
    rules[rule.id] = msgspec.structs.replace(rule, action=action)
