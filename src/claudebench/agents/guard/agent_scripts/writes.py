"""Finds the shell scripts that a call writes, with their texts before and after it."""

from __future__ import annotations

import re
from posixpath import basename, join
from typing import TYPE_CHECKING

from claudebench.agents.guard.agent_scripts.edits import FileEdits, TextEdit, read_patch, read_tool_edits
from claudebench.agents.guard.agent_scripts.files import UNKNOWN_LINE, ScriptFiles, version_of
from claudebench.agents.guard.facts.changed_files import named_changes, runs_here, sources_and_target
from claudebench.agents.guard.facts.tools import PATCH_FIELDS, is_change, paths_of
from claudebench.agents.guard.model import WrittenScript
from claudebench.agents.guard.paths.call_paths import PATH_CHARS_MAX
from claudebench.base.shell.bash.stdout import printed_text
from claudebench.base.shell.model import has_unknown

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.agents.guard.facts.tools import Kind
    from claudebench.agents.guard.model import ToolCall
    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.base.shell import ShellCommand

WRITTEN_MAX = 32  # scripts of one call
_SCRIPT_NAME = re.compile(r"(?!(?i:.*(make|just|docker)file)$)[^.]+|.*\.((ba|da|z|k)?sh|command)")
_SHELL_SHEBANG = re.compile(r"#!.{0,80}\b(ba|da|z|k)?sh\b")
_COPIERS = frozenset({"cp", "mv", "install", "ln"})
_PATCHERS = frozenset({"apply_patch", "applypatch", "patch"})
_EDITORS = frozenset({"sed", "gsed", "perl", "dd"})
_WRITERS = _COPIERS | _PATCHERS | _EDITORS | {"tee", "git"}
_SURROGATE = re.compile(r"[\ud800-\udfff]")  # `printf` can produce one, and no message can contain it
_UNKNOWN_EDIT = TextEdit(UNKNOWN_LINE, old="")


def find_written_scripts(
    call: ToolCall, kind: Kind, commands: Sequence[ShellCommand], paths: PathClassifier
) -> tuple[WrittenScript, ...]:
    """Return the scripts that a file tool or the `commands` of a call write."""
    changes = [(change, "") for change in _changes_by_tool(call)] if kind == "write" else []
    for command in commands:
        if (command.redirects or command.program in _WRITERS) and not command.is_exempt and runs_here(command):
            changes += [(change, command.directory) for change in _changes_by_command(command)]
    if not changes:
        return ()
    files = ScriptFiles(call, paths)
    written: dict[str, WrittenScript] = {}
    for change, directory in changes:
        if len(written) >= WRITTEN_MAX or not _may_be_script(change, call):
            continue
        paths.read_call()  # the result can depend on the disk, so it must not be cached
        path = files.locate(change.path, directory)
        if has_unknown(path) or _SURROGATE.search(path) or files.is_secret(path):
            continue
        if script := _apply(change, path, directory, files):
            written[path] = script
            files.scripts[path] = script
    return tuple(written.values())


def _may_be_script(change: FileEdits, call: ToolCall) -> bool:
    """Whether a file's name or first line suggests a shell script. This does not read the disk."""
    if len(change.path) > PATH_CHARS_MAX or change.path.startswith(("/dev/", "/proc/")):
        return False
    name = basename(change.path)
    return bool(
        _SCRIPT_NAME.fullmatch(name)
        or any(_SHELL_SHEBANG.match(edit.new) for edit in change.edits)
        or any(script.path.endswith(f"/{name}") for script in call.scripts)
    )


def _apply(change: FileEdits, path: str, directory: str, files: ScriptFiles) -> WrittenScript | None:
    """Return a script after a change, or None if it is only a copy of a file that no agent wrote."""
    source = files.locate(change.source, directory) if change.source else path
    script = files.scripts.get(source)
    if script is None:
        if not change.edits and path not in files.scripts:
            return None
        original = files.read(source) or ""
        script = WrittenScript(source, original, original)
    text = files.current_text(script)
    for edit in change.edits:
        text = edit.apply(text)
    on_disk = None if has_unknown(text) else files.read(path)  # a partly known text is no substitute for the file
    outdated_version = "" if on_disk is None else version_of(on_disk)
    return WrittenScript(path, _SURROGATE.sub("?", text), script.original, outdated_version)


def _changes_by_tool(call: ToolCall) -> list[FileEdits]:
    if not is_change(call):
        return []
    params = call.params if isinstance(call.params, dict) else {"patch": call.params}
    patches = [patch for patch in map(params.get, PATCH_FIELDS) if isinstance(patch, str)]
    if patched := [change for patch in patches for change in read_patch(patch)]:
        return patched
    if "source" in params and "destination" in params:
        return [FileEdits(str(params["destination"]), [], str(params["source"]))]
    return [FileEdits(str(path), read_tool_edits(params) or [_UNKNOWN_EDIT]) for path in paths_of(call)[:1]]


def _changes_by_command(command: ShellCommand) -> Iterator[FileEdits]:
    for redirect in command.redirects:
        if redirect.writes and redirect.target != "/dev/null":
            text = printed_text(command) if command.words else None
            yield FileEdits(redirect.target, [_output(text, appends=">>" in redirect.operator)])
    if command.program == "tee":
        edit = _output(command.stdin, appends="-a" in command.words or "--append" in command.words)
        yield from (FileEdits(change.path, [edit]) for change in named_changes(command))
    elif command.program in _EDITORS:
        yield from (FileEdits(change.path, [_UNKNOWN_EDIT]) for change in named_changes(command))
    elif command.program in _PATCHERS or command.words[:2] == ("git", "apply"):
        yield from read_patch(command.stdin or command.words[-1])
    elif command.program in _COPIERS or command.words[:2] == ("git", "mv"):
        sources, target = sources_and_target(command)
        for source in sources[:WRITTEN_MAX]:  # the target can be a file or a folder
            yield FileEdits(target, [], source)
            yield FileEdits(join(target, basename(source)), [], source)


def _output(text: str | None, *, appends: bool) -> TextEdit:
    # The parser has turned a quoted `~` into `./~`. In the file it has no quotes.
    new = UNKNOWN_LINE if text is None else text.replace("./~", "~")
    return TextEdit(new, old="" if appends else None)
