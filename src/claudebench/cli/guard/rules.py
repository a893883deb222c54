"""`claudebench guard rules`: the rules of the guard, and the remembered answers that cover later calls."""

from __future__ import annotations

import json as jsonlib
from typing import TYPE_CHECKING, Any, TypedDict

import click
import msgspec

from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import (
    RuleLayer,
    builtin_file,
    compose,
    pack_file,
    pack_names,
    shipped_examples,
)
from claudebench.agents.guard.rules.rule_loader import EffectiveRules, RuleLoader, read_rule_text
from claudebench.agents.guard.rules.signature import RuleSigner
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.commands.approval import find_workspace
from claudebench.cli.guard import cwd_option, file_argument
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import PATH, example, json_option, server_options
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import NotFound, Unavailable, nearest

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.cli.client import CommandReply
    from claudebench.client.generated.types import AnswerInForce

RULE_TABLES = ("command", "file", "call")
app = create_group("rules", "claudebench guard rules list")

WITHIN_S = 2.0  # the timeout for reading remembered answers from the server

# The fields that `list` and `show` both print. `from` is a keyword, so this cannot be a class.
RuleSummary = TypedDict("RuleSummary", {"id": str, "severity": str, "tools": list[str], "action": str, "from": str})


class RuleFileStatus(TypedDict, total=False):
    """A rules file, as `guard rules list` reports it. A missing file has only `path` and `exists`."""

    path: str
    exists: bool
    rules: int
    overrides: int
    exceptions: int
    loosens: bool
    error: str | None


def load_rules(cwd: Path) -> EffectiveRules:
    """Return the rules for calls from a directory, as a server with the same settings would."""
    settings = load()
    return RuleLoader(settings.rules_file, RuleSigner(settings.data_dir)).load_sync(str(cwd.absolute()))


def _describe_files(effective: EffectiveRules) -> list[RuleFileStatus]:
    """Describe the rules files in force. The user's file is listed even if it does not exist."""
    files: list[RuleFileStatus] = [
        {
            "path": layer.path,
            "exists": True,
            "rules": len(layer.file.rules),
            "overrides": len(layer.file.overrides),
            "exceptions": len(layer.file.exceptions),
            "loosens": layer.may_loosen,
            "error": layer.load_error or None,
        }
        for layer in effective.layers
    ]
    user_file = str(load().rules_file)
    if user_file not in [layer.path for layer in effective.layers]:
        files.insert(0, {"path": user_file, "exists": False})
    return files


@app.command("list", epilog=example("claudebench guard rules list"))
@cwd_option
@server_options
@json_option
def list_(cwd: Path, json: bool, **server: Any) -> None:
    """List the rules of a directory, and your remembered answers."""
    # `server` holds the connection options, such as --url and --workspace.
    answers = read_answers(**server)
    effective = load_rules(cwd)
    rule_set = effective.rules
    files = _describe_files(effective)
    rules = [
        {**_rule_summary(rule, effective), "shared": rule.shared, "reason": rule.reason} for rule in rule_set.all_rules
    ]
    if json:
        error = rule_set.load_error or None
        answers_json = None if answers is None else [answer.json for answer in answers]
        output.print_json(
            {"version": rule_set.version, "error": error, "files": files, "rules": rules, "answers": answers_json}
        )
        return
    rows = [(rule["id"], rule["action"], rule["from"], rule["reason"]) for rule in rules]
    output.print_table(("id", "action", "from", "reason"), rows)
    output.print_note(
        f"{len(rows)} rules, version {rule_set.version}; to see all of one: claudebench guard rules show ID"
    )
    for file in files:
        output.print_note(f"{file['path']}: {_file_status(file)}")
    if answers:
        print_answers([answer.result for answer in answers])
    elif answers is None:
        output.print_note("the server is not running, so your remembered answers are not listed")
    print_load_error(effective)


def print_load_error(effective: EffectiveRules) -> None:
    """Print why a rules file has no effect, if one has none."""
    if error := effective.rules.load_error:
        output.print_note(f"every call needs approval, because a rules file cannot be loaded: {error}")


@app.command(epilog=example("claudebench guard rules show pipe-to-shell"))
@click.argument("rule_id", metavar="ID", help="Id of the rule.")
@cwd_option
@json_option
def show(rule_id: str, cwd: Path, json: bool) -> None:
    """Show a rule with all its conditions."""
    effective = load_rules(cwd)
    rules = effective.rules
    known = {rule.id: rule for rule in rules.all_rules}
    if rule_id not in known:
        similar = nearest(rule_id, known)
        raise NotFound(f"there is no rule {rule_id!r}" + (f"; did you mean {similar!r}?" if similar else ""))
    rule = known[rule_id]
    values: dict[str, Any] = {
        **_rule_summary(rule, effective),
        "shared": rule.shared,
        "reason": rule.reason,
        "failMode": rule.fail_mode,
    }
    for kind in RULE_TABLES:
        values[kind] = [_non_default_fields(table) for table in getattr(rule, kind)]
    values["examples"] = shipped_examples().get(rule_id, [])
    values["exceptions"] = [_non_default_fields(exception) for exception in rules.exceptions.get(rule_id, ())]
    if json:
        output.print_json(values)
        return
    for name in ("id", "severity", "action", "reason"):
        output.print_text(f"{name:<9} {values[name]}")
    if rule.shared:
        output.print_text(f"{'shared':<9} applies while another agent works in the same {rule.shared}")
    output.print_text(f"{'tools':<9} {', '.join(values['tools'])}")
    output.print_text(f"{'from':<9} {values['from']}")
    _print_tables("command", values["command"], values["examples"])
    _print_tables("file", values["file"])
    _print_tables("call", values["call"])
    _print_tables("except", values["exceptions"])


def _print_tables(label: str, tables: list[dict[str, Any]], examples: list[str] | None = None) -> None:
    """Print each table's conditions on one line, below its example command if there are examples."""
    for index, table in enumerate(tables):
        conditions = "; ".join(f"{key} = {jsonlib.dumps(value)}" for key, value in table.items() if key != "rule")
        if examples:
            output.print_text(f"{label:<9} {examples[index]}")
            output.print_text(f"{'':<9} {conditions}")
        else:
            output.print_text(f"{label:<9} {conditions}")


@app.command(epilog=example("claudebench guard rules check rules.toml"))
@file_argument
@json_option
def check(file: Path, json: bool) -> None:
    """Check a rules file for errors. Exits with 2 if there is one."""
    layer = RuleLayer(str(file), parse_rule_file(read_rule_text(file), str(file)), may_loosen=True)
    version = compose([layer]).version
    rules = len(layer.file.rules)
    if json:
        output.print_json({"file": str(file), "ok": True, "rules": rules, "version": version})
        return
    output.print_text(
        f"{file}: ok, {rules} rule{'' if rules == 1 else 's'}; version with the built-in rules: {version}"
    )


@app.command(epilog=example("claudebench guard rules sign .claudebench/rules.toml"))
@file_argument
@click.option("--data-dir", type=PATH, help="Data directory of the server that will use the file.")
def sign(file: Path, data_dir: Path | None) -> None:
    """Allow a repository's rules file to loosen rules. A changed file must be signed again."""
    text = read_rule_text(file)
    parse_rule_file(text, str(file))
    RuleSigner(load(data_dir=data_dir).data_dir).sign(str(file), text)
    output.print_text(f"{file}: signed. Sign it again after every change.")


def _file_status(file: RuleFileStatus) -> str:
    if not file["exists"]:
        return "does not exist; create it to add your own rules"
    if file["error"]:
        return str(file["error"]).removeprefix(f"{file['path']}: ")
    permission = "can loosen rules" if file["loosens"] else "can only tighten rules"
    return f"rules: {file['rules']}, overrides: {file['overrides']}, exceptions: {file['exceptions']}; {permission}"


def _rule_summary(rule: Rule, effective: EffectiveRules) -> RuleSummary:
    """Summarise a rule. If it names no tools, list the kinds of tools for which it has conditions."""
    tables_by_kind = {"any shell": rule.command, "any writer": rule.file, "any other": rule.call}
    tools = list(rule.tools) or [kind for kind, tables in tables_by_kind.items() if tables]
    origin = _rule_origin(rule, effective)
    return {"id": rule.id, "severity": rule.severity, "tools": tools, "action": rule.action, "from": origin}


def _rule_origin(rule: Rule, effective: EffectiveRules) -> str:
    """Return "built-in", the pack or the path of the file that defines a rule."""
    shipped_files = {"built-in": builtin_file()} | {f"pack {name}": pack_file(name) for name in pack_names()}
    for origin, file in shipped_files.items():
        for shipped in file.rules:
            if shipped.id == rule.id:
                return origin if shipped == rule else f"{origin}, overridden"
    return next(layer.path for layer in effective.layers if any(defined.id == rule.id for defined in layer.file.rules))


def _non_default_fields(table: msgspec.Struct) -> dict[str, Any]:
    values: dict[str, Any] = msgspec.to_builtins(table)
    fields = msgspec.structs.fields(table)
    return {field.name: values[field.name] for field in fields if getattr(table, field.name) != field.default}


def read_answers(url: str, workspace: str | None, token_file: Path | None) -> list[CommandReply[AnswerInForce]] | None:
    """Return the remembered answers of a workspace, or None if the server does not reply."""
    from claudebench.cli.client import connect

    try:
        client = connect(url, workspace, token_file, timeout_s=WITHIN_S)
        reply = client.fetch(lambda server: server.approval.list_remembered())
    except Unavailable:
        return None
    return reply.items(lambda result: result.answers)


def print_answers(answers: list[AnswerInForce]) -> None:
    """Print the user's remembered answers to approval questions, and the calls that each one covers."""
    rows = (
        (
            answer.id,
            answer.state,
            answer.instance_id or "always",
            format_duration(answer.age_ms),
            answer.covers,
        )
        for answer in answers
    )
    output.print_table(("answer", "calls are", "for", "since", "covers"), rows, fold=2)


@app.command(epilog=example("claudebench guard rules revoke a-3"))
@click.argument("answer_id", metavar="ID", help="Id of the answer, such as a-3 or 3.")
@server_options
@json_option
def revoke(answer_id: str, url: str, workspace: str | None, token_file: Path | None, json: bool) -> None:
    """Revoke a remembered answer. Such calls need your approval again."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    answer_id = answer_id if answer_id.startswith("a-") else f"a-{answer_id}"
    if not workspace:
        answers = client.approval.list_remembered(all_workspaces=True).answers
        client.select_workspace(find_workspace(answers, answer_id) or client.workspace)
    revoked = client.fetch(lambda server: server.approval.revoke(answer_id))
    if json:
        output.print_json(revoked.json)
    else:
        output.print_text(f"{revoked.result.covers}: needs your approval again")
