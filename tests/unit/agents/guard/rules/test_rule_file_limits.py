"""Limits on the cost of untrusted rules files: of reading them, and of decisions with their rules."""

from __future__ import annotations

import random
from fnmatch import fnmatchcase

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.paths.globs import Globs
from claudebench.agents.guard.rules.rule_file import EXPRESSIONS_MAX, LIST_MAX, MARKS_MAX, parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_file
from claudebench.agents.guard.rules.rule_set import RuleSet
from claudebench.base.shell import parse
from claudebench.errors import SettingsError

PIPES = " | ".join(["echo " + "a" * 70] * 200)


def rule(number: int, table: str, kind: str = "command") -> str:
    head = f'[[rule]]\nid = "r{number}"\nseverity = "low"\naction = "deny"\nreason = "no"\n'
    return f"{head}[[rule.{kind}]]\n{table}\n"


def with_builtin_rules(table: str, count: int, kind: str = "command") -> RuleSet:
    """Return the built-in rules and `count` rules with this table. NN stands for the number of each."""
    text = "".join(rule(number, table.replace("NN", str(number)), kind) for number in range(count))
    return RuleSet([*builtin_file().rules, *parse_rule_file(text, "hostile.toml").rules])


@for_each_row(
    ("text", "message"),
    [
        ("a." * 2_000 + "b = 1", "more than 4 parts (near line 1)"),
        ('\n"a"' + ' . "a"' * 2_000 + " = 1", "more than 4 parts (near line 2)"),
        ("[" + "'a'." * 2_000 + "b]", "parts"),
        ("x = {" + "a." * 2_000 + "b = 1}", "parts"),
        ('x = """y"""" \n' + "a." * 2_000 + 'b = 1\nz = "', "parts"),
        ("x = '''''''' \n" + "a." * 2_000 + "b = 1", "parts"),
        ('x = """\\""" """ \n' + "a." * 2_000 + "b = 1", "parts"),
        ("x = [" + "1," * MARKS_MAX + "]", "keys, values and tables"),
        ("[a]\n" * (MARKS_MAX + 1), "keys, values and tables"),
        ("x = " + "[" * 2_000, "too deep"),
        ("x = " + "9" * 5_000, "4300 digits"),
        ("[[rule]]\nid = 0x" + "f" * 20_000, "number 1"),
        (rule(1, 'verb = [" "]'), "`verb` is empty"),
        (rule(1, 'input_from = ["[z-a]"]'), "not a valid regular expression"),
        (rule(1, f"flags = {['-x'] * (LIST_MAX + 1)}"), "'flags' has more than"),
        ("".join(rule(n, f'text = "x{n}"') for n in range(EXPRESSIONS_MAX + 1)), "expressions and globs"),
        ("".join(rule(n, f'text = "(x{{1,60}}y{n}){{12}}"') for n in range(100)), "instructions"),
    ],
)  # fmt: skip
def test_expensive_files_are_refused(text: str, message: str) -> None:
    """A file that would take the parser, the checks or RE2 too much time or memory is refused with a reason."""
    with pytest.raises(SettingsError) as error:
        parse_rule_file(text, "f.toml")

    assert message in error.value.message
    assert len(error.value.message) < 500


def test_dots_in_strings_and_comments_are_ignored() -> None:
    """Dots in strings and comments do not count as parts of a key."""
    dotted = "a.b.c.d.e.f.g.h"
    keys = f"text = '''{dotted}'''\ninput_from = ['{dotted}', \"\\\"{dotted}\"] # ''' {dotted}"
    text = f"# {dotted} ' \"\n" + rule(1, keys)

    (parsed,) = parse_rule_file(text, "f.toml").rules

    assert parsed.command[0].text == dotted
    assert parsed.command[0].input_from == (dotted, f'"{dotted}')


def test_globs_match_like_fnmatch() -> None:
    """Globs match the same texts as `fnmatch`, whatever characters they contain."""
    rng = random.Random(7)
    for _ in range(5_000):
        glob = "".join(rng.choices("ab*?[]!-.^\\é\n\0", k=rng.randint(0, 6)))
        text = "".join(rng.choices("ab-.[]!^\\é\n\0", k=rng.randint(0, 5)))
        if "-" not in glob:
            assert Globs((glob,)).match(text) == fnmatchcase(text, glob), (glob, text)
    assert Globs(("x[a-c]?", "[!0-9]")).match("xbz")
    assert not Globs(("x[a-c]?", "[!0-9]")).match("7")


@for_each_row(
    ("table", "count", "line"),
    [
        ('input_from = ["*?a*?a*?a*?a*NNb"]', 250, PIPES),
        ('input_from = ["aNN*"]', 1_000, PIPES),
        ('runs_output_of = ["cNN"]', 1_000, PIPES + " | sh"),
        ('variables = ["*?a*NN"]', 400, "; ".join(["x=" + "a" * 40] * 200)),
        ('program = ["*?a*xNN"]', 400, "; ".join(f"{'a' * 60}{number}" for number in range(200))),
        ('program = ["git"]\nverb = ["*?a* x *NN"]', 400, "; ".join(["git aaaaaaaaaaaaaa x y"] * 240)),
        ('text = "(a|b)*a(a|b){30}NN"', 200, "echo " + "ab" * 8_000),
        ('hosts = ["*a*NN"]', 1_000, "echo " + "https://aaaaaa.example/ " * 600),
        ('runs_file_of = ["cNN"]', 1_000, "; ".join(f"tee a{number} b c; ./x{number}" for number in range(120))),
        ('flags = ["--xNN"]\nwithout = ["--NN"]', 1_000, "; ".join(["echo -a -b -c -d"] * 240)),
    ],
)
def test_expensive_lines_are_denied(table: str, count: int, line: str) -> None:
    """Many rules and a long line exceed the budget at the same step each time, and the decision is `deny`."""
    rules = with_builtin_rules(table, count)
    script = parse(line)

    first, second = ([hit.rule.id for hit in rules.match_script(script, PathClassifier("/srv"))] for _ in range(2))

    assert first == second
    assert first[-1] == "too-much"
    decision = Guard(rules).decide(ToolCall("Bash", {"command": f"{line} # x"}))
    assert decision.decision == "deny"


def test_hits_before_the_limit_count() -> None:
    """A denied command stays denied if the rest of the line exceeds the budget."""
    rules = with_builtin_rules('input_from = ["aNN*"]', 1_000)

    decision = Guard(rules).decide(ToolCall("Bash", {"command": f"rm -rf / ; {PIPES}"}))

    assert (decision.decision, decision.rule_id) == ("deny", "delete-whole")


def test_expensive_writes_and_calls_are_denied() -> None:
    """The budget also limits searches in file contents and in the parameters of other tools."""
    text = "x" * 1_000_000
    files = Guard(with_builtin_rules('text = "needleNN"', 100, "file"))
    calls = Guard(with_builtin_rules('text = "needleNN"', 100, "call"))

    written = files.decide(ToolCall("Write", {"file_path": "/srv/a", "content": text}, cwd="/srv"))
    called = calls.decide(ToolCall("Fetch", {"body": text}))

    assert (written.decision, written.rule_id) == ("deny", "too-much")
    assert (called.decision, called.rule_id) == ("deny", "too-much")


def test_a_patch_of_many_files_is_denied() -> None:
    """All files of one call share a budget, so the cost of a patch does not grow with its files."""
    guard = Guard(RuleSet(builtin_file().rules))
    small, large = ("".join(f"*** Add File: a{number}\n+x\n" for number in range(count)) for count in (50, 50_000))

    assert guard.decide(ToolCall("apply_patch", {"input": small}, cwd="/srv")).decision == "allow"
    assert guard.decide(ToolCall("apply_patch", {"input": large}, cwd="/srv")).rule_id == "too-much"


def test_added_lines_of_a_patch_are_searched() -> None:
    """Rules for the text of files apply to the lines that a patch adds, not to those that it removes."""
    guard = Guard(with_builtin_rules('text = "needle0"', 1, "file"))
    patch = "*** Update File: a\n{}needle0\n"

    assert guard.decide(ToolCall("apply_patch", {"input": patch.format("+")}, cwd="/srv")).decision == "deny"
    assert guard.decide(ToolCall("apply_patch", {"input": patch.format("-")}, cwd="/srv")).decision == "allow"


def test_ordinary_lines_stay_within_the_budget() -> None:
    """A long ordinary line is checked completely against a thousand rules."""
    rules = with_builtin_rules('program = ["toolNN", "tNN-*"]\nflags = ["-x"]', 900)
    line = "; ".join(f"git log --grep 'part {number}' && npm test -- file{number}.ts" for number in range(100))

    assert rules.match_script(parse(line), PathClassifier("/srv")) == []
