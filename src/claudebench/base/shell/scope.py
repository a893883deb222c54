"""Variables, working directory and input at one point of a script."""

from __future__ import annotations

import re
from contextlib import contextmanager
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec
from msgspec.structs import replace

from claudebench.base.shell.command_builder import Stdin
from claudebench.base.shell.limits import ALTERNATIVES_MAX
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY, IndexRange

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.base.shell.visitor import Visitor

ARGUMENTS = "@"  # name of the variable that holds $1, $2 and so on


class VariableValue(NamedTuple):
    """The possible values of a shell variable or array."""

    text: str
    sure: bool  # whether `text` and `others` are all values that it may have
    items: tuple[VariableValue, ...] | None = None  # of an array
    others: tuple[str, ...] = ()  # earlier texts, if the last assignment may not have run

    @property
    def as_uncertain(self) -> VariableValue:
        return self._replace(sure=False)

    def or_earlier(self, before: VariableValue | None) -> VariableValue:
        """Return the value after an assignment that may not have run.

        An unset or empty variable has no earlier value, because scripts test for it: `[ -z "$D" ] && D=out`.
        """
        if before is None or not before.text or before.items is not None or self.items is not None:
            return self if self == before else self.as_uncertain
        others = dict.fromkeys((before.text, *before.others, *self.others))
        others.pop(self.text, None)
        sure = self.sure and before.sure and len(others) <= ALTERNATIVES_MAX
        return VariableValue(self.text, sure, others=tuple(islice(others, ALTERNATIVES_MAX)))

    def item(self, index: int) -> VariableValue:
        """Return one item. It is uncertain if an earlier item may expand to no word or to several."""
        items = self.items or ()
        if not -len(items) <= index < len(items):
            return VariableValue("", sure=True) if self.sure and self.has_known_length else UNKNOWN_VALUE
        before = items[:index] if index >= 0 else items[index:]
        return items[index] if self.sure and all(item.sure for item in before) else items[index].as_uncertain

    def items_from(self, count: int) -> tuple[VariableValue, ...]:
        """Return the items after the first `count`. They are uncertain if the array or a skipped item is."""
        items = self.items or ()
        sure = self.sure and all(item.sure for item in items[:count])
        return items[count:] if sure else tuple([item.as_uncertain for item in items[count:]])

    @property
    def has_known_length(self) -> bool:
        """Whether the number of items is certain. An uncertain item may expand to no word or to several."""
        return all(item.sure for item in self.items or ())


UNKNOWN_VALUE = VariableValue(UNKNOWN, sure=False)


def array_value(items: tuple[VariableValue, ...], *, sure: bool = True) -> VariableValue:
    """Return the value of an array. As in bash, its plain text is its first item."""
    return VariableValue(items[0].text if items else "", sure and all(item.sure for item in items[:1]), items)


_DEFAULTS = {
    "HOME": "~", "PWD": ".", "TMPDIR": "/tmp",  # noqa: S108
    "XDG_DATA_HOME": "~/.local/share", "CLAUDEBENCH_DATA_DIR": "~/.local/share/claudebench",
}  # fmt: skip
_NEVER_EMPTY = frozenset({
    "?", "$", "#", "!", "-", "UID", "EUID", "PPID", "RANDOM", "SECONDS", "LINENO", "HOSTNAME", "USER", "LOGNAME",
    "SHELL", "BASHPID",
})  # fmt: skip
_CHANGES_ARGUMENTS = r"\b(shift|set)\b"


class PendingTrap(Protocol):
    """The code of a `trap`, see `traps`."""

    runs_after_commands: bool

    def run(self, visitor: Visitor, /) -> None: ...


class Scope(msgspec.Struct):
    """The state of one shell: its variables, working directory, input and traps."""

    variables: dict[str, VariableValue] = {}
    directory: str = ""
    stdin: Stdin = Stdin()
    upstream: IndexRange = EMPTY_RANGE
    background: bool = False
    splits: bool = True  # at blanks; False once IFS was changed
    sources: dict[str, tuple[IndexRange, ...]] = {}  # the commands that printed a value
    exported: frozenset[str] = frozenset(_DEFAULTS)
    traps: tuple[PendingTrap, ...] = ()
    # The outer values and sources of the variables that the current function has declared `local`
    hidden: dict[str, tuple[VariableValue | None, tuple[IndexRange, ...]]] = {}

    def copy(self) -> Scope:
        """Return the scope of a subshell. It has no traps."""
        variables = dict(self.variables)
        sources = dict(self.sources)
        hidden = dict(self.hidden)
        return replace(self, variables=variables, sources=sources, traps=(), hidden=hidden)

    @contextmanager
    def local_variables(self) -> Iterator[None]:
        """Restore, after this block, the variables that a `local` in it has hidden."""
        outer = self.hidden
        self.hidden = {}
        yield
        for name, (value, sources) in self.hidden.items():
            if value is None:
                self.variables.pop(name, None)
            else:
                self.set_value(name, value, sources)
        self.hidden = outer

    def hide(self, name: str) -> None:
        """Save a variable's value before `local` shadows it, so that it is restored when the function ends."""
        self.hidden.setdefault(name, (self.variables.get(name), self.sources_of(name)))

    def value(self, name: str) -> VariableValue:
        """Return the value of a variable, or of the environment if the script did not set it."""
        if name in self.variables:
            return self.variables[name]
        return self._argument(name) if name.isdigit() else _from_environment(name)

    def is_assigned(self, name: str) -> bool:
        """Whether the line has set a variable. `$1`, `$2` and so on are stored together under `ARGUMENTS`."""
        return (ARGUMENTS if name.isdigit() else name) in self.variables

    def _argument(self, number: str) -> VariableValue:
        """Return a positional parameter such as `$1`. `$0` is not among the stored arguments, so it is unknown."""
        arguments = self.variables.get(ARGUMENTS, UNKNOWN_VALUE)
        return UNKNOWN_VALUE if arguments.items is None or number == "0" else arguments.item(int(number) - 1)

    def sources_of(self, name: str) -> tuple[IndexRange, ...]:
        """Return the commands whose output is in a variable's value."""
        if not self.sources:
            return ()
        return self.sources.get(ARGUMENTS if name.isdigit() else name, ())

    def assign(self, name: str, value: str, *, sure: bool, sources: tuple[IndexRange, ...] = ()) -> None:
        self.set_value(name, VariableValue(value, sure), sources)

    def set_value(self, name: str, value: VariableValue, sources: tuple[IndexRange, ...] = ()) -> None:
        """Set a variable and its `sources`, the commands that printed it. Setting `IFS` ends default splitting."""
        self.variables[name] = value
        if sources or name in self.sources:
            self.sources[name] = sources
        if name == "IFS":
            self.splits = False

    def remaining_input(self) -> tuple[str | None, tuple[str, ...] | None]:
        """Return what a loop may consume: standard input and the arguments."""
        arguments = self.variables.get(ARGUMENTS, UNKNOWN_VALUE)
        if arguments.items is None:
            return self.stdin.text, None
        return self.stdin.text, tuple([argument.text for argument in arguments.items])

    def mark_mentioned_uncertain(self, body: str) -> None:
        """Mark every variable that a loop body may set as uncertain, because an earlier iteration may have done so."""
        for name, value in self.variables.items():
            mentioned = _CHANGES_ARGUMENTS if name == ARGUMENTS else rf"(?<![\w$]){re.escape(name)}\b(?!}})"
            if re.search(mentioned, body):
                self.variables[name] = value.as_uncertain


def _from_environment(name: str) -> VariableValue:
    """Return the assumed value of a variable that the line does not set."""
    if name in _DEFAULTS:
        return VariableValue(_DEFAULTS[name], sure=name != "TMPDIR")
    return VariableValue(UNKNOWN_NONEMPTY, sure=False) if name in _NEVER_EMPTY else UNKNOWN_VALUE
