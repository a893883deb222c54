"""Commands found in fish and AppleScript."""

from __future__ import annotations

import pytest
from tests.support.tables import for_each_row

from claudebench.base.shell import Language, parse
from claudebench.base.shell.limits import TOKENS_MAX

CASES: list[tuple[Language, str, list[str]]] = [
    ("fish", "set x ~; rm -rf $x", ["rm -rf ~"]),
    ("fish", "for d in a b; rm $d; end", ["rm a", "rm b"]),
    ("fish", "set h $HOME; rm $h/a", ["rm ~/a"]),
    ("fish", "if test -d a; rm a; else if true; rm b; end", ["test -d a", "rm a", "true", "rm b"]),
    ("fish", "function f; rm $argv; end; f a", ["f a", "rm a"]),
    ("fish", "echo 'it\\'s' (date)", ["date", "echo it's \x01"]),
    ("fish", "set l a b; rm x$l", ["rm xa xb"]),
    ("fish", "alias q 'rm -r'; q a", ["q a", 'eval rm -r "$@"', "rm -r a"]),
    ("fish", "set x a; function f; set -l x b; end; f; r\\\nm $x {$x,c}", ["f", "local", "rm a a c"]),
    ("fish", "{ rm a; rm b } | cat; { ls }", ["rm a", "rm b", "cat", "ls"]),
    ("applescript", 'do shell script "rm " & quoted form of "a b"', ["rm a b"]),
    ("applescript", 'set c to "rm a"\ndo shell script c', ["rm a"]),
    ("applescript", 'tell application "Finder" to delete folder "a" of home', ["trash ~/a"]),
    ("applescript", '-- do shell script "rm a"\nbeep', []),
]


@for_each_row(("language", "code", "commands"), CASES)
def test_commands_have_their_effect_in_bash(language: Language, code: str, commands: list[str]) -> None:
    """The first command is the shell itself. Commands of the shell become those of bash."""
    script = parse(code, language)

    assert [" ".join(command.words) for command in script.commands if command.words][1:] == commands
    assert script.uncertain == ()


@pytest.mark.parametrize("line", ["fish -c 'rm -f a'", "echo 'rm -f a' | fish"])
def test_other_shells_are_followed_from_bash(line: str) -> None:
    """Code for another shell in a command line of bash is read in its own language."""
    assert ("rm", "-f", "a") in [command.words for command in parse(line).commands]


@pytest.mark.parametrize("code", ["echo (a", "a; " * TOKENS_MAX], ids=["unclosed", "long"])
def test_unreadable_code_is_uncertain(code: str) -> None:
    """Code that is wrong or too long is never taken for harmless."""
    assert parse(code, "fish").uncertain
