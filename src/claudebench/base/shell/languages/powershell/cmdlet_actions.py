"""What cmdlets do: each function records the bash command with the same effect, and returns what the cmdlet prints.

`bound` holds the call's arguments by lower-case parameter name, and `bound.piped` its pipeline input. A `Value` lists
an expression's possible texts in `items`. `shell.record` runs nothing: it adds a command for the guard's rules to
check.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.languages.powershell.arguments import Argument, Bound
from claudebench.base.shell.languages.powershell.expressions import call_method, end_processes
from claudebench.base.shell.languages.powershell.values import (
    NONEMPTY_VALUE,
    NOTHING,
    UNKNOWN_VALUE,
    Value,
    concatenate,
    join_path,
    text_value,
    to_path,
    union,
)
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, Redirect

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.base.shell.languages.powershell.visitor import PowerShellVisitor

    Run = Callable[[PowerShellVisitor, Bound], Value]


_NOT_FILES = re.compile(r"(env|variable|function|alias|cert|wsman):", re.IGNORECASE)
_CMD_SWITCH = re.compile(r"/[a-z]", re.IGNORECASE)  # `rd /s /q x` is written for cmd
_VARIABLE = re.compile(r"(env|variable):\w", re.IGNORECASE)


def _files(value: Value) -> list[str]:
    """Return a value's file paths, leaving out other drives such as `Env:`."""
    return [to_path(item) for item in value.items if not _NOT_FILES.match(item)]


# -- files


def remove(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Remove-Item` as `rm`, or as `find -delete` if it is recursive and filtered."""
    files = _files(union((bound.paths(), bound.get("rest"))))
    # Code written for cmd, such as `rd /s /q x`, has switches among its paths. Treat it as recursive.
    paths = [path for path in files if not _CMD_SWITCH.fullmatch(path)]
    has_cmd_switch = len(paths) < len(files)
    recursive = bound.has("recurse") or has_cmd_switch
    names = bound.get("filter", "include").items
    if bound.has("whatif") or not paths:
        return NOTHING
    if names and recursive:
        for name in names:
            shell.record(["find", *paths, "-name", name, "-delete"])
    elif names:
        shell.record(["rm", *(f"{path.removesuffix('/*')}/{name}" for path in paths for name in names)])
    else:
        options = ["-r"] if recursive else []
        if bound.has("force"):
            options.append("-f")
        shell.record(["rm", *options, *paths])
    return NOTHING


def clear(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Clear-Content` as `truncate`."""
    shell.record(["truncate", "-s", "0", *_files(bound.paths())])
    return NOTHING


def copy(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Copy-Item` as `cp`. With `-PassThru`, it outputs the destination."""
    recursive = ["-r"] if bound.has("recurse") else []
    target = bound.get("destination")
    shell.record(["cp", *recursive, *_files(bound.paths()), *(_files(target) or ["."])], bound.paths())
    return target if bound.has("passthru") else NOTHING


def move(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Move-Item` or `Rename-Item` as `mv`."""
    target = bound.get("destination", "newname")
    shell.record(["mv", *_files(bound.paths()), *(_files(target) or ["."])])
    return NOTHING


def create(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `New-Item` as `mkdir`, `ln`, a write or `touch`."""
    path = bound.get("path")
    kind = bound.get("itemtype").text.lower()
    if bound.get("name").items:
        path = join_path(path if path.items else text_value("."), bound.get("name"))
    if kind.startswith("d"):
        shell.record(["mkdir", "-p", *_files(path)])
    elif kind in ("symboliclink", "junction", "hardlink"):
        shell.record(["ln", "-s", *_files(bound.get("value", "target")), *_files(path)])
    elif bound.get("value").items:
        record_write(shell, [Redirect(">", file) for file in _files(path)], bound.get("value"))
    else:
        shell.record(["touch", *_files(path)])
    return path


def make_directory(shell: PowerShellVisitor, bound: Bound) -> Value:
    shell.record(["mkdir", "-p", *_files(bound.paths())])
    return bound.paths()


def write(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Set-Content`, `Out-File` and similar cmdlets as a redirection."""
    argument = bound.get("value", "inputobject")
    content = argument if argument.items else bound.piped
    operator = ">>" if bound.has("append") else ">"
    files = _files(bound.get("path", "literalpath", "filepath"))
    record_write(shell, [Redirect(operator, file) for file in files], content)
    return content


def append(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Add-Content` as a `>>` redirection."""
    bound.values["append"] = text_value("True")
    return write(shell, bound)


def record_write(shell: PowerShellVisitor, redirects: Sequence[Redirect], content: Value) -> None:
    """Record a write as `echo TEXT > file`, or as `cat > file` if the text is unknown."""
    if content.known and content.items:
        shell.record(["echo", "\n".join(content.items)], redirects=redirects)
    else:
        shell.record(["cat"], redirects=redirects)


def read(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Get-Content` as `cat`, or return the variable that a path such as `Env:HOME` names."""
    if not _files(bound.paths()):
        return _resolve_variable_paths(shell, bound.paths())
    shell.record(["cat", *_files(bound.paths())])
    return Value((UNKNOWN,))


def list_files(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Get-ChildItem` as `ls` or `find`, and return globs for the files that it lists."""
    paths = bound.paths() if bound.paths().items else text_value(".")
    if not _files(paths):
        if paths.text.lower().startswith("env:"):
            shell.record(["env"])
        return UNKNOWN_VALUE
    is_literal = bound.get("literalpath", "lp", "pspath").items  # then Windows PowerShell 5.1 ignores `-Include`
    names = bound.get("filter") if is_literal else bound.get("filter", "include")
    shell.record(["find" if bound.has("recurse") and not names.items else "ls", *_files(paths)])
    if names.items:
        return join_path(paths, concatenate((text_value("**/" if bound.has("recurse") else ""), names)))
    return Value(tuple(path if "*" in path else f"{path.rstrip('/')}/*" for path in _files(paths)))


def get_item(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `Get-Item`, `Resolve-Path` and the like as their paths. `Env:HOME` gives that variable's value."""
    return _resolve_variable_paths(shell, bound.paths())


def _resolve_variable_paths(shell: PowerShellVisitor, paths: Value) -> Value:
    """Return the values of variables instead of their paths, such as `Env:HOME`."""
    values = [shell.variable(path.lower()) if _VARIABLE.match(path) else Value((path,)) for path in paths.items]
    return union(values)._replace(block=paths.block, entries=paths.entries)


def open_file(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Invoke-Item` as `xdg-open`."""
    shell.record(["xdg-open", *bound.paths().items])
    return NOTHING


def unpack(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Expand-Archive` as `unzip`."""
    target = _files(bound.get("destinationpath"))
    force = ["-o"] if bound.has("force") else []
    shell.record(["unzip", *force, *_files(bound.paths()), *(["-d", *target] if target else [])])
    return NOTHING


def pack(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Compress-Archive` as `zip`."""
    shell.record(["zip", "-r", *_files(bound.get("destinationpath")), *_files(bound.paths())])
    return NOTHING


def change_directory(shell: PowerShellVisitor, bound: Bound) -> Value:
    shell.record(["cd", *(_files(bound.paths())[:1])])
    return NOTHING


def pop_directory(shell: PowerShellVisitor, _bound: Bound) -> Value:
    shell.record(["popd"])
    return NOTHING


def get_location(_shell: PowerShellVisitor, _bound: Bound) -> Value:
    return text_value(".")


def join(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `Join-Path`."""
    path = join_path(bound.paths(), bound.get("childpath"))
    rest = bound.get("additionalchildpath", "rest")
    return join_path(path, rest) if rest.items else path


def split(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `Split-Path`: the parent directory, or unknown text for a part of the file name."""
    if bound.has("leaf") or bound.has("leafbase") or bound.has("extension"):
        return Value((UNKNOWN_NONEMPTY,))
    return join_path(bound.paths(), text_value(".."))


def temporary_file(_shell: PowerShellVisitor, _bound: Bound) -> Value:
    """Evaluate `New-TemporaryFile` as a file with an unknown name in `/tmp`."""
    return text_value(f"/tmp/{UNKNOWN_NONEMPTY}")  # noqa: S108


# -- output and objects


def print_text(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Write-Output` as `echo`, and pass its argument or input on."""
    value = bound.get("inputobject", "object", "message", "messagedata")
    value = value if value.items else bound.piped
    shell.record(["echo", *value.items])
    return value


def show(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Write-Host` and similar cmdlets, which print but pass nothing to the pipeline."""
    print_text(shell, bound)
    return NOTHING


def discard(_shell: PowerShellVisitor, _bound: Bound) -> Value:
    """Evaluate `Out-Null`, which has no effect and no output."""
    return NOTHING


def pass_through(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Return the whole input, for cmdlets that select, sort or format objects."""
    return bound.piped if bound.piped.items else bound.get("inputobject")


def search(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Select-String` as `grep`. The matching lines are unknown."""
    shell.record(["grep", "-e", bound.get("pattern").text, *_files(bound.get("path", "literalpath"))])
    return Value((UNKNOWN_NONEMPTY,))


def run_for_each(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Visit the blocks of `ForEach-Object` with the input as `$_`. A name calls that method."""
    arguments = [bound.get(name) for name in ("process", "begin", "end", "parallel", "rest")]
    results = [shell.call(value.block, _=bound.piped, psitem=bound.piped) for value in arguments if value.block]
    if results:
        return union(results)
    name = bound.get("membername", "process").text.lower()
    return call_method(shell, bound.piped, name, [bound.get("argumentlist", "rest")])


def filter_objects(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Visit the condition of `Where-Object`, and return the input that may pass it."""
    block = bound.get("filterscript").block
    if block:
        shell.call(block, _=bound.piped, psitem=bound.piped)
    shell.record(["grep"])  # what follows receives only a part of the input
    return NONEMPTY_VALUE if bound.piped.items == ("*",) else bound.piped  # some of all processes


def name_command(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `Get-Command` as the command's name."""
    return bound.get("name")


def get_variable(shell: PowerShellVisitor, bound: Bound) -> Value:
    return union([shell.variable(name.lower()) for name in bound.get("name").items])


def assign(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Handle `Set-Variable` and `New-Variable`."""
    shell.variables[bound.get("name").text.lower()] = bound.get("value")
    return NOTHING


def alias(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Remember the alias that `Set-Alias` or `New-Alias` defines, so that later calls resolve to its target."""
    target = bound.get("value")
    if not target.known:
        shell.state.mark_uncertain("an alias is known only at run time")
    shell.aliases[bound.get("name").text.lower()] = to_path(target.text)
    return NOTHING


# -- code and programs


def evaluate(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Visit the code that `Invoke-Expression` gets as its argument or input."""
    code = bound.get("command")
    return shell.run_code(code if code.items else bound.piped)


def run_block(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Visit the script block of `Invoke-Command`, `Start-Job` and similar cmdlets."""
    block = bound.get("scriptblock").block
    arguments = [Argument(option="", value=Value((item,))) for item in bound.get("argumentlist", "args").items]
    return shell.call(block, arguments, input=bound.piped) if block else UNKNOWN_VALUE


def start(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record the program that `Start-Process` runs. `-Verb RunAs` counts as `sudo`."""
    elevated = bound.get("verb").text.lower() == "runas"
    shell.start_program(bound.get("filepath"), bound.get("argumentlist"), elevated=elevated)
    return UNKNOWN_VALUE


def request(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Invoke-WebRequest` or `Invoke-RestMethod` as `curl`, so that the rules on curl apply.

    The response is unknown text with that command as its source, so rules can detect when it is run as code.
    """
    first = len(shell.state.commands)
    words = ["curl"]
    for option, name in (("-X", "method"), ("-T", "infile"), ("-o", "outfile"), ("-d", "body"), ("-F", "form")):
        value = bound.get(name)
        if value.items:
            is_file = name in ("infile", "outfile")
            words += [option, to_path(value.text) if is_file else value.text]
    shell.record([*words, *bound.get("uri").items], bound.get("body"))
    return Value((UNKNOWN,), shell.state.commands_since(first))


def stop_process(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Stop-Process` as `kill` for ids, or as `pkill` for known names."""
    force = ["-9"] if bound.has("force") else []
    if bound.get("id").items:
        shell.record(["kill", *force, *bound.get("id").items])
    else:
        names = bound.get("name", "processname", "inputobject")
        end_processes(shell, names if names.items else bound.piped, *force)
    return NOTHING


def get_named(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `Get-Process` or `Get-Service` as the requested names, or `*` for all."""
    name = bound.get("name", "processname")
    return name if name.items else text_value("*")


def list_drives(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `Get-PSDrive` as the roots of the named drives, by default `C:/`."""
    return Value(tuple(f"{name}:/" for name in bound.get("name").items or ("C",)))


def new_object(_shell: PowerShellVisitor, bound: Bound) -> Value:
    """Evaluate `New-Object` as its arguments, so that an `IO.DirectoryInfo` stands for its path."""
    arguments = bound.get("argumentlist")
    return arguments if arguments.items else UNKNOWN_VALUE


def compile_code(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Report code that `Add-Type` compiles or loads as unchecked, because it is not analysed."""
    if bound.get("typedefinition", "memberdefinition", "path").items:
        shell.state.mark_unchecked("the .NET code of `Add-Type`")
    return NOTHING


def query(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Invoke-Sqlcmd` or `Invoke-DbaQuery` as `sqlcmd`."""
    words = ["sqlcmd"]
    for option, name in (("-S", "serverinstance"), ("-d", "database"), ("-i", "inputfile"), ("-Q", "query")):
        if bound.get(name).items:
            words += [option, bound.get(name).text]
    shell.record(words)
    return UNKNOWN_VALUE


def download(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Start-BitsTransfer` as `curl -o`."""
    shell.record(["curl", "-o", *_files(bound.get("destination")), *bound.get("source").items])
    return NOTHING


def mail(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Send-MailMessage` as a `curl` upload of its attachments."""
    files = [word for path in _files(bound.get("attachments")) for word in ("-T", path)]
    shell.record(["curl", *files, f"smtp://{bound.get('smtpserver').text}"], bound.get("body"))
    return NOTHING


def call_wmi(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record the command line that a WMI `Create` call runs, as with `Win32_Process`."""
    entries = bound.get("arguments").entries or {}
    line = entries.get("commandline", bound.get("argumentlist"))
    if line.items and bound.get("methodname", "name").text.lower() == "create":
        shell.start_program(line)
    return UNKNOWN_VALUE


def configure_service(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Set-Service` as `systemctl disable` if it disables the service, and otherwise as `systemctl enable`."""
    disables = bound.get("startuptype").text.lower() == "disabled"
    shell.record(["systemctl", "disable" if disables else "enable", *bound.get("name").items])
    return NOTHING


def run_program(*words: str) -> Run:
    """Return a handler that records a cmdlet as `words` plus its target: `Stop-Service x` as `systemctl stop x`."""

    def run(shell: PowerShellVisitor, bound: Bound) -> Value:
        if not bound.has("whatif"):
            operands = bound.get("name", "driveletter", "number", "disknumber", "path")
            shell.record([*words, *(operands if operands.items else bound.piped).items])
        return NOTHING

    return run


def format_volume(shell: PowerShellVisitor, bound: Bound) -> Value:
    """Record `Format-Volume` as `format`, assuming drive C if none is named. `-WhatIf` is a dry run."""
    if not bound.has("whatif"):
        letters = bound.get("driveletter")
        shell.record(["format", *(f"{letter[:1]}:" for letter in letters.items or ("C",))])
    return NOTHING
