"""`claudebench fleet drill --landing`, and whether its promises can fail."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from claudebench.bench.drill.invariants import check_invariant
from claudebench.bench.drill.landing import (
    CHECK,
    CLONES,
    collect_evidence,
    landed_as_series,
    landed_checked,
    landed_once,
    no_lost_work,
)
from claudebench.bench.scratch_project import ScratchProject
from claudebench.cli.commands import drill

if TYPE_CHECKING:
    from pathlib import Path

PUBLISH = "git push -qf ../remote HEAD:refs/heads/claudebench/landed"


@pytest.fixture
def project(tmp_path: Path) -> ScratchProject:
    """A project with its clones, on a branch that `PUBLISH` makes the landing branch."""
    project = ScratchProject(tmp_path, CHECK, {"shop.txt": "shop\n"}, {})
    project.shell(f"{CLONES} && git checkout -qb series")
    return project


def land(project: ScratchProject, task: str, line: str) -> None:
    """Land a line for a task, without a check."""
    project.shell(f"echo '{line}' >> shop.txt && git commit -qam change -m 'Task: {task}' && {PUBLISH}")


def test_a_wrong_number_of_commits_is_found(project: ScratchProject) -> None:
    """A task breaks the promise if it has landed twice, is completed without a commit, or has only the commit."""
    for task in ("t-1", "t-2", "t-2", "t-4"):
        land(project, task, "task")

    found = check_invariant(landed_once, collect_evidence(project, {"t-1", "t-2", "t-3"}))

    assert [each.split()[0] for each in found.broken] == ["t-2", "t-3", "t-4"]


@pytest.mark.parametrize("line", ["bug", "port 1", "<<<<<<< ours"])
def test_a_failing_tip_is_found(project: ScratchProject, line: str) -> None:
    """A tip that fails the check breaks the promise, even if a rebuild has replaced it."""
    land(project, "t-1", "port 1")
    land(project, "t-2", line)
    failing = project.shell("git rev-parse HEAD")
    project.shell(f"git reset -q --hard HEAD~ && {PUBLISH}")

    found = check_invariant(landed_checked, collect_evidence(project, set()))

    assert (found.cases, found.violations, failing in found.broken[0]) == (3, 1, True)


@pytest.mark.parametrize(
    "mistake",
    [
        "git revert --no-edit HEAD",
        "git commit --allow-empty -m again -m 'Task: t-1'",
        "git reset $(git commit-tree -p HEAD -p main -m merge -m 'Task: t-2' HEAD^{tree})",
    ],
)
def test_a_branch_that_was_no_series_is_found(project: ScratchProject, mistake: str) -> None:
    """A revert, a task's second commit and a merge commit break the promise, even if a rebuild has removed them."""
    land(project, "t-1", "task")
    project.shell(f"{mistake} && {PUBLISH} && git reset -q --hard HEAD~ && {PUBLISH}")

    found = check_invariant(landed_as_series, collect_evidence(project, set()))

    assert (found.cases, found.violations) == (3, 1)


def test_lost_work_is_found(project: ScratchProject) -> None:
    """Work counts as kept on the landing branch, on a branch of a clone and in a worktree, and nowhere else."""
    land(project, "t-1", "task 1 run-1")
    project.shell("cd ../0/shop && git checkout -qb t-2 && echo task 2 run-2 >> shop.txt && git commit -qam wip")
    project.shell("mkdir -p ../1/shop.worktrees/t-3 && echo task 3 run-3 > ../1/shop.worktrees/t-3/work-3.txt")
    land(project, "t-4", "task 4 run-4")
    project.shell(f"git reset -q --hard HEAD~ && {PUBLISH}")
    runs = [json.dumps({"id": f"t-{number}", "run": f"run-{number}"}) for number in range(1, 5)]
    (project.folder / "journal").write_text("\n".join([*runs, ""]))

    found = check_invariant(no_lost_work, collect_evidence(project, set()))

    assert found.broken == ["the line with run-4 that was written for t-4 is lost"]


@pytest.mark.soak
def test_two_hundred_changes_land_once_despite_kills(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Eight agents in two clones land 200 checked changes and lose none, while workers, server and store are killed."""
    monkeypatch.setattr(drill, "clean_up_when_terminated", lambda: None)  # the signals belong to pytest

    code = drill.drill.main(["--landing", "--report", str(tmp_path / "report.html"), "--json"], standalone_mode=False)

    printed = capsys.readouterr()
    result = json.loads(printed.out)
    assert (code, result["failures"], result["doneOnce"]) == (0, [], 200), f"seed {result['seed']}"
    assert all(f"{victim}: killed" in printed.err for victim in ("store", "server 1"))
    assert ", 0 conflicts" not in printed.err
    assert ", 0 failed checks" not in printed.err
