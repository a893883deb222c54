"""Plans of drills."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

import pytest

from claudebench.bench.drill.plan import Fault, Plan, load_plan, random_faults, separate_faults
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path


def test_a_seed_repeats_the_faults() -> None:
    """Equal seeds give equal faults, one every two seconds while tasks are created."""
    plan = Plan(workers=40, tasks=5000)
    faults = random_faults(plan, seed=7)

    assert faults == random_faults(plan, seed=7) != random_faults(plan, seed=8)
    assert [fault.at_s for fault in faults] == [2.0 * number for number in range(1, int(plan.duration_s / 2) + 1)]
    assert {fault.kind for fault in faults} >= {"kill", "pause", "cut"}


def test_failovers_are_added_to_the_faults_of_their_engine() -> None:
    """A drill of the default size has each failover of its engines, and no fault that is impossible with them."""

    def kinds(plan: Plan) -> set[tuple[str, str]]:
        return {(fault.kind, fault.target) for fault in random_faults(plan, seed=7)}

    single = kinds(Plan())
    assert kinds(Plan(store="sentinel")) ^ single == {("failover", "store"), ("cut", "server")}
    assert kinds(Plan(store="cluster", consensus="etcd")) - single == {
        ("failover", "store"),
        ("move", "store"),
        ("kill", "etcd"),
    }


def test_separate_faults_do_not_overlap() -> None:
    """To measure recoveries, a fault begins when the one before has ended, and tasks are created all the time."""
    plan = separate_faults()
    faults = sorted(plan.faults, key=lambda fault: fault.at_s)

    assert all(first.at_s + first.for_s < second.at_s for first, second in pairwise(faults))
    assert plan.duration_s > faults[-1].at_s


def test_a_plan_is_read_from_a_file(tmp_path: Path) -> None:
    """A file can set the size of the fleet and each fault; what it leaves out has its default."""
    path = tmp_path / "plan.toml"
    path.write_text(
        'workers = 4\n[[faults]]\nat_s = 3\nkind = "cut"\ntarget = "server"\nfor_s = 8\ndirection = "replies"'
    )

    assert load_plan(path) == Plan(workers=4, faults=[Fault(3, "cut", "server", 8, "replies")])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("workers = 4", "has no faults"),
        ("workers = 0", "workers"),
        ("workers =", "is not a plan"),
        ('[[faults]]\nat_s = 1\nkind = "cut"\ntarget = "store"\nfor_s = 1', 'use target = "server"'),
        ('[[faults]]\nat_s = 1\nkind = "partition"\ntarget = "worker"\nfor_s = 1', 'use target = "server"'),
        ('[[faults]]\nat_s = 1\nkind = "full-disk"\ntarget = "worker"\nfor_s = 1', 'use target = "store"'),
        ('[[faults]]\nat_s = 1\nkind = "failover"\ntarget = "etcd"', 'use target = "store"'),
        ('[[faults]]\nat_s = 1\nkind = "pause"\ntarget = "worker"', "set for_s"),
        ('[[faults]]\nat_s = 1\nkind = "explode"\ntarget = "worker"', "explode"),
    ],
)
def test_an_invalid_plan_is_refused(tmp_path: Path, text: str, message: str) -> None:
    """An error names the file and says what is wrong."""
    path = tmp_path / "plan.toml"
    path.write_text(text)

    with pytest.raises(SettingsError) as caught:
        load_plan(path)

    assert str(path) in caught.value.message
    assert message in caught.value.message
