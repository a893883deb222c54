"""The parser finds the same commands in a line as PowerShell itself."""

# ruff: noqa: E501 - the tables of the generator
import json
import os
import random
import re
import shutil
import subprocess
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import astuple
from tests.support.tables import for_each_row

from claudebench.base.shell.languages.powershell.parser import parse_powershell
from claudebench.base.shell.languages.powershell.syntax import Command, Option, Text
from claudebench.base.shell.languages.powershell.text_reader import PowerShellSyntaxError

LINES = 10_000
PWSH = os.environ.get("PWSH") or shutil.which("pwsh")  # on conda-forge: `powershell`
PROGRAMS = (
    "git",
    "Remove-Item",
    "ri",
    "./run",
    ".\\run.ps1",
    "7z",
    "%",
    "& 'a b'",
    "& $tool",
    ". x.ps1",
    "~/bin/x",
    "&{ z }",
)
ARGUMENTS = (
    "a", "b.c", "x/y", ".\\z\\*", "~", "*.log", "[a-z]*", "C:\\", "C:\\Program` Files", "-Force", "-r", "--all",
    "--format=%h", "-o=json", "-p:1", "-p: 1", "-1", "2.5", "a=b", "a,b", "a, b", "@{ a = 1; b = 'c' }", "@(b)", "@p", "$a",
    "$a.Name", "$a[0]", "$a.Get(1, $b)", "${a b}", "$env:X", "$a\\b", "$a/b.c", '"s t"', "'t; u'", '"a$b c`"d"', '"$(c d)"',
    "$(e f)", "(g h)", "(g h).Name", "{ i j }", "a`b", "HEAD^", "stash@{0}", "a#b", "1>&2", "2>&1", "> out", ">> $a", "2>$null",
    'a"b c"d', "a'b;c'd", '"a"b', "(a)b", "`\n  x", "$_", '-x"y z"', "!a", "%PATH%", "a$b", "a|b", "<#k;#>", "http://h/p?q=1",
)  # fmt: skip
STATEMENTS = (
    "{0}", "{0} | {1}", "{0}; {1}", "{0} && {1}", "{0} || {1}", "$x = {0}", "({0})", "$y = $({0}; {1})", "if ({0}) {{ {1} }}",
    "if ($a -eq 1) {{ {0} }} else {{ {1} }}", "foreach ($i in {0}) {{ {1} }}", "try {{ {0} }} catch {{ {1} }}", "{0} # {1}",
    "while ($true) {{ {0}; break }}", "{0} |\n {1}", "{0}\n{1}", "function f {{ param($p) {0} }}", "1..3 | % {{ {0} }}",
    '"x $({0}) y"', "$a -match 'b' -and ({0})", "[IO.File]::Delete(({0}))", "@({0}; {1}).Count", "@{{ a = {0} }}", "-not ({0})",
    "switch ($a) {{ 'b' {{ {0} }} default {{ {1} }} }}", "return {0}", "$a.M(({0}), {{ {1} }})", "({0}) -join ','",
)  # fmt: skip


def commands_in(node: object) -> list[list[str]]:
    """Return the elements of all commands below a node."""
    found = (
        [[element_text(element) for element in node.elements]] if isinstance(node, Command) and node.elements else []
    )
    children = astuple(node) if isinstance(node, msgspec.Struct) else node if isinstance(node, tuple) else ()
    return [*found, *(command for child in children for command in commands_in(child))]


def element_text(element: object) -> str:
    if isinstance(element, Option):
        return element.name.rstrip(":")
    return f"={element.parts[0]}" if isinstance(element, Text) and len(element.parts) == 1 else "?"


def read(line: str) -> list[list[str]] | None:
    """Return the commands of a line, or None if it cannot be parsed."""
    try:
        return comparable(commands_in(parse_powershell(line)))
    except PowerShellSyntaxError:
        return None


def comparable(commands: list[list[str]]) -> list[list[str]]:
    """Ignore what both trees call differently: numbers, and `--`, which is an option for PowerShell."""
    ignored = ("--", "=--", "=-1", "=2.5", "=")
    return sorted(["?" if element in ignored else element for element in command] for command in commands)


@pytest.mark.parametrize(
    ("line", "commands"),
    [
        ("npm run build -- --prod", [["npm", "run", "build", "?", "--prod"]]),
        ("ri .\\a, .\\b -Force", [["ri", "?", "-Force"]]),
        ("a \"b; c\" | d 'e'; f", [["a", "b; c"], ["d", "e"], ["f"]]),
        ("git log --format=%h -n 5 # x; y", [["git", "log", "--format=%h", "-n", "5"]]),
        ("if (a) { b } elseif (c) { d } else { e }", [["a"], ["b"], ["c"], ["d"], ["e"]]),
        ("\u201c$(ri \u2018a\u2019)\u201d", [["ri", "a"]]),
        ("a |\n b `\n c", [["a"], ["b", "c"]]),
        ("[CmdletBinding()] param([string]$p = (a)) b", [["a"], ["b"]]),
    ],
)
def test_commands_and_their_arguments_are_found(line: str, commands: list[list[str]]) -> None:
    """A line yields each of its commands with the arguments that PowerShell passes."""
    found = read(line)

    assert found == [
        [word if word == "?" or re.match(r"-\w", word) else f"={word}" for word in each] for each in commands
    ]


@for_each_row("line", ["a 'b", 'a "b', "a (b", "a { b", "}", "a )", "$a b", "if a", "@{ a }", "a $(b", "class A { }"])
def test_incomplete_code_is_an_error(line: str) -> None:
    """Code that PowerShell would not run, or that is not supported, has no syntax tree."""
    with pytest.raises(PowerShellSyntaxError):
        parse_powershell(line)


def generated_lines(seed: int) -> list[str]:
    """Return lines of one or two statements, with commands at every place that can hold one."""
    choice = random.Random(seed).choice

    def command() -> str:
        return " ".join([choice(PROGRAMS), *(choice(ARGUMENTS) for _ in range(choice((0, 1, 2, 3))))])

    def statement() -> str:
        return choice(STATEMENTS).format(command(), choice(STATEMENTS).format(command(), command()))

    return [statement() for _ in range(LINES)]


@pytest.mark.soak
@pytest.mark.skipif(not PWSH, reason="needs PowerShell: set PWSH to its path")
def test_generated_lines_are_read_like_powershell(tmp_path: Path) -> None:
    """For each valid one of 10,000 generated lines, the commands are those that PowerShell finds."""
    lines = generated_lines(int(os.environ.get("SEED", "1")))
    (tmp_path / "lines.json").write_text(json.dumps(lines), encoding="utf-8")
    script = Path(__file__).with_name("powershell_syntax.ps1")
    command = [PWSH, "-NoProfile", "-File", script, "-Lines", "lines.json", "-Commands", "commands.json"]
    subprocess.run(
        [str(word) for word in command],
        cwd=tmp_path,
        check=True,
        env={"HOME": str(tmp_path), "PATH": os.environ["PATH"], "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1"},
    )
    expected = json.loads((tmp_path / "commands.json").read_text(encoding="utf-8-sig"))

    different = {
        line: (read(line), comparable(theirs["commands"]))
        for line, theirs in zip(lines, expected, strict=True)
        if theirs["valid"] and read(line) != comparable(theirs["commands"])
    }

    assert sum(theirs["valid"] for theirs in expected) > LINES / 2
    assert different == {}
