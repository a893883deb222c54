"""The steps of the delivery state machine, as Hypothesis strategies. `ago` counts back from the newest element."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import product
from typing import Any

from hypothesis import strategies as st

from claudebench.core.patterns.state import ParticipantState

GROUPS = {"readers": 4, "single": 1}
KEYED = ("s0", "s1", "s2", "s3", "s4")
PROCESSES = ("a", "b", "c")
STRATEGIES = ("centralized", "distributed", "hybrid")
OUTCOMES = ("commit", "effect", "dead_letter")
STEP_NAMES = ("begin", "switch", "complete", "give_up", "undo")


@dataclass(frozen=True)
class DeliveryStep:
    """One step: a method of the state machine and its arguments."""

    name: str
    args: dict[str, Any] = field(default_factory=dict)

    def __repr__(self) -> str:
        return f"{self.name}({', '.join(f'{name}={value!r}' for name, value in self.args.items())})"


_ago = st.sampled_from((1, 1, 1, 2, 2, 3, 4, 5, 8, 13, 21, 34))
_seldom = st.sampled_from((1,) * 8 + (2, 2, 3))
_who = st.sampled_from(PROCESSES)
_group = st.sampled_from(list(GROUPS))
_to = st.sampled_from((*STRATEGIES, "distributed"))
_owner = st.sampled_from(("m", "n"))
_state = st.sampled_from(list(ParticipantState))
_mostly = st.sampled_from((True, True, False))
_outcomes = st.sampled_from(
    ((), *((strategy,) for strategy in OUTCOMES), *product(("effect", "dead_letter"), OUTCOMES))
)
_ms = st.sampled_from((1, 400, 400, 999, 1_000, 1_000, 1_500, 2_500, 100_000, -700, -3_000, -1_000_000))

# The weight of each step, and its arguments.
DELIVERY_STEPS: dict[str, tuple[int, dict[str, st.SearchStrategy[Any]]]] = {
    "append": (4, {"count": st.integers(1, 3), "key": st.sampled_from(KEYED)}),
    "take": (5, {"who": _who, "group": _group, "ago": _seldom, "is_restarted": st.booleans()}),
    "join": (4, {"who": _who}),
    "commit": (4, {"ago": _ago, "what": _ago, "who": st.sampled_from(("",) * 9 + PROCESSES)}),
    "commit_all": (2, {"ago": _ago, "what": _ago}),
    "release": (2, {"ago": _ago, "what": st.one_of(st.none(), _ago)}),
    "leave": (1, {"who": _who, "group": _group}),
    "apply_effect": (3, {"ago": _ago, "what": _ago}),
    "dead_letter": (4, {"ago": _ago, "what": _ago}),
    "retry_or_drop": (
        4,
        {"group": _group, "what": st.one_of(st.none(), _ago), "drops": st.sampled_from((False,) * 4 + (True,))},
    ),
    "take_retry": (6, {"ago": _ago, "outcomes": _outcomes}),
    "settle": (3, {"ago": _ago, "outcome": st.sampled_from(OUTCOMES)}),
    "poll": (3, {"who": _who, "state": _state}),
    "poll_all": (
        3,
        {"state": st.sampled_from((ParticipantState.STOPPED, ParticipantState.RUNNING, ParticipantState.RUNNING))},
    ),
    "report_late": (2, {"who": _who, "ago": _ago}),
    "stop": (1, {"who": _who}),
    "acquire_lead": (2, {"owner": _owner}),
    "release_lead": (1, {"ago": _seldom}),
    "take_due_step": (4, {"to": _to, "forward": _mostly}),
    "take_any_step": (2, {"name": st.sampled_from(STEP_NAMES), "ago": _seldom, "read": _ago, "to": _to}),
    "switch": (3, {"steps": st.integers(1, 3), "to": _to, "forward": _mostly}),
    "pass_time": (4, {"ms": _ms}),
}
_names = st.sampled_from([name for name, (weight, _) in DELIVERY_STEPS.items() for _ in range(weight)])


@st.composite
def delivery_steps(draw: Any) -> DeliveryStep:
    """Draw one step, by the weights of `DELIVERY_STEPS`."""
    name = draw(_names)
    return DeliveryStep(name, {argument: draw(strategy) for argument, strategy in DELIVERY_STEPS[name][1].items()})
