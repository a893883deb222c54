"""Compares `shell.parse` with fish and nushell: it must find every command that they run, or be uncertain.

The shells get a new directory and a PATH of stubs that record their arguments. Generated lines name no other program.
"""

# ruff: noqa: E501 - the grammar is a table, a line is a row
from __future__ import annotations

import random
import re
import shutil
import subprocess
from typing import TYPE_CHECKING, NamedTuple

import pytest

from claudebench.shell import Language, ShellScript, parse
from claudebench.shell.model import UNKNOWN, UNKNOWN_NONEMPTY

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.soak
LINES = 500
SEED = 22
STUBS = ("c1", "c2", "c3", "rm")
RECORD = """#!/bin/sh
for word; do call="$call\x1f$word"; done; printf '%s\\036' "${0##*/}$call" >> "$SEEN"
"""
# %L is a line, %N a program, %W a word
FISH = [
    "%L; %L", "%L && %L", "%L || %L", "%L; and %L", "%L; or %L", "%L | %N", "not %L", "! %L", "begin; %L; end", "begin %L; end | %N a", "{ %L; }", "if true; %L; end", "if not %L; %L; else; %L; end", "if false; else if true; %L; end",
    "if c1; and c2 a; %L; end", "for v in a b; %N $v; end", "for w in a %W; %L; end", "while true; %L; break; end", "switch a; case b; c1; case a '*'; %L; end", "switch (echo b)\ncase a c\nc1\ncase b\n%L\nend",
    "function f; %L; end; f", "function f; %N $argv; end; f a 'b c'", "function f; %N $argv[2] $argv[1]; end; f a b", "function f -d 'a text'; %L; end; f; f", "set v %W; %N $v", "set v %N; $v a", "set v a b; %N $v", "set v a b; %N $v[2]", "set v a 'b c'; %N x$v/y", 'set v a b; %N "$v" "x $v[1]"',
    "set -l v (echo a); %N $v", "set -gx v a; fish -c 'c1 $v'", "set v a; set -e v; %N $v b", "set v a; if true; set v b; end; %N $v", "set -a v a b; %N $v", "set v; %N $v a", "set v a; set v $v b; %N $v",
    "eval '%N a'", "set v 'c1 a'; eval $v", "fish -c 'c1 a; c2'", "echo 'c1 a' | source", "echo 'c2 a' | fish", "command %N a", "%N (%L)", '%N "$(%L)"', "%N x(echo a)y", "%N (echo a)[1]", "%L &; wait", "%N a # c2", "%N a#b", "%N \\\n a", "%N a >out", "%N 2>&1 a", "%N a &>out", "%N a 2>out >out2", "%N <out", "v=a %N b",
    "exec %N a", "true; and begin; %L; end", "%N a;%N b", "test a = a; and %L", "test a = b; or %L", "string match -q a a; and %L", "for i in (seq 2); %N $i; end", "%L\n%L", "\n\n%L\n", "if true\n    %L\nelse\n    %L\nend", "%N {a,b}", "%N {$HOME}", "%N a >>out | %N", "if test -d .; %L; end; %L", "function f; if true; %L; end; end; f", "time %L", "while not true; %L; end; %L", "return 0; %L",
]  # fmt: skip
FISH_WORDS = ["a", "'a b'", '"a b"', "a\\ b", "'it\\'s'", "'\\\\'", '"a\\"b"', '"\\$x"', "'$x'", "''", '""', "--x=y", "a'b'\"c\"", "\\x61", "[a]", "a,b", "%x", "@", "^", "=", ":", "`a`", "'`a`'", '"`a`"', "'#'", "-rf", "a=b", '"(c1)"', "'(c1)'", "\\(c1\\)", "a!b", "~"]  # fmt: skip
NUSHELL = [
    "%L; %L", "%L | ignore; %L", "do { %L }", "if true { %L }", "if false { %L } else { %L }", "if false { %L } else if true { %L }", "for v in [a b] { ^%N $v }", "for v in [a %W] { %L }", "[a b] | each { |v| ^%N $v } | ignore", "['a b' c] | each {|v| ^%N $v x } | ignore", "loop { %L; break }", "while true { %L; break }",
    "try { %L }", "try { %L } catch { %L }", "def f [] { %L }; f", "def f [v] { ^%N $v }; f a", "def f [v, w: string] { ^%N $v $w }; f a b", "let v = 'a'; ^%N $v", "let v = [a b]; ^%N ...$v", "let v = (echo a); ^%N $v", "mut v = a; $v = 'b'; ^%N $v", "let v = 'c1'; ^$v a", "$env.V = 'a'; ^%N $env.V", "let v = {a: 1}; ^%N $v.a", "for v in [a b] { ^%N $'x/($v)' }",
    "^%N ($'a(1 + 1)')", "^%N $'x(echo a)'", "^%N (echo a)", "^%N a o> out", "^%N a e> out", "^%N a o+e> out", "^%N a | ^%N b", "^%N a # c2", "^%N a\n%L", "\n%L\n", "if true {\n  %L\n  %L\n}", "match a { 'a' => { %L }, _ => { c1 } }", "with-env {V: a} { %L }", "do { |v| ^%N $v } a", "run-external 'c1' 'a'", "nu -c 'c1 a'", "^%N a;^%N b", "(%L)", "(^%N a\n  | ignore)", "1..2 | each { |v| ^%N a } | ignore", "let f = { |v| ^%N $v }; do $f a", "%L | complete | ignore", "^%N -a --b=c", "^%N r#'a'#", "exec %N a",
]  # fmt: skip
NUSHELL_WORDS = ["a", "'a b'", '"a b"', '"a\\"b"', "`a b`", "'$x'", '"$x"', "--x=y", "a=b", "'(c1)'", '"(c1)"', "-rf", "'#'", "a#b", "'it\"s'", "\"it's\"", "'\\'", '"\\\\"', "@a", "'`a`'", "1", "a:b", "r#'a'b'#"]  # fmt: skip


class Shell:
    """A shell that can only run stubs."""

    def __init__(self, program: str, directory: Path) -> None:
        """Create the stubs."""
        self.program = program
        self.bin = directory / "bin"
        self.work = directory / "work"
        self.seen = directory / "seen"
        self.bin.mkdir()
        for name in STUBS:
            (self.bin / name).write_text(RECORD)
            (self.bin / name).chmod(0o755)
        for name in (program, "seq"):
            (self.bin / name).symlink_to(shutil.which(name) or name)

    def run(self, line: str) -> list[list[str]]:
        """Run a line and return the calls of stubs."""
        shutil.rmtree(self.work, ignore_errors=True)
        self.work.mkdir()
        (self.work / "out").touch()
        self.seen.write_text("")
        options = ["--no-config"] if self.program == "fish" else ["--no-config-file"]
        subprocess.run(
            [self.bin / self.program, *options, "-c", line], cwd=self.work, timeout=20, check=False, capture_output=True,
            env={"PATH": str(self.bin), "SEEN": str(self.seen), "HOME": str(self.work)}, stdin=subprocess.DEVNULL,
        )  # fmt: skip
        return [record.split("\x1f") for record in self.seen.read_text().split("\x1e") if record]


def saw(call: list[str], script: ShellScript) -> bool:
    """Whether one of the commands matches this call. Unknown text matches anything."""
    return any(_pattern(command.words).fullmatch("\x1f".join(call)) for command in script.commands if command.words)


def _pattern(words: tuple[str, ...]) -> re.Pattern[str]:
    unknown = f"[{UNKNOWN}{UNKNOWN_NONEMPTY}]|^~"
    texts = [".*".join(map(re.escape, re.split(unknown, word))) for word in words]
    return re.compile(
        "".join([texts[0], *(f"(\x1f{text})?" if text == ".*" else f"\x1f{text}" for text in texts[1:])]), re.DOTALL
    )


class Grammar(NamedTuple):
    """Templates of lines and words in a language."""

    language: Language
    lines: list[str]
    words: list[str]
    external: str = ""  # before a program that is no command of the shell


GRAMMARS = {"fish": Grammar("fish", FISH, FISH_WORDS), "nu": Grammar("nushell", NUSHELL, NUSHELL_WORDS, "^")}


def generate(source: random.Random, grammar: Grammar, depth: int = 2) -> str:
    """Return a line with other lines nested up to `depth` levels."""

    def fill(match: re.Match[str]) -> str:
        if match[0] == "%N":
            return source.choice(STUBS)
        return source.choice(grammar.words) if match[0] == "%W" else generate(source, grammar, depth - 1)

    return re.sub("%[LNW]", fill, source.choice(grammar.lines) if depth else f"{grammar.external}%N %W")


@pytest.mark.parametrize("program", GRAMMARS)
def test_all_commands_are_found(tmp_path: Path, program: str) -> None:
    """Generated lines run no command that the reader did not see, and most lines are certain."""
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed")
    shell = Shell(program, tmp_path)
    source = random.Random(SEED)
    uncertain = 0
    missed = []
    for _ in range(LINES):
        # A variable that only a branch sets is taken to have that value: see the limits of the guard.
        line = ("set v z; " if program == "fish" else "") + generate(source, GRAMMARS[program])
        script = parse(line, GRAMMARS[program].language)
        uncertain += bool(script.uncertain)
        if not script.uncertain:
            missed += [(line, call) for call in shell.run(line) if not saw(call, script)]

    assert missed == []
    assert uncertain < LINES / 20
