"""Copies the programs in `examples/` into the pages that show them, because GitHub cannot include a file in a page.

A comment such as `<!-- copied from examples/vote.py by scripts/reference.py -->` names the file. The Python block after
it receives the program without its docstring and its demonstration.
"""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path

ROOT = Path(__file__).parent.parent
PAGES = sorted((ROOT / "docs" / "how-to").glob("*.md"))
COPY = re.compile(
    r"(?P<start><!-- copied from (?P<path>examples/\S+) by scripts/reference.py -->\s+```python\n).*?(?=^```$)",
    re.MULTILINE | re.DOTALL,
)


def read_program(path: Path) -> str:
    """Return the code of an example between its docstring and its demonstration."""
    _, _, code = path.read_text(encoding="utf-8").split('"""', 2)
    program, _, _ = code.partition('\nif __name__ == "__main__":')
    return program.strip() + "\n"


def fill_page(page: Path) -> str:
    """Return the text of a page with the current code of its examples."""
    return COPY.sub(lambda copy: copy["start"] + read_program(ROOT / copy["path"]), page.read_text(encoding="utf-8"))


FILES = {page: partial(fill_page, page) for page in PAGES if COPY.search(page.read_text(encoding="utf-8"))}
