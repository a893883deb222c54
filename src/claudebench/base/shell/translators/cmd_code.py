"""Translates the language of `cmd.exe` and batch files to bash, and its commands to those with the same effect.

Conditions are left out, and the variable of a loop has all its values at once, so every command is found.
"""

from __future__ import annotations

import re
from itertools import chain, dropwhile, pairwise, zip_longest

from claudebench.base.shell.limits import SOURCE_BYTES_MAX, SUBSTITUTIONS_MAX, TOKENS_MAX
from claudebench.base.shell.quoting import NOT_PARSED, quote_word

_WORD = r'(?:"[^"\n]*"|[^\s"=()])+'
_BEFORE_COMMAND = re.compile(r"[\s@(]+|else\b|(?::|rem(?=\s+[^\s&]))[^\n]*", re.IGNORECASE)
_IF = re.compile(
    rf"if\s+(?:/i\s+)?(?:not\s+)?(?:(?:exist|defined|errorlevel|cmdextversion)\s+{_WORD}"
    rf"|{_WORD}\s*(?:==|equ|neq|lss|leq|gtr|geq)\s*{_WORD})\s*",
    re.IGNORECASE,
)
_FOR = re.compile(
    r"""for\s+(?:/(?P<kind>[dflr])\s*)*(?P<option>(?:"[^"\n]*"|[^\s%"]+)\s+)?%%?(?P<name>[a-z])\s+in\s*"""
    r"""\((?P<values>(?:'[^\n]*?'(?=\s*\))|`[^`\n]*`|"[^"\n]*"|[^)"])*)\)\s*do\s*""",
    re.IGNORECASE,
)
_OPERATOR = re.compile(r"&&|\|\||[&|\n)]")
_PART = re.compile(
    r"""(?P<blank>[ \t;]+)
    |(?P<redirect>[0-9]?(?:>>?(?:&[0-9])?|<))
    |(?P<quote>\\?")
    |%(?P<name>[a-z_]\w*(?:\(x86\))?)(?::[^%\n]*)?%
    |!(?P<delayed>[a-z_]\w*)(?::[^!\n]*)?!
    |%%?(?:~[a-z]*)?(?P<parameter>[a-z0-9*])
    |\^(?P<escaped>.)
    |(?P<text>[\w./:=,@~*?{}\[\]+-]+|.)""",
    re.VERBOSE | re.IGNORECASE,
)
_TEMPORARY = "/tmp"  # noqa: S108 - a name for any temporary directory
_VARIABLES = {  # as words of bash
    "USERPROFILE": '"$HOME"', "HOMEPATH": '"$HOME"', "HOMEDRIVE": "", "CD": '"$PWD"', "TEMP": _TEMPORARY,
    "TMP": _TEMPORARY,
    "APPDATA": '"$HOME"/AppData/Roaming', "LOCALAPPDATA": '"$HOME"/AppData/Local', "PUBLIC": "C:/Users/Public",
    "SYSTEMDRIVE": "C:", "SYSTEMROOT": "C:/Windows", "WINDIR": "C:/Windows", "PROGRAMDATA": "C:/ProgramData",
    "PROGRAMFILES": "'C:/Program Files'", "PROGRAMFILES(X86)": "'C:/Program Files (x86)'",
}  # fmt: skip
_EXPANSION = re.compile("[\ue100-\uefff]")  # stands for code of bash in a word
_REDIRECT = "\ue0ff"  # after a redirection that needs a file
_PRIVATE = re.compile("[\ue0ff-\uefff]")
_FIRST_EXPANSION = 0xE100
_EXPANSIONS_MAX = 0xF00
_NOT_PARSED_WORD = chr(_FIRST_EXPANSION)

_SAME_EFFECT = {
    "copy": "cp", "xcopy": "cp -r", "move": "mv", "ren": "mv", "rename": "mv", "md": "mkdir", "mkdir": "mkdir",
    "cd": "cd", "chdir": "cd", "pushd": "pushd", "type": "cat", "more": "cat", "dir": "ls", "where": "which",
    "find": "grep", "findstr": "grep", "timeout": "sleep", "time": "date", "del": "rm -f", "erase": "rm -f",
    "rd": "rmdir", "rmdir": "rmdir", "robocopy": "cp -r",
}  # fmt: skip
_RECURSIVE = {"del": "rm -rf", "erase": "rm -rf", "rd": "rm -rf", "rmdir": "rm -rf"}  # with /s
_IGNORED = frozenset({"setlocal", "endlocal", "title", "color", "goto", "cls", "pause", "rem"})
_GLUED_NAME = re.compile(
    r"(?:cd|chdir|md|mkdir|rd|rmdir|del|erase|dir|echo|type|copy|move|ren)(?=[\\/.:,(])", re.IGNORECASE
)
_SWITCH = re.compile(r"(?:/[a-z?][\w:.-]*)+", re.IGNORECASE)
_PATH = re.compile(r"[\w.:~*?\\/ @+\ue100-\uefff-]+")
_SCRIPT = re.compile(r"\.(exe|cmd|bat)$", re.IGNORECASE)
_PROGRAM_SUFFIX = re.compile(r"\.(exe|com|cmd)$", re.IGNORECASE)
_NOT_IN_NAME = re.compile(r"\W")
_NAME_OR_HOME = re.compile(r"[\w./~-]+")
_NAME = re.compile(r"[\w.+-]+")
_ENDS_ARGUMENT = ("", " ", "\t", "\n", "&", "|")


def cmd_to_bash(code: str) -> str:
    """Return bash code that runs the same programs, or commands with the same effect."""
    return _CmdReader(code).script()


class _CmdReader:
    """A translator from cmd to bash. In its words, private-use characters stand for expansions and redirections."""

    def __init__(self, code: str, nested: int = 0) -> None:
        self.code = _PRIVATE.sub("?", code.replace("\r", "").replace("^\n", ""))
        self.index = 0
        self.nested = nested  # the depth of `for /f` loops over a command's output
        self.open_brackets: list[int] = []  # the position of each in the output of `script`
        self.tokens = 0
        self.expansions = [NOT_PARSED]  # as words of bash; `_NOT_PARSED_WORD` stands for the first
        self.variables = dict(_VARIABLES)
        self.multiword_values: dict[str, str] = {}  # values with several words, which cmd inserts as text

    def script(self) -> str:
        """Translate all of the code."""
        output: list[str] = []
        group = -1  # the output position at which the group that has just closed began, or -1
        while self.index < len(self.code):
            self.tokens += 1
            output += self._before_command(len(output))
            if words := self._words():
                if group >= 0 and _REDIRECT in words[0]:  # `(a & b) > file` becomes `{ a; b; } > file`
                    output.insert(group, "{\n")
                    output.append("} ")
                output.append(self._command(words))
            group = -1
            if operator := _OPERATOR.match(self.code, self.index):
                self.index = operator.end()
                if operator[0] == ")" and self.open_brackets:
                    group = self.open_brackets.pop()
                joins = operator[0] in ("|", "&&", "||")
                if joins and not words:
                    output[-1:] = [f" {operator[0]} "]  # after a bracket
                else:
                    output.append(f" {operator[0]} " if joins else "\n")
        return "".join(output)

    def _before_command(self, position: int) -> list[str]:
        """Skip comments, `if` conditions, `for` headers and `(`. Return bash assignments for the loop variables.

        Each `(` is remembered with `position`, the current length of the output, in case its group is redirected.
        """
        loops: list[str] = []
        while True:
            if match := _BEFORE_COMMAND.match(self.code, self.index) or _IF.match(self.code, self.index):
                self.open_brackets += [position] * match[0].count("(")
            elif match := _FOR.match(self.code, self.index):
                loops.append(f"{match['name']}={self._loop_values(match)}\n")
                self.variables[match["name"]] = f'"${{{match["name"]}[@]}}"'
            else:
                return loops
            self.index = match.end()

    def _loop_values(self, match: re.Match[str]) -> str:
        """Return the values of a `for` loop as the right-hand side of a bash assignment.

        `/l` counts, `/f` reads a command's output, a string or files, and `/r` searches a directory.
        """
        kind = (match["kind"] or "").lower()
        values = match["values"].strip()
        if kind == "l":
            return "$?"  # a number
        uses_backquotes = "usebackq" in (match["option"] or "").lower()
        command_quote = "`" if uses_backquotes else "'"
        text_quote = "'" if uses_backquotes else '"'
        if kind == "f" and values[:1] == command_quote:
            if self.nested == SUBSTITUTIONS_MAX:
                return NOT_PARSED
            return f"$({_CmdReader(values[1:-1], self.nested + 1).script()})"
        if kind == "f" and values[:1] == text_quote:
            kind = ""
            values = values[1:-1]
        reader = _CmdReader(values if kind == "f" else values.replace(",", " "))
        reader.variables = self.variables
        words = [reader.to_bash(word) for word in reader._words()]
        if kind == "f":
            return f"$(cat {' '.join(words)})"
        directory = (match["option"] or "").strip().strip('"') if kind == "r" else ""
        start = f"{quote_word(_slashes(directory))}/" if directory else ""
        return f"({' '.join(start + word for word in words)})"

    def _words(self) -> list[str]:
        """Return the words up to the next operator. A backslash escapes a quote for the program, but not for cmd."""
        if name := _GLUED_NAME.match(self.code, self.index):  # cmd reads `cd..` as `cd ..`
            self.code = f"{self.code[: name.end()]} {self.code[name.end() :]}"
        words = [""]
        in_string = False  # inside quotes, as cmd reads them
        in_argument = False  # inside quotes, as the program reads them
        while match := _PART.match(self.code, self.index):
            operator = _OPERATOR.match(self.code, self.index)
            if operator and (operator[0] == "\n" or not in_string) and (operator[0] != ")" or self.open_brackets):
                break
            self.index = match.end()
            self.tokens += 1
            if self.tokens > TOKENS_MAX:
                self.index = len(self.code)
                return [_NOT_PARSED_WORD]
            kind = match.lastgroup or ""
            following = self.code[match.end() : match.end() + 1]
            if kind == "quote":
                in_string = not in_string
                if match[0] == '"' or following in _ENDS_ARGUMENT:
                    in_argument = not in_argument
                    words[-1] += match[0][:-1]
                else:
                    words[-1] += '"'
            elif kind == "blank" and not in_argument:
                if not words[-1].endswith(_REDIRECT):
                    words.append("")
            elif kind == "redirect" and not in_string:
                words.append(self._placeholder_for(match[0]) + ("" if "&" in match[0] else _REDIRECT))
            else:
                words[-1] += self._part(match, kind)
        return [word for word in words if word]

    def _part(self, match: re.Match[str], kind: str) -> str:
        """Return a token's text within a word. A variable becomes a placeholder for its bash expansion.

        A value with several words is inserted into the code instead, and read again.
        """
        if kind in ("name", "delayed"):
            name = match[kind].upper()
            phrase = self.multiword_values.get(name)
            if phrase and len(self.code) + len(phrase) <= SOURCE_BYTES_MAX:
                self.code = f"{self.code[: match.start()]}{phrase}{self.code[match.end() :]}"
                self.index = match.start()
                return ""
            bash_name = re.sub(r"[^A-Z0-9_]", "_", name)
            return self._placeholder_for(self.variables.get(name, f'"${{{bash_name}}}"'))
        if kind == "parameter":
            name = match[kind]
            if name in self.variables:
                return self._placeholder_for(self.variables[name])
            if name.isalpha():  # no loop defines this letter, so it is plain text
                return match[0]
            return self._placeholder_for('"$@"' if name == "*" else f'"${name}"')
        return match[kind]

    def _placeholder_for(self, code: str) -> str:
        """Store a piece of bash code, and return the placeholder character for it."""
        if len(self.expansions) == _EXPANSIONS_MAX:
            return _NOT_PARSED_WORD
        self.expansions.append(code)
        return chr(_FIRST_EXPANSION + len(self.expansions) - 1)

    def to_bash(self, word: str) -> str:
        """Return a word as bash: quote its text, and replace each placeholder by its code."""
        if _PATH.fullmatch(word.strip(_REDIRECT)):
            word = _slashes(word)
        if word[1:] in (f"{_REDIRECT}nul", f"{_REDIRECT}NUL"):
            word = f"{word[0]}/dev/null"
        parts = _EXPANSION.split(word.replace(_REDIRECT, ""))
        codes = [self.expansions[ord(char) - _FIRST_EXPANSION] for char in _EXPANSION.findall(word)]
        texts = [quote_word(part) if part else "" for part in parts]
        return "".join(chain(*zip_longest(texts, codes, fillvalue=""))) or "''"

    def _command(self, words: list[str]) -> str:
        """Translate a simple command."""
        name = _PROGRAM_SUFFIX.sub("", words[0].lower()) if words else ""
        special = {
            "call": self._called, "start": self._started, "set": self._assignment, "forfiles": self._for_files,
            "runas": self._elevated,
        }  # fmt: skip
        if name in special:
            return special[name](words)
        if not words or name in _IGNORED:
            return ":"
        if name == "wsl":  # a shell of Linux reads the rest
            return " ".join(word if _NAME_OR_HOME.fullmatch(word) else self.to_bash(word) for word in words)
        if name not in _SAME_EFFECT:
            program = name if _NAME.fullmatch(name) else _PROGRAM_SUFFIX.sub("", words[0])  # a path keeps its case
            return " ".join(map(self.to_bash, [self._written_script(words[0]) or program, *words[1:]]))
        switches = "".join(word.lower() for word in words[1:] if _SWITCH.fullmatch(word))
        operands = [self.to_bash(word) for word in words[1:] if not _SWITCH.fullmatch(word)]
        program = _RECURSIVE.get(name, _SAME_EFFECT[name]) if "/s" in switches else _SAME_EFFECT[name]
        if name == "robocopy" and re.search("/mir|/purge", switches):
            program = "rsync -a --delete"
        return " ".join([program, *operands])

    def _written_script(self, word: str) -> str:
        """Return the path of a script that the code names before, and has probably written, or ""."""
        for file, own_mentions in ((f"{word}.cmd", 0), (f"{word}.bat", 0), (word, 1)):
            if _SCRIPT.search(file) and self.code.count(file, 0, self.index) > own_mentions:
                return f"./{file}"
        return ""

    def _called(self, words: list[str]) -> str:
        """Translate `call FILE`. `call :LABEL` is skipped, because its commands are found below the label."""
        return self._command([] if words[1:2] and words[1].startswith(":") else words[1:])

    def _started(self, words: list[str]) -> str:
        """Translate `start "A title" /wait app.exe a` as the command that it starts."""
        has_title = len(words) > 2 and " " in words[1]  # noqa: PLR2004 - a command follows
        arguments = words[2:] if has_title else words[1:]
        return self._command(list(dropwhile(_SWITCH.fullmatch, arguments)))

    def _elevated(self, words: list[str]) -> str:
        """Translate `runas /user:NAME "COMMAND"` as `sudo`."""
        return f"sudo cmd /c {self.to_bash(words[-1])}"

    def _for_files(self, words: list[str]) -> str:
        """Translate `forfiles /p DIR /m MASK /c COMMAND`, where `@path` stands for each file."""
        options = {option.lower(): value for option, value in pairwise(words)}
        files = f"{options.get('/p', '.')}\\{options.get('/m', '*')}"
        command = re.sub("(?i)@(path|file|relpath)", lambda _: files, options.get("/c", ""))
        return f"cmd /c {self.to_bash(command)}"

    def _assignment(self, words: list[str]) -> str:
        """Translate `set NAME=VALUE` as `export`, and remember the variable."""
        if words[1:2] in (["/p"], ["/P"], ["/a"], ["/A"]):
            name = "".join(words[2:]).partition("=")[0]
            return f"read {_NOT_IN_NAME.sub('', name)}"  # the value is typed or calculated, and so unknown
        name, equals, value = " ".join(words[1:]).partition("=")
        if not equals or not re.fullmatch(r"\w+", name):
            return "set"
        self.variables[name.upper()] = f'"${{{name.upper()}}}"'
        if " " in value:
            self.multiword_values[name.upper()] = value
        return f"export {name.upper()}={self.to_bash(value) if value else ''}"


def _slashes(path: str) -> str:
    return path.replace("\\", "/")
