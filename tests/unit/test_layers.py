"""The contracts of import-linter cover packages that do not exist yet."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
LINT = "from importlinter.cli import lint_imports_command; lint_imports_command()"


def lint(root: Path) -> subprocess.CompletedProcess[str]:
    """Check the contracts of a source tree in a process that imports its packages from there."""
    return subprocess.run(
        [sys.executable, "-c", LINT, "--no-cache"],
        cwd=root,
        env={**os.environ, "PYTHONPATH": str(root / "src"), "COLUMNS": "200"},
        capture_output=True,
        text=True,
        check=False,
    )


def test_a_new_domain_may_not_import_the_store_of_another(tmp_path: Path) -> None:
    """A package that is added to domains/ is refused without any change of the contracts."""
    shutil.copytree(ROOT / "src", tmp_path / "src", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    example = tmp_path / "src" / "claudebench" / "core" / "domains" / "example"
    example.mkdir()
    (example / "__init__.py").write_text("")
    (example / "handlers.py").write_text("from claudebench.core.domains.tasks.model import Task\n")
    allowed = lint(tmp_path)
    (example / "handlers.py").write_text("from claudebench.core.domains.tasks.store import TaskStore\n")
    refused = lint(tmp_path)

    assert allowed.returncode == 0, allowed.stdout + allowed.stderr
    assert refused.returncode == 1, refused.stdout + refused.stderr
    assert "claudebench.core.domains.example.handlers -> claudebench.core.domains.tasks.store" in refused.stdout


def test_no_part_imports_from_above(tmp_path: Path) -> None:
    """The contracts refuse an import of `agents` by `core`, and of a server's domain by the worker."""
    shutil.copytree(ROOT / "src", tmp_path / "src", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    package = tmp_path / "src" / "claudebench"
    (package / "core/log/upwards.py").write_text("import claudebench.agents.guard.model\n")
    (package / "work/runner/shortcut.py").write_text("import claudebench.core.domains.tasks.model\n")

    report = lint(tmp_path).stdout

    assert "claudebench.core.log.upwards -> claudebench.agents.guard.model" in report
    assert "claudebench.work.runner.shortcut -> claudebench.core.domains.tasks.model" in report
