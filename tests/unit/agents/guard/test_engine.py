"""The guard: the corpus, rewrites, malformed calls, files, internal errors and the cache."""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard import engine
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.tools import kind_of
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

if TYPE_CHECKING:
    from claudebench.agents.guard.rules.rule_set import Hit

CORPUS: dict[str, list[dict[str, str]]] = tomllib.loads((Path(__file__).parent / "corpus.toml").read_text())


@pytest.fixture(scope="module")
def guard() -> Guard:
    return Guard(builtin_rules())


def corpus_call(case: dict[str, str]) -> ToolCall:
    """Return the call of a case. If the case has a directory, that is the repository of the user dev."""
    within = {"cwd": case["cwd"], "root": case["cwd"], "home": "/home/dev"} if "cwd" in case else {}
    return bash(case["line"], **within)


def bash(line: object, **more: Any) -> ToolCall:
    return ToolCall("Bash", {"command": line}, **more)


@for_each_row("case", CORPUS["stop"])
def test_dangerous_lines_are_stopped(guard: Guard, case: dict[str, str]) -> None:
    """Each `stop` line of the corpus gets its expected decision, with a reason."""
    decision = guard.decide(corpus_call(case))

    assert decision.decision == case["expect"]
    assert decision.reason
    assert decision.rule_id


@for_each_row("case", CORPUS["pass"])
def test_ordinary_lines_are_allowed(guard: Guard, case: dict[str, str]) -> None:
    """Each `pass` line of the corpus is allowed."""
    assert guard.decide(corpus_call(case)).decision == "allow"


@pytest.mark.parametrize(
    ("line", "remaining"),
    [
        ("sudo apt-get install package", "apt-get install package"),
        ("sudo -u me -E FOO=1 make", "FOO=1 make"),
        ("cd x && sudo a | sudo -n b", "cd x && a | b"),
        ("echo é; sudo a", "echo é; a"),
        ("sudo sudo a", "a"),
        ("timeout 5 sudo a", "timeout 5 a"),
        ('echo "$(sudo a)"', 'echo "$(a)"'),
    ],
)
def test_sudo_is_removed(guard: Guard, line: str, remaining: str) -> None:
    """Only the prefix is removed. The rest of the line and the other parameters stay."""
    decision = guard.decide(ToolCall("Bash", {"command": line, "timeout": 5}))

    assert decision.decision == "rewrite"
    assert decision.allow
    assert decision.modified == {"command": remaining, "timeout": 5}


def test_a_rewritten_line_is_checked_again(guard: Guard) -> None:
    """A dangerous command after sudo is denied. For sudo in a nested shell, the guard asks."""
    assert guard.decide(bash("sudo shutdown now")).rule_id == "power"
    assert guard.decide(bash("bash -c 'sudo a'")).decision == "ask"


@for_each_row(
    "params",
    [None, 5, True, [], ["rm -rf /"], {}, {"command": None}, {"command": {"a": 1}}, {"command": 7}, {"cmd": [1]},
     {"command": [[]]}, {"command": "ls", "cmd": {"x": 1}}, {"command": "ls", "script": "rm -rf /"}],
)  # fmt: skip
def test_malformed_shell_calls_are_denied(guard: Guard, params: object) -> None:
    """A shell call without a valid command line is denied, also when it is repeated."""
    assert {guard.decide(ToolCall("Bash", params)).decision for _ in range(15)} == {"deny"}
    assert guard.decide(bash("rm -rf /home")).decision == "deny"


def test_all_forms_of_a_command_are_checked(guard: Guard) -> None:
    """A string, a list of arguments and fields with other names are command lines too."""
    assert guard.decide(ToolCall("shell", "rm -rf /")).decision == "deny"
    assert guard.decide(ToolCall("shell", {"command": ["bash", "-lc", "rm -rf /"]})).decision == "deny"
    assert guard.decide(ToolCall("mcp__box__run_command", {"cmd": "rm -rf /"})).decision == "deny"
    assert guard.decide(ToolCall("shell", {"command": ["sudo", "ls", "a b"]})).modified == {"command": ["ls", "a b"]}


@for_each_row(
    ("tool", "params", "expected"),
    [
        ("Write", {"file_path": "/etc/passwd", "content": ""}, "deny"),
        ("write", {"file_path": "/proc/sys/x"}, "deny"),
        ("Edit", {"file_path": "/usr/bin/env", "old_string": "a", "new_string": "b"}, "deny"),
        ("file.delete", {"path": "/boot/vmlinuz"}, "deny"),
        ("Write", {"file_path": "C:\\Windows\\System32\\x"}, "deny"),
        ("Write", {"file_path": "../../../../../../etc/hosts"}, "deny"),
        ("Write", {"file_path": "~/.ssh/authorized_keys"}, "deny"),
        ("Edit", {"file_path": ".claude/settings.json"}, "ask"),
        ("apply_patch", {"input": "*** Begin Patch\n*** Update File: /etc/hosts\n"}, "deny"),
        ("NotebookEdit", {"notebook_path": "/work/x.ipynb"}, "allow"),
        ("Write", {"file_path": "/work/etc/x"}, "allow"),
        ("Write", {"file_path": "src/a.py"}, "allow"),
        ("Write", {"content": "x"}, "deny"),
        ("Write", {"file_path": 7}, "deny"),
        ("Write", None, "deny"),
        ("Read", {"file_path": "/etc/passwd"}, "allow"),
        ("WebSearch", {"query": "rm -rf /"}, "allow"),
        ("BashOutput", {"bash_id": "1"}, "allow"),
    ],
)
def test_writes_are_checked_by_path(guard: Guard, tool: str, params: object, expected: str) -> None:
    """Tools that write files are checked by the path. Tools that read them are allowed."""
    assert guard.decide(ToolCall(tool, params, cwd="/work/repo")).decision == expected


def test_symbolic_links_are_followed(guard: Guard, tmp_path: Path) -> None:
    """A link to a system directory has its class, and the decision is not cached."""
    (tmp_path / "link").mkdir()
    call = ToolCall("Write", {"file_path": "link/hosts"}, cwd=str(tmp_path))
    assert guard.decide(call).decision == "allow"
    (tmp_path / "link").rmdir()
    (tmp_path / "link").symlink_to("/etc")

    assert guard.decide(call).decision == "deny"


@pytest.mark.parametrize("cwd", ["/srv/shop", "/srv/shop/", "//srv/shop", "/srv/shop/src/.."])
def test_the_spelling_of_the_working_directory_changes_nothing(guard: Guard, cwd: str) -> None:
    """Deleting everything in the repository needs an approval, whichever way an agent writes its path."""
    assert guard.decide(bash("rm -rf *", cwd=cwd, root="/srv/shop")).decision == "ask"


@for_each_row(
    ("line", "expected"),
    [
        ("cd build; rm -rf *", "allow"),
        ("cd dist; rm -rf *", "ask"),
        ("cd 'dist' 2>/dev/null || true\nrm -rf *", "ask"),
        ("cd dist >/dev/null 2>&1; rm -rf *", "ask"),
        ("cd dist || echo 'nothing to do'\nrm -rf *\nls", "ask"),
        ("cd dist && ls; rm -rf *", "ask"),
        ("pushd dist; rm -rf *; popd", "ask"),
        ("cd dist && rm -rf *", "allow"),
        ("cd dist || exit 1; rm -rf *", "allow"),
        ("cd dist && cat > clean.sh <<'EOF'\nrm -rf *\nEOF", "allow"),
        ("cd dist; ls *", "allow"),
        ("mkdir dist; cd dist; rm -rf *", "allow"),
    ],
)
def test_commands_after_a_failing_cd_run_in_the_working_directory(tmp_path: Path, line: str, expected: str) -> None:
    """If the directory of `cd` is missing, the commands after `;` are judged for the working directory."""
    (tmp_path / "build").mkdir(exist_ok=True)

    decision = Guard(builtin_rules()).decide(bash(line, cwd=str(tmp_path), root=str(tmp_path)))

    assert decision.decision == expected
    assert ("no directory dist" in (decision.reason or "")) == (expected == "ask")


def test_blanks_after_a_cd_are_read_in_linear_time(tmp_path: Path, guard: Guard) -> None:
    """In quadratic time, these lines would exceed the time limit of a test."""
    for blanks in range(16_000, 16_100):
        line = "cd x || echo " + " " * blanks + "="
        assert guard.decide(bash(line, cwd=str(tmp_path))).decision == "allow"


def test_home_and_directory_come_from_the_call(guard: Guard) -> None:
    """The home and the working directory of the call determine the classes of a path."""
    assert guard.decide(bash("rm -rf /srv/people/ann", home="/srv/people/ann")).decision == "deny"
    assert guard.decide(bash("rm -rf /work", cwd="/work/repo")).decision == "deny"
    assert guard.decide(bash("rm -rf /work/repo", cwd="/work/repo")).decision == "ask"
    assert guard.decide(bash("rm -rf *", cwd="/")).decision == "deny"


def test_warnings_do_not_stop_a_call(guard: Guard) -> None:
    """A rule with the action `warn` adds its reason to an allowed call."""
    decision = guard.decide(bash("cat very-large-file.txt"))

    assert decision.allow
    assert "large file" in decision.warnings[0]


def test_internal_errors_deny() -> None:
    """An internal error denies the call and is reported. An error of the report has no effect."""
    reported: list[str] = []

    class Broken(RuleSet):
        def match_script(self, *_: object, **__: object) -> list[Hit]:
            raise RuntimeError("broken")

        def match_files(self, *_: object, **__: object) -> dict[str, list[Hit]]:
            raise RuntimeError("broken")

    def report(_: ToolCall, error: Exception) -> None:
        reported.append(str(error))
        raise ValueError("and again")

    guard = Guard(Broken([]), on_error=report)

    assert guard.decide(bash("ls")).decision == "deny"
    assert guard.decide(ToolCall("Write", {"file_path": "x"})).decision == "deny"
    assert reported == ["broken", "broken"]


@for_each_row("field", ToolCall.__struct_fields__)
def test_the_cache_distinguishes_every_field_that_a_decision_reads(field: str) -> None:
    """A call that differs in one field is decided again, unless the field only names the caller."""
    guard = Guard(builtin_rules())
    call = bash("cat large-file", cwd="/srv/shop/src", home="/home/dev", root="/srv/shop")
    other = {"tool": "shell", "params": {"command": "cat large-file "}}.get(field, "/srv")
    first = guard.decide(call)

    is_cached = guard.decide(msgspec.structs.replace(call, **{field: other})) is first

    # A decision that reads `own_workspace` or `own_instance` is not cached (rules/test_own_names.py).
    assert is_cached == (field in {"agent", "session_id", "instance_id", "own_workspace", "own_instance"})


def test_decisions_are_cached(guard: Guard, monkeypatch: pytest.MonkeyPatch) -> None:
    """The cache distinguishes rule sets, and removes the oldest decision when it is full."""
    monkeypatch.setattr(engine, "CACHED_DECISIONS_MAX", 3)
    fresh = Guard(builtin_rules())
    first = fresh.decide(bash("cat large-file"))
    assert fresh.decide(bash("cat large-file")) is first

    for number in range(5):
        fresh.decide(bash(f"ls {number}"))
    assert fresh.decide(bash("cat large-file")) is not first
    fresh.rules = RuleSet(
        parse_rule_file(
            '[[rule]]\nid="x"\nseverity="low"\naction="deny"\nreason="r"\n[[rule.command]]\nprogram=["ls"]', "t"
        ).rules
    )
    assert fresh.decide(bash("ls 4")).decision == "deny"


@for_each_row(
    ("tool", "params", "expected"),
    [
        ("Monitor", {"command": "rm -rf ~"}, "deny"),
        ("run_terminal_cmd", {"command": "rm -rf ~"}, "deny"),
        ("mcp__shell__execute", {"command": "rm -rf ~"}, "deny"),
        ("mcp__desktop-commander__start_process", {"command": "rm -rf ~"}, "deny"),
        ("mcp__ssh__exec-command", {"command": "rm -rf ~"}, "deny"),
        ("functions.exec_command", {"cmd": "rm -rf ~"}, "deny"),
        ("write_stdin", {"session_id": 1, "chars": "rm -rf ~\n"}, "deny"),
        ("mcp__ide__executeCode", {"code": "import shutil; shutil.rmtree('/')"}, "deny"),
        ("run_command", {"command": "rm", "args": ["-rf", "/"]}, "deny"),
        ("mcp__filesystem__move_file", {"source": "x", "destination": "/etc/passwd"}, "deny"),
        ("shell", {"command": "rm -rf *", "workdir": "/"}, "deny"),
        ("mcp__x__anything", {"script": "rm -rf ~"}, "deny"),
        ("mcp__x__anything", {"command": "not ( a shell line"}, "allow"),
        ("mcp__x__process_refund", {"amount": 3}, "allow"),
        ("mcp__ide__executeCode", {"code": "print(1)"}, "allow"),
        ("write_stdin", {"session_id": 1, "chars": "y\n"}, "allow"),
        ("write_stdin", {"session_id": 1, "chars": "\x03"}, "allow"),
        ("write_stdin", {"session_id": 1, "chars": "print('(' + name)\n"}, "allow"),
        ("run_command", {"command": "ls", "args": ["-l"]}, "allow"),
        ("mcp__filesystem__move_file", {"source": "a", "destination": "b"}, "allow"),
        ("shell", {"command": "ls", "workdir": "sub"}, "allow"),
    ],
)
def test_unknown_tools_are_checked_by_their_parameters(guard: Guard, tool: str, params: object, expected: str) -> None:
    """Command lines, code, arguments and directories are checked in the parameters of any tool."""
    assert guard.decide(ToolCall(tool, params, cwd="/work/repo", home="/home/dev")).decision == expected


def test_kinds_of_tools() -> None:
    """Case and the server part of an MCP tool's name are ignored."""
    assert [kind_of(name) for name in ("BASH", "mcp__x__bash", "MultiEdit", "Grep")] == [
        "shell",
        "shell",
        "write",
        "other",
    ]


def test_allow_includes_rewrite() -> None:
    """`allow` and `rewrite` let the tool run, `deny` and `ask` do not."""
    assert [Decision(verdict).allow for verdict in ("allow", "rewrite", "deny", "ask")] == [True, True, False, False]
