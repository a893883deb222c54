"""Evaluates expressions, and records what the methods of .NET do.

Nothing is run. A `Value` lists an expression's possible texts in `items`, and a file or process object is represented
by its path or name. `shell.record` adds the equivalent bash command for the guard's rules to check.
`union(arguments[:1])` is the first argument, or an empty value if there is none.
"""

from __future__ import annotations

import re
from functools import reduce
from typing import TYPE_CHECKING

from claudebench.base.shell.languages.powershell.syntax import (
    Array,
    Cast,
    Hashtable,
    Index,
    MemberAccess,
    Operation,
    ScriptBlock,
    Statements,
    Text,
    TypeName,
    Variable,
)
from claudebench.base.shell.languages.powershell.values import (
    ITEMS_MAX,
    NONEMPTY_VALUE,
    NOTHING,
    UNKNOWN_VALUE,
    Value,
    add,
    concatenate,
    join_path,
    text_value,
    to_path,
    union,
)
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY, Redirect

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.base.shell.languages.powershell.syntax import Expression
    from claudebench.base.shell.languages.powershell.visitor import PowerShellVisitor

# Properties and methods whose result is treated as the object itself
_SAME_TEXT = frozenset({
    "fullname", "path", "providerpath", "source", "definition", "value", "content", "tostring", "trim", "trimend",
    "root", "group", "currentuserallhosts", "currentusercurrenthost", "alluserscurrenthost", "allusersallhosts",
    "trimstart", "tolower", "toupper", "rawcontent", "localpath", "result", "trimnewline", "keys", "values", "toarray",
})  # fmt: skip
_ADDING = frozenset({"add", "addrange", "insert", "push", "enqueue", "append"})
_PARENT = frozenset({"parent", "directory", "directoryname", "psparentpath"})
_ALTERNATIVES = frozenset({"?", ":", "??", "-as"})
_WINDOWS_VARIABLE = re.compile(r"%(\w+)%")
_PLACEHOLDER = re.compile(r"\{(\d+)[^}]*\}")
_FOLDERS = {
    "userprofile": "~", "personal": "~/Documents", "mydocuments": "~/Documents", "desktop": "~/Desktop",
    "applicationdata": "~/AppData/Roaming", "localapplicationdata": "~/AppData/Local", "windows": "C:/Windows",
    "system": "C:/Windows/System32", "programfiles": "C:/Program Files", "startup": "~/AppData/Roaming/Startup",
}  # fmt: skip


def evaluate(shell: PowerShellVisitor, expression: Expression) -> Value:
    """Return an expression's possible values, and record the commands in it."""
    return _EVALUATORS[type(expression)](shell, expression)


def _text(shell: PowerShellVisitor, text: Text) -> Value:
    """Evaluate a string, inserting each possible value of its variables and substitutions."""
    if len(text.parts) == 1 and isinstance(text.parts[0], str):
        return Value(text.parts)  # type: ignore[arg-type]
    return concatenate(text_value(part) if isinstance(part, str) else shell.evaluate(part) for part in text.parts)


def _variable(shell: PowerShellVisitor, variable: Variable) -> Value:
    return shell.variable(variable.name)


def _array(shell: PowerShellVisitor, array: Array) -> Value:
    """Evaluate an array as one flat list of items. Above `ITEMS_MAX`, it is deduplicated and truncated."""
    values = [shell.evaluate(item) for item in array.items]
    items = tuple(item for value in values for item in value.items)
    merged = union(values)._replace(is_array=True)
    return merged._replace(items=items) if len(items) <= ITEMS_MAX else merged  # `-join` needs duplicates


def _hashtable(shell: PowerShellVisitor, table: Hashtable) -> Value:
    entries = {shell.evaluate(key).text.lower(): shell.statement(value) for key, value in table.entries}
    return Value(entries=entries)


def _block(shell: PowerShellVisitor, block: ScriptBlock) -> Value:
    """Visit a script block where it is defined, because it may run at any later time."""
    shell.call(block)
    return Value(block=block)


def _statements(shell: PowerShellVisitor, expression: Statements) -> Value:
    """Evaluate `(...)` or `$(...)`. A single statement gives its value even if it is an assignment."""
    if len(expression.statements) == 1:
        return shell.statement(expression.statements[0])
    return shell.statements(expression.statements)


def _type(_shell: PowerShellVisitor, type_name: TypeName) -> Value:
    return text_value(type_name.name)


def _cast(shell: PowerShellVisitor, cast: Cast) -> Value:
    """Evaluate a cast. Only a conversion from numbers to characters changes the value."""
    value = shell.evaluate(cast.value)
    if cast.type.name in ("char", "char[]") and all(item.isdigit() for item in value.items):
        return value._replace(items=tuple(chr(int(item) % 0x110000) for item in value.items))
    return value


def _index(shell: PowerShellVisitor, index: Index) -> Value:
    """Evaluate `target[index]` as any of the target's items."""
    position = shell.evaluate(index.index)
    value = shell.evaluate(index.target).element
    if len(value.items) == 1 and isinstance(index.index, Array | Operation) and position.items:
        return Value((UNKNOWN,), value.source)  # some characters of a text
    return union([Value(value.items), *value.entries.values()]) if value.entries is not None else value


def _operation(shell: PowerShellVisitor, operation: Operation) -> Value:
    """Evaluate `+`, `-f`, `-join` and operators that choose an operand. Other results are unknown."""
    operands = [shell.evaluate(operand) for operand in operation.operands]
    operators = set(operation.operators)
    if operators == {"+"}:
        return reduce(add, operands)
    if operators <= _ALTERNATIVES:
        return union(operands)
    if operation.operators == ("-f",):
        return _format(*operands)
    if operation.operators == ("-join",):
        separator = operands[1].text if len(operands) > 1 else ""
        return operands[0].element._replace(items=(separator.join(operands[0].items),))
    source = next((operand.source for operand in operands if operand.source != EMPTY_RANGE), EMPTY_RANGE)
    return Value((UNKNOWN,), source)


def _format(template: Value, values: Value) -> Value:
    """Evaluate `template -f values`."""

    def insert(placeholder: re.Match[str]) -> str:
        index = int(placeholder[1])
        return values.items[index] if index < len(values.items) else UNKNOWN

    return Value(tuple(_PLACEHOLDER.sub(insert, text) for text in template.items), values.source)


# -- members


def _member(shell: PowerShellVisitor, member: MemberAccess) -> Value:
    """Evaluate a property access or a method call, on a type or on an object."""
    name = shell.evaluate(member.name).text.lower()
    arguments = [shell.evaluate(argument) for argument in member.arguments or ()]
    if isinstance(member.target, TypeName):
        call = _first_argument if name == "new" else _STATIC_METHODS.get(f"{member.target.name}.{name}")
        return call(shell, arguments) if call else UNKNOWN_VALUE
    target = shell.evaluate(member.target)
    if name in _ADDING and isinstance(member.target, Variable):
        shell.variables[member.target.name] = union((target, *arguments))
    if member.arguments is None:  # `target.name` without parentheses
        return _property(target, name)
    return call_method(shell, target, name, arguments)


def _property(target: Value, name: str) -> Value:
    """Return the possible values of `target.name`."""
    if target.entries is not None:
        unknown = Value(target.items) if target.items else UNKNOWN_VALUE  # entries that were added later
        return union([*target.entries.values()]) if name == "values" else target.entries.get(name, unknown)
    if name in _SAME_TEXT:
        return target
    if name in _PARENT:
        return join_path(target, text_value(".."))
    return Value((UNKNOWN_NONEMPTY,), target.source)


def call_method(shell: PowerShellVisitor, target: Value, name: str, arguments: Sequence[Value]) -> Value:
    """Record what a method of an object does, such as `(Get-Item X).Delete()`."""
    if target.block is not None and name.startswith("invoke"):
        return shell.call(target.block)
    if name in ("foreach", "where") and arguments and arguments[0].block is not None:
        result = shell.call(arguments[0].block, _=target.element)
        return target if name == "where" else result
    call = _METHODS.get(name)
    if call is not None:
        return call(shell, target, arguments)
    return target if name in _SAME_TEXT else Value((UNKNOWN,), target.source)


def _paths(value: Value) -> list[str]:
    return [to_path(item) for item in value.items]


def _delete(shell: PowerShellVisitor, target: Value, _arguments: Sequence[Value]) -> Value:
    shell.record(["rm", "-r", *_paths(target)])
    return NOTHING


def _move(shell: PowerShellVisitor, target: Value, arguments: Sequence[Value]) -> Value:
    shell.record(["mv", *_paths(target), *_paths(union(arguments))])
    return NOTHING


def _copy(shell: PowerShellVisitor, target: Value, arguments: Sequence[Value]) -> Value:
    shell.record(["cp", *_paths(target), *_paths(union(arguments[:1]))])
    return NOTHING


def _download_text(shell: PowerShellVisitor, _target: Value, arguments: Sequence[Value]) -> Value:
    """Record `DownloadString(url)` and the like as `curl`. Return unknown text with that command as its source."""
    first = len(shell.state.commands)
    shell.record(["curl", *union(arguments[:1]).items])
    return Value((UNKNOWN,), shell.state.commands_since(first))


def _download_file(shell: PowerShellVisitor, _target: Value, arguments: Sequence[Value]) -> Value:
    """Record `DownloadFile(url, path)` as `curl -o`."""
    shell.record(["curl", "-o", *_paths(union(arguments[1:2])), *union(arguments[:1]).items])
    return NOTHING


def _upload(shell: PowerShellVisitor, _target: Value, arguments: Sequence[Value]) -> Value:
    """Record `UploadFile(url, ..., path)` as `curl -T`."""
    shell.record(["curl", "-T", *_paths(union(arguments[-1:])), *union(arguments[:1]).items])
    return UNKNOWN_VALUE


def _run_text(shell: PowerShellVisitor, _target: Value, arguments: Sequence[Value]) -> Value:
    """Visit the PowerShell code passed to `InvokeScript`, `AddScript` or `NewScriptBlock`."""
    shell.run_code(union(arguments[:1]))
    return UNKNOWN_VALUE


def _kill(shell: PowerShellVisitor, target: Value, _arguments: Sequence[Value]) -> Value:
    end_processes(shell, target)
    return NOTHING


def end_processes(shell: PowerShellVisitor, processes: Value, *options: str) -> None:
    """Record `pkill` if the processes' names are known, and otherwise `kill`."""
    shell.record(["pkill" if processes.known else "kill", *options, *processes.items])


def _delete_argument(shell: PowerShellVisitor, _target: Value, arguments: Sequence[Value]) -> Value:
    """Record `DeleteFolder(path)` or `DeleteFile(path)` as `rm -r`."""
    return _remove_tree(shell, arguments)


def _run_line(shell: PowerShellVisitor, _target: Value, arguments: Sequence[Value]) -> Value:
    """Record the command line passed to `Run` or `Exec` of `WScript.Shell`.

    An unknown argument is ignored, because other objects have methods with these names too.
    """
    if arguments and arguments[0].known and arguments[0].items:
        shell.start_program(arguments[0])
    return UNKNOWN_VALUE


def _split(_shell: PowerShellVisitor, target: Value, arguments: Sequence[Value]) -> Value:
    """Evaluate `text.Split(characters)`. With too many parts, the result is unknown."""
    separators = "".join(union(arguments[:1]).items) or " "
    parts = [part for item in target.items for part in re.split(f"[{re.escape(separators)}]", item)]
    return Value(tuple(parts), target.source) if len(parts) <= ITEMS_MAX else Value((UNKNOWN,), target.source)


def _directory_entries(_shell: PowerShellVisitor, target: Value, _arguments: Sequence[Value]) -> Value:
    """Evaluate `GetFiles()` and the like as the glob `directory/*`."""
    return join_path(target, text_value("*"))


def _add_command(shell: PowerShellVisitor, _target: Value, _arguments: Sequence[Value]) -> Value:
    """Mark the line as uncertain for `AddCommand`, which builds a command over several calls."""
    shell.state.mark_uncertain("it puts a command together with .NET")
    return UNKNOWN_VALUE


def _create_process(shell: PowerShellVisitor, target: Value, arguments: Sequence[Value]) -> Value:
    """Record the command line passed to `Win32_Process.Create`."""
    return _run_line(shell, target, arguments) if target.text.lower() == "win32_process" else UNKNOWN_VALUE


_METHODS: dict[str, Callable[[PowerShellVisitor, Value, Sequence[Value]], Value]] = {
    "delete": _delete,
    "moveto": _move,
    "copyto": _copy,
    "kill": _kill,
    **dict.fromkeys(("deletefolder", "deletefile"), _delete_argument),
    **dict.fromkeys(("run", "exec", "shellexecute"), _run_line),
    "create": _create_process,
    "split": _split,
    "addcommand": _add_command,
    **dict.fromkeys(("getdirectories", "getfiles", "getfilesysteminfos", "enumeratefiles"), _directory_entries),
    **dict.fromkeys(("downloadstring", "downloaddata", "getstringasync", "openread"), _download_text),
    **dict.fromkeys(("downloadfile", "downloadfileasync", "downloadfiletaskasync"), _download_file),
    **dict.fromkeys(("uploadfile", "uploadfileasync"), _upload),
    **dict.fromkeys(("invokescript", "addscript", "newscriptblock"), _run_text),
}


# -- static methods


def _remove(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    shell.record(["rm", *_paths(union(arguments[:1]))])
    return NOTHING


def _remove_tree(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    shell.record(["rm", "-r", *_paths(union(arguments[:1]))])
    return NOTHING


def _move_static(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    shell.record(["mv", *_paths(union(arguments[:2]))])
    return NOTHING


def _copy_static(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    shell.record(["cp", *_paths(union(arguments[:2]))])
    return NOTHING


def _write(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Record `[IO.File]::WriteAllText(path, text)` and the like as `echo text > path`."""
    redirects = [Redirect(">", path) for path in _paths(union(arguments[:1]))]
    shell.record(["echo", *union(arguments[1:2]).items], redirects=redirects)
    return NOTHING


def _read(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Record `[IO.File]::ReadAllText(path)` and the like as `cat`. Return unknown text with that source."""
    first = len(shell.state.commands)
    shell.record(["cat", *_paths(union(arguments[:1]))])
    return Value((UNKNOWN,), shell.state.commands_since(first))


def _list(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Record `[IO.Directory]::GetFiles(path)` and the like as `ls`, and return the glob `path/*`."""
    shell.record(["ls", *_paths(union(arguments[:1]))])
    return join_path(union(arguments[:1]), text_value("*"))


def _combine(_shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Evaluate `[IO.Path]::Combine` or `Join`."""
    path = arguments[0] if arguments else UNKNOWN_VALUE
    for part in arguments[1:]:
        path = join_path(path, part)
    return path


def _start(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Record the program that `[Diagnostics.Process]::Start(program, arguments)` runs."""
    shell.start_program(union(arguments[:1]), union(arguments[1:]) if len(arguments) > 1 else NOTHING)
    return UNKNOWN_VALUE


def _folder(_shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Evaluate `[Environment]::GetFolderPath`."""
    return text_value(*(_FOLDERS.get(item.lower(), UNKNOWN_NONEMPTY) for item in union(arguments[:1]).items))


def _get_environment(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    return shell.variable(f"env:{arguments[0].text.lower()}") if arguments else UNKNOWN_VALUE


def _expand(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Replace each `%NAME%` in the first argument by that environment variable."""

    def value(reference: re.Match[str]) -> str:
        return shell.variable(f"env:{reference[1].lower()}").text

    return text_value(*(_WINDOWS_VARIABLE.sub(value, item) for item in union(arguments[:1]).items))


def _set_environment(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    if len(arguments) > 1:
        shell.export(arguments[0].text, arguments[1])
    return NOTHING


def _script_block(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Visit the code of `[ScriptBlock]::Create(text)` now. Return an empty block, so a later call adds nothing."""
    shell.run_code(union(arguments[:1]))
    return Value(block=ScriptBlock(()))


def _load_assembly(shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Mark the line as uncertain if the argument of `[Reflection.Assembly]::Load` is unknown."""
    if not union(arguments).known:
        shell.state.mark_uncertain("it loads a program that is known only at run time")
    return UNKNOWN_VALUE


def _temporary_path(_shell: PowerShellVisitor, _arguments: Sequence[Value]) -> Value:
    return text_value(f"/tmp/{UNKNOWN_NONEMPTY}")  # noqa: S108


def _first_argument(_shell: PowerShellVisitor, arguments: Sequence[Value]) -> Value:
    """Evaluate `[Type]::new(x)` or `GetFullPath(x)` as `x`, so that the result stands for that path."""
    return union(arguments[:1]) if arguments else NONEMPTY_VALUE


_FILE_WRITES = ("writealltext", "writealllines", "writeallbytes", "appendalltext", "appendalllines", "create")
_FILE_READS = ("readalltext", "readalllines", "readallbytes", "readlines", "openread", "opentext")
_STATIC_METHODS: dict[str, Callable[[PowerShellVisitor, Sequence[Value]], Value]] = {
    "io.file.delete": _remove,
    "io.directory.delete": _remove_tree,
    "microsoft.visualbasic.fileio.filesystem.deletefile": _remove,
    "microsoft.visualbasic.fileio.filesystem.deletedirectory": _remove_tree,
    **dict.fromkeys(("io.file.move", "io.directory.move", "io.file.replace"), _move_static),
    "io.file.copy": _copy_static,
    **dict.fromkeys((f"io.file.{name}" for name in _FILE_WRITES), _write),
    **dict.fromkeys((f"io.file.{name}" for name in _FILE_READS), _read),
    **dict.fromkeys(
        (
            f"io.directory.{kind}{name}"
            for kind in ("get", "enumerate")
            for name in ("files", "directories", "filesystementries")
        ),
        _list,
    ),
    "io.path.combine": _combine,
    "io.path.join": _combine,
    "io.path.getfullpath": _first_argument,
    "io.path.gettemppath": _temporary_path,
    "io.path.gettempfilename": _temporary_path,
    "diagnostics.process.start": _start,
    "environment.getfolderpath": _folder,
    "environment.getenvironmentvariable": _get_environment,
    "environment.expandenvironmentvariables": _expand,
    "environment.setenvironmentvariable": _set_environment,
    "scriptblock.create": _script_block,
    "reflection.assembly.load": _load_assembly,
}

_EVALUATORS: dict[type, Callable[..., Value]] = {
    Text: _text,
    Variable: _variable,
    Array: _array,
    Hashtable: _hashtable,
    ScriptBlock: _block,
    Statements: _statements,
    TypeName: _type,
    Cast: _cast,
    Index: _index,
    Operation: _operation,
    MemberAccess: _member,
}
