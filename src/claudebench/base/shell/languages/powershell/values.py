"""The possible values of an expression.

A value lists every text that it can hold: the items of an array, and the results of all branches. That is enough to
judge the commands that use it.
"""

from __future__ import annotations

import re
from itertools import product
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY, IndexRange, has_unknown

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.base.shell.languages.powershell.syntax import ScriptBlock

ITEMS_MAX = 32  # of one value
CHARS_MAX = 16 * 1024  # of one value


class Value(NamedTuple):
    """Everything that a PowerShell expression may evaluate to."""

    items: tuple[str, ...] = ()
    source: IndexRange = EMPTY_RANGE  # the commands that printed it
    block: ScriptBlock | None = None
    entries: Mapping[str, Value] | None = None  # of a hashtable
    is_array: bool = False  # `+` adds items to it

    @property
    def element(self) -> Value:
        """The value of any one item: the same possible texts, but not an array."""
        return self._replace(is_array=False)

    @property
    def text(self) -> str:
        return " ".join(self.items)

    @property
    def known(self) -> bool:
        """Whether no possible text has a part that is known only at run time."""
        return not any(map(has_unknown, self.items))


NOTHING = Value()
UNKNOWN_VALUE = Value((UNKNOWN,))
NONEMPTY_VALUE = Value((UNKNOWN_NONEMPTY,))

# Variables of the environment and of PowerShell itself that hold a path.
_PATHS = {
    "home": "~", "env:home": "~", "env:userprofile": "~",
    "env:homepath": f"/Users/{UNKNOWN_NONEMPTY}", "env:onedrive": "~/OneDrive",
    "env:appdata": "~/AppData/Roaming", "env:localappdata": "~/AppData/Local", "env:public": "C:/Users/Public",
    "env:temp": "/tmp", "env:tmp": "/tmp", "env:tmpdir": "/tmp",  # noqa: S108
    "env:systemroot": "C:/Windows", "env:windir": "C:/Windows", "env:systemdrive": "C:", "env:homedrive": "C:",
    "env:programfiles": "C:/Program Files", "env:programfiles(x86)": "C:/Program Files (x86)",
    "env:programdata": "C:/ProgramData", "env:allusersprofile": "C:/ProgramData",
    "pshome": "C:/Program Files/PowerShell",
    "pwd": ".", "psscriptroot": ".", "env:pwd": ".",
    "profile": "~/Documents/PowerShell/Microsoft.PowerShell_profile.ps1",
}  # fmt: skip
_CONSTANTS = {"true": "True", "false": "False", "null": ""}
_NEVER_EMPTY = frozenset({"_", "psitem", "pid", "host", "psversiontable", "error", "lastexitcode", "?", "env:username"})
_PROVIDER = re.compile(r"(?:Microsoft\.PowerShell\.Core/)?(?:FileSystem|Registry)::", re.IGNORECASE)


def text_value(*items: str) -> Value:
    return Value(items)


def automatic_value(name: str) -> Value:
    """Return the value of a variable that the code did not set."""
    if name in _PATHS:
        return Value((_PATHS[name],))
    if name in _CONSTANTS:
        return Value((_CONSTANTS[name],)) if name != "null" else NOTHING
    return NONEMPTY_VALUE if name in _NEVER_EMPTY else UNKNOWN_VALUE


def union(values: Iterable[Value]) -> Value:
    """Return a value that holds everything that one of `values` may hold."""
    alternatives = [*values]
    if len(alternatives) == 1:
        return alternatives[0]
    items = tuple(dict.fromkeys(item for value in alternatives for item in value.items))
    return Value(
        items=items if len(items) <= ITEMS_MAX else (*items[: ITEMS_MAX - 1], UNKNOWN),
        source=next((value.source for value in reversed(alternatives) if value.source != EMPTY_RANGE), EMPTY_RANGE),
        block=next((value.block for value in reversed(alternatives) if value.block), None),
        entries=next((value.entries for value in reversed(alternatives) if value.entries is not None), None),
        is_array=any(value.is_array for value in alternatives),
    )


def concatenate(parts: Iterable[Value]) -> Value:
    """Return the possible texts of parts that follow each other. An array counts as each of its items."""
    values = [*parts]
    choices = [value.items or ("",) for value in values]
    count = 1
    for items in choices:
        count *= len(items)
    joined = [*map("".join, product(*choices))] if count <= ITEMS_MAX else [UNKNOWN]
    if any(len(text) > CHARS_MAX for text in joined):
        joined = [UNKNOWN]
    return Value(tuple(joined), next((value.source for value in values if value.source != EMPTY_RANGE), EMPTY_RANGE))


def add(left: Value, right: Value) -> Value:
    """Return the value of `left + right`."""
    return union((left, right)) if left.is_array else concatenate((left, right))


def to_path(text: str) -> str:
    """Return a path with the separators of Linux: PowerShell accepts both on every system."""
    return _PROVIDER.sub("", text.replace("\\", "/")) if text else text


def join_path(parent: Value, child: Value) -> Value:
    """Return `parent/child` for each combination of their possible texts."""
    return concatenate(
        (parent._replace(items=tuple(item.rstrip("/\\") for item in parent.items)), text_value("/"), child)
    )
