"""Perl, Ruby, JavaScript and PHP: calls that run programs, delete or write files.

The code is searched for the names of dangerous functions, including comments and strings, because there is no parser.
A call whose arguments are not plain literals makes the result uncertain.
"""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.shell.limits import CODE_BYTES_MAX, CODE_CALLS_MAX
from claudebench.base.shell.model import UNKNOWN

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.languages.side_effects import SideEffects, TextValue

_STRING = r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|`(?:\\.|[^`\\])*`"""
_LITERAL = re.compile(rf"\s*(?:{_STRING})", re.DOTALL)
_QUOTE_LIKE = re.compile(r"\s*(?:q[qx]?|%[qQx])\s*(?:\{([^{}]*)\}|\(([^()]*)\)|\[([^\[\]]*)\]|/([^/]*)/)")
_NAMED_OPTION = re.compile(r"\s*:?[A-Za-z_]\w*\s*(?:=>|:)\s*(?:[\w.]+|(?=[\"'\[]))")  # `recursive: true`
_SEPARATORS = re.compile(r"[\s,(\[{]*")
_CALL_END = re.compile(r"[\s)\]},]*(?:$|[;\n)}]|\b(?:or|and|if|unless|for|do)\b|\|\||&&|\.|\?|:)")
_INTERPOLATION = re.compile(r"\$\{[^{}]{0,64}\}|#\{[^{}]{0,64}\}|[$@][A-Za-z_]\w*(?:->)?(?:\{[^}]*\}|\[[^\]]*\])?")
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)
_CONTROLS = {"n": "\n", "t": "\t", "r": "\r"}
_NEVER_CALLED = frozenset("\\/,=)]};:.|*-<>?&")  # characters after a name that is not called
_ARGUMENTS_MAX = 64
_MODE = re.compile(r"\+?>>?(:\S+)?|[wax]b?\+?|r\+b?|\+<")
_LOOKAHEAD_MAX = 40  # characters after a name
_STATEMENT_MAX = 400


class ScriptLanguage(msgspec.Struct, frozen=True):
    """Regular expressions for the dangerous functions of a language, by their effect."""

    shells: str  # run shell code, or a program if there are several arguments
    deletes: str
    writes: str  # the first argument is the file
    opens: str  # a mode or a pipe decides what they do
    moves: str
    evaluates: str  # run code of the same language
    trees: str = "(?!)"  # delete recursively
    programs: str = "(?!)"  # run a program without a shell
    interpolates: bool = True  # double-quoted strings contain variables
    backticks: bool = True  # run shell code
    hint: str = ""  # `shells` and `programs` count only if this matches


LANGUAGES: dict[str, ScriptLanguage] = {
    "perl": ScriptLanguage(
        shells="system|exec|readpipe",
        deletes="unlink|rmdir",
        trees="rmtree|remove_tree",
        writes="write_file|spew",
        opens="open|sysopen",
        moves="rename|copy|move|symlink",
        evaluates="eval",
    ),
    "ruby": ScriptLanguage(
        shells="system|exec|spawn|popen|popen2|popen2e|popen3|capture2|capture2e|capture3",
        deletes=r"(?:File|Dir|FileUtils)\.(?:method|delete|unlink|rmdir|rm|rm_f|remove)|unlink|rm_f",
        trees="rm_rf|rm_r|remove_dir|remove_entry|remove_entry_secure|rmtree",
        writes=r"(?:File|IO)\.write|File\.truncate|binwrite",
        opens=r"open|File\.new",
        moves="rename|mv|cp|cp_r|ln_s|symlink",
        evaluates="eval|instance_eval|class_eval|module_eval|send|__send__|public_send",
    ),
    "javascript": ScriptLanguage(
        shells=r"(?<!/\.)(?<!db\.)exec|execSync",  # not the method of a pattern or a database
        programs=r"spawn|spawnSync|execFile|execFileSync|fork|Deno\.Command|Deno\.run|Bun\.spawn|Bun\.spawnSync",
        deletes=r"unlink|unlinkSync|rmdir|rmdirSync|Deno\.remove|Deno\.removeSync",
        trees="rm|rmSync|rimraf|removeSync|emptyDirSync",
        writes=r"(?:writeFile|appendFile|truncate|Deno\.writeTextFile|Deno\.writeFile)(?:Sync)?|createWriteStream|Bun\.write",
        opens="openSync",
        moves="renameSync|copyFileSync|cpSync|symlinkSync|rename|copyFile",
        evaluates="eval|Function|runInNewContext|runInThisContext",
        interpolates=False,
        backticks=False,
        hint="child_process|Deno|Bun",
    ),
    "php": ScriptLanguage(
        shells="system|exec|shell_exec|passthru|popen|proc_open",
        programs="pcntl_exec",
        deletes="unlink|rmdir",
        writes="file_put_contents|ftruncate",
        opens="fopen",
        moves="rename|copy|symlink|link",
        evaluates="eval|assert|create_function|call_user_func|call_user_func_array",
    ),
}
_PROCESSES = ("shells", "programs")
_DELETIONS = ("deletes", "trees")
_PATTERN_CHARS = tuple("/|\\=:-?'\"")  # next to a name that is part of a pattern or a string, or a key
_FIRST_VARIABLE = re.compile(r"\s*\(\s*(\$?\w+)\s*[,)]")
_CONTINUES = re.compile(r"\s*[+.]")  # the literal is only a part of the value
_INDIRECT = re.compile(r"child_process|process\.binding|mainModule")
_RENAMES = re.compile(r"\b(exec|spawn|fork)\w*\s*:\s*[A-Za-z_$]")
_KINDS = ("shells", "programs", "deletes", "trees", "writes", "opens", "moves", "evaluates")
_RUN_QUOTES = re.compile(
    r"`((?:\\.|[^`\\])*)`|(?:(?<![\w$@%-])qx|%x)\s*(?:\{([^{}]*)\}|\(([^()]*)\)|\[([^\[\]]*)\]|<([^<>]*)>|([^\w\s]))",
    re.DOTALL,
)


@cache
def _dangerous_names(language: str) -> re.Pattern[str]:
    """Return a pattern for a language's dangerous functions. It is compiled on first use, to keep startup fast."""
    names = ((kind, getattr(LANGUAGES[language], kind)) for kind in _KINDS)
    kinds = "|".join(rf"(?P<{kind}>(?:{pattern})(?!\w))" for kind, pattern in names)
    return re.compile(rf"(?<![\w$@%])(?=[A-Za-z_])(?:{kinds})")  # fast: tries only the start of each word


def read_script(effects: SideEffects, code: str, language: str) -> None:
    """Record the side effects of Perl, Ruby, JavaScript or PHP code."""
    if len(code) > CODE_BYTES_MAX:
        effects.mark_uncertain("is too long to analyse")
        return
    syntax = LANGUAGES[language]
    can_start_processes = not syntax.hint or re.search(syntax.hint, code) is not None
    starts_process = False
    for count, match in enumerate(_dangerous_names(language).finditer(code)):
        if count > CODE_CALLS_MAX:
            effects.mark_uncertain("is too long to analyse")
            return
        if (can_start_processes or match.lastgroup not in _PROCESSES) and _is_called(code, match, language):
            starts_process = starts_process or match.lastgroup in _PROCESSES
            _report_call(effects, syntax, code, match)
        elif match.lastgroup in _DELETIONS and _is_passed(code, match, language):
            effects.change("rm", None)  # the path is unknown
    if syntax.backticks:
        for count, match in enumerate(_RUN_QUOTES.finditer(code)):
            if count > CODE_CALLS_MAX:
                effects.mark_uncertain("is too long to analyse")
                return
            effects.shell(_interpolate(next((group for group in match.groups() if group), ""), syntax))
    if language == "javascript" and _INDIRECT.search(code) and (not starts_process or _RENAMES.search(code)):
        effects.mark_uncertain("may call a dangerous function indirectly")


def _is_called(code: str, match: re.Match[str], language: str) -> bool:
    """Whether a name is followed like a call, and is not a key, part of a pattern or a plain word.

    A quoted name or a symbol counts where it can start a shell: `cp["exec"]`, PHP's `"system"`, Ruby's `:system`.
    """
    before = code[match.start() - 1 : match.start()]
    after = code[match.end() : match.end() + _LOOKAHEAD_MAX].lstrip()
    if before in ("'", '"') and after.startswith(before):
        is_index = code[match.start() - 2 : match.start() - 1] == "["
        return match.lastgroup == "shells" and (language == "php" or is_index)
    if before == "/" and match.lastgroup in _DELETIONS:
        return False  # a pattern: `/unlink (.*)/`
    if before == ":" and language == "ruby":
        return match.lastgroup == "shells"
    return after != "" and after[0] not in _NEVER_CALLED and not after[0].isalpha()


def _is_passed(code: str, match: re.Match[str], language: str) -> bool:
    """Whether a function is called without parentheses, as in `unlink for glob "*"`, or is passed to another one."""
    before = code[match.start() - 1 : match.start()]
    after = code[match.end() : match.end() + _LOOKAHEAD_MAX].lstrip()
    if language == "javascript":
        return before == "." and after[:1] in (")", ",")
    if language == "php":
        return before in ("'", '"') and after.startswith(before)
    return before not in _PATTERN_CHARS and after[:1] not in (*_PATTERN_CHARS, ".")


def _arguments(code: str, index: int, syntax: ScriptLanguage) -> tuple[list[TextValue], bool]:
    """Return the literal arguments of a call, and whether there are no others."""
    literals: list[TextValue] = []
    for _ in range(_ARGUMENTS_MAX):
        gap = _SEPARATORS.match(code, index)
        index = gap.end() if gap else index
        literal = _LITERAL.match(code, index)
        quote_like = _QUOTE_LIKE.match(code, index)
        if literal:
            literals.append(_decode_literal(literal[0].strip(), syntax))
        elif quote_like:
            literals.append(_interpolate(next(group for group in quote_like.groups() if group is not None), syntax))
        elif (option := _NAMED_OPTION.match(code, index)) is None:
            break
        index = (literal or quote_like or option).end()  # type: ignore[union-attr]
        index = _skip_close(code, index)
        if _CALL_END.match(code, index) and code[index : index + 1] != ",":
            return literals, True
    return literals, False


def _skip_close(code: str, index: int) -> int:
    """Return the index after any blanks and closing brackets."""
    while index < len(code) and code[index] in " \t)]}":
        index += 1
    return index


def _decode_literal(literal: str, syntax: ScriptLanguage) -> TextValue:
    """Return a quoted string's value, with `UNKNOWN` for interpolated variables, or None if nothing else remains."""
    quote = literal[0]
    text = literal[1:-1]
    if quote == "'":
        return _ESCAPED.sub(lambda match: match[1] if match[1] in "'\\" else match[0], text)
    if quote == '"' and not syntax.interpolates:
        return _ESCAPED.sub(_unescape, text)
    return _interpolate(text, syntax)


def _interpolate(text: str, syntax: ScriptLanguage) -> TextValue:
    """Return the text with `UNKNOWN` for every variable."""
    known = _INTERPOLATION.sub(UNKNOWN, text) if syntax.interpolates or "${" in text else text
    return _ESCAPED.sub(_unescape, known) if known.strip(UNKNOWN) else None


def _unescape(match: re.Match[str]) -> str:
    return _CONTROLS.get(match[1], match[1])


def _report_call(effects: SideEffects, syntax: ScriptLanguage, code: str, match: re.Match[str]) -> None:
    """Record the side effect of the call whose function name is `match`."""
    # The name of the pattern's matching group says what the function does: "trees" deletes recursively.
    kind = match.lastgroup or ""
    if kind == "opens":
        _open(effects, _statement_literals(code, match.end(), syntax))
        return
    texts, complete = _arguments(code, match.end(), syntax)
    if kind == "evaluates":
        if texts or match[0] not in ("eval", "send"):
            effects.mark_uncertain("runs code that is known only at run time")
    elif not texts or (not complete and kind in _PROCESSES):
        _report_unknown(effects, kind, _assigned_texts(code, match.end(), syntax))
    elif kind == "shells" and len(texts) == 1:
        effects.shell(texts[0])
    elif kind in _PROCESSES:
        effects.command(texts)
    elif kind == "moves":
        effects.change("mv", *texts[:2], strict=False)
    elif kind == "writes":
        effects.write(texts[0])
    else:
        command = ("rm", "-r") if kind == "trees" else ("rm",)
        for text in texts:
            effects.change(*command, text)


def _assigned_texts(code: str, index: int, syntax: ScriptLanguage) -> list[TextValue]:
    """Return the literals assigned to the variable that is the first argument of a call."""
    variable = _FIRST_VARIABLE.match(code, index)
    if variable is None:
        return [None]
    texts: list[TextValue] = []
    for assignment in re.finditer(rf"(?<![\w$.]){re.escape(variable[1])}\s*=(?![=>~])\s*", code):
        literal = _LITERAL.match(code, assignment.end())
        if not literal or _CONTINUES.match(code, literal.end()):
            return [None]  # one unknown value makes the variable unknown
        texts.append(_decode_literal(literal[0].strip(), syntax))
    return texts or [None]


def _report_unknown(effects: SideEffects, kind: str, texts: Sequence[TextValue]) -> None:
    """Record a call whose arguments are not literals. `texts` are the first argument's possible values."""
    if kind == "writes":
        for text in texts:
            effects.write(text)
    elif kind == "deletes":
        for text in texts:
            effects.change("rm", text)
    else:
        effects.mark_uncertain("runs, deletes or moves something that is known only at run time")


def _statement_literals(code: str, index: int, syntax: ScriptLanguage) -> list[TextValue]:
    """Return the literals up to the end of the statement."""
    rest = code[index : index + _STATEMENT_MAX]
    literals = []
    end = 0
    for match in _LITERAL.finditer(rest):
        if re.search(r"[;\n]", rest[end : match.start()]):
            break
        literals.append(_decode_literal(match[0].strip(), syntax))
        end = match.end()
    return literals


def _open(effects: SideEffects, texts: Sequence[TextValue]) -> None:
    """Handle `open(F, ">x")`, `open(F, "-|", "x")`, `fopen("x", "w")` and `File.open("x", "w")`."""
    known = [text or "" for text in texts]
    pipe = next((text for text in known if text.strip().startswith(("|", "-|")) or text.rstrip().endswith("|")), None)
    mode = next((text for text in known if _MODE.fullmatch(text)), None)
    mode_and_path = next((text for text in known if re.match(r"\s*\+?>", text)), None)
    if pipe is not None:
        rest = [text for text in known if text != pipe]
        effects.shell(pipe.strip().strip("|-").strip() or " ".join(rest) or None)
    elif mode is not None:
        paths = [text for text in texts if text != mode]
        effects.write(paths[0] if paths else None)
    elif mode_and_path is not None:
        effects.write(mode_and_path.strip().lstrip("+>").strip() or None)
    elif not texts and effects.interpreter.name == "perl":
        effects.mark_uncertain("opens a file that is known only at run time")
