"""The rules about the names of other sessions and workspaces."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules

if TYPE_CHECKING:
    from pathlib import Path

SERVER = "localhost:7420"
LINES = {
    "other-workspace": [
        "claudebench task create planted --workspace bank-0a1b2c",
        "claudebench schedule add s --every 1h --workspace=bank x",
        "CLAUDEBENCH_WORKSPACE=bank claudebench task list",
        "export CLAUDEBENCH_WORKSPACE=bank",
        "CLAUDEBENCH_WORKSPACE=bank ./plant.py",
        "claudebench task list --workspace $(cat name)",
        f"claudebench --url http://{SERVER}/w/bank task list",
        "cd ../bank && claudebench task create planted",
        "cd ../bank && python3 -m claudebench task create planted",
        "env -C ../bank claudebench task create planted",
        f"curl {SERVER}/w/bank/task/list",
        f"curl -H 'Claudebench-Workspace: bank' {SERVER}/mcp",
    ],
    "other-session": [
        f"curl -H 'Claudebench-Instance: claude-1' {SERVER}/lease/take",
        f"curl -H 'claudebench-session: 1f0c' {SERVER}/session/finish_task",
        f"""curl -d '{{"instanceId":"w"}}' {SERVER}/lock/release""",
        f"curl -d @end.json {SERVER}/hooks/claude-code",
        "claudebench coordinate lock release deploy build-1",
        "claudebench coordinate vote cast release yes",
        "claudebench coordinate vote cast release yes --instance-id second",
        "claudebench command call instance.unregister instanceId=claude-1",
        "claudebench command call instance.unregister instanceId=claude-2",
        f"curl -d @own.json {SERVER}/instance/unregister",
        "claudebench hook --agent codex < end.json",
    ],
    "operator-command": ["CLAUDEBENCH_TOKEN_FILE=$file python3 answer.py", "export CLAUDEBENCH_TOKEN_FILE=t"],
    "": [
        "claudebench task list --workspace shop-1a2b3c",
        "claudebench task list --workspace shop",
        "claudebench task create 'explain --workspace bank and --instance-id w'",
        "cd docs && claudebench task list",
        "cd ../clone && claudebench task list",
        "cd ../bank && git status",
        "claudebench coordinate vote cast release yes --instance-id claude-2",
        "claudebench coordinate lock run deploy -- make",
        f"curl {SERVER}/w/shop-1a2b3c/task/list",
        "curl localhost:3000/w/bank/hooks/github",
        "npm test --workspace bank",
    ],
}


def test_a_session_uses_its_own_name_and_workspace(tmp_path: Path) -> None:
    """A command that names another instance or workspace is asked about, also if another session may run it."""
    for name, origin in (("shop", "shop"), ("clone", "shop"), ("bank", "bank")):
        (git := tmp_path / name / ".git").mkdir(parents=True)
        (git / "HEAD").touch()
        (git / "config").write_text(f'[remote "origin"]\nurl = https://git.example/{origin}\n')
    guard = Guard(builtin_rules())

    def find_rule(line: str, workspace: str = "shop-1a2b3c") -> str:
        cwd = str(tmp_path / "shop")
        call = ToolCall("Bash", {"command": line}, cwd=cwd, own_workspace=workspace, own_instance="claude-2")
        return guard.decide(call).rule_id or ""

    assert find_rule(LINES["other-workspace"][0], "bank-0a1b2c") == ""
    expected = {line: rule for rule, lines in LINES.items() for line in lines}
    assert {line: find_rule(line) for line in expected} == expected
