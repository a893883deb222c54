"""Whatever three agents and a user do to a checkout, an undo reverts only what it names, and all it can."""

from __future__ import annotations

import os
import shutil
from collections import Counter
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.model.undo_git_model import BusyRepository
from tests.model.undo_model import ModelCall, SharedCheckout

from claudebench.agents.undo import merging, watcher
from claudebench.agents.undo.authors import ChangeAuthors
from claudebench.agents.undo.git import heads
from claudebench.agents.undo.git.own_changes import FileReplay
from claudebench.agents.undo.journal import Journal
from claudebench.agents.undo.plan import UndoPlanner

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

UNDOS = {SharedCheckout: 12, BusyRepository: 4}  # in a run
CHECKED = {"restore", "remove", "merge", "skip", "undone undos", "edits taken back", "all taken back"}
_list_changes = Journal.list_changes
_record = ChangeAuthors.record
FAULTS: dict[str, tuple[object, str, Any]] = {
    "a merge takes the old version": (merging, "_merge", lambda _, *versions: versions[-1].content),
    "each of two commands counts as the only author": (
        Journal,
        "list_changes",
        lambda *given, **options: [each._replace(is_unclear=False) for each in _list_changes(*given, **options)],
    ),
    "a change of the mode is not recorded": (
        ChangeAuthors,
        "record",
        lambda self, path, old, new: (
            (old.mode and new.mode and old.content == new.content) or _record(self, path, old, new)
        ),
    ),
    "a renamed file is removed although it cannot get its name back": (UndoPlanner, "_keep_moved_files", lambda *_: 0),
}
GIT_CHECKED = {"git pull", "git rebase", "git switch", "conflicts", "background writes", "own lines reverted"}
GIT_FAULTS: dict[str, tuple[object, str, Any]] = {
    "a pull counts as the agent's work": (heads, "_read_moves", lambda *_, **__: []),
    "a popped stash counts as the agent's work": (FileReplay, "cancel_popped_stash", lambda *_: None),
    "an edit in the call of a pull counts as git's": (FileReplay, "_add_difference", lambda *_: None),
    "a background write counts as the agent's": (UndoPlanner, "_is_reverted", lambda *_: True),
}


@pytest.fixture(params=["inotify", "scan"])
def _watching(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "scan":
        monkeypatch.setattr(watcher, "is_on_local_disk", lambda _: False)


def run_seeds(
    folder: Path, seeds: Iterable[int], model: type[SharedCheckout | BusyRepository] = SharedCheckout
) -> Counter[str]:
    """Make one run for each seed, and return what they have seen."""
    seen: Counter[str] = Counter()
    for seed in seeds:
        checkout = model(folder / str(seed), seed)
        try:
            checkout.run(UNDOS[model])
        except AssertionError as error:
            error.add_note("\n".join((f"seed {seed}", *checkout.log)))
            raise
        finally:
            checkout.snapshots.close()
        seen += checkout.seen
        shutil.rmtree(folder / str(seed))
    return seen


@pytest.mark.usefixtures("_watching")
def test_random_undos_lose_nothing(tmp_path: Path) -> None:
    """The changes of others stay, the plan is what happens, and the undo of an undo gives the former tree."""
    assert run_seeds(tmp_path, range(4)).keys() >= CHECKED


def test_an_overwritten_file_comes_back_after_undos_of_its_rename(tmp_path: Path) -> None:
    """An undo may remove the copy that an earlier undo made of an overwritten file, which can still be restored."""
    checkout = SharedCheckout(tmp_path, seed=0)
    snapshots = checkout.snapshots
    for path in ("original", "other"):
        checkout.act(ModelCall(), "create", path)
    content = (checkout.root / "original").read_text()

    def rename(agent: str, source: str, target: str) -> None:
        call = ModelCall(agent)
        snapshots.begin(checkout.root, agent)
        (checkout.root / source).rename(checkout.root / target)
        checkout.calls.append(call)
        checkout.record(call)
        snapshots.run(checkout.end(agent))

    with closing(snapshots):
        rename("cy", "original", "renamed")
        first_undo = snapshots.run(checkout.undo("cy"))
        assert first_undo
        undo_id, _ = first_undo
        rename("ada", "other", "original")
        for target in (undo_id, "cy", "ada"):
            snapshots.run(checkout.undo(target))

    assert (checkout.root / "original").read_text() == content


@pytest.mark.soak
@pytest.mark.usefixtures("_watching")
def test_many_random_undos_lose_nothing(tmp_path: Path) -> None:
    """The same is true in many more runs."""
    run_seeds(tmp_path, range(100, 100 + 100 * int(os.environ.get("SOAK_RUNS", "10"))))


@pytest.mark.soak
@pytest.mark.parametrize("fault", FAULTS)
def test_the_model_finds_a_planted_fault(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    """Each bug breaks a check."""
    monkeypatch.setattr(*FAULTS[fault])
    with pytest.raises(AssertionError):
        run_seeds(tmp_path, range(300))


def test_random_undos_keep_what_git_brought(tmp_path: Path) -> None:
    """With pulls, rebases, switches and a background writer, only the agent's lines go, or the plan warns."""
    # The last two seeds have found bugs: a stash on another branch, and a background write during a rebase.
    assert run_seeds(tmp_path, (0, 1, 13, 238), BusyRepository).keys() >= GIT_CHECKED


@pytest.mark.soak
@pytest.mark.parametrize("batch", range(int(os.environ.get("SOAK_RUNS", "10"))))
def test_many_random_undos_keep_what_git_brought(tmp_path: Path, batch: int) -> None:
    """The same is true in many more runs."""
    run_seeds(tmp_path, range(20 * batch, 20 * (batch + 1)), BusyRepository)


@pytest.mark.soak
@pytest.mark.parametrize("fault", GIT_FAULTS)
def test_the_git_model_finds_a_planted_fault(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    """Each bug breaks a check."""
    monkeypatch.setattr(*GIT_FAULTS[fault])
    with pytest.raises(AssertionError):
        run_seeds(tmp_path, range(100), BusyRepository)
