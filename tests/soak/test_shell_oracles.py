"""Compares `shell.parse` with fish: it must find every command that fish runs, or be uncertain.

The shell gets a new directory and a PATH of stubs that record their arguments. Generated lines name no other program.
"""

# ruff: noqa: E501 - the grammar is a table, a line is a row
from __future__ import annotations

import random
import re
import shutil
import subprocess
from typing import TYPE_CHECKING

import pytest

from claudebench.base.shell import ShellScript, parse
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY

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
        subprocess.run(
            [self.bin / self.program, "--no-config", "-c", line], cwd=self.work, timeout=20, check=False, capture_output=True,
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


def generate(source: random.Random, depth: int = 2) -> str:
    """Return a line with other lines nested up to `depth` levels."""

    def fill(match: re.Match[str]) -> str:
        if match[0] == "%N":
            return source.choice(STUBS)
        return source.choice(FISH_WORDS) if match[0] == "%W" else generate(source, depth - 1)

    return re.sub("%[LNW]", fill, source.choice(FISH) if depth else "%N %W")


@pytest.mark.needs("fish")
def test_all_commands_are_found(tmp_path: Path) -> None:
    """Generated lines run no command that the reader did not see, and most lines are certain."""
    shell = Shell("fish", tmp_path)
    source = random.Random(SEED)
    uncertain = 0
    missed = []
    for _ in range(LINES):
        # A variable that only a branch sets is taken to have that value: see the limits of the guard.
        line = "set v z; " + generate(source)
        script = parse(line, "fish")
        uncertain += bool(script.uncertain)
        if not script.uncertain:
            missed += [(line, call) for call in shell.run(line) if not saw(call, script)]

    assert missed == []
    assert uncertain < LINES / 20
