"""Prints the tasks under review. Their texts and diffs are untrusted, so `print_lines` escapes control characters."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import click
import msgspec

from claudebench.base.amounts import describe_usage
from claudebench.cli import output
from claudebench.cli.caller import default_workspace
from claudebench.cli.review import git_programs
from claudebench.client.records.change import CheckResult, CodeChange
from claudebench.errors import count_noun
from claudebench.work.background_runs import describe_lost_run, recall_work_command
from claudebench.work.model import FOLLOW_UP_HEADING, LANDED, WORK_COMMAND, describe_new_files, excerpt_output
from claudebench.work.programs.program import last_line
from claudebench.work.review.diff.model import SIGNS
from claudebench.work.review.diff.parser import FILE_START
from claudebench.work.review.items import ReviewItem, count_by_heading
from claudebench.work.review.status import ChangeStatus

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.work.review.diff.model import PatchFile
    from claudebench.work.review.overview import ReviewOverview, RevisionDiff

Line = tuple[str, str]
"""A kind and a text. The kind selects one of the ANSI `COLOURS`; the kind `same` has no colour."""
LINE_MAX = 400  # characters
OUTPUT_LINES = 20  # shown from the end of the check output
PASSED_OUTPUT_LINES = 3
HEALTHY_HEADINGS = (ChangeStatus.LANDED, ChangeStatus.PULL_REQUEST, ChangeStatus.ELSEWHERE)
REVIEW_COMMANDS = ("review --web", "review -i", "review --diff", "review try ID", "review merge")
KINDS_BY_SIGN = {sign: kind for kind, sign in SIGNS.items()}
COLOURS = {"title": "1;7", "file": "1", "header": "2", "hunk": "36", "added": "32", "deleted": "31", "warning": "33"}


def print_json(result: object) -> None:
    output.print_json(msgspec.to_builtins(result))


def print_summary(overview: ReviewOverview, workspace: str) -> None:
    print_lines([*_summarise(overview), *_suggest_commands(overview, workspace)])


def print_changes(items: list[ReviewItem], *, with_passed_output: bool) -> None:
    lines = list(_compare_with_ci(items))
    for item in items:
        lines += _describe_change(item, with_passed_output=with_passed_output)
        lines += _describe_diff(item)
    if lines:
        page_lines(lines)
    else:
        output.print_text("No change waits for review.")


def print_change(item: ReviewItem, comparison: RevisionDiff | None) -> None:
    """Print a change with a comparison of two revisions, or else with its whole diff."""
    diff = _describe_comparison(item, comparison) if comparison else _describe_diff(item)
    page_lines([*_compare_with_ci([item]), *_describe_change(item, with_passed_output=False), *diff])


def _summarise(overview: ReviewOverview) -> Iterator[Line]:
    """Yield a headline with the number of tasks under each heading, then the warnings, then the tasks."""
    counts = count_by_heading(overview.tasks)
    if ChangeStatus.LANDED in counts:
        check = "check passes" if overview.check == "passed" else "unchecked"
        if overview.outdated_by:
            check = f"{overview.outdated_by} since the check"
        counts[ChangeStatus.LANDED] += f" on {LANDED}, {check}"
        if approved := sum(_is_approved(item) for item in overview.tasks):
            counts[ChangeStatus.LANDED] += f", {approved} of them {ChangeStatus.APPROVED.words}"
    headline = list(counts.values())
    if usage := describe_usage(overview.usage or {}):
        headline.append(usage)
    yield "file", " · ".join(headline) or "Nothing waits for review."
    if lost_run := describe_lost_run():
        yield "warning", lost_run
    yield from _compare_with_ci(overview.tasks)
    for reason in overview.pauses:
        yield "warning", f"paused: {_indent(reason).lstrip()}"
    if overview.unattended:
        yield "warning", overview.unattended
    for item in overview.tasks:
        if _has_row(item):
            yield from _summarise_task(item)


def _compare_with_ci(items: list[ReviewItem]) -> Iterator[Line]:
    """Yield how the changes' checks differ from CI. It is one line, unless the check or CI has changed."""
    notes = [item.change.check.ci_note for item in items if item.change]
    for note in dict.fromkeys(filter(None, notes)):
        yield "warning", output.format_cell(note)


def _has_row(item: ReviewItem) -> bool:
    """Return whether the summary lists a task. An open task without a worktree is only counted."""
    return item.heading is not ChangeStatus.NOT_FINISHED or bool(item.worktree)


def _summarise_task(item: ReviewItem) -> Iterator[Line]:
    """Yield a task's lines in the summary: its title, warnings, details such as the check's error, and its worktree."""
    yield "same", _title(item)
    change = item.change or CodeChange()
    for warning in change.warnings:
        yield "warning", f"       ! {shorten(warning)}"
    if new_files := describe_new_files(change):
        yield "same", f"       {shorten(new_files)}"
    if change.note:
        yield "warning", f"       note: {shorten(change.note)}"
    if change.refused_calls:
        yield "warning", f"       {count_noun(len(change.refused_calls), 'call')} of the agent did not run"
    yield from _describe_merge_request(item)
    details = [link.describe() for link in item.links]
    if item.detail:
        details.append(item.detail)
    check_error = last_line(change.check.output)
    has_newer_revision = item.status in {ChangeStatus.QUEUED, ChangeStatus.CHECKING}
    is_in_error = item.status is ChangeStatus.FAILED and check_error in item.detail
    if change.check.has_failed and not has_newer_revision and not is_in_error:
        details.append(f"its last revision was refused by `{change.check.command}`: {check_error}")
    details += [*item.notes, *item.check_caveats]
    if item.worktree:
        state = "in progress" if item.task_status == "in_progress" else "work is kept"
        details.append(f"{state} in {item.worktree}")
    for detail in details:
        yield "same", f"       {shorten(detail)}"


def _is_approved(item: ReviewItem) -> bool:
    return item.is_mergeable and bool(item.approved_by)


def _describe_merge_request(item: ReviewItem) -> Iterator[Line]:
    if not item.is_mergeable:
        return
    if item.merge_requested_by:
        yield "same", "       its merge is requested; `claudebench review --web` or `claudebench work` carries it out"
    elif item.merge_problem:
        problem, _, check_output = item.merge_problem.partition("\n")
        yield "warning", f"       ! the requested merge failed: {shorten(problem)}"
        if check_output:
            yield "same", f"         {shorten(last_line(check_output))}"


def _suggest_commands(overview: ReviewOverview, workspace: str) -> Iterator[Line]:
    """Yield the commands that the user can run next. Only a task that needs a decision is named as an example."""
    commands = list(REVIEW_COMMANDS) if any(item.is_mergeable for item in overview.tasks) else []
    examples: dict[tuple[ChangeStatus | None, bool], ReviewItem] = {}
    for item in overview.tasks:
        if item.commands:
            examples.setdefault((item.heading, bool(item.task_status)), item)  # without a task, fewer commands apply
    for example in examples.values():
        name = "ID" if example.heading in HEALTHY_HEADINGS else example.id
        offered = [command.format(id=name) for command in example.commands]
        commands += [command for command in offered if command not in commands]
    is_idle = all(item.task_status != "in_progress" for item in overview.tasks)
    waiting = [item for item in overview.tasks if item.status in {ChangeStatus.SENT_BACK, ChangeStatus.NOT_FINISHED}]
    if not all(_has_row(item) for item in overview.tasks):
        commands.append("task list")
    option = "" if workspace in {"", default_workspace()} else f" --workspace {workspace}"
    lines = [f"claudebench {command}{option}" for command in commands]
    if is_idle and any(item.task_status == "pending" and not item.is_for_pull_request for item in waiting):
        lines.append(recall_work_command(f"{WORK_COMMAND}{option}"))
    if lines:
        yield "same", "\nNext:" + "".join(f"\n  {line}" for line in lines)


def _describe_change(item: ReviewItem, *, with_passed_output: bool) -> Iterator[Line]:
    """Yield what precedes a task's diff: its title, warnings, commit message or summary, and check output.

    Each line's kind only selects its colour, so prose borrows the kinds of diff lines, such as `same` and `hunk`.
    """
    change = item.change or CodeChange()
    yield "same", ""
    if item.commit:  # as in `git log`; by this line, pagers such as delta know that the previous diff has ended
        yield "header", f"commit {output.format_cell(item.commit)}"
    yield "title", _title(item)
    if item.task_status and item.text != item.subject:
        yield "same", f"       task: {' '.join(item.text.split())}"
    if author := str(change.author):
        yield "same", f"       {'submitted' if change.is_from_user else 'written'} by {shorten(author)}"
    for link in item.links:
        yield "same", f"       {shorten(link.describe())}"
    yield from _describe_merge_request(item)
    for warning in change.warnings:
        yield "warning", f"! {output.format_cell(warning)}"
    for note in [*item.notes, *item.check_notes]:
        yield "same", f"       {shorten(note)}"
    paragraphs = [item.detail, change.message or change.summary, item.mask_note]
    if item.worktree:
        paragraphs.append(f"Work is kept in {item.worktree}")
    for paragraph in dict.fromkeys(paragraphs):  # the detail often repeats the summary
        if paragraph:
            yield "same", f"\n{_indent(paragraph)}"
    yield from _describe_remarks(change)
    yield from _describe_check(change.check, with_passed_output=with_passed_output)
    yield from _describe_choices(item)


def _describe_choices(item: ReviewItem) -> Iterator[Line]:
    """Yield the commands with which the user decides about unfinished work."""
    if item.status and item.status.is_unfinished:
        yield "same", "\nNext:" + "".join(f"\n  claudebench {command.format(id=item.id)}" for command in item.commands)


def _describe_remarks(change: CodeChange) -> Iterator[Line]:
    if change.note:
        yield "warning", "\nThe agent's note, which is in no commit:"
        yield "same", _indent(change.note)
    if change.refused_calls:
        yield "warning", "\nThese calls of the agent were refused, and did not run:"
        for call in change.refused_calls:
            yield "same", f"    {output.format_cell(call)}"


def _describe_diff(item: ReviewItem) -> Iterator[Line]:
    change = item.change or CodeChange()
    if change.diff:
        yield "same", ""
        yield from _classify_diff(change.diff)
    else:
        for file in change.files:
            yield "same", file.path
    if change.is_diff_cut:
        yield "warning", "! This is only the start of the diff. Git has all of it, in the repository of the worker."


def _classify_diff(diff: str) -> Iterator[Line]:
    """Yield a diff's lines unchanged, because pagers such as delta parse them."""
    is_header = False
    for line in diff.removesuffix("\n").split("\n"):  # `splitlines` would let a form feed begin a false header
        if line == FOLLOW_UP_HEADING:
            yield "title", f"\n{line}"
        elif line.startswith("@@"):
            is_header = False
            yield "hunk", line
        elif is_header or line.startswith(FILE_START):
            is_header = True
            yield "file", line
        else:
            yield KINDS_BY_SIGN.get(line[:1], "same"), line


def _describe_comparison(item: ReviewItem, comparison: RevisionDiff) -> Iterator[Line]:
    subject = "This is what" if comparison.files else "Nothing"
    revision = f"revision {comparison.old_revision}"
    event = f"{revision} was sent back" if item.is_for_pull_request else f"you rejected {revision}"
    yield "warning", f"\n{subject} has changed since {event}."
    for file in comparison.files:  # a pager may omit unknown lines within a diff
        for note in file.notes:
            yield "warning", output.format_cell(f"! {file.path}: {note}")
    yield "same", ""
    for file in comparison.files:
        yield from _format_patch(file)


def _format_patch(file: PatchFile) -> Iterator[Line]:
    old_name = output.format_cell(f"a/{file.old_path}")
    new_name = output.format_cell(f"b/{file.path}")
    yield "file", f"{FILE_START}{old_name} {new_name}"
    yield "file", "--- /dev/null" if file.status == "added" else f"--- {old_name}"
    yield "file", "+++ /dev/null" if file.status == "deleted" else f"+++ {new_name}"
    for hunk in file.hunks:
        yield "hunk", hunk.header
        for line in hunk.lines:
            yield line.kind, SIGNS[line.kind] + line.text
            if line.note:
                yield "same", f"\\ {line.note}"


def _describe_check(check: CheckResult, *, with_passed_output: bool) -> Iterator[Line]:
    if check.is_hook:
        yield "hunk", f"\nThe {output.format_cell(check.command)} {check.state}"
    elif check.state != "unchecked":
        yield "hunk", f"\nThe check {check.state}: {output.format_cell(check.command)}"
    if check.has_failed:
        yield "header", _indent(check.output)
    elif check.output and with_passed_output:
        yield "header", _indent(_last_lines(check.output, PASSED_OUTPUT_LINES))
    if check.flaky_output:
        yield "warning", "\nIts first try failed:"
        yield "header", _indent(check.flaky_output)


def _title(item: ReviewItem) -> str:
    """Return a task's row: its id, status, subject, size and usage."""
    title = f"{item.id:<5}  {item.label:<15}  {shorten(item.subject)}  {item.size}".rstrip()
    if item.revision > 1:
        title += f"  revision {item.revision}"
    is_finished = item.heading in {ChangeStatus.LANDED, ChangeStatus.PULL_REQUEST, ChangeStatus.COMPLETED}
    if is_finished and item.change and item.change.check.state == "unchecked":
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
    """Print an excerpt of a failed check's output to stderr."""
    output.print_note(_indent(excerpt_output(text.strip(), OUTPUT_LINES)))


def _last_lines(text: str, count: int) -> str:
    return "\n".join(text.strip().split("\n")[-count:])


def print_lines(lines: Iterable[Line]) -> None:
    """Print lines with control characters escaped. A terminal gets colours."""
    click.echo(_render(lines, is_coloured=_allows_colour()))


def page_lines(lines: Iterable[Line]) -> None:
    """Like `print_lines`, but with the user's git pager and colour setting."""
    pager = git_programs.find_pager()
    text = _render(lines, is_coloured=_allows_colour() and git_programs.wants_colour(is_paged=bool(pager)))
    if not pager or not git_programs.page(pager, f"{text}\n"):
        click.echo(text)


def _allows_colour() -> bool:
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR")


def _render(lines: Iterable[Line], *, is_coloured: bool) -> str:
    rendered = []
    for kind, block in lines:
        colour = COLOURS.get(kind) if is_coloured else None
        for line in block.split("\n"):
            escaped = output.escape_controls(line)
            rendered.append(f"\x1b[{colour}m{escaped}\x1b[0m" if colour and escaped else escaped)
    return "\n".join(rendered).lstrip("\n")
