"""Checks the limits that keep `src` easy to navigate: the sizes of folders, files and functions, and their names.

The lines of a function are those of its body that are neither docstring nor blank. Generated files are not checked.
"""

from __future__ import annotations

import ast
import sys
from collections import Counter, defaultdict
from pathlib import Path

SOURCE = Path("src/claudebench")
FOLDER_FILES_MAX = 25
FILE_LINES_MAX = 800
FUNCTION_LINES_MAX = 70
VAGUE = {"manager", "utils", "helpers", "common", "service", "misc", "core"}


def function_lines(function: ast.FunctionDef | ast.AsyncFunctionDef, lines: list[str]) -> int:
    """Return the size of a function in the file with these lines."""
    body = function.body[1:] if ast.get_docstring(function) and len(function.body) > 1 else function.body
    return sum(1 for line in lines[body[0].lineno - 1 : function.end_lineno] if line.strip())


def find_problems(source: Path) -> list[str]:
    """Return a sentence for each limit that the Python files below `source` exceed."""
    paths = sorted(path for path in source.rglob("*.py") if path.parent.name != "generated")
    problems = [
        f"{folder} has {count} Python files, the limit is {FOLDER_FILES_MAX}; merge some or add a sub-package"
        for folder, count in Counter(path.parent for path in paths).items()
        if count > FOLDER_FILES_MAX
    ]
    classes = defaultdict(list)
    for path in paths:
        text = path.read_text(encoding="utf-8")
        lines = text.splitlines()
        if len(lines) > FILE_LINES_MAX:
            problems.append(f"{path} has {len(lines)} lines, the limit is {FILE_LINES_MAX}; split it by subject")
        if path.stem in VAGUE:
            problems.append(f"{path} has a vague name; name it after its content")
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.ClassDef):
                classes[node.name].append(f"{path}:{node.lineno}")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                size = function_lines(node, lines)
                if size > FUNCTION_LINES_MAX:
                    problems.append(
                        f"{path}:{node.lineno} {node.name} has {size} lines, the limit is {FUNCTION_LINES_MAX}"
                    )
    return problems + [
        f"the class name {name} is not unique; rename one of {', '.join(places)}"
        for name, places in classes.items()
        if len(places) > 1
    ]


if __name__ == "__main__":
    sys.exit("\n".join(find_problems(SOURCE)) or None)
