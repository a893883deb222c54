"""Checks the rules of CONTRIBUTING.md, "Code", for which ruff has no rule.

    python scripts/readability.py [PATH...]

Without a path, it checks all of `src`. Generated files are not checked.
"""

from __future__ import annotations

import ast
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = Path("src/claudebench")


def is_packed(assignment: ast.Assign) -> bool:
    """Return whether an assignment has the form `a, b = x, y`, and is not a swap."""
    target = assignment.targets[0]
    value = assignment.value
    if not (isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple)):
        return False
    if any(isinstance(element, ast.Starred) for element in value.elts):
        return False
    return sorted(map(ast.unparse, target.elts)) != sorted(map(ast.unparse, value.elts))


def contains(node: ast.AST, kind: type[ast.AST]) -> bool:
    """Return whether a descendant of `node` has this type."""
    return any(isinstance(descendant, kind) for descendant in ast.walk(node) if descendant is not node)


def check_module(module: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line number and the advice for each violation."""
    for node in ast.walk(module):
        match node:
            case ast.Assign() if is_packed(node):
                yield node.lineno, "write one assignment on each line"
            case ast.Name(id="each", ctx=ast.Store()) | ast.arg(arg="each"):
                yield node.lineno, "name the variable `each` for what it holds"
            case ast.IfExp() if contains(node, ast.IfExp):
                yield node.lineno, "replace the nested conditional expression with statements"
            case ast.BoolOp() if contains(node, ast.NamedExpr):
                yield node.lineno, "move the `:=` out of the compound condition"
            case ast.ClassDef() if (ast.get_docstring(node) or "").startswith("`"):
                yield node.lineno, "start the docstring with what the class is"


def find_problems(root: Path) -> list[str]:
    """Return a line for each violation in a Python file, or in all Python files below a folder."""
    paths = [root] if root.is_file() else sorted(root.rglob("*.py"))
    problems = []
    for path in paths:
        if path.parent.name == "generated":
            continue
        module = ast.parse(path.read_text(encoding="utf-8"))
        for line, advice in sorted(check_module(module)):
            problems.append(f"{path}:{line} {advice}")
    return problems


if __name__ == "__main__":
    roots = [Path(argument) for argument in sys.argv[1:]] or [SOURCE]
    sys.exit("\n".join(problem for root in roots for problem in find_problems(root)) or None)
