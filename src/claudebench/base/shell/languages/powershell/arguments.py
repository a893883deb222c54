"""Binds the arguments of a cmdlet to its parameters, whose names may be abbreviated."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from claudebench.base.shell.languages.powershell.values import NOTHING, UNKNOWN_VALUE, Value, union

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_COMMON_VALUES = (
    "erroraction warningaction informationaction progressaction errorvariable warningvariable informationvariable "
    "outvariable outbuffer pipelinevariable ea wa ia ev wv iv ov ob pv"
)
_COMMON_SWITCHES = "verbose debug whatif confirm vb db wi cf"


class Argument(msgspec.Struct, frozen=True):
    """An argument as written: an option, its value or both."""

    option: str  # with its dash, or ""
    value: Value | None = None
    splatted: bool = False  # written as `@name`: the variable holds several arguments

    def words(self) -> list[tuple[str, Value]]:
        """Return the words that a program gets, each with the value that it comes from."""
        items = [(item, self.value) for item in self.value.items] if self.value else []
        if not self.option:
            return items
        if self.option.endswith(":") or not items:
            return [(self.option, NOTHING), *items]
        first_text, first_value = items[0]
        return [(f"{self.option}:{first_text}", first_value), *items[1:]]


class Parameters(msgspec.Struct, frozen=True):
    """The parameters of a cmdlet, in lower case."""

    positional: tuple[str, ...]
    values: tuple[str, ...]  # the names of parameters that take a value
    switches: tuple[str, ...]  # the names of parameters that take none

    @classmethod
    def of(cls, positional: str, values: str = "", switches: str = "") -> Parameters:
        """Create parameters from names that are separated by blanks."""
        positional_names = tuple(positional.split())
        return cls(
            positional_names,
            (*positional_names, *values.split(), *_COMMON_VALUES.split()),
            (*switches.split(), *_COMMON_SWITCHES.split()),
        )

    def find(self, option: str) -> str | None:
        """Return the parameter that an option names or abbreviates."""
        name = option.strip("-:").lower()
        names = (*self.values, *self.switches)
        if name in names:
            return name
        return next((parameter for parameter in names if name and parameter.startswith(name)), None)


class Bound(msgspec.Struct):
    """The arguments of one call by parameter."""

    values: dict[str, Value]
    piped: Value = NOTHING

    def has(self, name: str) -> bool:
        """Whether a switch is on."""
        return name in self.values and self.values[name].text != "False"

    def get(self, *names: str) -> Value:
        """Return the value of the first parameter that was given."""
        return next((self.values[name] for name in names if name in self.values), NOTHING)

    def paths(self) -> Value:
        """Return the paths that the cmdlet works on: its `-Path` or a similar parameter, or else its pipeline input."""
        explicit = self.get("path", "literalpath", "filepath", "lp", "pspath")
        entries = self.piped.entries or {}  # the input binds to the path by the name of a property
        piped = next((entries[name] for name in ("path", "fullname", "pspath") if name in entries), self.piped)
        return explicit if explicit.items else piped


def bind(parameters: Parameters, arguments: Sequence[Argument], piped: Value, *, strict: bool) -> Bound | None:
    """Return the arguments by parameter. With `strict`, return None if an option is none of the cmdlet's."""
    values: dict[str, Value] = {}
    positions = iter(parameters.positional)
    remaining = iter(arguments)
    for argument in remaining:
        if argument.splatted:
            # `@name` passes a hashtable's entries as named arguments, and any other value by position.
            entries = (argument.value and argument.value.entries) or {}
            values |= {parameters.find(name) or name: value for name, value in entries.items()}
            if argument.value and not entries:
                _add_positional(values, positions, argument.value)
        elif not argument.option:
            _add_positional(values, positions, argument.value or UNKNOWN_VALUE)
        elif (name := parameters.find(argument.option)) is None:
            if strict:
                return None
        elif name in parameters.switches:
            values[name] = argument.value or Value(("True",))
        else:
            # The value is attached, as in `-Path:x`, or is the next argument.
            following = argument if argument.value else next(remaining, argument)
            values[name] = following.value or Value((following.option,))
    return Bound(values, piped)


def _add_positional(values: dict[str, Value], positions: Iterator[str], value: Value) -> None:
    """Bind a value to the next free positional parameter, or add it to `rest`.

    `positions` yields the positional parameters' names, and is consumed across calls.
    """
    name = next((name for name in positions if name not in values), "rest")
    values[name] = union((values[name], value)) if name in values else value
