"""The messages that the page about trouble quotes."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/how-to/troubleshooting.md").read_text(encoding="utf-8")
BETWEEN_LITERALS = re.compile(r'"\n\s*f?"')


def test_each_quoted_message_is_in_the_source() -> None:
    """For each heading in backticks, a line of the source has its fixed parts in their order."""
    files = (each for each in (ROOT / "src").rglob("*") if each.suffix in {".py", ".html", ".lua"})
    source = BETWEEN_LITERALS.sub("", "\n".join(each.read_text(encoding="utf-8") for each in files))
    messages = re.findall(r"^### `(.*)`$", PAGE, re.MULTILINE)
    patterns = {each: ".+".join(map(re.escape, each.strip("…").split("…"))) for each in messages}

    assert patterns
    assert [message for message, pattern in patterns.items() if not re.search(pattern, source)] == []
