"""Earlier values of variables, which still apply if the last assignment did not run.

In `D=/; test -d out && D=out; rm -rf $D`, both values are judged.
"""

from __future__ import annotations

from itertools import islice, product
from typing import TYPE_CHECKING

from claudebench.shell.limits import ALTERNATIVES_MAX, COMMANDS_MAX, STEPS_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.shell.scope import VariableValue
    from claudebench.shell.visitor import Visitor


def each_alternative(
    visitor: Visitor, ambiguous: dict[str, VariableValue], *, names_program: bool = False
) -> Iterator[None]:
    """Set these variables to each other combination of their possible values, and yield after each.

    If there are too many, the first ones are enough, unless the values name a program.
    """
    choices = ((value.text, *value.others) for value in ambiguous.values())
    for count, texts in enumerate(islice(product(*choices), 1, None), 1):
        is_long = visitor.state.steps > STEPS_MAX // 2 or len(visitor.state.commands) > COMMANDS_MAX // 2
        if is_long or count > ALTERNATIVES_MAX:
            if names_program:
                visitor.state.mark_uncertain("a program name is known only at run time")
            return
        with visitor.subshell():
            for (name, value), text in zip(ambiguous.items(), texts, strict=True):
                visitor.scope.assign(name, text, sure=value.sure, sources=visitor.scope.sources_of(name))
            yield
