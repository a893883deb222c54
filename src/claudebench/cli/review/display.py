"""Prints the tasks under review. Their texts and diffs are hostile, so `print_lines` escapes control characters."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Any

import click
import msgspec

from claudebench.amounts import describe_usage
from claudebench.cli import output
from claudebench.cli.caller import default_workspace
from claudebench.work.model import LANDED, CodeChange
from claudebench.work.programs.program import last_line
from claudebench.work.review import GROUPS, ReviewItem, count_groups, split_diff

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


Line = tuple[str, str]  # its kind, which selects the colour, and its text
LINE_MAX = 400
OUTPUT_LINES = 20
COLOURS = {"title": "1;7", "file": "1", "header": "2", "hunk": "36", "added": "32", "deleted": "31", "warning": "33"}


def print_json(items: list[ReviewItem], state: dict[str, Any]) -> None:
    output.print_json({**state, "tasks": msgspec.to_builtins(items)})


def print_summary(items: list[ReviewItem], state: dict[str, Any], workspace: str) -> None:
    print_lines([*_summarise(items, state), *_suggest(items, state["reverts"], workspace)])


def print_changes(items: list[ReviewItem], reverts: list[str]) -> None:
    lines = [*_describe_reverts(reverts), *(line for each in items for line in _describe(each))]
    print_lines(lines or [("same", "No change waits for review.")], page=True)


def _summarise(items: list[ReviewItem], state: dict[str, Any]) -> Iterator[Line]:
    titles = count_groups(items)
    if "landed" in titles:
        titles["landed"] += ", check passes" if state["check"] == "passed" else ", unchecked"
    if usage := describe_usage(state.get("usage", {})):
        titles["usage"] = usage
    if titles or not state["reverts"]:
        yield "file", " · ".join(titles.values()) or "Nothing waits for review."
    yield from _describe_reverts(state["reverts"])
    yield from (("warning", f"paused: {_indent(each).lstrip()}") for each in state["pauses"])
    for item in (each for each in items if each.group != "open" or each.worktree):
        yield "same", _title(item)
        change = item.change or CodeChange()
        yield from (("warning", f"       ! {_shorten(each)}") for each in change.warnings)
        last = last_line(change.check.output) if item.group == "check failed" else ""
        place = f"{'in progress' if item.is_in_progress else 'work is kept'} in {item.worktree}"
        texts = item.detail, "" if last in item.detail else last, item.worktree and place
        yield from (("same", f"       {_shorten(each)}") for each in texts if each)


def _describe_reverts(ids: list[str]) -> Iterator[Line]:
    return (("warning", f"the revert of {_shorten(each)} has landed, and is not yet in your branch") for each in ids)


def _suggest(items: list[ReviewItem], reverts: list[str], workspace: str) -> Iterator[Line]:
    """Yield the next commands, each with the first task that it fits."""
    firsts = {each.group.removeprefix("check "): each for each in reversed(items)}
    commands = [command for each in reversed(firsts.values()) for command in each.commands]
    if any(each.group == "open" and not each.worktree for each in items):  # they are counted, but have no row
        commands.append("task list")
    commands = ["review --diff", *sorted(commands)] if "landed" in firsts else sorted(commands)
    if "landed" in firsts or reverts:
        commands.append("review merge")
    option = "" if workspace in {"", default_workspace()} else f" --workspace {workspace}"
    if commands:
        yield "same", "\nNext:" + "".join(f"\n  claudebench {each}{option}" for each in commands)


def _describe(item: ReviewItem) -> Iterator[Line]:
    change = item.change or CodeChange()
    yield "title", f"\n{_title(item)}"
    yield from (("warning", f"! {output.format_cell(each)}") for each in change.warnings)
    texts = (item.detail, change.summary, item.worktree and f"Work is kept in {item.worktree}")
    yield from (("same", f"\n{_indent(each)}") for each in dict.fromkeys(texts) if each)
    if (check := change.check).state != "unchecked":
        yield "hunk", f"\nThe check {check.state}: {output.format_cell(check.command)}"
        yield "header", _indent(check.output)
    for kind, lines in split_diff(change.diff) if change.diff else (("same", each.path) for each in change.files):
        yield kind, f"\n{lines}" if kind == "file" else lines
    if change.is_diff_cut:
        yield "warning", "! This is only the start of the diff. Git has all of it, in the repository of the worker."


def _title(item: ReviewItem) -> str:
    is_unchecked = item.change and item.change.check.state == "unchecked" and item.group in {"landed", "session"}
    label = "merged" if item.commit else ""
    if item.group:
        label = GROUPS[item.group][0].removesuffix(f" on {LANDED}")
    title = f"{item.id:<5}  {label:<15}  {_shorten(item.text)}  {item.size}"
    return "  ".join(filter(None, [title.rstrip(), "unchecked" if is_unchecked else "", describe_usage(item.usage)]))


def _shorten(text: str) -> str:
    line = " ".join(text.split())
    return line if len(line) <= LINE_MAX else f"{line[:LINE_MAX]}..."


def _indent(text: str) -> str:
    return "\n".join(f"    {each}" for each in text.strip("\n").split("\n"))  # so that no line can pose as ours


def indent_end(text: str) -> str:
    """Return the last lines of the output of a check."""
    return _indent("\n".join(text.strip().split("\n")[-OUTPUT_LINES:]))


def print_lines(lines: Iterable[Line], *, page: bool = False) -> None:
    """Print lines, on a terminal in the colours of their kinds."""
    is_coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    text = "\n".join(
        f"\x1b[{COLOURS[kind]}m{line}\x1b[0m" if is_coloured and kind in COLOURS and line else line
        for kind, part in lines
        for line in map(output.escape_controls, part.split("\n"))
    ).lstrip("\n")
    if page and sys.stdout.isatty():
        os.environ.setdefault("LESS", "FRX")  # as in git: colours, and no pager for one screen
        click.echo_via_pager(text, color=is_coloured)
    else:
        click.echo(text, color=is_coloured)
