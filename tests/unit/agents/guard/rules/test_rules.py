"""Rules files: errors, conditions, versions and classes of paths."""

from __future__ import annotations

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.conditions.command_conditions import OTHER_CONDITIONS
from claudebench.agents.guard.conditions.rule_tables import CommandMatch
from claudebench.agents.guard.conditions.word_conditions import WORD_CONDITIONS
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet
from claudebench.base.shell import parse
from claudebench.errors import SettingsError

HEAD = '[[rule]]\nid = "r"\nseverity = "low"\naction = "deny"\nreason = "no"\n'


@for_each_row(
    ("text", "expected"),
    [
        ("[[rul]]", ["f.toml", "'rul'", "'rule'"]),
        ("rule = 1", ["f.toml", "[[rule]]"]),
        ("[[rule", ["f.toml"]),
        (HEAD.replace("reason", "raeson") + '[[rule.command]]\nprogram=["a"]', ["'r'", "'raeson'", "'reason'"]),
        (HEAD + '[[rule.command]]\nprogramm=["a"]', ["'r'", "'programm'", "'program'"]),
        (HEAD + '[[rule.command]]\npaths=["hom"]', ["'r'", "'hom'", "'home'"]),
        (HEAD.replace("deny", "denny") + '[[rule.command]]\nprogram=["a"]', ["'denny'", "use deny"]),
        (HEAD + '[[rule.command]]\nprogram="a"', ["'r'", "array"]),
        (HEAD + '[[rule.command]]\ntext="("', ["'r'", "regular expression"]),
        (HEAD, ["'r'", "rule.command"]),
        (HEAD + "[[rule.command]]", ["'r'", "everything"]),
        (HEAD.replace("deny", "rewrite") + '[[rule.command]]\nprogram=["a"]', ["'r'", "wrapped"]),
        (2 * (HEAD + '[[rule.command]]\nprogram=["a"]\n'), ["'r'", "twice"]),
    ],
)
def test_invalid_files_are_refused(text: str, expected: list[str]) -> None:
    """The error names the file, the rule, the wrong key and the most similar valid one."""
    with pytest.raises(SettingsError) as error:
        parse_rule_file(text, "f.toml")

    assert [word for word in expected if word not in error.value.message] == []


@for_each_row(
    ("table", "line", "fits"),
    [
        ('program=["a*"]', "abc", True),
        ('program=["a"]', "/x/a", True),
        ('program=["a"]', "b", False),
        ('program=["a"]\nflags=["-r --rec", "-f"]', "a -xrf", True),
        ('program=["a"]\nflags=["-r --rec", "-f"]', "a -r", False),
        ('program=["a"]\nflags=["--recursive"]', "a --recur", True),
        ('program=["a"]\nflags=["-f"]', "a -- -f", False),
        ('program=["a"]\nwithout=["--lease"]', "a --lease=x", False),
        ('program=["git"]\nverb=["go"]', "git -C dir go", True),
        ('program=["a"]\nverb=["go"]', "a stop go", False),
        ('program=["a"]\nverb=["go"]\noperands="m.*"', "a go x main", True),
        ('program=["a"]\nverb=["go"]\noperands_max=1', "a go x y", False),
        ('program=["a"]\noption=["of="]\npaths=["device"]', "a if=/dev/sda of=x", False),
        ('program=["a"]\noption=["of="]\npaths=["device"]', "a of=/dev/sda", True),
        ('program=["a"]\noption=["-C", "--dir"]\npaths=["home"]', "a -C ~ x", True),
        ('program=["a"]\noption=["-C", "--dir"]\npaths=["home"]', "a --dir=~ x", True),
        ('program=["a"]\noption=["-C", "--dir"]\npaths=["home"]', "a -C x ~", False),
        ('program=["a"]\nvariables=["X=*y*"]', "X=xyz a", True),
        ('program=["a"]\nvariables=["X=*y*"]', "export X=xyz; b && a", True),
        ('program=["a"]\nvariables=["X=*y*"]', "a; export X=xyz", False),
        ('variables=["X=*"]\npaths=["system"]', "X=src:/etc/x a", True),
        ('variables=["X=*"]\npaths=["system"]', "X=-Dx=/etc/x a", True),
        ('variables=["X=*"]\npaths=["system"]', "X=src/etc/x Y=/etc/x a", False),
        ('writes=["system"]', "cp /etc/x y", False),
        ('writes=["system"]', "cp y /etc/x", True),
        ('writes=["system"]', "dd if=y of=/etc/x", True),
        ('writes=["system"]', "a > /etc/x", True),
        ('writes=["system"]', "a < /etc/x", False),
        ('program=["sh"]\nruns_output_of=["get"]', "get | tee x | sh", True),
        ('program=["sh"]\nruns_output_of=["get"]', "get | sh file", False),
        ('program=["a"]\nwrapped=["sudo"]', "sudo nice a", True),
        ('program=["a"]\ntext="(?i)drop"', "a <<< 'DROP x'", True),
        ('program=["a"]\ninput_paths=["credentials"]', "cat ~/.netrc | a", True),
        ('program=["a"]\ninput_from=["cat *.sql"]', "a < x.sql", True),
        ('program=["a"]\ninput_from=["cat *.sql"]', "a > x.sql", False),
        ('program=["a"]\nsql=["drop"]', "a -c 'drop table x'", True),
        ('program=["a"]\nsql=["drop"]', "a -c 'select 1'", False),
        ('program=["a"]\nabout=["prod"]', 'a "$PROD_URL"', True),
        ('program=["a"]\nabout=["prod"]', 'b "$PROD_URL" | a', False),
        ('mentions=["credentials"]', "scp -i ~/.ssh/id_rsa a b:", False),
        ('mentions=["credentials"]', "a f=@~/.ssh/id_rsa", True),
    ],
)
def test_tables_match_commands(table: str, line: str, fits: bool) -> None:  # noqa: FBT001
    """Each key of a table has its documented effect."""
    rules = RuleSet(parse_rule_file(f"{HEAD}[[rule.command]]\n{table}", "t").rules)

    assert bool(rules.match_script(parse(line), PathClassifier())) is fits


def test_the_version_depends_on_the_content() -> None:
    """Equal rules have the same version, different rules have different ones."""
    one = parse_rule_file(HEAD + '[[rule.command]]\nprogram=["a"]', "t").rules
    other = parse_rule_file(HEAD + '[[rule.command]]\nprogram=["b"]', "t").rules

    assert RuleSet(one).version == RuleSet(list(one)).version != RuleSet(other).version
    assert len(builtin_rules().version) == 12


def test_builtin_reasons_suggest_an_alternative() -> None:
    """Each built-in reason is a sentence, and those of denials have a second one with an alternative."""
    rules = builtin_rules().rules

    assert len(rules) >= 15
    assert not [rule.id for rule in rules if len(rule.reason.split()) < 8], "a reason needs at least eight words"
    assert not [rule.id for rule in rules if rule.action == "deny" and rule.reason.count(".") < 2], (
        "the reason of a denial needs a second sentence: what to do instead"
    )


def test_rules_can_be_limited_to_tools() -> None:
    """A rule with `tools` applies only to these, and ignores case."""
    (rule,) = parse_rule_file(
        HEAD.replace("reason", 'tools = ["mcp__*"]\nreason') + '[[rule.command]]\nprogram=["a"]', "t"
    ).rules

    assert rule.covers("MCP__x__bash")
    assert not rule.covers("Bash")


@for_each_row(
    ("path", "expected"),
    [
        ("/", "root"), ("//", "root"), ("/./*", "root"), ("/tmp/..", "root"), ("~", "home"), ("~/*", "home"),
        ("/home/ann", "home"), ("/etc/x", "system"), ("/var", "system"), ("/usr/local/x", "local"), ("..", "parent"),
        ("../x/..", "parent"), (".", "workdir"), ("*", "workdir"), ("/dev/sda", "device"),
        ("~/.ssh/id_rsa", "credentials"),
        ("\0/*", "unknown"),
    ],
)  # fmt: skip
def test_paths_have_classes(path: str, expected: str) -> None:
    """The class depends on the target of a path, not on its spelling."""
    assert expected in PathClassifier().classify(path)


@for_each_row("path", ["x", "./x", "/tmp/x", "/dev/null", "/home/ann/x", "~/x", "/var/tmp/x", "\x01/*", "\0", "a/../b"])
def test_ordinary_paths_have_no_class(path: str) -> None:
    """A path inside a workspace or a temporary directory has no class."""
    assert PathClassifier().classify(path) == frozenset()


def test_every_condition_of_a_command_is_checked() -> None:
    """Each key of a command rule has a condition, or is one of the keys that change what another one looks at."""
    checked = {key for keys, _ in WORD_CONDITIONS + OTHER_CONDITIONS for key in keys}
    modifiers = {"program", "except_program"}
    assert checked | modifiers == set(CommandMatch.__struct_fields__)
