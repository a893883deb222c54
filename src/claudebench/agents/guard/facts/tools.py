"""Recognises what a tool does by its name and parameters: run commands, write files, or something else.

The names come from known agents. Tools with other names are recognised by parameters that look like a command line.

Calls of some other tools are translated to command lines of bash with the same effect, so that the same rules apply.
The name of a tool decides: `execute_code` runs code, `delete_directory` deletes paths, `kubectl_delete` calls kubectl.
"""

from __future__ import annotations

import re
import shlex
from functools import lru_cache
from posixpath import join
from typing import TYPE_CHECKING, Literal, NamedTuple, TypeGuard

from claudebench.base.secrets.redaction import LINE_FIELDS

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall
    from claudebench.base.shell import Language

Kind = Literal["shell", "write", "other"]
SHELL_TOOLS = frozenset({
    "bash", "shell", "sh", "zsh", "command", "cmd", "run_shell_command", "local_shell", "shell_command", "run_command",
    "execute_command", "terminal", "exec", "exec_command", "run_in_terminal", "bash_command", "execute_bash",
    "powershell", "unified_exec", "container.exec", "write_stdin", "monitor", "run_terminal_cmd",
    "pwsh", "fish", "nushell",
})  # fmt: skip
WRITE_TOOLS = frozenset({
    "write", "edit", "multiedit", "notebookedit", "file.write", "file.edit", "file.delete", "write_file", "edit_file",
    "delete_file", "create_file", "replace", "apply_patch", "str_replace_editor", "str_replace_based_edit_tool",
    "replace_in_file", "write_to_file", "move_file", "rename_file", "copy_file", "remove_file", "delete_path",
    "create_directory", "patch", "create_text_file", "replace_symbol_body", "insert_after_symbol",
    "insert_before_symbol", "replace_content", "replace_regex",
})  # fmt: skip
_LANGUAGES: dict[str, Language] = {
    "powershell": "powershell", "pwsh": "powershell", "cmd": "cmd", "fish": "fish", "nu": "nushell",
    "nushell": "nushell", "applescript": "applescript", "bash": "bash", "sh": "bash", "zsh": "bash", "gitbash": "bash",
    "wsl": "bash",
}  # fmt: skip
_AMBIGUOUS_NAMES = ("cmd", "nu", "applescript")  # parts of the names of tools that run other languages
_APPLESCRIPT_TOOLS = frozenset({"applescript", "osascript", "macos"})
_SHELL_FIELDS = ("shell", "shell_type", "shellType", "interpreter")
INPUT_FIELD = "chars"  # what a running program reads
_LINE_FIELDS = frozenset(LINE_FIELDS)
LIST_FIELD = "commands"  # several command lines
ARGUMENT_FIELDS = ("args", "arguments", "argv")
FOLDER_FIELDS = ("workdir", "cwd", "working_directory", "workingDirectory", "directory", "dir_path")
PATH_FIELDS = (
    "file_path", "path", "notebook_path", "filename", "target_file", "absolute_path", "filePath", "source",
    "destination", "old_path", "new_path", "relative_path",
)  # fmt: skip
TEXT_FIELDS = ("content", "new_string", "newString", "new_source", "file_text", "new_str", "text")
PATCH_FIELDS = ("patch", "patchText", "input", "command")
CACHED_TOOLS_MAX = 1_000
QUICK_VALUES_MAX = 8
QUICK_CHARS_MAX = 256
QUICK_MARKS_MAX = 8  # in all strings together: a command or an expansion takes up to 0.2 ms
# an absolute path outside of the usual places, which can be on a network drive
_OTHER_DRIVE = re.compile(r"(?<![\w.*?:/~-])/(?!(?:dev|tmp|etc|usr|bin|var)\b)\w")
# `sed -i '1s/.*/x/'` has slashes, but no path
_SED_SUBSTITUTION = re.compile(r"""\bsed (?:-\w+ |'' )*(?:'[\d,$]*s(?:/[^/']*){2}/g?'|"[\d,]*s(?:/[^/"$`]*){2}/g?")""")
_SHELL_OPERATORS = re.compile(r"[;|&\n$`(<>{=]")  # begin commands and expansions
_REPEATS = re.compile(r"function|parallel|xargs|\sin(\s+[^\s;]+){8}.*\sdo\s", re.DOTALL)  # may run hundreds of commands
_WORD_START = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")  # in camelCase
_RUNS_LINES = re.compile(
    r"(?:^|[_.:/-])(?:bash|sh|zsh|shell|terminal|exec|execute|command|cmd|process|console|powershell|pwsh|applescript"
    r"|osascript|nushell|ssh)(?:[_.:/-]|$)"
)
_WORD_END = re.compile(r"[^A-Za-z0-9]+")
_PROGRAM_PATH = re.compile(r"^.*[\\/]|\.exe$|-")
_WINDOWS_DIRECTORY = re.compile(r"[A-Za-z]:[\\/]|\\\\")
_PATCHED_FILE = re.compile(
    r"^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.+)$|^(?:\+\+\+|---) (?:[ab]/)?(\S+)", re.MULTILINE
)
_ADDED_LINE = re.compile(r"^\+(.*)$", re.MULTILINE)

_CODE_FIELDS = ("code", "code_snippet", "script_content")
_INTERPRETERS = {
    "bash": "bash -c", "sh": "sh -c", "shell": "bash -c", "zsh": "zsh -c", "fish": "fish -c", "nushell": "nu -c",
    "powershell": "pwsh -c", "pwsh": "pwsh -c", "cmd": "cmd /c", "applescript": "osascript -e",
    "macos": "osascript -e", "jxa": "osascript -e", "javascript": "node -e", "js": "node -e", "node": "node -e",
    "typescript": "node -e", "ruby": "ruby -e", "perl": "perl -e", "php": "php -r", "r": "Rscript -e",
}  # fmt: skip
_DELETED_FIELDS = frozenset([
    *PATH_FIELDS, "paths", "files", "file", "folder", "directory", "dir", "dirPath", "folder_path", "directory_path",
])  # fmt: skip
_PROGRAMS = frozenset({
    "kubectl", "helm", "docker", "podman", "terraform", "tofu", "pulumi", "git", "gh", "glab", "aws", "gcloud", "az",
    "npm", "heroku", "vercel", "flyctl", "wrangler", "supabase", "prisma",
})  # fmt: skip
_OPERAND_FIELDS = ("resourceType", "resource_type", "resource", "kind", "type", "name", "target", "branch", "ref")
_RUNS_CODE = re.compile("exec|run|eval|python|repl|notebook|kernel|cell")
_DELETES_PATH = re.compile(
    r"rm_?dir|(?:delete|remove|trash|unlink)_?(?:file|dir|folder|path)|(?:file|dir|folder|path)\w*_(?:delete|remove)"
)


def is_quick(call: ToolCall) -> bool:
    """Whether the guard can decide a call in about a millisecond, and so without leaving the event loop.

    The call must have few strings, commands and expansions, and no long loops. Access to a network drive can hang, so
    absolute paths must be in the call's folder or in a standard directory such as `/tmp`.
    """
    params = call.params
    values = list(params.values()) if isinstance(params, dict) else [params]
    if len(values) > QUICK_VALUES_MAX or any(isinstance(value, (dict, list)) for value in values):
        return False
    text = " ".join([value for value in values if isinstance(value, str)])
    return (
        len(text) <= QUICK_CHARS_MAX
        and len(_SHELL_OPERATORS.findall(text)) <= QUICK_MARKS_MAX
        and not _REPEATS.search(text)
        and not (_OTHER_DRIVE.search(text.replace(f"{call.cwd}/", "")) and _names_other_drive(text, call.cwd))
    )


def _names_other_drive(text: str, cwd: str | None) -> bool:
    """Whether a text still has an absolute path without the call's folder and the substitutions of sed."""
    text = _SED_SUBSTITUTION.sub(" ", f"{text} ").replace(f"{cwd}/", "")
    for word_end in " ;'\"":
        text = text.replace(f"{cwd}{word_end}", word_end)
    return _OTHER_DRIVE.search(text) is not None


def kind_of(tool: str, params: object = None) -> Kind:
    """Return the kind of a tool. Case and the server part of an MCP tool's name are ignored."""
    is_mcp = tool.lower().startswith("mcp__")
    name = tool.rpartition("__")[2] if is_mcp else tool
    if name.lower() in SHELL_TOOLS:
        return "shell"
    if name.lower() in WRITE_TOOLS and not (is_mcp and _deletes_by_id(name, params)):
        return "write"
    snake_case_name = _WORD_START.sub("_", name).lower()
    return "shell" if _RUNS_LINES.search(snake_case_name) and lines_of(params) else "other"


def _deletes_by_id(name: str, params: object) -> bool:
    """Whether a call deletes a file without a path, such as one in a cloud storage."""
    deletes = name.lower().startswith(("delete", "remove"))
    return deletes and isinstance(params, dict) and params.keys().isdisjoint(PATH_FIELDS)


def language_of(call: ToolCall) -> Language:
    """Return the language of the command lines in a call.

    A parameter that names the shell decides, then the name of the tool. On Windows, agents use PowerShell by default.
    """
    params = call.params if isinstance(call.params, dict) else {}
    if not params.keys().isdisjoint(_SHELL_FIELDS):
        for name in _SHELL_FIELDS:
            shell = params.get(name)
            if isinstance(shell, str):
                program = _PROGRAM_PATH.sub("", shell.lower())
                if program in _LANGUAGES:
                    return _LANGUAGES[program]
    if "script" in params and not _APPLESCRIPT_TOOLS.isdisjoint(words_in_tool_name(call.tool)):
        return "applescript"
    return _language_of_tool(call.tool, is_windows=bool(call.cwd and _WINDOWS_DIRECTORY.match(call.cwd)))


@lru_cache(maxsize=CACHED_TOOLS_MAX)
def _language_of_tool(tool: str, *, is_windows: bool) -> Language:
    """Return the last shell language named in a tool's name, or else the platform's default.

    Words such as `cmd` in `run_terminal_cmd` are ambiguous, and are ignored.
    """
    if is_windows and tool.lower() == "cmd":
        return "cmd"
    words = [word for word in words_in_tool_name(tool) if word in _LANGUAGES and word not in _AMBIGUOUS_NAMES]
    if words:
        return _LANGUAGES[words[-1]]
    return "powershell" if is_windows else "bash"


def words_in_tool_name(tool: str) -> list[str]:
    """Return the words in the name of a tool: `mcp__k8s__kubectlDelete` has four."""
    name = tool.replace("PowerShell", "Powershell").replace("AppleScript", "Applescript")
    return _WORD_END.split(_WORD_START.sub("_", name).lower())


def lines_of(params: object) -> list[str]:
    """Return all command lines in the parameters."""
    if not isinstance(params, dict):
        return [params] if isinstance(params, str) else []
    values = [params[name] for name in line_fields(params)]
    lines = [shlex.join(value) if is_string_list(value) else value for value in values]
    return [*(line for line in lines if isinstance(line, str)), *listed_lines(params), *lines_with_arguments(params)]


def line_fields(params: dict[str, object]) -> list[str]:
    """Return the names of the parameters that hold a command line."""
    return sorted(_LINE_FIELDS.intersection(params), key=LINE_FIELDS.index)


def listed_lines(params: dict[str, object]) -> list[str]:
    """Return the `commands` parameter joined into one script, as a list of at most one text."""
    lines = params.get(LIST_FIELD)
    if lines is None:  # as in nearly all calls
        return []
    if isinstance(lines, str):
        return [lines]
    return ["\n".join(lines)] if is_string_list(lines) else []


def lines_with_arguments(params: dict[str, object]) -> list[str]:
    """Return the command lines of parameters that hold the program and its arguments separately."""
    if params.keys().isdisjoint(ARGUMENT_FIELDS):
        return []
    for name in ARGUMENT_FIELDS:
        arguments = params.get(name)
        if is_string_list(arguments):
            programs = [value for value in map(params.get, LINE_FIELDS) if isinstance(value, str)]
            return [f"{program} {shlex.join(arguments)}" for program in programs]
    return []


def folder_of(call: ToolCall) -> str | None:
    """Return the folder that a call runs in, which its parameters can change."""
    params = call.params
    if not isinstance(params, dict) or params.keys().isdisjoint(FOLDER_FIELDS):
        return call.cwd
    for name in FOLDER_FIELDS:
        folder = params.get(name)
        if isinstance(folder, str) and folder:
            return join(call.cwd or "", folder)
    return call.cwd


def is_string_list(value: object) -> TypeGuard[list[str]]:
    """Whether a value is a list of strings with at least one entry."""
    return isinstance(value, list) and bool(value) and all(isinstance(word, str) for word in value)


def paths_of(call: ToolCall) -> list[object]:
    """Return all paths that a tool would write, those in patches included. A malformed call can hold any value."""
    if isinstance(call.params, str):
        return [*patched_files(call.params)]
    if not isinstance(call.params, dict):
        return []
    paths: list[object] = [call.params[name] for name in PATH_FIELDS if name in call.params]
    patches = [patch for patch in map(call.params.get, PATCH_FIELDS) if isinstance(patch, str)]
    return paths + [path for patch in patches for path in patched_files(patch)]


def is_change(call: ToolCall) -> bool:
    """Whether a tool of the kind `write` changes files in this call: some can also show them."""
    command = call.params.get("command") if isinstance(call.params, dict) else None
    return command != "view" and not call.tool.endswith("create_directory")


def _added_text(patch: str) -> str:
    return "\n".join(_ADDED_LINE.findall(patch))


def patched_files(patch: str) -> list[str]:
    """Return the paths in a patch, which is a unified diff or in the format of `apply_patch`."""
    return [
        patch_path or diff_path
        for patch_path, diff_path in _PATCHED_FILE.findall(patch)
        if (patch_path or diff_path) != "/dev/null"
    ]


def content_of(params: object) -> str:
    """Return all text that a tool would write, including a patch's added lines and the text of each edit in a list."""
    if not isinstance(params, dict):
        return _added_text(params) if isinstance(params, str) else ""
    texts = [text for text in map(params.get, TEXT_FIELDS) if isinstance(text, str)]
    texts += [_added_text(patch) for patch in map(params.get, PATCH_FIELDS) if isinstance(patch, str)]
    edits = params.get("edits")
    if isinstance(edits, list):
        texts += [content_of(edit) for edit in edits]
    return "\n".join(texts)


class _ToolName(NamedTuple):
    """The actions that a tool's name suggests. All fields are empty if it suggests none."""

    interpreter: str  # "" if the tool runs no code
    deletes_path: bool
    command: tuple[str, ...]  # the program and its verbs


def equivalent_lines(tool: str, params: object) -> list[str]:
    """Return the command lines that do what a call does, as far as its tool is recognised."""
    name = _read_name(tool)
    if not isinstance(params, dict) or not any(name):
        return []
    lines = _code_lines(name.interpreter, params) if name.interpreter else []
    if name.deletes_path:
        paths = _deleted_paths(params)
        if paths:
            lines.append(f"rm -r -- {' '.join(map(_quote_path, paths))}")
    if name.command:
        lines += _program_lines(name.command, params)
    return lines


@lru_cache(maxsize=CACHED_TOOLS_MAX)
def _read_name(tool: str) -> _ToolName:
    """Infer from a tool's name whether it runs code (Python by default), deletes paths or calls a known program."""
    words = words_in_tool_name(tool)
    interpreters = [_INTERPRETERS[word] for word in words if word in _INTERPRETERS] or ["python3 -c"]
    start = next((index for index, word in enumerate(words) if word in _PROGRAMS), len(words))
    verbs = [word for word in words[start + 1 :] if word not in _PROGRAMS]
    return _ToolName(
        interpreter=interpreters[-1] if _RUNS_CODE.search(tool.lower()) else "",
        deletes_path=_DELETES_PATH.search("_".join(words)) is not None,
        command=(*words[start : start + 1], *verbs),
    )


def _code_lines(interpreter: str, params: dict[str, object]) -> list[str]:
    """Return command lines that run the code in the parameters. A `language` parameter overrides the interpreter."""
    program = _INTERPRETERS.get(str(params.get("language", "")).lower(), interpreter)
    return [f"{program} {shlex.quote(code)}" for code in map(params.get, _CODE_FIELDS) if isinstance(code, str)]


def _deleted_paths(params: dict[str, object]) -> list[str]:
    """Return the strings that are in a known path parameter or that begin like a path."""
    paths = []
    for name, value in params.items():
        entries = value if is_string_list(value) else [value]
        for entry in entries:
            if isinstance(entry, str):
                path = entry.removeprefix("file://")
                if name in _DELETED_FIELDS or path.startswith(("/", "~", "./", "../")):
                    paths.append(path)
    return paths


def _quote_path(path: str) -> str:
    """Quote a path, except for `~` at its start: tools expand it, and bash does so outside of quotes only."""
    first_part, _, rest = path.partition("/")
    if first_part != "~":
        return shlex.quote(path)
    return f"~/{shlex.quote(rest)}" if rest else path


def _program_lines(command: tuple[str, ...], params: dict[str, object]) -> list[str]:
    """Return command lines built from a program, its verbs and parameters: `name: x, force: true` is `x --force`."""
    program = command[0]
    operands = [value for value in map(params.get, _OPERAND_FIELDS) if isinstance(value, str)]
    if lines := lines_of(params):
        # A line that already begins with the program needs no translation.
        return [f"{program} {line} {shlex.join(operands)}" for line in lines if line.split()[:1] != [program]]
    for name in ARGUMENT_FIELDS:
        arguments = params.get(name)
        if is_string_list(arguments):
            return [shlex.join([program, *arguments])]
    options = [f"--{name}" for name, value in params.items() if value is True]
    mode = params.get("mode")  # such as `hard` for `git_reset`
    if isinstance(mode, str):
        options.append(f"--{mode}")
    return [shlex.join([*command, *operands, *options])] if command[1:] else []
