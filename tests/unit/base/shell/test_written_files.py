"""Scripts and task files that a line writes before it runs them."""

from __future__ import annotations

import pytest
from tests.support.tables import for_each_row

from claudebench.base.shell import parse


def words(line: str) -> list[tuple[str, ...]]:
    return [command.words for command in parse(line).commands]


@for_each_row(
    "line",
    [
        "echo 't x' > a.sh; sh a.sh",
        "echo 't x' > a && . ./a",
        "echo 't x' | tee a; bash a",
        "dd of=a <<< 't x'; sh a",
        "cat > a <<'E'\n#!/bin/sh\nt x\nE\nchmod +x a; ./a",
        "cat > a <<E\nt $HOME x\nE\nsh a",
        "printf '%s\\n' a 't x' > a; sh < a",
        "f=$(mktemp); echo 't x' > $f; sh $f",
        "{ echo a; echo 't x'; } > a; sh a",
        "echo 't x' > a; mv a b; sh b",
        "ln -s /bin/t b; ./b x",
        "cp $(which t) b; ./b x",
        "echo 't $1' > a; sh a x",
        "echo 't x' > a; for f in *; do sh $f; done",
        "echo 'import os; os.system(\"t x\")' > a.py; python3 a.py",
        "echo 'import os; os.system(\"t x\")' > a.py; python3 -m a",
        "echo 'import os; os.system(\"t x\")' > a.py; uv run a.py",
        "printf '#!/usr/bin/env python3\\nimport os\\nos.system(\"t x\")' > a; ./a",
        "printf 'a: b\\nb:\\n\\t@t x\\n' > Makefile; make",
        "printf 'T = t\\na: ; $(T) x' > m; make -f m a",
        "echo 'a: ; t x' > justfile; just",
        'echo \'{"scripts": {"prebuild": "t x"}}\' > package.json; npm run build',
        "cd a; echo 't x' > b; cd ..; sh a/b",
    ],
)
def test_written_scripts_are_followed(line: str) -> None:
    """The commands in a script that the line wrote are found, however the script was written and started."""
    script = parse(line)

    assert any(command.program == "t" and command.words[-1] == "x" for command in script.commands)
    assert not script.uncertain


@pytest.mark.parametrize(
    "line",
    [
        "sed s/a/b/ x > a.sh; sh a.sh",
        "echo $CODE > a.sh; sh a.sh",
        "f() { echo t; }; f > a; sh a",
        "echo 'import os; os.system(x)' > a.py; python3 a.py",
        "echo '$X a' > a.sh; sh a.sh",
        "exec > a; ls; sh a",
    ],
)
def test_unclear_scripts_are_unchecked(line: str) -> None:
    """A script whose text is not known, or does not tell what it runs, is an unchecked part of a clear line."""
    script = parse(line)

    assert script.unchecked
    assert not script.uncertain


@pytest.mark.parametrize(
    "line",
    [
        "echo 't x' > a.sh; sh b.sh",
        "printf 'a: ; ls\\nb: ; t x' > Makefile; make",
        "echo 't x' > a.sh; cat a.sh",
        "cp a b; sh c",
    ],
)
def test_other_files_are_not_followed(line: str) -> None:
    """Text that does not run is no command."""
    assert ("t", "x") not in words(line)
    assert not parse(line).unchecked


def test_links_that_the_line_creates_are_resolved() -> None:
    """A path below such a link, or a change into it, means the target. The link itself stays."""
    assert words("ln -s /etc a; t a/b")[-1] == ("t", "/etc/b")
    assert words("ln -s /etc a/; t a/etc/b a/b")[-1] == ("t", "/etc/b", "a/b")
    assert words("ln -s /etc a; t a")[-1] == ("t", "a")
    assert [
        found.directory for found in parse("ln -s /etc a; cd a; t; cd -; cd; t").commands if found.words == ("t",)
    ] == [
        "/etc",
        "~",
    ]


def test_a_script_that_runs_itself_ends() -> None:
    """Scripts that start each other are followed once with the same arguments."""
    assert words("echo 'sh b; t x' > a; echo 'sh a' > b; sh a").count(("t", "x")) == 1


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("X=a; trap 't $X' EXIT; X=b", ["b"]),
        ("trap f EXIT; f() { t $X; }; X=b", ["b"]),
        ("X=a; trap 't $X' EXIT; X=b; exit; X=c", ["b", "c"]),
        ("X=a; trap 't $X' ERR; X=b; X=c", ["a", "b", "c"]),
        ("X=a; (trap 't $X' EXIT; X=b); X=c", ["b"]),
        ("X=a; trap 't $X' EXIT; bash -c 'X=b'", ["a"]),
    ],
)
def test_a_trap_sees_the_values_of_the_moment_when_it_runs(line: str, expected: list[str]) -> None:
    """`EXIT` runs at the end of its shell, `ERR` after any command."""
    assert [found[1] for found in words(line) if found[:1] == ("t",)] == expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("X=a; test -d b && X=b; t $X", {"a", "b"}),
        ("if test; then X=a; else X=b; fi; t $X", {"a", "b"}),
        ("case $Y in 1) X=a;; 2) X=b;; *) X=c;; esac; t $X", {"a", "b", "c"}),
        ("X=a; false || X=b; Y=$X; t $Y", {"a", "b"}),
        ("X=a; X=b; t $X", {"b"}),
        ("X=a; if test; then X=b; else exit 1; fi; t $X", {"b"}),
        ("X=a; f() { X=b; }; f; t $X", {"b"}),
        ("X=; test && X=b; t $X", {"b"}),
    ],
)
def test_each_value_of_a_branch_is_judged(line: str, expected: set[str]) -> None:
    """A command runs with any value that its variables may have."""
    assert {found[1] for found in words(line) if found[:1] == ("t",)} == expected


@pytest.mark.parametrize(
    "line",
    [
        "if test; then X=a; else X=b; fi; $X c",
        "X=a; test && X=b; $X c",
        "${X:-a} c",
        "case $Y in 1) X=a;; *) X=b;; esac; $X c",
        "X=$(command -v a || echo 'b d'); $X c",
    ],
)
def test_a_program_can_depend_on_a_branch(line: str) -> None:
    """A program name is certain if all its possible values are known."""
    assert not parse(line).uncertain
