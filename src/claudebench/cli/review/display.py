"""Prints the tasks under review. Their texts and diffs are untrusted, so `print_lines` escapes control characters."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import click
import msgspec

from claudebench.amounts import describe_usage
from claudebench.cli import output
from claudebench.cli.caller import default_workspace
from claudebench.work.model import CheckResult, CodeChange
from claudebench.work.programs.program import last_line
from claudebench.work.review.items import ReviewItem, count_groups, split_diff

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.work.review.overview import ReviewOverview

Line = tuple[str, str]
"""A kind and a text. The kind selects one of the ANSI `COLOURS`; the kind `same` has no colour."""
LINE_MAX = 400  # characters
OUTPUT_LINES = 20  # shown from the end of the check output
PASSED_OUTPUT_LINES = 3
HEALTHY_GROUPS = ("landed", "no task", "elsewhere")
COLOURS = {"title": "1;7", "file": "1", "header": "2", "hunk": "36", "added": "32", "deleted": "31", "warning": "33"}


def print_json(result: object) -> None:
    output.print_json(msgspec.to_builtins(result))


def print_summary(overview: ReviewOverview, workspace: str) -> None:
    print_lines([*_summarise(overview), *_suggest_commands(overview, workspace)])


def print_changes(items: list[ReviewItem], *, with_passed_output: bool) -> None:
    lines = [line for item in items for line in _describe_change(item, with_passed_output=with_passed_output)]
    print_lines(lines or [("same", "No change waits for review.")], page=True)


def _summarise(overview: ReviewOverview) -> Iterator[Line]:
    """Yield a headline with the size of each group, then the warnings, then the tasks."""
    headline = count_groups(overview.tasks)
    if "landed" in headline:
        headline["landed"] += ", check passes" if overview.check == "passed" else ", unchecked"
    if usage := describe_usage(overview.usage or {}):
        headline["usage"] = usage
    yield "file", " · ".join(headline.values()) or "Nothing waits for review."
    for reason in overview.pauses:
        yield "warning", f"paused: {_indent(reason).lstrip()}"
    for item in overview.tasks:
        if _has_row(item):
            yield from _summarise_task(item)


def _has_row(item: ReviewItem) -> bool:
    """Return whether the summary lists a task. An open task without a worktree is only counted."""
    return item.group != "open" or bool(item.worktree)


def _summarise_task(item: ReviewItem) -> Iterator[Line]:
    """Yield a task's lines in the summary: its title, warnings, details such as the check's error, and its worktree."""
    yield "same", _title(item)
    change = item.change or CodeChange()
    for warning in change.warnings:
        yield "warning", f"       ! {shorten(warning)}"
    details = [item.detail] if item.detail else []
    check_error = last_line(change.check.output)
    if item.group == "check failed" and check_error not in item.detail:
        details.append(check_error)
    details += [*item.notes, *item.check_notes]
    if item.worktree:
        state = "in progress" if item.status == "in_progress" else "work is kept"
        details.append(f"{state} in {item.worktree}")
    for detail in details:
        yield "same", f"       {shorten(detail)}"


def _suggest_commands(overview: ReviewOverview, workspace: str) -> Iterator[Line]:
    """Yield the commands that the user can run next. Only a task that needs a decision is named as an example."""
    commands = ["review --diff", "review merge"] if any(item.is_mergeable for item in overview.tasks) else []
    examples: dict[str, ReviewItem] = {}
    for item in overview.tasks:
        example = msgspec.structs.replace(item, id="ID") if item.group in HEALTHY_GROUPS else item
        group = "failed" if item.group == "check failed" else item.group  # both have the same commands
        examples.setdefault(group, example)
    for example in examples.values():
        commands += [command for command in example.commands if command not in commands]
    if not all(_has_row(item) for item in overview.tasks):
        commands.append("task list")
    option = "" if workspace in {"", default_workspace()} else f" --workspace {workspace}"
    if commands:
        yield "same", "\nNext:" + "".join(f"\n  claudebench {command}{option}" for command in commands)


def _describe_change(item: ReviewItem, *, with_passed_output: bool) -> Iterator[Line]:
    """Yield the full view of a task: its title, warnings, summary, check output and diff.

    Each line's kind only selects its colour, so prose borrows the kinds of diff lines, such as `same` and `hunk`.
    """
    change = item.change or CodeChange()
    yield "title", f"\n{_title(item)}"
    for warning in change.warnings:
        yield "warning", f"! {output.format_cell(warning)}"
    for note in [*item.notes, *item.check_notes]:
        yield "same", f"       {shorten(note)}"
    paragraphs = [item.detail, change.summary, item.mask_note]
    if item.worktree:
        paragraphs.append(f"Work is kept in {item.worktree}")
    for paragraph in dict.fromkeys(paragraphs):  # the detail often repeats the summary
        if paragraph:
            yield "same", f"\n{_indent(paragraph)}"
    yield from _describe_check(change.check, with_passed_output=with_passed_output)
    if change.diff:
        for kind, text in split_diff(change.diff):
            yield kind, f"\n{text}" if kind in {"title", "file"} else text
    else:
        for file in change.files:
            yield "same", file.path
    if change.is_diff_cut:
        yield "warning", "! This is only the start of the diff. Git has all of it, in the repository of the worker."


def _describe_check(check: CheckResult, *, with_passed_output: bool) -> Iterator[Line]:
    if check.state != "unchecked":
        yield "hunk", f"\nThe check {check.state}: {output.format_cell(check.command)}"
    if check.has_failed:
        yield "header", _indent(check.output)
    elif check.output and with_passed_output:
        yield "header", _indent(_last_lines(check.output, PASSED_OUTPUT_LINES))
    if check.flaky_output:
        yield "warning", "\nIts first try failed:"
        yield "header", _indent(check.flaky_output)


def _title(item: ReviewItem) -> str:
    """Return a task's row: its id, state, text, size and usage."""
    title = f"{item.id:<5}  {item.label:<15}  {shorten(item.text)}  {item.size}".rstrip()
    if item.revision > 1:
        title += f"  revision {item.revision}"
    if item.group in {"landed", "no task", "session"} and item.change and item.change.check.state == "unchecked":
        title += "  unchecked"
    if usage := describe_usage(item.usage):
        title += f"  {usage}"
    return title


def shorten(text: str) -> str:
    """Return the start of a text, on one line."""
    line = " ".join(text.split())
    return line if len(line) <= LINE_MAX else f"{line[:LINE_MAX]}..."


def _indent(text: str) -> str:
    """Indent untrusted text, so that none of its lines looks like our own output."""
    return "\n".join(f"    {line}" for line in text.strip("\n").split("\n"))


def print_check_output(text: str) -> None:
    """Print the last lines of a check's output to stderr."""
    output.print_note(_indent(_last_lines(text, OUTPUT_LINES)))


def _last_lines(text: str, count: int) -> str:
    return "\n".join(text.strip().split("\n")[-count:])


def print_lines(lines: Iterable[Line], *, page: bool = False) -> None:
    """Print lines with control characters escaped. A terminal gets colours and, with `page`, a pager."""
    is_coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    rendered = []
    for kind, block in lines:
        colour = COLOURS.get(kind) if is_coloured else None
        for line in block.split("\n"):
            escaped = output.escape_controls(line)
            rendered.append(f"\x1b[{colour}m{escaped}\x1b[0m" if colour and escaped else escaped)
    text = "\n".join(rendered).lstrip("\n")
    if page and sys.stdout.isatty():
        os.environ.setdefault("LESS", "FRX")  # as in git: colours, and no pager for one screen
        click.echo_via_pager(text, color=is_coloured)
    else:
        click.echo(text, color=is_coloured)
