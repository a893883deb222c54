"""The parser of bash: everyday syntax, zsh, recovery from errors, and bounded work."""

# ruff: noqa: E501 - tables
from __future__ import annotations

import random

import pytest
from tests.support.tables import for_each_row

from claudebench.base.shell import LINE_BYTES_MAX, parse
from claudebench.base.shell.limits import CHARS_PER_WORK, DEPTH_MAX, PARSER_WORK_MAX
from claudebench.base.shell.syntax.nodes import LiteralText, SimpleCommand
from claudebench.base.shell.syntax.statement_parser import parse_bash

PIECES = (
    *"()[]{}<>|&;!#=$`'\"\\\n\t *?~-\u20ac", "((", "))", "$(", "$((", "${", "$[", "[[ ", " ]]", "<(", "<<E\n", "<<-'E'\n",
    "\nE\n", "\\\n", "&&", ";;", "if ", "then ", "fi", "for a in ", "do ", "done", "case a in ", "a)", "esac", "while ",
    "f()", "f ", "function ", "coproc ", "time ", "a=", "a=(", "a[", "=~ ", "eval ", "sh -c ", "rm x", "$a", "{a,b}", ":-",
)  # fmt: skip


@for_each_row(
    ("line", "programs"),
    [
        ("a <<'E' 2>&1 | b; c\nt\nE\nd", "a b c d"),
        ("a <<E && b <<E\n$(c)\nE\n`d`\nE", "c a d b"),
        ("a <<E |\nt\nE\nb", "a b"),
        ("a <<E\nno delimiter follows", "a"),
        ("a \"$(b <<'E'\nit's ) \"\nE\n)\"", "b a"),
        ("a | b | c\nd 2>&1 && e", "a b c d e"),
        ("[ -d ~/x ] && [[ $v =~ ^(a|b c)$ && ! -e y ]] && a", "[ [ a"),
        ("time V=1 a; time -p { b; }; ! ! c; time -f %e d", "a b c time d"),
        ('a "${v:-<unset>}" ${v:-(none)} "${v//\'"\'/}" ${#v} ${v: -1} $[1+2]', "a"),
        ("a `b \\`c\\``; ((d); (e)); ((v++)); f $((1 << 2))", "c b a d e f"),
        ("case $v in (x|y) a;& *) b;;& esac; for ((;;)) { c; }; select v; do d; done", "a b c d"),
        ("coproc N { a; }; coproc b x; function f { c; }", "a b c"),
        ("a \\\n x; b\\\nc; \\\nd # e \\\nf", "a bc d f"),
        ("for v in {a,b,c,d,e,f}{1,2,3,4,5,6}; do a $v; done", " ".join("a" * 36)),
        ('a *.md(N) x/*(.om[1]); v=(${(f)"$(b)"}); c ${(j:,:)v} ${=v} ${v:t}; { d }', "a b c d"),
        ("v=$(command -v a); $v x", "command a"),
        ("v=$(cat <<'E'\nSee `a`.\nE\n); b \"$v\"", "cat b"),
        ("a | xargs -I{} sh -c 'b {}'", "a xargs sh b"),
        ("a && v=b && for w in x y; do c; ${v} $w; done", "a c b c b"),
        ("set v (a x); b $v", "set a b fish a b"),
        ('ssh h "a x.$(date +%F)"', "date ssh a"),
    ],
)  # fmt: skip
def test_everyday_syntax_is_read_with_certainty(line: str, programs: str) -> None:
    """Heredocs, tests, expansions and the harmless forms of zsh and fish need no question."""
    script = parse(line)

    assert script.uncertain == ()
    assert " ".join(command.program for command in script.commands if command.words) == programs


@for_each_row(
    "line",
    [
        "a *(e:b:)", "a *(+b)", "a *(oe:b:)", "a *(#qe.b.)", "a ${(e)v}", "a ${(P)v}", "a ${~v}", "=a x", "{a x}", "a =(b)",
        "{ a } always { b }", "a ${ b; }", 'ssh h "a $(date +%nb)"', "set v (a); $w", "a *(e:'b':); set v (c x)", "$=v", "v[1<<2]=3\na",
        "a <<E\nend\nE\na *(e:b:)",
    ],
)  # fmt: skip
def test_other_forms_that_may_run_code_are_uncertain(line: str) -> None:
    """Glob qualifiers and flags with which zsh runs code are not taken for harmless ones."""
    assert parse(line).uncertain


@for_each_row(
    "line",
    [
        "rm x && a 'b", "rm x; a $(", ") rm x", "fi; rm x", "if a; then rm x", "a (b); rm x", "a | | rm x", "{ rm x;",
        'a "$(rm x', "case a in b) rm x", "for a b; rm x", "[[ a ; rm x", "a <; rm x", "a `(`; rm x", "(a) rm x",
    ],
)  # fmt: skip
def test_commands_around_a_syntax_error_are_found(line: str) -> None:
    """An invalid line is uncertain, and its commands are still judged, so a denial stays a denial."""
    script = parse(line)

    assert script.uncertain
    assert ("rm", "x") in [command.words for command in script.commands]


@for_each_row(
    "padding",
    [":;" * 600, "$a " * 5_000, "$(" * 100, "$((" * 40 + "a" * 9_000, "f()" * 200, "for v in {a,b}{a,b}{a,b}; do " * 4],
)
def test_a_line_beyond_a_limit_is_partial(padding: str) -> None:
    """A line whose end was not read is reported as partial, with the commands before the limit."""
    script = parse(f"rm x; {padding} b")

    assert script.is_partial
    assert script.commands[0].words == ("rm", "x")


def test_literal_text_has_its_position() -> None:
    """Each literal part of a word lies in the line where the parser says, without its quotes."""
    line = "\u20ac a'b c'\"d$v\" 'e' <<E\nf\nE"
    command = parse_bash(line).statements[0]

    assert isinstance(command, SimpleCommand)
    words = [*command.words, command.redirections[0].target]
    parts = [part for word in words for part in word.parts if isinstance(part, LiteralText)]
    assert [line[part.start : part.end] for part in parts] == ["\u20ac", "a", "b c", "d", "e", "f\n"]


def random_line(chance: random.Random) -> str:
    """Return pieces of syntax in random order, some of them repeated up to the longest line."""
    runs = ["".join(chance.choices(PIECES, k=chance.randint(1, 6))) for _ in range(chance.randint(1, 5))]
    return "".join(run * chance.choice([1, 1, 1, 2, 30, 2_000]) for run in runs)[: LINE_BYTES_MAX // 2]


@pytest.mark.parametrize("count", [40, pytest.param(10_000, marks=pytest.mark.soak)])
def test_any_text_is_parsed_with_bounded_work(count: int) -> None:
    """The parser raises nothing, and stops soon after its limit."""
    chance = random.Random(count)
    for line in (random_line(chance) for _ in range(count)):
        tree = parse_bash(line)

        skipped = DEPTH_MAX * len(line) // CHARS_PER_WORK  # each open `$((` counts the rest, which nobody reads
        assert tree.work <= 4 * PARSER_WORK_MAX + skipped, line
        assert parse(line).uncertain or not tree.error


def test_nested_process_substitutions_are_bounded() -> None:
    """They count for the limit of depth, so the parser stops before the stack of Python is full."""
    assert parse_bash("<(" * 5_000).work >= PARSER_WORK_MAX
