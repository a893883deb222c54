"""The text form of an interface, and the comparison of two interfaces.

An interface has sections, a section has members, and a member has facts. Members with equal facts share a line:

    request task.list
      limit: integer, min 1, max 1000, default 100
      label type: string

A fact that begins with `[]` is about the items of a list, and one with `[*]` about the values of an object.
Sections, members and facts must stay, and can be added. The exceptions are in `_may_go` and `_may_come`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

Section = dict[str, list[str]]
Interface = dict[str, Section]
OUTPUTS = ("result ", "event ")
"""The sections that the server sends. Users send or call the others."""
DEMANDS = ("required", "pattern", "min", "max")
_FACT = re.compile(r"((?:\[[^]]*\])*)(\S*) ?(.*)", re.DOTALL)


def format_interface(interface: Interface) -> str:
    """Return the text of an interface."""
    lines = []
    for title, section in sorted(interface.items()):
        names: dict[str, list[str]] = {}
        for name, facts in section.items():
            names.setdefault(", ".join(fact.replace(", ", r",\x20") for fact in facts), []).append(name)
        lines += [title, *(f"  {' '.join(each)}: {facts}".rstrip() for facts, each in names.items())]
    return "\n".join([*lines, ""])


def parse_interface(text: str) -> Interface:
    """Return the interface in a text. Lines that begin with `#` are comments."""
    interface: Interface = {}
    section: Section = {}
    for line in text.splitlines():
        if line.startswith(" "):
            names, _, facts = line.partition(":")
            found = [fact.replace(r",\x20", ", ") for fact in facts[1:].split(", ") if fact]
            section |= dict.fromkeys(names.split(), found)
        elif not line.startswith("#"):
            section = interface[line] = {}
    return interface


def find_breaks(released: Interface, current: Interface) -> Iterator[str]:
    """Yield a sentence for each change that can break a user of the released interface."""
    for title, before in released.items():
        if (after := current.get(title)) is None:
            yield f"{title} was removed"
            continue
        is_output = title.startswith(OUTPUTS)
        yield from (f"{title}: {name} was removed" for name in before if name not in after)
        for name, new in after.items():
            if (old := before.get(name)) is None:
                yield from [f"{title}: {name} is new and required"] * ("required" in new)
                continue
            lost = [fact for fact in old if fact not in new and not _may_go(fact, new, is_output=is_output)]
            gained = [fact for fact in new if fact not in old and not _may_come(fact, old, is_output=is_output)]
            changes = [f"{verb} {', '.join(facts)}" for verb, facts in (("lost", lost), ("gained", gained)) if facts]
            if changes:
                yield f"{title}: {name} has {' and '.join(changes)}"


def _split(fact: str) -> tuple[str, ...]:
    """Return the prefix, the first word and the rest of a fact."""
    found = _FACT.fullmatch(fact)
    assert found
    return found.groups()


def _may_go(fact: str, new: list[str], *, is_output: bool) -> bool:
    prefix, word, _ = _split(fact)
    if is_output:
        return word in {"optional", "null"}
    wider = "string" if word.startswith('"') else {"integer": "number"}.get(word, "any")
    is_positional = any(each.partition(":")[2] == fact for each in new)
    return word in DEMANDS or prefix + wider in new or is_positional


def _may_come(fact: str, old: list[str], *, is_output: bool) -> bool:
    prefix, word, rest = _split(fact)
    if is_output:  # clients accept new values of an enumeration, but no other type
        return word.startswith('"') and any(each.startswith((f'{prefix}"', f"{prefix}string")) for each in old)
    if word in {"min", "max"}:
        limits = [float(_split(each)[2]) for each in old if each.startswith(f"{prefix}{word} ")]
        return any(float(rest) <= each if word == "min" else float(rest) >= each for each in limits)
    if word == "default":
        parameter = rest.rpartition(" of ")[2]
        is_new = " of " in rest and parameter not in (each.rpartition(":")[2] for each in old)
        return is_new or "required" in old or f"required {parameter}" in old
    return word not in {*DEMANDS, "async"}
