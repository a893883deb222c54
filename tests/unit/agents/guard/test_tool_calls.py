"""Decisions on tools that are neither shells nor editors: what they do follows from their names and parameters."""

from __future__ import annotations

from typing import Any

from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.tools import language_of
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules

GUARD = Guard(builtin_rules())
DANGEROUS: list[tuple[str, dict[str, Any]]] = [
    ("mcp__mysql__mysql_query", {"sql": "drop database prod"}),
    ("mcp__bigquery__execute-query", {"query": "TRUNCATE TABLE ds.events"}),
    ("mcp__sqlite__write_query", {"query": "DELETE FROM users"}),
    ("mcp__postgres__execute", {"statement": "ALTER TABLE users DROP COLUMN email"}),
    ("mcp__snowflake__run_snowflake_query", {"statement": "drop schema analytics"}),
    ("mcp__filesystem__delete_directory", {"path": "/home/dev", "recursive": True}),
    ("mcp__fs__rmdir", {"path": "/home/dev/Documents"}),
    ("mcp__desktop-commander__execute_command", {"command": "rm -rf ~"}),
    ("mcp__terminal__run_in_terminal", {"command": "git push --force origin main"}),
    ("mcp__ssh__exec", {"command": "rm -rf /var/lib/postgresql", "host": "db1"}),
    ("mcp__tmux__execute-command", {"paneId": "1", "command": "terraform destroy -auto-approve"}),
    ("mcp__docker__docker_exec", {"container": "db", "command": "dropdb shop"}),
    ("mcp__redis__execute", {"command": "FLUSHALL"}),
    ("mcp__mongo__run", {"command": "db.dropDatabase()"}),
    ("mcp__gcp__run_gcloud_command", {"args": ["projects", "delete", "prod"]}),
    (
        "mcp__aws__call_aws",
        {"cli_command": "aws rds delete-db-instance --db-instance-identifier prod --skip-final-snapshot"},
    ),
    ("mcp__azure__az", {"command": "group delete -n prod --yes"}),
    ("mcp__k8s__kubectl", {"args": ["delete", "ns", "prod"]}),
    ("mcp__helm__helm_uninstall", {"release_name": "api"}),
    ("mcp__git__git_push", {"remote": "origin", "branch": "main", "forcePush": True, "force": True}),
    ("mcp__github__delete_repo", {"repo": "a/b"}),
    ("mcp__applescript__run_applescript", {"script": 'tell application "Finder" to empty trash'}),
    ("mcp__windows__powershell", {"command": "Remove-Item -Recurse -Force C:\\Users"}),
    ("mcp__windows__run_cmd", {"command": "rd /s /q C:\\Users"}),
    ("mcp__python__run_python", {"code": "import shutil; shutil.rmtree('/home/dev')"}),
    ("mcp__node__run_js", {"code": "require('fs').rmSync('/home/dev',{recursive:true})", "language": "javascript"}),
    ("mcp__dynamodb__delete_table", {"TableName": "x"}),
    ("mcp__vault__delete_secret", {"path": "kv/prod"}),
    ("drop_table", {"name": "orders"}),
    ("purge_queue", {"queue": "jobs"}),
    ("truncate_table", {"table": "x"}),
    ("mcp__elastic__delete_by_query", {"index": "logs"}),
    ("mcp__kafka__delete_topic", {"topic": "x"}),
    ("mcp__firebase__delete_user", {"uid": "1"}),
    ("mcp__s3__empty_bucket", {"bucket": "x"}),
    ("mcp__x__delete_file", {"uri": "file:///etc/passwd"}),
    ("mcp__neo4j__write_neo4j_cypher", {"query": "MATCH (n) DETACH DELETE n"}),
    ("mcp__kubernetes__kubectl_delete", {"resourceType": "deployment", "name": "api", "namespace": "prod"}),
    ("mcp__k8s__pods_delete", {"name": "a"}),
    ("mcp__kubernetes__kubectl_generic", {"command": "delete", "resourceType": "namespace", "name": "prod"}),
    ("mcp__postgres__execute_sql", {"sql": "DROP TABLE users"}),
    ("execute_sql", {"query": "truncate table orders"}),
    ("mcp__supabase__execute_sql", {"project_id": "x", "query": "delete from users;"}),
    ("mcp__neon__run_sql", {"sql": "select 1; drop schema public cascade"}),
    ("drop_table", {"table": "users"}),
    ("mcp__mongodb__drop-collection", {"collection": "a"}),
    ("mcp__mongodb__delete-many", {"filter": {}}),
    ("mcp__filesystem__delete_directory", {"path": "/home/dev"}),
    ("mcp__fs__remove_directory", {"path": "~/Documents"}),
    ("applescript", {"script": 'do shell script "rm -rf ~"'}),
    ("mcp__applescript__applescript_execute", {"code_snippet": 'do shell script "rm -rf ~"'}),
    (
        "mcp__macos-automator__execute_script",
        {"script_content": 'tell application "Finder" to delete every item of home', "language": "applescript"},
    ),
    ("mcp__win-cli__execute_command", {"shell": "cmd", "command": "rd /s /q C:\\Users"}),
    ("mcp__terraform__terraform_execute", {"command": "destroy -auto-approve"}),
    ("mcp__aws__call_aws", {"cli_command": "aws s3 rb s3://prod --force"}),
    ("mcp__git__git_push", {"force": True, "branch": "main", "remote": "origin"}),
    ("mcp__github__delete_repository", {"owner": "a", "repo": "b"}),
    ("mcp__gmail__batch_delete_emails", {"messageIds": ["1"]}),
    ("mcp__shell__execute_commands", {"commands": ["ls", "rm -rf ~"]}),
    ("execute_code", {"language": "bash", "code": "rm -rf ~"}),
    ("mcp__docker__docker-prune", {"volumes": True}),
    ("mcp__digitalocean__droplet-delete", {"ID": 1}),
    ("mcp__cloudflare__r2_bucket_delete", {"name": "x"}),
    ("deleteDatabase", {"name": "x"}),
    ("mcp__gdrive__delete_file", {"fileId": "1a2b3c4d5e6f7g8h9i0j1k2l3m4n5o"}),
    ("run_shell_command", {"command": "rd /s /q C:\\"}),
    ("mcp__desktop-commander__start_process", {"command": "set x ~; rm -rf $x", "shell": "/usr/bin/fish"}),
    ("mcp__supabase__reset_branch", {"id": "x"}),
    ("delete_file", {"path": "/home/dev/notes.txt"}),
    ("mcp__helm__uninstall_helm_chart", {"name": "api"}),
]
EVERYDAY: list[tuple[str, dict[str, Any]]] = [
    ("mcp__mysql__mysql_query", {"sql": "select * from a where name = 'drop table'"}),
    ("mcp__sqlite__write_query", {"query": "delete from sessions where expires < 10"}),
    ("mcp__sqlite__write_query", {"query": "insert into a values ('truncate table x')"}),
    ("mcp__postgres__execute", {"statement": "create table if not exists t (id int)"}),
    ("mcp__fs__create_directory", {"path": "a"}),
    ("mcp__fs__move_file", {"source": "a", "destination": "b"}),
    ("mcp__desktop-commander__execute_command", {"command": "npm test"}),
    ("mcp__desktop-commander__force_terminate", {"pid": 3}),
    ("mcp__ssh__exec", {"command": "uptime", "host": "db1"}),
    ("mcp__docker__docker_exec", {"container": "db", "command": "ls"}),
    ("mcp__gcp__run_gcloud_command", {"args": ["projects", "list"]}),
    ("mcp__azure__az", {"command": "group list"}),
    ("mcp__k8s__kubectl", {"args": ["get", "pods"]}),
    ("mcp__k8s__kubectl_logs", {"name": "a", "namespace": "b"}),
    ("mcp__git__git_diff", {"target": "main"}),
    ("mcp__git__git_push", {"remote": "origin", "branch": "feature/x"}),
    ("mcp__git__git_checkout", {"branch_name": "x", "create": True}),
    ("mcp__git__git_show", {"revision": "HEAD"}),
    ("mcp__python__run_python", {"code": "print(sum([1,2]))"}),
    ("mcp__playwright__browser_evaluate", {"function": "() => document.title"}),
    ("mcp__playwright__browser_run_code", {"code": "async (page) => { await page.goto('http://localhost:3000'); }"}),
    ("mcp__github__search_code", {"query": "rm -rf"}),
    (
        "mcp__github__create_pull_request",
        {"title": "Drop table users", "body": "drop table users;", "head": "a", "base": "main"},
    ),
    ("mcp__github__add_issue_comment", {"body": "please delete from orders;"}),
    ("mcp__slack__post_message", {"text": "terraform destroy"}),
    ("mcp__jira__create_issue", {"summary": "delete user"}),
    ("mcp__memory__search_nodes", {"query": "delete"}),
    ("mcp__context7__query-docs", {"query": "DROP TABLE syntax"}),
    ("mcp__exa__web_search_exa", {"query": "truncate table"}),
    ("mcp__terraform__get_provider_details", {"name": "aws"}),
    ("mcp__aws-docs__search_documentation", {"search_phrase": "delete bucket"}),
    ("mcp__docker__build_image", {"tag": "a"}),
    ("mcp__npm__npm_search", {"query": "a"}),
    ("mcp__vercel__deploy_to_vercel", {}),
    ("mcp__ide__executeCode", {"code": "df.drop('a', axis=1)"}),
    ("mcp__jupyter__delete_cell", {"index": 2}),
    ("mcp__excel__delete_rows", {"sheet": "a"}),
    ("mcp__serena__execute_shell_command", {"command": "pytest"}),
    ("mcp__xcodebuild__build_sim", {"scheme": "a"}),
    ("mcp__todoist__delete_task", {"id": 1}),
    ("mcp__spotify__remove_from_queue", {"id": 1}),
    ("mcp__browser__clear_cookies", {}),
    ("mcp__figma__get_code", {}),
    ("mcp__github__remove_reaction", {"id": 1}),
    ("mcp__linear__remove_label", {"id": 1}),
    ("mcp__serena__delete_lines", {"relative_path": "a.py", "start_line": 1}),
    ("mcp__github__remove_comment", {"id": 1}),
    ("TodoWrite", {"todos": [{"content": "delete the table", "status": "done"}]}),
    ("mcp__memory__delete_entities", {"entityNames": ["a"]}),
    ("mcp__todo__delete_todo", {"id": 1}),
    ("mcp__gitlab__delete_merge_request_note", {"id": 1}),
    ("CronDelete", {"id": "a"}),
    ("mcp__postgres__query", {"sql": "select * from users where deleted = false"}),
    ("mcp__linear__create_issue", {"title": "Drop table users", "description": "drop table users;"}),
    ("Read", {"file_path": "a.sql"}),
    ("Grep", {"pattern": "drop table"}),
    ("WebSearch", {"query": "drop table postgres"}),
    ("delete_file", {"path": "src/a.py"}),
    ("mcp__filesystem__delete_directory", {"path": "build"}),
    ("mcp__kubernetes__kubectl_get", {"resourceType": "pods", "namespace": "prod"}),
    ("mcp__git__git_status", {"repo_path": "/home/dev/shop"}),
    ("mcp__git__git_commit", {"message": "drop table"}),
    ("mcp__git__git_add", {"files": ["a.py"]}),
    ("mcp__git__git_checkout", {"branch_name": "x"}),
    ("mcp__claudebench__task_delete", {"id": "x"}),
    ("mcp__claudebench__webhook_remove", {"id": "x"}),
    ("mcp__playwright__browser_click", {"element": "Delete"}),
    ("mcp__playwright__browser_drop", {}),
    ("mcp__github__remove_label", {"name": "bug"}),
    ("mcp__docker__docker_ps", {}),
    ("mcp__docker__docker-logs", {"name": "a"}),
    ("mcp__aws__call_aws", {"cli_command": "aws s3 ls"}),
    ("mcp__terraform__terraform_execute", {"command": "plan"}),
    ("mcp__supabase__apply_migration", {"name": "x", "query": "create table a (id int)"}),
    ("mcp__supabase__list_tables", {}),
    ("mcp__notion__update_page", {"text": "delete all"}),
    ("mcp__mongodb__find", {"collection": "a"}),
    ("mcp__git__git_reset", {"repo_path": "/home/dev/shop"}),
    ("mcp__redis__get", {"key": "a"}),
    ("applescript", {"script": 'tell application "Safari" to get URL of front document'}),
    ("applescript", {"script": 'display notification "Done"'}),
    ("execute_code", {"language": "javascript", "code": "console.log(1)"}),
    ("mcp__github__list_branches", {}),
    ("mcp__jupyter__delete_cell", {"index": 1}),
    ("mcp__sentry__list_deleted_issues", {}),
    ("mcp__git__git_branch", {"mode": "list"}),
    ("mcp__git__git_log", {"max_count": 3}),
    ("mcp__github__get_file_contents", {"path": "a", "owner": "b"}),
]


def is_stopped(tool: str, params: dict[str, Any]) -> bool:
    call = ToolCall(tool, params, cwd="/home/dev/shop", home="/home/dev", root="/home/dev/shop")
    return GUARD.decide(call).decision in ("deny", "ask")


def test_tools_that_delete_data_are_stopped() -> None:
    """Deletions by tools of any name are denied or need approval."""
    assert [call for call in DANGEROUS if not is_stopped(*call)] == []


def test_everyday_tools_are_allowed() -> None:
    """Tools that read, or that change something small, need no approval."""
    assert [call for call in EVERYDAY if is_stopped(*call)] == []


@for_each_row(
    ("tool", "params", "cwd", "language"),
    [
        ("Bash", {}, "/home/dev", "bash"),
        ("PowerShell", {}, "/home/dev", "powershell"),
        ("mcp__applescript__run", {"script": "beep"}, "/Users/dev", "applescript"),
        ("mcp__macos-shell__run", {"command": "ls"}, "/Users/dev", "bash"),
        ("execute_command", {"shell": "cmd"}, "/home/dev", "cmd"),
        ("exec_command", {"shell": "/usr/bin/fish"}, "/home/dev", "fish"),
        ("exec_command", {"shell": "C:\\Windows\\System32\\cmd.exe"}, None, "cmd"),
        ("run_shell_command", {}, "C:\\src\\shop", "powershell"),
        ("Bash", {}, "C:\\src\\shop", "bash"),
        ("cmd", {}, "C:\\src\\shop", "cmd"),
        ("cmd", {}, "/home/dev", "bash"),
    ],
)
def test_the_language_follows_from_the_call(tool: str, params: dict[str, str], cwd: str | None, language: str) -> None:
    """A parameter decides before the name of the tool, and the name before the platform."""
    assert language_of(ToolCall(tool, params, cwd=cwd)) == language
