"""Which steps of a project's CI are listed."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import scratch_repository

from claudebench.work.git.command import Git
from claudebench.work.merge_queue.ci.workflows import CiDefinition, CiReader

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="session")
WORKFLOW = ".github/workflows/ci.yml"
JOBS = "jobs: {test: {steps: [run: make test]}}"


async def read(folder: Path, files: dict[str, str]) -> CiDefinition:
    return await CiReader(Git(scratch_repository(folder / "shop", files))).read("HEAD")


@pytest.mark.parametrize(
    ("trigger", "is_listed"),
    [
        ("push", True),
        ("[schedule, pull_request]", True),
        ("{push: {tags: [v*], branches: [main]}}", True),
        ("{push: {tags: [v*]}}", False),
        ("{schedule: [cron: 0 0 * * *], workflow_dispatch: }", False),
    ],
)
async def test_only_workflows_that_run_for_a_change_count(tmp_path: Path, trigger: str, *, is_listed: bool) -> None:
    """A release or a nightly job cannot refuse one."""
    ci = await read(tmp_path, {WORKFLOW: f"on: {trigger}\n{JOBS}"})

    assert ci.files == ([WORKFLOW] if is_listed else [])


async def test_actions_and_called_workflows_are_steps(tmp_path: Path) -> None:
    """Gitea's workflows are read too, and another CI is only named."""
    jobs = "jobs: {a: {uses: org/ci/lint.yml@v1}, b: {steps: [uses: actions/cache@v4, uses: pre-commit/action@v3]}}"
    ci = await read(tmp_path, {".gitea/workflows/ci.yaml": f"on: push\n{jobs}", ".gitlab-ci.yml": "test: {}"})

    assert [step.name for step in ci.steps] == ["org/ci/lint.yml", "pre-commit/action"]
    assert ci.other_files == [".gitlab-ci.yml"]


@pytest.mark.parametrize(
    "text",
    [
        "jobs: [",
        "- jobs",
        r'a: "\UFFFFFFFF"',
        "[" * 50_000,
        "jobs: {test: {steps: [run: [a]]}}",
        "jobs: {test: {steps: &self [*self]}}",
        f"{JOBS}\n#{'x' * 100_000}",
        "a: &a ["
        + "uses: actions/cache, " * 200
        + "]\njobs: {"
        + "".join(f"j{n}: {{steps: *a}}, " for n in range(99))
        + "}",
    ],
    ids=["syntax", "type", "escape", "depth", "step", "cycle", "size", "aliases"],
)
async def test_a_workflow_that_cannot_be_read_is_not_compared(tmp_path: Path, text: str) -> None:
    """It never passes for a CI without steps."""
    ci = await read(tmp_path, {WORKFLOW: text})

    assert (ci.steps, ci.other_files) == ([], [WORKFLOW])


async def test_a_steps_name_cannot_control_the_terminal(tmp_path: Path) -> None:
    """It becomes one short, printable line."""
    ci = await read(tmp_path, {WORKFLOW: r'jobs: {a: {steps: [run: "x\e[2J\n\u202e' + "y" * 999 + '"]}}'})

    assert ci.steps[0].name == f"x?[2J ?{'y' * 70}..."
