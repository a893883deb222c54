"""awk programs: `system()`, pipes and output files."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.limits import CODE_BYTES_MAX, CODE_CALLS_MAX

if TYPE_CHECKING:
    from claudebench.base.shell.languages.side_effects import SideEffects

_STRING = r'"((?:\\.|[^"\\])*)"'
_LITERAL = re.compile(rf"\s*(?:\(\s*)?{_STRING}\s*(?:\)\s*)?(?=[;}}\n)]|$|>|\|)", re.DOTALL)
_TOKEN = re.compile(
    rf"{_STRING}|(?P<system>\bsystem\s*\()|(?P<print>\bprintf?\b)|(?P<get>\|&?\s*getline\b)|(?P<out>>>?|\|&?)"
    r"|(?:(?<=[(,~!{;&|\n])|(?<=[(,~!{;&|\n] )|\A)/(?:\\.|[^/\\\n])+/"  # a regular expression
    r"|(?P<open>[(\[])|(?P<close>[)\]])|(?P<end>[;}\n])|#[^\n]*|.",
    re.DOTALL,
)
_DEPTHS = {"system": 1, "open": 1, "close": -1}  # how each kind of token changes the number of open brackets
_DANGEROUS = re.compile(r"system|getline|print")
_RUNS_OR_WRITES = re.compile(r"system|[>|]")  # `getline` and `print` need an operator for that
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)


def read_awk(effects: SideEffects, code: str) -> None:
    """Record the commands that an awk program runs and the files that it writes."""
    if not _RUNS_OR_WRITES.search(code):
        return
    if len(code) > CODE_BYTES_MAX or len(_DANGEROUS.findall(code)) > CODE_CALLS_MAX:
        effects.mark_uncertain("is too long to analyse")
        return
    depth = 0
    is_printing = False
    last_string = None
    for token in _TOKEN.finditer(code):
        kind = token.lastgroup
        if kind == "system":
            effects.shell(_literal(code, token.end()))
        elif kind == "get":
            effects.shell(last_string)
        elif kind == "out" and is_printing and depth <= 0:  # inside parentheses, `>` compares
            _output(effects, token[0], _literal(code, token.end()))
        depth = 0 if kind == "print" else depth + _DEPTHS.get(kind or "", 0)
        is_printing = kind == "print" or (is_printing and kind not in ("end", "out"))
        if not token[0].isspace():
            last_string = _unescape(token[1]) if token[1] is not None else None


def _output(effects: SideEffects, operator: str, target: str | None) -> None:
    """Record the target of `print > file` or `print | command`."""
    if operator.startswith(">"):
        effects.write(target)
    else:
        effects.shell(target)


def _literal(code: str, index: int) -> str | None:
    """Return the string literal at `index`, or None if the expression there is anything else."""
    match = _LITERAL.match(code, index)
    return _unescape(match[1]) if match else None


def _unescape(text: str) -> str:
    return _ESCAPED.sub(lambda match: match[1], text)
