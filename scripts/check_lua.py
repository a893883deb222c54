"""Check the sizes in every Lua file, and run luacheck on every script as the store receives it."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = Path("src/claudebench")
WIDTH_MAX = 120
FUNCTION_MAX = 50
BODY_MAX = 80  # the loader limits the lines of a file
FUNCTION = re.compile(r"^( *)local function (\w+).*(?<! end)\n((?:.*\n)*?)\1end$", re.MULTILINE)
# 2 and 31: a part may define more than a script uses. 4: a parameter may hide an argument of the script.
COMMAND = (
    "luacheck . -q --no-color --no-max-line-length --std lua51 --globals redis cjson cmsgpack KEYS ARGV --ignore 2 31 4"
)


def too_long(text: str) -> Iterator[str]:
    """Describe the lines, the functions and the code outside of functions that exceed their limits."""
    for number, line in enumerate(text.splitlines(), 1):
        if len(line) > WIDTH_MAX:
            yield f"line {number} has more than {WIDTH_MAX} characters"
    for _, name, body in FUNCTION.findall(text):
        if _code_lines(body) > FUNCTION_MAX:
            yield f"{name} has more than {FUNCTION_MAX} lines"
    if _code_lines(FUNCTION.sub("", text)) > BODY_MAX:
        yield f"more than {BODY_MAX} lines are outside of functions"


def _code_lines(text: str) -> int:
    return sum(1 for line in map(str.strip, text.splitlines()) if line and not line.startswith("--"))


def _luacheck() -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        for script in SCRIPTS:
            Path(folder, f"{script.title}.lua").write_text(script.text, encoding="utf-8")
        found = subprocess.run(COMMAND.split(), cwd=folder, capture_output=True, text=True, check=False)  # noqa: S603
    return [found.stdout + found.stderr] if found.returncode else []


def main() -> int:
    """Print the findings; return 1 if there are any. Without luacheck, only the sizes are checked."""
    paths = sorted(SOURCE.rglob("*.lua"))
    findings = [f"{path}: {each}" for path in paths for each in too_long(path.read_text(encoding="utf-8"))]
    findings += _luacheck() if shutil.which("luacheck") else []
    for finding in findings:
        print(finding)
    return bool(findings)


if __name__ == "__main__":
    sys.exit(main())
