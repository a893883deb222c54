"""`claudebench undo`: lists what agents have changed in checkouts, and reverts it."""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.output import errors, format_cell
from claudebench.cli.parsing.groups import GroupWithDefault
from claudebench.cli.parsing.options import PATH, example, json_option, with_client, with_global_client
from claudebench.errors import SettingsError, count_noun

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import SavedCall, UndoPlan, UndoStep

REPLY_WITHIN_S = 3_600.0  # the server may have to scan or write a whole checkout
WRITING_ACTIONS = ("restore", "remove", "history", "merge")
# Steps that need attention are printed last, next to the confirmation prompt.
ACTION_ORDER = (*WRITING_ACTIONS, "skip", "unsure", "lost")
LINE_KINDS = {"d": "file", "@": "hunk", "+": "added", "-": "deleted"}  # by the first character of a diff line
SUMMARY_MAX = 80  # characters
FILE_NAME_MAX = 24  # characters; a longer name would widen the list
CHANGES_GIT_INDEX = re.compile(r"\bgit (add|mv|rm|commit)\b")
TARGET_HELP = "A call (c-41), an agent (claude-1) or a task (t-17)."

undo = GroupWithDefault("undo", default="apply", epilog=example("claudebench undo t-17 --only src/app.py"))
undo.help = """Undo what a call, an agent or a task did to your files.

`claudebench undo [--only PATH]` lists the latest changes. `claudebench undo TARGET [--only PATH] [--yes]` shows what
would change, and asks for confirmation. Changes by others are kept. Needs the operator token."""


@undo.command(epilog=example("claudebench undo c-41"))
@click.argument("target", required=False, help=TARGET_HELP)
@click.option("--only", type=PATH, metavar="PATH", multiple=True, help="Only this file or directory. Can be repeated.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_client
@json_option
def apply(client: TerminalClient, target: str | None, only: tuple[Path, ...], yes: bool, json: bool) -> int:
    """Undo a target, or list the calls. The word `apply` can be left out."""
    if not target or target == "list":
        if yes:
            raise SettingsError("name the call, the agent or the task to undo; `claudebench undo` lists them")
        _list_calls(client, only, json=json)
        return 0
    calls = _find_calls(client, target)
    paths = _to_snapshot_paths(only, calls)
    reply = client.fetch(lambda server: server.undo.plan(target, only=paths, timeout_s=REPLY_WITHIN_S))
    plan = reply.result
    if not json:
        _print_plan(plan, target)

    is_confirmed = yes
    with_unsure = False
    if not yes and not json:
        # Plan before asking, so that the answer covers no file that changes while the question is open.
        complete = None if only else _plan_with_unsure(client, target, plan)
        is_confirmed = not plan.files or _confirm(plan.files)
        if complete and is_confirmed and _confirm_unsure(plan):
            plan = complete
            with_unsure = True
    if plan.files and is_confirmed:
        reply = client.fetch(
            lambda server: server.undo.apply(
                plan.fingerprint, target, only=paths, with_unsure=with_unsure, timeout_s=REPLY_WITHIN_S
            )
        )

    result = reply.result
    failed_steps = _find_failures(plan, result)
    if json:
        output.print_json(reply.json)
    elif result.undo_id:
        _print_result(result.undo_id, failed_steps, calls)
    return errors.FAILED if failed_steps else 0


@undo.command(epilog=example("claudebench undo show t-17 src/app.py"))
@click.argument("target", help=TARGET_HELP)
@click.argument("paths", metavar="[PATH]...", type=PATH, nargs=-1, help="Only these files or directories.")
@with_client
@json_option
def show(client: TerminalClient, target: str, paths: tuple[Path, ...], json: bool) -> None:
    """Print what a call, an agent or a task has changed."""
    from claudebench.cli.review.display import page_lines

    calls = _find_calls(client, target)
    only = _to_snapshot_paths(paths, calls)
    reply = client.fetch(lambda server: server.undo.diff(target, only=only, timeout_s=REPLY_WITHIN_S))
    if json:
        output.print_json(reply.json)
        return
    text = reply.result.diff.removesuffix("\n") or f"No change of such a file by {target} is saved."
    page_lines((LINE_KINDS.get(line[:1], "same"), line) for line in text.split("\n"))
    if reply.result.is_cut_off:
        output.print_note("this is only the start of the diff; name a file or a directory to see the rest")


@undo.command(epilog=example("claudebench undo forget .env"))
@click.argument("path", type=PATH, help="A file or a directory. It need not exist any more.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--save-again", is_flag=True, help="Erase nothing, and save a forgotten path again from now on.")
@with_global_client
@json_option
def forget(client: TerminalClient, path: Path, yes: bool, save_again: bool, json: bool) -> None:
    """Erase all saved versions of a file, and stop saving it."""
    absolute_path = str(_resolve(path))
    shown_path = format_cell(absolute_path)
    if not (yes or save_again):
        warning = f"No change of {shown_path} can then be undone, not even a deletion."
        if json or not sys.stdin.isatty():
            raise SettingsError(f"to erase the saved versions, add --yes. {warning}")
        if not click.confirm(f"Erase the saved versions? {warning}", err=True):
            return
    reply = client.fetch(
        lambda server: server.undo.forget(absolute_path, save_again=save_again, timeout_s=REPLY_WITHIN_S)
    )
    erased = reply.result
    if json:
        output.print_json(reply.json)
    elif save_again:
        output.print_text(f"{shown_path} is saved again")
    elif erased.files:
        output.print_text(f"erased {count_noun(erased.versions, 'version')} of {count_noun(erased.files, 'file')}")
    else:
        output.print_text(f"nothing of {shown_path} is saved")


def _list_calls(client: TerminalClient, only: tuple[Path, ...], *, json: bool) -> None:
    """Print the latest calls that can be undone, and a note if there are none or undo is unavailable."""
    paths = [str(_resolve(path)) for path in only]
    reply = client.fetch(lambda server: server.undo.list(all_workspaces=not client.workspace, only=paths))
    if json:
        output.print_json(reply.json)
        return
    rows = [_format_row(call) for call in reply.result.calls]
    if rows:
        output.print_table(("id", "age", "agent", "task", "checkout", "changes", "call"), rows, fold=2)
    status = client.undo.status()
    if not status.is_local:
        output.print_note("there is no undo for your checkouts with a server on another machine")
    elif not status.is_on:
        output.print_note('undo is off, so nothing new is saved; set undo = "on", and type: claudebench restart')
    elif only and not rows:
        output.print_note("no change of this path is saved")
    elif not rows:
        place = "this repository" if client.workspace else "any checkout"
        output.print_note(f"there is nothing to undo in {place}; to revert a landed task: claudebench review reject")
    elif not only and sys.stdout.isatty():
        output.print_note("To list every change of a file, including your own: claudebench undo --only PATH")


def _format_row(call: SavedCall) -> tuple[str, ...]:
    from claudebench.core.telemetry.timestamps import format_duration

    age = format_duration(call.age_ms)
    checkout = Path(call.checkout).name
    summary = shorten(call.summary, SUMMARY_MAX)
    return call.id, age, call.instance_id, call.task, checkout, _describe_changes(call), summary


def _describe_changes(call: SavedCall) -> str:
    """Return a summary such as `3 files deleted, 1 changed, partly undone`."""
    counts = {"deleted": call.deleted, "changed": call.changed, "created": call.created}
    parts: list[str] = []
    for kind, count in counts.items():
        if count:
            amount = f"{count:,}" if parts else _name_files(call, count)
            parts.append(f"{amount} {kind}")
    if call.history:
        parts.append(f"lost {call.history[:30]}")
    if call.not_saved:
        parts.append("not saved")
    if call.undone:
        parts.append("undone" if call.undone == sum(counts.values()) else "partly undone")
    return ", ".join(parts)


def _name_files(call: SavedCall, count: int) -> str:
    """Name a call's only file if its command does not. That is often a database or a log of another program."""
    if len(call.paths) == 1:
        name = Path(call.paths[0]).name
        if name not in call.summary and len(name) <= FILE_NAME_MAX:
            return name
    return count_noun(count, "file")


def _find_calls(client: TerminalClient, target: str) -> list[SavedCall]:
    """Return a target's calls. Also switch the client to their workspace."""
    from claudebench.base.machine.workspace import as_exact
    from claudebench.cli.client import select_workspace_of

    calls = client.undo.list(
        target=target, all_workspaces=not client.workspace, limit=200, timeout_s=REPLY_WITHIN_S
    ).calls
    if not calls and not click.get_current_context().params["workspace"]:
        # The target may name an agent in another workspace.
        select_workspace_of(client, target)
    workspaces = sorted({call.workspace for call in calls})
    if len(workspaces) > 1:
        names = " and ".join(workspaces)
        raise SettingsError(f"{target} exists in {names}; choose one with --workspace {workspaces[0]}")
    if workspaces:
        client.select_workspace(as_exact(workspaces[0]))
    return calls


def _to_snapshot_paths(paths: tuple[Path, ...], calls: list[SavedCall]) -> list[str]:
    """Convert paths from the command line to the `only` parameter of the undo commands.

    A path inside the calls' checkouts becomes absolute. A path in another worktree becomes relative to that worktree,
    so that the server finds the same file in the calls' checkouts. Any other path is sent as it was typed.
    """
    from claudebench.base.machine.repository import find_repository

    converted = []
    for path in paths:
        absolute = _resolve(path)
        if not calls or any(absolute.is_relative_to(call.checkout) for call in calls):
            converted.append(str(absolute))
            continue
        repository = find_repository(absolute)
        if repository and repository.root:
            converted.append(str(absolute.relative_to(repository.root)))
        else:
            converted.append(str(path))
    return converted


def _resolve(path: Path) -> Path:
    """Make a path absolute and resolve its symbolic links, except a final one: snapshots save the link itself."""
    try:
        absolute = path.absolute()
    except FileNotFoundError:  # the working directory was deleted, but the shell still knows its name
        absolute = Path(os.environ.get("PWD", "/"), path)
    normalised = Path(os.path.normpath(absolute))
    return normalised.parent.resolve() / normalised.name


def _print_plan(plan: UndoPlan, target: str) -> None:
    """Print what an undo would do, and how to inspect a skipped file."""
    working_dir = _resolve(Path())
    checkout = Path(plan.checkout)
    if not working_dir.is_relative_to(checkout):
        output.print_text(f"In {format_cell(str(checkout))}:")
    positions = {action: position for position, action in enumerate(ACTION_ORDER)}
    _print_steps(sorted(plan.steps, key=lambda step: positions.get(step.action, len(positions))))
    # The row for the whole checkout only counts what git has changed.
    skipped_steps = [step for step in plan.steps if step.action == "skip" and step.path != "."]
    if skipped_steps:
        path = str(checkout / skipped_steps[0].path).removeprefix(f"{working_dir}/")
        output.print_note(f"To see what is skipped: claudebench undo show {target} {shlex.quote(format_cell(path))}")
    unsure_steps = [step for step in plan.steps if step.action == "unsure"]
    if unsure_steps:
        path = shlex.quote(format_cell(str(checkout / unsure_steps[0].path).removeprefix(f"{working_dir}/")))
        output.print_note(f"Unsure files are kept. To revert one: claudebench undo {target} --only {path}")
    elif not plan.files:
        output.print_text("Nothing can be undone." if plan.steps else "Nothing is left to undo.")


def _find_failures(plan: UndoPlan, result: UndoPlan) -> list[UndoStep]:
    """Return the writes that have failed. The server reports each as a `skip` that was not in the plan."""
    if all(step in result.steps for step in plan.steps if step.action in WRITING_ACTIONS):
        return []  # the other rows can change at any moment, as when a running program opens its database
    return [step for step in result.steps if step.action == "skip" and step not in plan.steps]


def _print_result(undo_id: str, failed_steps: list[UndoStep], calls: list[SavedCall]) -> None:
    """Print the outcome of an applied undo, and the command that reverts it."""
    from msgspec.structs import replace

    _print_steps([replace(step, action="failed") for step in failed_steps])
    if any(CHANGES_GIT_INDEX.search(call.summary) for call in calls):
        output.print_note("Git's index and commits were not reverted. Look at `git status` before you commit.")
    outcome = "Not complete: remove the cause, and repeat the command" if failed_steps else "Done"
    output.print_text(f"{outcome}. To revert this: claudebench undo {undo_id}")


def _print_steps(steps: list[UndoStep]) -> None:
    """Print one line for each combination of action and detail, with all the paths that share it."""
    paths_by_outcome: dict[tuple[str, str], list[str]] = {}
    for step in steps:
        label = step.path
        if step.path.endswith("/") and step.files:
            label += f" ({count_noun(step.files, 'file')})"
        paths_by_outcome.setdefault((step.action, step.detail), []).append(label)
    path_width = max((len(paths[0]) for (_, detail), paths in paths_by_outcome.items() if detail), default=0)
    for (action, detail), paths in paths_by_outcome.items():
        line = f"{action:<8} {', '.join(paths):<{path_width}}  {detail}"
        output.print_text(format_cell(line.rstrip()))


def _plan_with_unsure(client: TerminalClient, target: str, plan: UndoPlan) -> UndoPlan | None:
    """Return the plan that also reverts the unsure changes. Return None if it adds nothing or nobody can be asked."""
    if not sys.stdin.isatty() or all(step.action != "unsure" for step in plan.steps):
        return None
    complete = client.undo.plan(target, with_unsure=True, timeout_s=REPLY_WITHIN_S)
    return complete if complete.fingerprint != plan.fingerprint else None


def _confirm_unsure(plan: UndoPlan) -> bool:
    files = sum(max(step.files, 1) for step in plan.steps if step.action == "unsure")
    verb = "Also revert" if plan.files else "Revert"
    return click.confirm(f"{verb} {count_noun(files, 'unsure file')}?", err=True)


def _confirm(files: int) -> bool:
    """Prompt the user to confirm the undo. Without a terminal, print a hint and return False."""
    if sys.stdin.isatty():
        return click.confirm(f"Change {count_noun(files, 'file')}?", err=True)
    output.print_note(f"This is a dry run. To change {count_noun(files, 'file')}, add --yes.")
    return False
