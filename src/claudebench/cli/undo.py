"""`claudebench undo`: lists what agents have changed in checkouts, and takes it back."""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING, Any

import click

from claudebench.cli import output
from claudebench.cli.output import errors, format_cell
from claudebench.cli.parsing.groups import GroupWithDefault
from claudebench.cli.parsing.options import PATH, example, json_option, with_client, with_global_client
from claudebench.errors import SettingsError, count_noun

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

REPLY_WITHIN_S = 3_600.0  # the server may have to scan or write a whole checkout
ACTIONS = ("restore", "remove", "history", "merge", "skip", "lost")  # what needs attention is next to the question
LINE_KINDS = {"d": "file", "@": "hunk", "+": "added", "-": "deleted"}
SUMMARY_MAX = 80  # characters
USES_INDEX = re.compile(r"\bgit (add|mv|rm|commit)\b")
TARGET_HELP = "A call (c-41), an agent (claude-1) or a task (t-17)."

undo = GroupWithDefault("undo", default="apply", epilog=example("claudebench undo t-17 --only src/app.py"))
undo.help = """Take back what a call, an agent or a task did to your files.

`claudebench undo` lists the latest calls. `claudebench undo TARGET [--only PATH] [--yes]` shows what would change, and
asks. Later changes by others are kept. Needs the operator token."""


@undo.command(epilog=example("claudebench undo c-41"))
@click.argument("target", required=False, help=TARGET_HELP)
@click.option("--only", type=PATH, metavar="PATH", multiple=True, help="Only this file or directory. Can be repeated.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_client
@json_option
def apply(client: TerminalClient, target: str | None, only: tuple[Path, ...], yes: bool, json: bool) -> int:
    """Undo a target, or list the calls. The word `apply` can be left out."""
    if not target or target == "list":
        if only or yes:
            raise SettingsError("name the call, the agent or the task to undo; `claudebench undo` lists them")
        _list_calls(client, json=json)
        return 0
    selection, calls = _select(client, target, only)
    plan = preview = client.call("undo.preview", **selection)
    if not json:
        _print_preview(preview, target)
    if preview["files"] and (yes or (not json and _confirm(preview["files"]))):
        plan = client.call("undo.apply", fingerprint=preview["fingerprint"], **selection)
    failed = [step for step in plan["steps"] if step["action"] == "skip" and step not in preview["steps"]]
    if json:
        output.print_json(plan)
    elif plan["undoId"]:
        _print_steps([step | {"action": "failed"} for step in failed])
        state = "Not complete: remove the cause, and repeat the command" if failed else "Done"
        if any(USES_INDEX.search(each["summary"]) for each in calls):
            output.print_note("What was staged or committed has stayed so. Look at `git status` before you commit.")
        output.print_text(f"{state}. To take this back: claudebench undo {plan['undoId']}")
    return errors.FAILED if failed else 0


@undo.command(epilog=example("claudebench undo show t-17 src/app.py"))
@click.argument("target", help=TARGET_HELP)
@click.argument("paths", metavar="[PATH]...", type=PATH, nargs=-1, help="Only these files or directories.")
@with_client
@json_option
def show(client: TerminalClient, target: str, paths: tuple[Path, ...], json: bool) -> None:
    """Print what a call, an agent or a task has changed."""
    from claudebench.cli.review.display import print_lines

    found = client.call("undo.diff", **_select(client, target, paths)[0])
    if json:
        output.print_json(found)
        return
    text = found["diff"].removesuffix("\n") or f"No change of such a file by {target} is saved."
    print_lines(((LINE_KINDS.get(line[:1], "same"), line) for line in text.split("\n")), page=True)
    if found["isCutOff"]:
        output.print_note("this is only the start of the diff; name a file or a directory to see the rest")


@undo.command(epilog=example("claudebench undo forget .env"))
@click.argument("path", type=PATH, help="A file or a directory. It need not exist any more.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--save-again", is_flag=True, help="Erase nothing, and save a forgotten path again from now on.")
@with_global_client
@json_option
def forget(client: TerminalClient, path: Path, yes: bool, save_again: bool, json: bool) -> None:
    """Erase all saved versions of a file, and save it no more."""
    full = format_cell(name := str(_resolve(path)))
    if not (yes or save_again):
        warning = f"No change of {full} can then be undone, not even a deletion."
        if json or not sys.stdin.isatty():
            raise SettingsError(f"to erase the saved versions, add --yes. {warning}")
        if not click.confirm(f"Erase the saved versions? {warning}", err=True):
            return
    erased = client.call("undo.forget", timeout_s=REPLY_WITHIN_S, path=name, saveAgain=save_again)
    text = f"erased {count_noun(erased['versions'], 'version')} of {count_noun(erased['files'], 'file')}"
    text = f"{full} is saved again" if save_again else text if erased["files"] else f"nothing of {full} is saved"
    output.print_json(erased) if json else output.print_text(text)


def _list_calls(client: TerminalClient, *, json: bool) -> None:
    found = client.call("undo.list", allWorkspaces=not client.workspace)
    if json:
        output.print_json(found)
        return
    if rows := list(map(_describe_call, found["calls"])):
        output.print_table(("id", "age", "agent", "task", "checkout", "changes", "call"), rows, fold=2)
    if not (status := client.call("undo.status"))["isLocal"]:
        output.print_note("there is no undo for your checkouts with a server on another machine")
    elif not status["isOn"]:
        output.print_note('undo is off, so nothing new is saved; set undo = "on", and type: claudebench restart')
    elif not rows:
        place = "this repository" if client.workspace else "any checkout"
        output.print_note(f"there is nothing to undo in {place}; to revert a landed task: claudebench review reject")


def _describe_call(call: dict[str, Any]) -> tuple[str, ...]:
    from claudebench.core.telemetry.timestamps import format_duration

    counts = [(call[kind], kind) for kind in ("deleted", "changed", "created") if call[kind]]
    parts = [f"{f'{count:,}' if at else count_noun(count, 'file')} {kind}" for at, (count, kind) in enumerate(counts)]
    undone = "undone" if call["undone"] == sum(count for count, _ in counts) else "partly undone"
    marks = (call["history"] and f"lost {call['history']:.30}", call["notSaved"] and "not saved")
    changes = ", ".join(filter(None, (*parts, *marks, call["undone"] and undone)))
    age = format_duration(call["ageMs"])
    checkout = Path(call["checkout"]).name
    return call["id"], age, call["instanceId"], call["task"], checkout, changes, shorten(call["summary"], SUMMARY_MAX)


def _select(client: TerminalClient, target: str, paths: tuple[Path, ...]) -> tuple[dict[str, Any], list[Any]]:
    """Turn the client to the workspace of a target. Return the parameters that name its changes, and its calls."""
    from claudebench.cli.client import select_workspace_of
    from claudebench.machine.repository import find_repository
    from claudebench.machine.workspace import as_exact

    client.timeout_s = REPLY_WITHIN_S
    calls = client.call("undo.list", target=target, allWorkspaces=not client.workspace, limit=200)["calls"]
    if not calls and not click.get_current_context().params["workspace"]:
        select_workspace_of(client, target)
    if len(names := sorted({each["workspace"] for each in calls})) > 1:
        raise SettingsError(f"{target} exists in {' and '.join(names)}; choose one with --workspace {names[0]}")
    if names:
        client.select_workspace(as_exact(names[0]))
    only = list(map(_resolve, paths))
    for at, full in enumerate(only):
        if calls and not any(full.is_relative_to(each["checkout"]) for each in calls):
            here = find_repository(full)  # another worktree than that of the calls, with the same files
            only[at] = full.relative_to(here.root) if here and here.root else paths[at]
    return {"target": target, "only": list(map(str, only))}, calls


def _resolve(path: Path) -> Path:
    """Return a path as the snapshots have it. A link is saved itself, so only those in its directories are followed."""
    try:
        full = Path(os.path.normpath(path.absolute()))
    except FileNotFoundError:  # the working directory was deleted, but the shell still knows its name
        full = Path(os.path.normpath(Path(os.environ.get("PWD", "/"), path)))
    return full.parent.resolve() / full.name


def _print_preview(plan: dict[str, Any], target: str) -> None:
    here = _resolve(Path())
    checkout = Path(plan["checkout"])
    if not here.is_relative_to(checkout):
        output.print_text(f"In {format_cell(str(checkout))}:")
    order = {action: number for number, action in enumerate(ACTIONS)}
    _print_steps(sorted(plan["steps"], key=lambda step: order.get(step["action"], len(order))))
    if skipped := next((checkout / step["path"] for step in plan["steps"] if step["action"] == "skip"), None):
        path = shlex.quote(format_cell(str(skipped).removeprefix(f"{here}/")))
        output.print_note(f"To see what is skipped: claudebench undo show {target} {path}")
    if not plan["files"]:
        output.print_text("Nothing can be taken back." if plan["steps"] else "Nothing is left to undo.")


def _print_steps(steps: list[dict[str, Any]]) -> None:
    lines: dict[tuple[str, str], list[str]] = {}
    for step in steps:
        count = f" ({count_noun(step['files'], 'file')})" if step["path"].endswith("/") and step["files"] else ""
        lines.setdefault((step["action"], step["detail"]), []).append(step["path"] + count)
    width = max((len(paths[0]) for (_, detail), paths in lines.items() if detail), default=0)
    for (action, detail), paths in lines.items():
        output.print_text(format_cell(f"{action:<8} {', '.join(paths):<{width}}  {detail}".rstrip()))


def _confirm(files: int) -> bool:
    if sys.stdin.isatty():
        return click.confirm(f"Change {count_noun(files, 'file')}?", err=True)
    output.print_note(f"This is only a preview. To change {count_noun(files, 'file')}, add --yes.")
    return False
