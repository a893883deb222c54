"""Translates calls of other tools to command lines of bash with the same effect, so that the same rules apply.

The name of a tool decides: `execute_code` runs code, `delete_directory` deletes paths, `kubectl_delete` calls kubectl.
"""

from __future__ import annotations

import re
import shlex
from functools import lru_cache
from typing import NamedTuple

from claudebench.guard.facts.tools import (
    ARGUMENT_FIELDS,
    CACHED_TOOLS_MAX,
    PATH_FIELDS,
    is_string_list,
    lines_of,
    words_in_tool_name,
)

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


class _ToolName(NamedTuple):
    interpreter: str  # "" if the tool runs no code
    deletes_path: bool
    command: tuple[str, ...]  # the program and its verbs


def equivalent_lines(tool: str, params: object) -> list[str]:
    """Return the command lines that do what a call does, as far as its tool is recognised."""
    name = _read_name(tool)
    if not isinstance(params, dict) or not any(name):
        return []
    lines = _code_lines(name.interpreter, params) if name.interpreter else []
    if name.deletes_path and (paths := _deleted_paths(params)):
        lines.append(f"rm -r -- {' '.join(map(_quote_path, paths))}")
    return [*lines, *_program_lines(name.command, params)] if name.command else lines


@lru_cache(maxsize=CACHED_TOOLS_MAX)
def _read_name(tool: str) -> _ToolName:
    words = words_in_tool_name(tool)
    interpreters = [_INTERPRETERS[word] for word in words if word in _INTERPRETERS] or ["python3 -c"]
    start = next((index for index, word in enumerate(words) if word in _PROGRAMS), len(words))
    verbs = [word for word in words[start + 1 :] if word not in _PROGRAMS]
    return _ToolName(
        interpreters[-1] if _RUNS_CODE.search(tool.lower()) else "",
        _DELETES_PATH.search("_".join(words)) is not None,
        (*words[start : start + 1], *verbs),
    )


def _code_lines(interpreter: str, params: dict[str, object]) -> list[str]:
    program = _INTERPRETERS.get(str(params.get("language", "")).lower(), interpreter)
    return [f"{program} {shlex.quote(code)}" for name in _CODE_FIELDS if isinstance(code := params.get(name), str)]


def _deleted_paths(params: dict[str, object]) -> list[str]:
    values = [(name, value if is_string_list(value) else [value]) for name, value in params.items()]
    paths = [(name, path.removeprefix("file://")) for name, items in values for path in items if isinstance(path, str)]
    return [path for name, path in paths if name in _DELETED_FIELDS or path.startswith(("/", "~", "./", "../"))]


def _quote_path(path: str) -> str:
    """Quote a path, except for `~` at its start: tools expand it, and bash does so outside of quotes only."""
    home, slash, rest = path.partition("/")
    return f"~{slash}{shlex.quote(rest) if rest else ''}" if home == "~" else shlex.quote(path)


def _program_lines(command: tuple[str, ...], params: dict[str, object]) -> list[str]:
    """Add the parameters to a command: `name: x, force: true` becomes `x --force`."""
    operands = [value for name in _OPERAND_FIELDS if isinstance(value := params.get(name), str)]
    if lines := lines_of(params):
        return [f"{command[0]} {line} {shlex.join(operands)}" for line in lines if line.split()[:1] != [command[0]]]
    for name in ARGUMENT_FIELDS:
        if is_string_list(arguments := params.get(name)):
            return [shlex.join([command[0], *arguments])]
    options = [f"--{name}" for name, value in params.items() if value is True]
    if isinstance(mode := params.get("mode"), str):  # of `git_reset`
        options.append(f"--{mode}")
    return [shlex.join([*command, *operands, *options])] if command[1:] else []
