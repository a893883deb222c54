"""Parsing a line: the commands found, and the reasons for uncertainty."""

from __future__ import annotations

import pytest
from tests.support.tables import for_each_row

from claudebench.base.shell import LINE_BYTES_MAX, ShellScript, decode_ansi, parse
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY


def words(line: str) -> list[tuple[str, ...]]:
    script = parse(line)
    assert not script.uncertain, script.uncertain
    return [command.words for command in script.commands if command.words]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("a && b | c || d; e & f", ["a", "b", "c", "d", "e", "f"]),
        ("if a; then b; elif c; then d; else e; fi", ["a", "b", "c", "d", "e"]),
        ("while a; do b; done; until c; do d; done", ["a", "b", "c", "d"]),
        ("case $(a) in x) b;; *) c;; esac", ["a", "b", "c"]),
        ("(a); { b; }; f() { c; }; f", ["a", "b", "f", "c"]),
        ('x "$(a $(b))" `c` <(d) > >(e)', ["b", "a", "c", "d", "e", "x"]),
        ("cat <<X\n$(a)\nX\nb", ["a", "cat", "b"]),
        ("cat <<X | b && c\ntext\nX", ["cat", "b", "c"]),
        ("x=$(a) y=(1 $(b)); [[ -n $(c) ]] && echo $((1 + $(d)))", ["a", "b", "c", "[", "d", "echo"]),
    ],
)
def test_every_command_is_found(line: str, expected: list[str]) -> None:
    """Commands are found in every construct, in order of execution."""
    assert [found[0] for found in words(line)] == expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("""a 'b c' "d e" f\\ g h''i""", ("a", "b c", "d e", "f g", "hi")),
        ("$'\\x61' $'\\t'", ("a", "\t")),
        ("a {b,c}d x{1,2} stash@{0} {} '{e,f}'", ("a", "bd", "cd", "x1", "x2", "stash@{0}", "{}", "{e,f}")),
        ("X='b c'; a $X \"$X\"", ("a", "b", "c", "b c")),
        ('a "$HOME/x" ~/y', ("a", "~/x", "~/y")),
        ("a $Y/z ${#Z}", ("a", f"{UNKNOWN}/z", UNKNOWN_NONEMPTY)),
        ("a > out b", ("a", "b")),
        ('a "$(echo b)" $(printf %s c)', ("a", "b", "c")),
        ("X=1 Y=2 Z=3; a $X-$Y-$Z.b '$X-$Y-$Z.b' \"$X\"_$Y.b", ("a", "1-2-3.b", "$X-$Y-$Z.b", "1_2.b")),
    ],
)
def test_words_are_resolved(line: str, expected: tuple[str, ...]) -> None:
    """Quotes, escapes, braces and known variables are expanded as bash does."""
    assert words(line)[-1] == expected


@for_each_row(
    "line",
    [
        "sudo -u root FOO=1 t x", "env -i A=1 t x", "nice -n 5 t x", "timeout -k 1 5 t x", "nohup t x &", "time -p t x",
        "command t x", "exec t x", "find . -exec t x \\;", "echo x | xargs t", "bash -c 't x'", "sh -ec 't x'",
        "eval t x", "eval 't x'", "env -S 't x'", "su root -c 't x'", "ssh -p 22 host t x", "watch -n 1 t x",
        "bash <<< 't x'", "bash <<'E'\nt x\nE", "echo t x | sh", "cat <<E | sh -s\nt x\nE", "trap 't x' EXIT",
        "sudo env nice -n 1 bash -c 'timeout 5 t x'", "coproc t x", "! t x", "xargs -I% t % <<< x",
    ],
)  # fmt: skip
def test_wrappers_are_removed(line: str) -> None:
    """The command inside a wrapper or a nested shell is found with its arguments."""
    assert ("t", "x") in words(line)


@for_each_row(
    "line",
    [
        "{declare -x V=a; b; }", "$X a", '"$@"', "a $(", "x='a[$(rm)]'", "cat f | sh", "source <(gen)",
        'bash -c "a $X"', "/bin/r? x", "echo ${x@P}", "declare -n a=b", "a\0b", "xargs sh -c", "eval $X",
    ],
)  # fmt: skip
def test_ambiguous_lines_are_uncertain(line: str) -> None:
    """Invalid syntax, unknown programs and unknown code are uncertain."""
    assert parse(line).uncertain


def test_a_line_over_the_limit_is_not_parsed() -> None:
    """A line over 16 KiB yields no commands and is uncertain."""
    script = parse("a " * LINE_BYTES_MAX)

    assert script.commands == ()
    assert script.uncertain
    assert script.is_partial


@pytest.mark.parametrize(
    "line",
    [
        "(" * 5000,
        "$(" * 5000,
        "{ " * 4000,
        "a;" * 8000,
        "$((" + "(" * 5000,
        "`" * 9000,
        "f(){ f; f; };" * 900,
        "$x" + ".a()" * 4000,
    ],
)
def test_extreme_input_raises_nothing(line: str) -> None:
    """Deeply nested, long and invalid lines return a script."""
    assert isinstance(parse(line), ShellScript)


def test_a_command_refers_to_its_sources() -> None:
    """A command refers to the commands whose output it runs as code."""
    commands = parse("curl x | sudo bash").commands

    assert commands[-1].words == ("bash",)
    assert [one.program for one in commands[slice(*commands[-1].code_from)]] == ["curl"]
    assert commands[-1].wrapper_spans == (("sudo", (9, 14)),)


@for_each_row(
    ("line", "directories"),
    [
        ("cd /a && b; (cd c && d); e", ["/a", "/a/c", "/a"]),
        ("cd /a && b 2>&1 | c\nd", ["/a", "/a", "/a"]),
        ("cd /a || b; c", ["", "/a"]),
        ("cd /a || { b && cd /c; }; d", ["", "/c"]),
        ("(cd /a; cd b) || c", [""]),
        ("((1)) || a", [""]),
    ],
)
def test_directories_are_followed(line: str, directories: list[str]) -> None:
    """`cd` changes the directory of later commands, but not outside its subshell, nor if it fails."""
    assert [c.directory for c in parse(line).commands if c.program != "cd"] == directories


def test_cdpath_makes_directories_uncertain() -> None:
    """With `CDPATH=/`, `cd etc` goes to /etc. An empty value has no effect."""
    assert parse("CDPATH=/ cd etc; a").uncertain
    assert not parse("CDPATH= cd etc; a").uncertain


def test_a_conditional_assignment_is_uncertain() -> None:
    """A variable set in one branch only makes a program name uncertain."""
    assert parse("false && X=ls; $X a").uncertain
    assert not parse("X=ls; $X a").uncertain


def test_wrappers_are_located_in_the_text_as_written() -> None:
    """The part that a rewrite removes is counted in characters, also inside backticks."""
    line = "a \u20ac x/(y)/z && V=`sudo b`"

    assert [line[slice(*span)] for _, span in parse(line).commands[-2].wrapper_spans if span] == ["sudo "]


def test_ansi_strings_are_decoded() -> None:
    """Hexadecimal, octal, Unicode, control and named escapes are decoded."""
    assert decode_ansi("\\x41\\102\\u0043\\n\\'\\q") == "ABC\n'\\q"
