"""What a user reads about an `ask`, and whether it is only about one file."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

if TYPE_CHECKING:
    from pathlib import Path

GUARD = Guard(builtin_rules())
PROFILE = "/home/dev/.zshrc"
NETRC = "/home/dev/.netrc"


def ask(tool: str, params: object, rules: RuleSet | None = None) -> Decision:
    """Return the decision on a call, which must be `ask`."""
    params = {"command": params} if isinstance(params, str) else params
    decision = GUARD.decide(ToolCall(tool, params, cwd="/home/dev/shop", home="/home/dev"), rules)
    assert decision.decision == "ask"
    return decision


def test_reasons_of_the_engine_lose_their_advice() -> None:
    """A user reads neither the advice for the model nor the command again."""
    strict = RuleSet(GUARD.rules.rules, mode="strict")
    broken = RuleSet((), load_error="a.toml: line 1")
    endings = {
        "npm publish": (None, "which cannot be undone."),
        "$(cat a) b": (None, "at run time."),
        "bash -c 'sudo make'": (None, "cannot remove here."),
        "foo -- purge all": (strict, "arguments of foo."),
        "ls": (broken, "a.toml: line 1."),
    }
    for line, (rules, ending) in endings.items():
        assert ask("Bash", line, rules).consequence.endswith(ending)


def test_padding_turns_no_denial_into_a_question() -> None:
    """A line that exceeds a limit is denied, also if a rule asks about its start."""
    for start in ("ls", "npm publish"):
        for padding in ("true;" * 3_000, " " * 17_000):
            decision = GUARD.decide(ToolCall("Bash", {"command": f"{start}; {padding} rm -rf /"}))
            assert decision.decision == "deny"


def test_a_question_hides_nothing_after_a_failing_cd(tmp_path: Path) -> None:
    """An approval of one file does not cover what then happens in the working directory."""
    call = ToolCall("Bash", {"command": "cd dist; cat ~/.netrc; rm -rf *"}, cwd=str(tmp_path), home="/home/dev")
    decision = GUARD.decide(call)

    assert (decision.decision, decision.file_use) == ("ask", "")


def test_a_quoted_full_stop_hides_nothing() -> None:
    """Only the last sentence is advice, so a name that an agent chooses cannot end the text early."""
    text = "here is no directory a. Harmless, so this deletes all."

    assert Decision("ask", f"t{text} Stop.").consequence == f"T{text}"


def test_other_reasons_are_shown_whole() -> None:
    """A reason of one sentence, or one that begins in upper case, loses only the quoted command."""
    for reason in ("Production [eu]. Only on Mondays.", "Production"):
        assert Decision("ask", f"{reason} [make]", command="make").consequence == reason


@for_each_row(
    ("tool", "params", "use"),
    [
        ("Edit", {"file_path": PROFILE, "new_string": "a"}, f"changing {PROFILE}"),
        ("Bash", "echo >> ~/.zshrc && echo a >> ../.zshrc", f"changing {PROFILE}"),
        ("Bash", "sed -i s/a/b/ ~/.zshrc", f"changing {PROFILE}"),
        ("Bash", "head -n 5 ~/.netrc", f"reading {NETRC}"),
        ("Read", {"file_path": NETRC, "limit": 5}, f"reading {NETRC}"),
        ("mcp__ssh__read_file", {"path": NETRC, "host": "a"}, ""),
        ("Bash", "cat ~/.netrc ~/.pgpass", ""),
        ("Bash", "cat ~/.netrc; npm publish", ""),
        ("Bash", "cat ~/.netrc; $(cat a) b", ""),
        ("Bash", "ssh a cat ~/.netrc", ""),
        ("Bash", "rm ~/.netrc", ""),
        ("Bash", "echo a | sudo tee -a ~/.zshrc", ""),
        ("Edit", {"file_path": "/home/dev/.claude/settings.json", "new_string": "a"}, ""),
        ("Write", {"file_path": ".env", "content": "LD_PRELOAD=a.so"}, ""),
    ],
)
def test_a_question_about_one_file_names_its_use(tool: str, params: object, use: str) -> None:
    """Content, another file, rule or machine, a doubt, and the settings of agents need an answer each time."""
    assert ask(tool, params).file_use == use
