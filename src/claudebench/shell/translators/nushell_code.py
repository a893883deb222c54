"""Translates nushell to bash: its pipelines, and the commands in closures and blocks.

Conditions are left out, and the variable of a loop over a list has all its values at once, so every command is found.
"""

from __future__ import annotations

import re

from claudebench.shell.limits import SUBSTITUTIONS_MAX, TOKENS_MAX
from claudebench.shell.quoting import NOT_PARSED, quote_word

_TOKEN = re.compile(
    r"""(?P<blank>[ \t\r,]+)
    |(?P<comment>(?<!\S)\#[^\n]*)
    |(?P<pipe>(?:(?<!\S)(?:e|err|o\+e|e\+o|out\+err|err\+out)>)?\|)
    |(?P<redirect>(?<!\S)(?:o|out|e|err|o\+e|e\+o|out\+err|err\+out)>>?)
    |(?P<end>[;\n])
    |(?P<raw>r(?P<hashes>\#+)'.*?'(?P=hashes)|'[^']*'|`[^`]*`)
    |"(?P<string>(?:\\.|[^"\\])*)"
    |\$(?P<template>"(?:\\.|[^"\\])*"|'[^']*')
    |\$(?P<variable>[\w.?-]+)
    |(?P<closure>\{\s*\|(?P<parameters>[^|\n]*)\|)
    |(?P<record>\{\s*(?:[\w-]+|"[^"\n]*"|'[^'\n]*')\s*:(?!:))
    |(?P<open>[({[])
    |(?P<close>[)}\]])
    |(?P<unmatched>r\#+'|["'`])
    |(?P<text>[^\s,;|'"`$(){}\[\]]+|.)""",
    re.VERBOSE | re.DOTALL,
)
_PIPE_ON_NEXT_LINE = re.compile(r"(?<=[^\s{])\s*\n\s*(?=\|)")
_ASSIGNMENT = re.compile(
    r"[ \t]*(?:(?:export\s+)?(?:let|mut|const)\s+|\$)(?P<name>[\w.?-]+)(?:\s*:[^=\n]*)?\s+"
    r"(?:(?P<appends>\+\+?)|[*/-])?=\s"
)
_FUNCTION = re.compile(
    r"""[ \t]*(?:export\s+)?def(?:\s+--\w+)*\s+(?P<name>[\w-]+|'[^']*'|"[^"]*")"""
    r"\s*\[(?P<parameters>[^\]]*)\](?:\s*:[^{]*)?\s*\{"
)
_PARAMETER = re.compile(
    r"""(?P<prefix>--|\.\.\.)?(?P<name>[\w-]+)\??(?:\([^)]*\))?(?:\s*:\s*[\w<>-]+)?"""
    r"""(?:\s*=\s*(?P<default>'[^']*'|"[^"]*"|[^\s,]+))?"""
)
_CONSTANT = re.compile(r"[+-]?\.?\d.*|true|false|null|not")
_PLAIN = re.compile(r"[\w./:@%+~*?^-]+(?:=[\w./:=@%+~*?^-]*)?")
_NOT_IN_NAME = re.compile("[^0-9A-Za-z_]")
_TEMPLATE_PART = re.compile(r"\(\$(?P<variable>[\w.]+)\)|\(|[^(]+")
_ENVIRONMENT = {"nu.home-path": "HOME", "nu.home-dir": "HOME", "env.USERPROFILE": "HOME"}
_ESCAPED = re.compile(r"\\(u\{[0-9A-Fa-f]+\}|.)", re.DOTALL)
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t", "0": "\0"}
_SAME_EFFECT = {
    "save": "tee", "open": "cat", "http": "curl", "print": "echo", "find": "grep", "run-external": "command",
    "select": "cut",
}  # fmt: skip
_CONTROL = frozenset({
    "do", "each", "par-each", "if", "else", "try", "catch", "finally", "loop", "while", "where", "filter", "match",
    "for",
})  # fmt: skip
_ENDS = ("", ";", "\n")
_VALUE = "\ue0ff"  # before a word that is no program


def nushell_to_bash(code: str) -> str:
    """Return bash code that runs the same programs, or commands with the same effect."""
    return _NushellReader(_PIPE_ON_NEXT_LINE.sub(" ", code)).script("")


class _NushellReader:
    def __init__(self, code: str) -> None:
        self.code = code
        self.index = 0
        self.nested = 0
        self.tokens = 0
        self.values: list[str] = []  # a list that the next command receives
        self.lists: set[str] = set()  # variables with several values

    def script(self, end: str) -> str:
        """Translate up to the bracket `end`, or up to the end of the code."""
        if self.nested >= SUBSTITUTIONS_MAX:
            self.index = len(self.code)
            return NOT_PARSED
        self.nested += 1
        output: list[str] = []
        closed = not end
        while self.index < len(self.code):
            if function := _FUNCTION.match(self.code, self.index):
                output.append(self._function(function))
            words, blocks, stop = self._statement(joins_lines=end == ")")
            if words or blocks:
                output.append(self._command(words, blocks))
            if stop == "|":
                output.append(" | ")
            elif stop in _ENDS:
                output.append("\n")
            else:
                closed = stop == end
                break
        self.nested -= 1
        return "".join(output).strip() if closed else NOT_PARSED

    def _statement(self, *, joins_lines: bool = False) -> tuple[list[str], list[str], str]:
        """Return the words of a command, the code of its blocks, and the operator or bracket after it."""
        if assignment := _ASSIGNMENT.match(self.code, self.index):
            return self._assignment(assignment, joins_lines=joins_lines)
        words = [""]
        lists = 0
        blocks: list[str] = []
        while match := _TOKEN.match(self.code, self.index):
            self.index = match.end()
            self.tokens += 1
            kind = match.lastgroup or ""
            text = match[0]
            if kind == "unmatched" or self.tokens > TOKENS_MAX:
                self.index = len(self.code)
                return [NOT_PARSED], [], ""
            if kind == "end" and text == "\n" and joins_lines:
                kind = "blank"
            if kind in ("end", "pipe", "close") and not lists:
                return [word for word in words if word], blocks, "|" if kind == "pipe" else text
            if kind == "record" or text == "[":
                lists += 1
                words += [_VALUE] if words == [""] else [""]
            elif kind in ("blank", "end", "close", "comment"):
                lists -= kind == "close"
                words += [""] if words[-1] != _VALUE and words != [""] else []
            elif kind == "closure" or text == "{":
                blocks.append(self._block(match["parameters"] or "", [word for word in words if word]))
                words.append("")
            elif kind == "redirect":
                words.append(f"{'2' if text[0] == 'e' else ''}{text.lstrip('outer+')}")
            else:
                words[-1] += (_VALUE if not words[-1] and kind != "text" else "") + self._part(match, kind)
        return [word for word in words if word], blocks, ""

    def _block(self, parameters: str, words: list[str]) -> str:
        """Translate a block. Its parameter has the values of the list before, or an unknown one."""
        names = [found["name"] for found in _PARAMETER.finditer(parameters)]
        values = self.values
        if words[:1] == ["for"]:
            names = words[1:2]
            values = words[3:]
        self.lists -= set(names)
        if names and values:
            return f"for {names[0]} in {' '.join(values).replace(_VALUE, '')}\ndo\n{self._body()}\ndone"
        return "".join(f"read {name}\n" for name in names) + self._body()

    def _function(self, match: re.Match[str]) -> str:
        """Translate `def NAME [a b] {...}`. Options may be anywhere among the arguments."""
        self.index = match.end()
        found = list(_PARAMETER.finditer(match["parameters"]))
        has_options = any(each["prefix"] == "--" for each in found)
        name = _NOT_IN_NAME.sub("_", match["name"].strip("'\""))
        lines = [f"{name}() {{\n"]
        for index, each in enumerate(found, 1):
            name = _NOT_IN_NAME.sub("_", each["name"])
            if each["prefix"] or has_options:
                self.lists.add(name)
                lines.append(f'{name}=("${{@:{1 if has_options else index}}}")\n')
            else:
                self.lists.discard(name)
                lines.append(f"{name}=${{{index}:-{each['default'] or ''}}}\n")
        return "".join([*lines, self._body(), "\n}\n"])

    def _body(self) -> str:
        self.values = []
        return self.script("}") or ":"

    def _part(self, match: re.Match[str], kind: str) -> str:
        """Return a part of a word."""
        text = match[0]
        if text == "(":
            return f"$({self.script(')') or ':'})"
        if kind == "variable":
            return self._variable(match["variable"])
        if kind == "template":
            return self._template(_unescape(text[2:-1]) if text[1] == '"' else text[2:-1])
        if kind == "string" or match["raw"]:
            return quote_word(_unescape(match["string"]) if kind == "string" else text.lstrip("r").strip("#")[1:-1])
        return text if _PLAIN.fullmatch(text) else f"'{text}'" if "==" in text else quote_word(text)

    def _variable(self, path: str) -> str:
        """Return the value of `$name` or `$env.NAME`. The fields of a record have the same value."""
        name = _ENVIRONMENT.get(path, path.removeprefix("env.").partition(".")[0])
        return f'"${{{_NOT_IN_NAME.sub("_", name)}{"[@]" if name in self.lists else ""}}}"'

    def _template(self, text: str) -> str:
        """Translate `$"text ($name) (code)"`."""
        reader = _NushellReader(text)
        reader.nested, reader.lists = self.nested, self.lists
        parts = []
        while part := _TEMPLATE_PART.match(text, reader.index):
            reader.index = part.end()
            if part["variable"]:
                parts.append(self._variable(part["variable"]))
            else:
                parts.append(f"$({reader.script(')') or ':'})" if part[0] == "(" else quote_word(part[0]))
        return "".join(parts)

    def _command(self, words: list[str], blocks: list[str]) -> str:
        """Translate a command and its blocks."""
        is_value = bool(words) and words[0].startswith(_VALUE)
        words = [word.replace(_VALUE, "").removeprefix("...").removeprefix("^") for word in words]
        words = [word for word in words if word]
        self.values = words if is_value and not blocks else []
        name = words[0] if words else ""
        if name == "alias" and "=" in words:
            return f'{words[1]}() {{\n{self._command(words[3:], blocks)} "$@"\n}}'
        if is_value or name in _CONTROL or not words:
            command = " ".join([":", *words]) if "$(" in "".join(words) or not blocks else ""
        else:
            command = " ".join([_SAME_EFFECT.get(name, name), *words[1:]])
        return "\n".join(["{", *filter(None, [command]), *blocks, "}"]) if blocks else command

    def _assignment(self, match: re.Match[str], *, joins_lines: bool) -> tuple[list[str], list[str], str]:
        """Translate `let NAME = ...`, whose value may be a pipeline, and `$NAME += ...`."""
        self.index = match.end()
        words, blocks, stop = self._statement(joins_lines=joins_lines)
        is_value = bool(words) and (words[0][0] == _VALUE or _CONSTANT.fullmatch(words[0]) is not None)
        if stop == "|" or blocks or not is_value:
            commands = [self._command(words, blocks)]
            while stop == "|":
                words, blocks, stop = self._statement(joins_lines=joins_lines)
                commands.append(self._command(words, blocks))
            words = [f"$({' | '.join(commands)})"]
        values = [value for word in words if (value := word.replace(_VALUE, "").removeprefix("..."))]
        name = _NOT_IN_NAME.sub("", match["name"].removeprefix("env.").partition(".")[0])
        target = f"{name}{'+' if match['appends'] else ''}="
        if match["name"].startswith("env."):
            return [f"export {target}{':'.join(values)}"], [], stop
        if len(values) == 1:
            self.lists.discard(name)
            return [f"{target}{values[0]}"], [], stop
        self.lists.add(name)
        return [f"{target}({' '.join(values)})"], [], stop


def _unescape(text: str) -> str:
    return _ESCAPED.sub(lambda match: _ESCAPES.get(match[1], match[1]), text)
