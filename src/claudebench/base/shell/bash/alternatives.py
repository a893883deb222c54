"""Earlier values of variables, which still apply if the last assignment did not run.

In `D=/; test -d out && D=out; rm -rf $D`, both values are judged.
"""

from __future__ import annotations

from itertools import islice, product
from typing import TYPE_CHECKING

from claudebench.base.shell.limits import ALTERNATIVES_MAX, STEPS_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.base.shell.scope import VariableValue
    from claudebench.base.shell.visitor import Visitor


def each_alternative(
    visitor: Visitor, ambiguous: dict[str, VariableValue], *, names_program: bool = False
) -> Iterator[None]:
    """Assign each other combination of the variables' possible values in a subshell, and yield while it applies.

    Combinations beyond a limit are skipped. That makes the line uncertain only if `names_program` is set, which means
    that the variables may determine which program runs.
    """
    choices = ((value.text, *value.others) for value in ambiguous.values())
    other_combinations = islice(product(*choices), 1, None)  # the caller has already visited the first
    for count, texts in enumerate(other_combinations, 1):
        state = visitor.state
        is_half_spent = state.steps > STEPS_MAX // 2 or len(state.commands) > state.commands_max // 2
        if is_half_spent or count > ALTERNATIVES_MAX:
            if names_program:
                visitor.state.mark_uncertain("a program name is known only at run time")
            return
        with visitor.subshell():
            for (name, value), text in zip(ambiguous.items(), texts, strict=True):
                visitor.scope.assign(name, text, sure=value.sure, sources=visitor.scope.sources_of(name))
            yield
