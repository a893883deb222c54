"""Tests of the links as GitHub shows them, and of the navigation. `scripts/test --all` also builds the site."""

from __future__ import annotations

import re
import tomllib
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
READMES = [*ROOT.glob("benchmarks/**/README.md"), ROOT / "examples" / "README.md"]
DOCUMENTS = [*DOCS.rglob("*.md"), *ROOT.glob("*.md"), *READMES, ROOT / "llms.txt"]
FENCED = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\((?!\w+://)([^)#\s]*)#?([^)\s]*)\)")


@cache
def read_prose(path: Path) -> str:
    return FENCED.sub("", path.read_text(encoding="utf-8"))


def find_links(path: Path) -> list[tuple[Path, str]]:
    links = LINK.findall(read_prose(path))
    return [((path.parent / name).resolve() if name else path, anchor) for name, anchor in links]


@cache
def find_anchors(path: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)", read_prose(path), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_resolves() -> None:
    """Each relative link leads to a file, and its anchor to a heading."""
    broken = [
        f"{path.relative_to(ROOT)}: {target.name}#{anchor}"
        for path in DOCUMENTS
        for target, anchor in find_links(path)
        if not target.exists() or (anchor and anchor not in find_anchors(target))
    ]
    assert not broken, "\n".join(broken)


def test_no_page_links_outside_of_the_site() -> None:
    """The site has only `docs`, so its pages name other files in backticks."""
    links = ((page, target) for page in DOCS.rglob("*.md") for target, _ in find_links(page))

    assert [f"{page.name}: {target.name}" for page, target in links if not target.is_relative_to(DOCS)] == []


def test_every_page_can_be_reached() -> None:
    """The index and the navigation of the site have all pages, except the single decision records."""
    pages = {page for page in DOCS.rglob("*.md") if not page.match("adr/[0-9]*")}
    sections = tomllib.loads((ROOT / "zensical.toml").read_text(encoding="utf-8"))["project"]["nav"]

    assert {DOCS / name for section in sections for names in section.values() for name in names} == pages
    assert pages - {target for target, _ in find_links(DOCS / "index.md")} == {DOCS / "index.md"}
