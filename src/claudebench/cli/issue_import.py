"""`claudebench task import ISSUE_URL`, and the approval of an outsider's issue."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
import msgspec

from claudebench.cli import output
from claudebench.cli.caller import require_user
from claudebench.cli.client import SESSION_VARIABLE
from claudebench.client.records.issue import describe_ended_task
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.errors import Conflict, NotFound, SettingsError, Unauthorized, count_noun
from claudebench.work.forge.api.discovery import open_issue_forge, parse_issue_url
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.issues.importing import import_issue
from claudebench.work.forge.issues.questions import without_answers
from claudebench.work.forge.issues.records import find_by_number
from claudebench.work.forge.issues.text import find_dependencies
from claudebench.work.git.command import Git, GitError

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.client.records.issue import IssueUpdate
    from claudebench.work.forge.api.model import ForgeRepository

OUTCOMES = {
    "created": "{reference} is now {task}",
    "edited": "{task} now has the latest text of {reference}",
    "revived": "{reference} is {task} again",
    "unchanged": "{reference} was imported before, as {task}",
}


def import_from_url(client: TerminalClient, url: str, *, as_json: bool) -> None:
    """Import one issue. If an outsider wrote it, show its text and ask for approval."""
    _refuse_agents()
    address = parse_issue_url(url)
    if not address:
        raise SettingsError("this is not an issue's URL; use one such as https://github.com/acme/shop/issues/31")
    try:
        update = asyncio.run(_import(client, *address))
    except ForgeError as error:
        raise SettingsError(str(error)) from None
    if as_json:
        output.print_json(msgspec.to_builtins(update))
        return
    record = update.issue
    output.print_text(OUTCOMES[update.outcome].format(reference=record.reference, task=record.task_id))
    if record.has_unapproved_text:
        ask_for_approval(client, record.task_id)
    elif ending := describe_ended_task(record):
        output.print_note(ending)


def ask_for_approval(client: TerminalClient, task_id: str) -> bool:
    """Show the outsider's text that waits on a task, and return whether the user has approved it."""
    _refuse_agents()
    text = client.issue.get_text(task_id)
    lines = f"{text.title}\n\n{text.body}".rstrip().split("\n")
    output.print_text(f"{text.url} is by {text.author}, who is not a person with write access. Its raw text:\n")
    output.print_text("\n".join(f"  | {line}" for line in lines))  # the margin keeps it from posing as our output
    output.print_text(f"\nAn agent will follow this text ({count_noun(len(lines), 'line')}) as if you had written it.")
    if not click.confirm("Approve it?"):
        output.print_text(f"Not approved. To decline the task: claudebench task cancel {task_id}")
        return False
    client.issue.approve(task_id, text.digest)
    output.print_text(f"{task_id} has this text now. A later edit needs your approval again.")
    return True


def _refuse_agents() -> None:
    require_user()
    if os.environ.get(SESSION_VARIABLE):  # a team's server cannot recognise the agent's process
        raise Unauthorized("only the user can import or approve an issue; use a terminal outside the agent")


async def _import(client: TerminalClient, repository: ForgeRepository, number: int) -> IssueUpdate:
    async def call(method: str, /, **params: Any) -> Any:
        return await asyncio.to_thread(client.call, method, **params)

    server = ForwardedCommands(call)
    git = Git(Path.cwd())
    async with open_issue_forge(git, repository) as forge:
        repository = forge.repository  # after a rename, this has the former key
        issue = await forge.get_issue(number)
        if not issue:
            raise NotFound(f"{repository.full_name} has no issue #{number}; it may be a pull request, or have moved")
        if not issue.is_open:
            raise Conflict(f"{repository.full_name}#{number} is closed; reopen it first")
        comments = without_answers(await forge.list_comments(number))
    is_foreign = not await _is_only_remote(git, repository)
    update = await import_issue(server, repository, issue, comments, is_pinned=True, is_foreign=is_foreign)
    for dependency in find_dependencies(issue.body):
        if not await find_by_number(server, repository.key, dependency):
            output.print_note(f"#{dependency} has no task, so {update.issue.task_id} does not wait for it")
    return update


async def _is_only_remote(git: Git, repository: ForgeRepository) -> bool:
    """Return whether `#31` means this repository's issue wherever the checkout is pushed."""
    try:
        remotes = await git.run("config", "--get-regexp", r"^remote\..*\.url$")
    except GitError:  # there is none
        return False
    name = repository.full_name.lower()
    urls = (line.lower().rstrip("/").removesuffix(".git") for line in remotes.splitlines())
    return all(url.endswith((f"/{name}", f":{name}")) for url in urls)
