"""Tests the pages that show where code is."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src" / "claudebench"
PACKAGES = sorted(path.parent.name for path in SOURCE.glob("*/__init__.py"))
SOURCE_PATH = re.compile(rf"`((?:{'|'.join(PACKAGES)})/[\w/.]*)`")


@pytest.mark.parametrize(
    "page", ["ARCHITECTURE.md", "docs/explanation/server-code.md", "docs/explanation/work-code.md"]
)
def test_every_source_path_exists(page: str) -> None:
    """Each path that is relative to the package leads to a file or a folder."""
    paths = SOURCE_PATH.findall((ROOT / page).read_text(encoding="utf-8"))
    assert paths
    assert [path for path in paths if not (SOURCE / path).exists()] == []


def test_every_package_and_domain_is_on_the_map() -> None:
    """ARCHITECTURE.md names each top-level package and each domain."""
    page = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    domains = [path.parent.name for path in SOURCE.glob("*/domains/*/domain.py")]
    assert [name for name in PACKAGES if f"`{name}/`" not in page] == []
    assert [name for name in domains if f"`{name}`" not in page] == []


def test_every_package_states_what_it_holds() -> None:
    """Each package has a docstring, and no two have the same one."""
    first_lines = [path.read_text(encoding="utf-8").partition("\n")[0] for path in SOURCE.rglob("__init__.py")]
    assert all(line.startswith('"""') for line in first_lines)
    assert len(set(first_lines)) == len(first_lines)
