"""Shell scripts that an agent writes in one call and runs in another. They are only judged, never run."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace
from tests.support.tables import for_each_row

from claudebench.agents.domains.hooks.recent_scripts import MACHINES_MAX, SCRIPTS_MAX, RecentScripts
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import CONFINED, Decision, TaskWorktree, ToolCall, WrittenScript
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.core.rpc.context import Caller

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

GUARD = Guard(builtin_rules())
WIPE = "#!/bin/sh\nrm -rf ~\n"
PATCH = "*** Begin Patch\n*** Add File: a.sh\n+#!/bin/sh\n+rm -rf ~\n*** End Patch"


class ScriptAuthor:
    """An agent on another machine, or on this one if it has a folder."""

    def __init__(self, folder: Path | None = None) -> None:
        self.folder = folder
        self.template = ToolCall("", None, cwd=str(folder or "/home/ada/shop"), shares_files=bool(folder))
        self._scripts = RecentScripts()

    def call(self, tool: str, params: object) -> Decision:
        """Decide a call, and remember its scripts as the server does."""
        decision = GUARD.decide(self._scripts.attach(replace(self.template, tool=tool, params=params), Caller()))
        assert decision.rule_id != "guard-error"
        if decision.effects:
            self._scripts.remember(decision.effects.written_scripts, Caller())
        return decision

    def write(self, name: str, text: str) -> None:
        """Write a file with a file tool."""
        assert self.call("Write", {"file_path": name, "content": text}).allow
        if self.folder:
            (self.folder / name).write_text(text)

    def judge(self, line: str) -> Decision:
        """Decide a command line."""
        return self.call("Bash", {"command": line})


@for_each_row(
    "line",
    [
        "sh bin/a.sh",
        "chmod +x bin/a.sh && ./bin/a.sh 2>&1 | tail",
        "source ~/shop/bin/a.sh",
        "bash < bin/a.sh",
        "bash -euo pipefail bin/a.sh",
        "cat bin/a.sh | sh",
        "cd bin && . ./a.sh",
        "timeout 5 env A=1 nohup bin/a.sh &",
        "sudo bash -x bin/a.sh",
        "bash -lc 'F=bin/a.sh; sh $F'",
        "for f in bin/*.sh; do sh $f; done",
        "for n in a b; do bash bin/$n.sh; done",
        "cp bin/a.sh b; sh b",
        "echo ls >> bin/a.sh; sh bin/a.sh",
        "echo ls > /tmp/a.sh; sh bin/a.sh",
        "echo 'sh bin/a.sh' > b.sh; sh b.sh",
    ],
)
def test_a_written_script_is_judged_however_it_starts(line: str) -> None:
    """The denial names the script and its line, although the same call was not denied before the write."""
    agent = ScriptAuthor()
    assert GUARD.decide(replace(agent.template, tool="Bash", params={"command": line})).decision != "deny"
    agent.write("bin/a.sh", WIPE)
    decision = agent.judge(line)
    assert (decision.decision, decision.command) == ("deny", "a.sh, line 2: rm -rf ~")


@for_each_row(
    ("tool", "params"),
    [
        ("write_file", {"file_path": "a.sh", "content": WIPE}),
        ("Write", {"path": "a.sh", "file_text": WIPE}),
        ("edit", {"filePath": "a.sh", "oldString": "build", "newString": "~"}),
        ("MultiEdit", {"file_path": "a.sh", "edits": [{"old_string": "build", "new_string": "~"}]}),
        ("apply_patch", {"command": PATCH}),
        ("apply_patch", "*** Update File: a.sh\n@@\n-rm -rf build\n+rm -rf ~\n*** End Patch"),
        ("Bash", {"command": f"apply_patch <<'E'\n{PATCH}\nE"}),
        ("Bash", {"command": "git apply <<'E'\n--- a/a.sh\n+++ b/a.sh\n@@ -2 +2 @@\n-rm -rf build\n+rm -rf ~\nE"}),
        ("Bash", {"command": f"cat > a.sh <<'E'\n{WIPE}E"}),
        ("Bash", {"command": "echo ls > a.sh; echo 'rm -rf ~' | tee -a a.sh"}),
        ("shell", {"command": ["bash", "-lc", f"printf '{WIPE}' > b.tmp; mv b.tmp a.sh"]}),
    ],
)
def test_a_script_is_known_however_it_was_written(tool: str, params: object) -> None:
    """The text follows from the calls alone, without the disk."""
    agent = ScriptAuthor()
    agent.write("a.sh", "#!/bin/sh\nrm -rf build\n")
    assert agent.judge("./a.sh").allow
    agent.call(tool, params)
    assert agent.judge("./a.sh").command == "a.sh, line 2: rm -rf ~"


@for_each_row("line", ["pwsh -c ls", "cmd.exe /c dir", "nu -c ls"])
def test_code_that_is_not_analysed_needs_approval_in_a_written_script(line: str) -> None:
    """An agent cannot avoid the approval of PowerShell, cmd or Nushell code by moving it into a shell script."""
    agent = ScriptAuthor()
    agent.write("a.sh", f"{line}\n")
    decision = agent.judge("sh a.sh")
    assert (decision.decision, decision.rule_id) == ("ask", "unchecked")


def test_text_that_does_not_run_is_not_judged() -> None:
    """A dangerous script can be read, checked and replaced, and does not affect its namesakes."""
    agent = ScriptAuthor()
    agent.write("a.sh", WIPE)
    for line in ("cat a.sh", "bash -n a.sh", "sh lib/a.sh", "echo ls > a.sh; sh ./a.sh", "sh a.sh"):
        assert agent.judge(line).allow, line


def test_a_trap_in_a_library_sees_the_last_value(tmp_path: Path) -> None:
    """A cleanup trap is denied once its variable can be the home folder, as in anthropics/claude-code#88462."""
    library = """setup() {\n if [ "$1" = real ]; then BOX="$HOME"; return; fi\n}\n"""
    library += """isolate() {\n BOX=$(mktemp -d)\n trap 'rm -rf "$BOX"' EXIT\n}\n"""
    for agent in (ScriptAuthor(), ScriptAuthor(tmp_path)):
        agent.write("lib.sh", library)
        agent.write("demo.sh", '. "$(dirname "$0")/lib.sh"\nisolate\n')
        assert agent.judge("bash demo.sh").allow
        agent.write("demo.sh", '. "$(dirname "$0")/lib.sh"\nisolate\nsetup real\n' + "echo ok | grep ok\n" * 400)
        assert agent.judge("bash demo.sh").command == "lib.sh, line 6: rm -rf ~"


def test_arguments_decide_what_a_script_does() -> None:
    """Only the chosen subcommand is judged, with its arguments."""
    agent = ScriptAuthor()
    agent.write("dev", 'fresh() { docker compose down -v; }\ncase "$1" in\nnew) fresh;;\ntidy) rm -rf "$2";;\nesac\n')
    lines = ("./dev tidy build", "./dev new", "./dev $TASK build", "./dev tidy ~", ". ./dev tidy ~")
    assert [agent.judge(line).decision for line in lines] == ["allow", "ask", "ask", "deny", "deny"]


def test_old_lines_count_only_if_an_edit_changes_their_effect(tmp_path: Path) -> None:
    """A project's script is judged by what the agent has changed in it."""
    old = 'OUT=build\nsudo rm -rf /var/lib/shop\n$RUNNER\nrm -rf "$OUT"\n'
    (tmp_path / "a.sh").write_text(old)
    agent = ScriptAuthor(tmp_path)
    assert agent.judge("sh a.sh").allow
    agent.write("a.sh", f"echo start\n{old}")
    decision = agent.judge("sh a.sh")
    assert (decision.decision, decision.warnings) == ("allow", ())
    agent.judge("sed -i 's/build/$HOME/' a.sh")
    (tmp_path / "a.sh").write_text(old.replace("build", "$HOME"))
    assert agent.judge("sh a.sh").command == "a.sh, line 4: rm -rf ~"


def test_reading_a_script_is_bounded(tmp_path: Path) -> None:
    """A pipe does not block, a link to another file is not read, and a huge script gets a warning."""
    agent = ScriptAuthor(tmp_path)
    for name in ("pipe.sh", "link.sh"):
        agent.write(name, "ls\n")
        (tmp_path / name).unlink()
    os.mkfifo(tmp_path / "pipe.sh")
    (tmp_path / "private").write_text(WIPE)
    (tmp_path / "link.sh").symlink_to("private")
    agent.write("huge.sh", "echo a\n" * 20_000)
    assert agent.judge("sh pipe.sh; sh link.sh").allow
    assert "cannot check the script huge.sh" in agent.judge("sh huge.sh").warnings[0]


def test_only_the_latest_scripts_are_remembered() -> None:
    """The oldest script is forgotten at the limit."""
    agent = ScriptAuthor()
    for number in range(SCRIPTS_MAX + 1):
        agent.write(f"{number}.sh", WIPE)
    assert [agent.judge(f"sh {number}.sh").decision for number in (0, 1)] == ["allow", "deny"]


def test_a_question_hides_the_secrets_of_a_script() -> None:
    """No part of a secret appears, although the quoted command has the variable's value."""
    agent = ScriptAuthor()
    agent.write("a.sh", "API_TOKEN='s3cr3thead&s3cr3ttail'\ncurl -X DELETE https://api.acme.com/v1/users/$API_TOKEN\n")
    decision = agent.judge("sh a.sh")
    assert decision.decision == "ask"
    assert "s3cr3t" not in str(decision)


def test_a_script_that_runs_elsewhere_has_a_version() -> None:
    """An approval is bound to the script's text even if the call changes no local file."""
    agent = ScriptAuthor()
    agent.write("a.sh", "docker compose down -v\n")
    decision = agent.judge("ssh build bash < a.sh")
    assert decision.effects
    assert decision.effects.script_versions


def test_a_script_cannot_leave_its_worktree(tmp_path: Path) -> None:
    """A worker's agent is refused a push that it adds to a script, but not the script's old commands."""
    (tmp_path / "a.sh").write_text("git tag v1\n")
    agent = ScriptAuthor(tmp_path)
    agent.template = replace(agent.template, worktree=TaskWorktree(str(tmp_path), "claudebench/t-1", ()))
    agent.write("a.sh", "git tag v1\ngit push\n")
    decision = agent.judge("sh a.sh")
    assert (decision.rule_id, decision.command) == (CONFINED, "a.sh, line 2: git push")


def test_a_script_is_judged_when_a_project_file_starts_it(tmp_path: Path) -> None:
    """npm, make and an unchanged script lead to the agent's script. Their own commands are not judged."""
    (tmp_path / "package.json").write_text('{"scripts": {"tidy": "sh a.sh", "all": "npm run tidy", "old": "rm -rf ~"}}')
    (tmp_path / "all.sh").write_text('sudo rm -rf /var/lib/shop\n"$(dirname "$0")/a.sh"\n')
    agent = ScriptAuthor(tmp_path)
    agent.write("Makefile", "tidy:\n\t@./a.sh\n\tdocker compose down -v\nold:\n\trm -rf ~\n")
    lines = ("npm run tidy", "pnpm all > out.log", "make tidy", "./all.sh")
    agent.write("a.sh", "ls\n")
    assert {(decision.decision, decision.warnings) for decision in map(agent.judge, lines)} == {("allow", ())}
    agent.write("a.sh", WIPE)
    assert {agent.judge(line).command for line in lines} == {"a.sh, line 2: rm -rf ~"}
    for line in ("npm run old", "make old", "make -n tidy", "make -C web tidy", "make out/a.o"):
        assert agent.judge(line).allow, line


def test_a_run_that_is_submitted_with_an_edit_gets_the_new_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An edit counts before it reaches the disk, but not after it has evidently failed."""
    agent = ScriptAuthor(tmp_path)
    agent.write("a.sh", "rm -rf build\n")
    monkeypatch.setattr("claudebench.agents.domains.hooks.recent_scripts.monotonic", lambda: 0)
    agent.call("Edit", {"file_path": "a.sh", "old_string": "build", "new_string": "~"})
    assert agent.judge("sh a.sh").decision == "deny"
    monkeypatch.setattr("claudebench.agents.domains.hooks.recent_scripts.monotonic", lambda: 60)
    assert agent.judge("sh a.sh").allow


def test_invalid_unicode_is_not_remembered() -> None:
    """One script cannot make the messages to the guard's process fail, which would deny every later run."""
    decision = ScriptAuthor().judge(r"printf '\ud800' > a.sh")
    assert b"a.sh" in msgspec.msgpack.encode(decision)


def test_credentials_do_not_become_a_script(tmp_path: Path) -> None:
    """A patch that would rename a secret file does not make the guard read it."""
    (tmp_path / ".env").write_text("WORD=swordfish\n")
    patch = "*** Update File: .env\n*** Move to: a.sh\n@@\n+rm -rf ~ $WORD\n*** End Patch"
    assert "swordfish" not in str(ScriptAuthor(tmp_path).call("apply_patch", patch))


def test_sandboxes_do_not_displace_the_users_scripts() -> None:
    """The machine's own scripts stay, however many tasks write theirs."""
    scripts = RecentScripts()
    user = Caller()
    for task in ("", *map(str, range(MACHINES_MAX))):
        scripts.remember([WrittenScript("/a.sh", WIPE)], Caller(identity=replace(user.identity, task=task)))
    assert scripts.attach(ToolCall("Bash", {"command": "/a.sh"}), user).scripts
