"""The limits of `scripts/sizes.py`."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

find_problems = runpy.run_path(str(Path(__file__).parents[2] / "scripts" / "sizes.py"))["find_problems"]


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({f"module_{number}.py": "" for number in range(26)}, "has 26 Python files"),
        ({"long.py": "pass\n" * 801}, "has 801 lines"),
        ({"long.py": "def run():\n" + "    pass\n" * 71}, "run has 71 lines"),
        ({"one.py": "class Row: ...", "other.py": "class Row: ..."}, "Row is not unique"),
        ({"utils.py": ""}, "vague name"),
    ],
)
def test_a_limit_applies_unless_the_code_is_generated(tmp_path: Path, files: dict[str, str], problem: str) -> None:
    """A folder, file, function or name that breaks a limit is reported, except in a folder of generated code."""
    for folder in ("written", "generated"):
        (tmp_path / folder).mkdir()
        for name, text in files.items():
            (tmp_path / folder / name).write_text(text)

    (found,) = find_problems(tmp_path)

    assert problem in found
    assert str(tmp_path / "written") in found
