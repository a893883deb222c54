"""Translates fish to bash. Both run the same programs, and differ in blocks, variables and quotes."""

from __future__ import annotations

import re
from itertools import takewhile

from claudebench.base.shell.limits import SUBSTITUTIONS_MAX, TOKENS_MAX
from claudebench.base.shell.quoting import NOT_PARSED, quote_word

_TOKEN = re.compile(
    r"""(?P<blank>[ \t\r]+)
    |(?P<operator>&&|\|\||&\||[0-9]+>\||\|)
    |(?P<redirect>(?:[0-9]+|&)?>>?\??(?:&[0-9-]+)?|<\??)
    |(?P<end>[;\n&])
    |(?P<single>'(?:\\.|[^'\\])*')
    |(?P<double>")
    |(?P<open>\$?\()
    |(?P<close>\))
    |\{(?P<braced>\$\w+)\}
    |(?P<variable>\$+\w+)(?P<index>\[[^\]\n]{0,64}\])?
    |(?P<ansi>\\(?:[abefnrtv]|[xX][0-9A-Fa-f]{1,2}|u[0-9A-Fa-f]{1,4}|U[0-9A-Fa-f]{1,8}|[0-7]{1,3}|c.))
    |\\(?P<escaped>.)
    |(?P<text>[\w./:=,@%+~*?{}\[\]!-]+)
    |(?P<unmatched>')
    |(?P<other>.)""",
    re.VERBOSE | re.DOTALL,
)
_GROUP_START = re.compile(r"(?:(?<=[;\n&|(])|(?<=[;\n&|] )|\A)\{(?=\s)")  # `{ a; b }` is `begin; a; b; end`
_GROUP_END = re.compile(r"(?<=[\s;])\}(?=\s*(?:[;\n&|)>]|\Z))")
_IN_QUOTES = re.compile(
    r'"|\$\(|\$(?P<name>\w+)(?P<index>\[[^\]\n]{0,64}\])?|(?P<escaped>\\["$\\\n])|[^"$\\]+|.', re.DOTALL
)
_SPECIAL_IN_QUOTES = re.compile(r'[`"$\\]')
_INDEX = re.compile(r"\[[^\]\n]{0,64}\]")
_LINE_END = re.compile(r"\n|\Z")
_SET_OPTION = re.compile(r"-[A-Za-z]+|--[a-z-]+")
_GLOB_CHARS = frozenset("*{[")
_QUOTED_PART = re.compile(r"""'[^']*'|"[^"]*\"""")
_LIST = re.compile(r'"\$\{(\w+)\[@\]\}"')
_OPERATORS = {"and": "&&", "or": "||"}
_BLOCKS = {"begin": "{ {}", "function": "{}() {", "switch": "case {} in"}
_BLOCK_ENDS = {"if": "fi", "while": "done", "for": "done", "function": "}", "begin": "}", "switch": "esac"}
_BLOCK_STARTS = ("then\n", "do\n", "{\n", "else\n")
_AFTER_CONDITION = {"if": "then", "while": "do", "for": "do"}


def fish_to_bash(code: str) -> str:
    """Return bash code that runs the same programs with the same arguments."""
    code, groups = _GROUP_START.subn("begin;", code)
    if groups:
        code = _GROUP_END.sub(";end", code, count=groups)
    return _FishReader(code).script()


class _FishReader:
    """A translator from fish to bash that works token by token."""

    def __init__(self, code: str) -> None:
        self.code = code
        self.index = 0
        self.nested = 0
        self.tokens = 0
        self.lists: dict[str, list[str]] = {}  # variables with several values

    def script(self) -> str:
        """Translate up to the end of the code, or up to the `)` of a substitution."""
        output = [""]
        blocks = [""]
        words = [""]
        after_condition = ""  # `then` or `do`
        while match := _TOKEN.match(self.code, self.index):
            self.index = match.end()
            self.tokens += 1
            kind = match.lastgroup or ""
            text = match[0]
            if kind == "unmatched" or self.tokens > TOKENS_MAX:
                return self._stop()
            if kind == "close" and self.nested:
                break
            if kind in ("end", "operator"):
                open_blocks = len(blocks)
                line = self._statement([word for word in words if word], blocks, output)
                output.append(line + _separator(text, line))
                if line.startswith("elif ") or len(blocks) > open_blocks:
                    after_condition = _AFTER_CONDITION.get(blocks[-1], "")
                if after_condition and kind == "end":
                    output.append(f"{after_condition}\n")
                    after_condition = ""
                words = [""]
            elif kind == "blank":
                words.append("")
            elif text == "#" and not words[-1]:
                self.index = _LINE_END.search(self.code, self.index).start()  # type: ignore[union-attr]
            else:
                words[-1] += self._part(match, kind)
        line = self._statement([word for word in words if word], blocks, output)
        return "".join([*output, line])

    def _stop(self) -> str:
        """Skip the rest of the code, and return text that bash cannot parse, which makes the line uncertain."""
        self.index = len(self.code)
        return NOT_PARSED

    def _statement(self, words: list[str], blocks: list[str], output: list[str]) -> str:
        """Translate a statement. `blocks` has the keywords of the open blocks.

        It updates `blocks`, and may change the end of `output`, the bash code so far.
        """
        while words and words[0] in ("and", "or", "not", "!", "time"):
            follows_command = output[-1].endswith("\n") and not output[-1].endswith((*_BLOCK_STARTS, "&\n"))
            if words[0] in _OPERATORS and follows_command:  # `a; and b` becomes `a && b`
                output[-1] = f"{output[-1][:-1]} {_OPERATORS[words[0]]} "
            words = words[1:]
        words = [self._distribute_lists("!" if word == "not" else word) for word in words]
        name = words[0] if words else ""
        rest = words[1:]
        if name in ("end", "else", "case"):
            if output[-1].endswith(_BLOCK_STARTS):
                output.append(":\n")  # bash allows no empty block
            return _next_branch(name, rest, blocks, is_first=output[-1].endswith(" in\n"))
        if name in _BLOCK_ENDS:
            blocks.append(name)
            first = " ".join(rest[:1] if name == "function" else rest)
            if name == "begin":
                first = self._statement(rest, blocks, output)
            return _BLOCKS.get(name, f"{name} {{}}").replace("{}", first).rstrip()
        return self._assignment(rest) if name == "set" else _command(words)

    def _distribute_lists(self, word: str) -> str:
        """Translate a list inside a word as a brace expansion, because fish expands `x$list` to `xa xb`."""
        if _LIST.fullmatch(word):
            return word
        return _LIST.sub(lambda match: _braces(self.lists.get(match[1], [match[0]])), word)

    def _assignment(self, words: list[str]) -> str:  # noqa: PLR0911 - one for each form of `set`
        """Translate the arguments of `set` as a bash assignment, `export` or `unset`."""
        options = list(takewhile(_SET_OPTION.fullmatch, words))
        letters = "".join(option for option in options if option[1] != "-")
        name, *values = words[len(options) :] or [""]
        name, element, _ = name.partition("[")
        if not name or "q" in letters or "n" in letters or "--query" in options:
            return "true"
        if "e" in letters or "--erase" in options:
            return f"unset {name}"
        if "x" in letters or "--export" in options:
            separator = ":" if name.endswith("PATH") else " "
            return f"export {name}={separator.join(values)}"
        if "a" in letters or "--append" in options:
            self.lists[name] = [f'"${{{name}[@]}}"']
            return f"{name}+=({' '.join(values)})"
        if "p" in letters or "--prepend" in options:
            values.append(f'"${{{name}[@]}}"')
        local = "local " if "l" in letters or "--local" in options else ""
        if element:
            return f"{name}[0]={''.join(values)}"
        if len(values) == 1 and _GLOB_CHARS.isdisjoint(_QUOTED_PART.sub("", values[0])):
            self.lists.pop(name, None)
            return f"{local}{name}={values[0]}"
        self.lists[name] = values
        return f"{local}{name}=({' '.join(values)})"

    def _part(self, match: re.Match[str], kind: str) -> str:
        """Translate one token of a word to bash. After an opening `(` or double quote, read up to its end."""
        if kind == "open":
            return self._substitution()
        if kind == "double":
            return self._double_quoted()
        if kind in ("variable", "index", "braced"):
            return f'"{self._variable(match["variable"] or match["braced"], match["index"] or "")}"'
        text = match[0]
        if kind == "single":
            text = quote_word(re.sub(r"\\(['\\])", r"\1", text[1:-1]))
        elif kind in ("escaped", "other"):
            text = quote_word(match[kind]) if match[kind] != "\n" else ""
        elif kind == "ansi":
            text = f"$'{text}'"
        elif kind == "redirect":
            text = text.replace("?", "")  # bash has no `>?` or `<?`
        return text

    def _substitution(self) -> str:
        """Translate a command substitution after its opening parenthesis. An index after it is dropped."""
        if self.nested >= SUBSTITUTIONS_MAX:
            return self._stop()
        self.nested += 1
        code = self.script()
        self.nested -= 1
        if self.code[self.index - 1 : self.index] != ")":
            return NOT_PARSED
        if index := _INDEX.match(self.code, self.index):
            self.index = index.end()
        return f"$({code})"

    def _double_quoted(self) -> str:
        """Translate a string after its opening double quote."""
        parts = ['"']
        while match := _IN_QUOTES.match(self.code, self.index):
            self.index = match.end()
            if match[0] == '"':
                return "".join([*parts, '"'])
            if match[0] == "$(":
                parts.append(self._substitution())
            elif match["name"]:
                parts.append(self._variable(f"${match['name']}", match["index"] or "").replace("@", "*"))
            else:
                parts.append(match[0] if match["escaped"] else _SPECIAL_IN_QUOTES.sub(r"\\\g<0>", match[0]))
        return self._stop()

    def _variable(self, text: str, index: str) -> str:
        """Return the expansion of a variable within double quotes."""
        name = text.lstrip("$")
        number = index[1:-1]
        if name == "argv":
            return f"${number}" if re.fullmatch("[1-9]", number) else "$@"
        if name == "status":
            return "$?"
        if text.startswith("$$"):
            return f"${{!{name}}}"
        if name in self.lists:
            subscript = int(number) - 1 if number.isdigit() else "@"  # fish counts from 1
            return f"${{{name}[{subscript}]}}"
        return f"${{{name}}}"


def _braces(values: list[str]) -> str:
    """Return several values as the brace expansion `{a,b}`, and a single value as it is."""
    return f"{{{','.join(values)}}}" if len(values) > 1 else "".join(values)


def _next_branch(name: str, rest: list[str], blocks: list[str], *, is_first: bool) -> str:
    """Translate `end`, which pops the innermost of the open `blocks`, `else` or `case`.

    Every `case` pattern becomes `*`, because all branches are checked anyway. `is_first` marks a switch's first `case`.
    """
    if name == "end":
        return " ".join([_BLOCK_ENDS.get(blocks.pop(), "}") if blocks else NOT_PARSED, *rest])
    if name == "case":
        return "*)" if is_first else ";; *)"
    return f"elif {' '.join(rest[1:])}" if rest[:1] == ["if"] else "else"


def _command(words: list[str]) -> str:
    """Translate a simple command. Only `source`, `command` and `alias` differ from bash."""
    if words in (["source"], ["."]):
        return "source /dev/stdin"
    if words[:1] == ["command"] and words[1:2] and words[1] in ("-q", "-s", "-v", "--query", "--search"):
        words = ["command", "-v", *words[2:]]
    if words[:1] == ["alias"] and len(words) > 1:
        separator = "=" if "=" in words[1] else " "  # `alias NAME=VALUE` or `alias NAME VALUE`
        name, _, value = " ".join(words[1:]).partition(separator)
        return f"{name}() {{ eval {value} '\"$@\"'\n}}"
    return " ".join(words)


def _separator(operator: str, line: str) -> str:
    """Return the bash text for the fish operator or statement end that follows `line`."""
    if operator in ("&&", "||", "|"):
        return f" {operator} "
    if operator.endswith("|"):
        return " 2>&1 | "
    if operator == "&":
        return " &\n"
    return "\n" if line else ""
